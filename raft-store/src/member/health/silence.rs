//! The hint about members that seem to be dead: the leader finds them, and its heartbeats tell all others.
//!
//! A master uses it to take over their Leases before those expire. A wrong hint costs a change of leaders there.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::member::Member;

/// The least silence after which a member is named; above the default election timeout.
const SILENCE: Duration = Duration::from_millis(500);
/// A new leader names those that have not answered it after this time: its predecessor was already silent for an
/// election timeout.
const FIRST_SILENCE: Duration = Duration::from_millis(300);

impl Member {
    /// The names of the voters and learners that the leader has not heard of lately, that have stopped acknowledging
    /// entries, or whose disk, apply or network is impaired. Every member knows them, unless the leader runs an earlier
    /// release. It is a hint: they may be alive.
    pub fn silent_watch(&self) -> watch::Receiver<BTreeSet<String>> {
        self.consensus().contact.watch_silent()
    }
}

/// Runs until it is dropped.
pub(in crate::member) async fn run(member: Member) {
    let mut leader = member.leader_watch();
    loop {
        let leads = *leader.borrow_and_update() == Some(member.id());
        tokio::select! {
            () = publish(&member), if leads => {}
            changed = leader.changed() => {
                if changed.is_err() {
                    // The member stops, which drops this future.
                    return std::future::pending().await;
                }
            }
        }
        member.consensus().contact.note_silent(Vec::new());
    }
}

async fn publish(member: &Member) {
    let consensus = member.consensus();
    sleep(FIRST_SILENCE).await;
    consensus.contact.note_silent(exited(member));
    sleep(member.round_trip() * 2).await;
    loop {
        // Long enough for a lost heartbeat to be sent again.
        let patience = SILENCE.max(consensus.timings.heartbeat.max(member.round_trip()) * 3);
        let mut names = member.silent(patience);
        names.extend(exited(member));
        names.extend(member.stalled_peers());
        names.extend(not_acknowledging(member));
        consensus.contact.note_silent(names);
        member.next_sample().await;
    }
}

/// A name that has passed to a member that acknowledges is left out.
fn not_acknowledging(member: &Member) -> Vec<String> {
    let stalled = member.progress().stalled.clone();
    let (stalled, others): (Vec<_>, Vec<_>) = member
        .members_now()
        .into_iter()
        .partition(|one| stalled.contains(&one.id));
    let names = stalled.into_iter().map(|one| one.name);
    names
        .filter(|name| !name.is_empty() && others.iter().all(|other| other.name != *name))
        .collect()
}

/// The silent members whose ports are closed. They get no allowance for round trips, which stay long for minutes after
/// stalls or congestion.
fn exited(member: &Member) -> Vec<String> {
    let consensus = member.consensus();
    let mut names = consensus.silent(SILENCE.max(consensus.timings.heartbeat * 3));
    names.retain(|name| {
        let membership = consensus.membership();
        let mut namesakes = membership.nodes().filter(|(_, node)| node.name == *name);
        namesakes.all(|(id, _)| consensus.peers.closed_ports.contains(*id))
    });
    names
}
