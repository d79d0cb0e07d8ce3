//! Learns of the cluster's other epochs, and obeys what [`crate::epoch`] concludes. See `docs/design/epochs.md`.
//!
//! Each probe and its reply carry what the sender knows. Learning only changes memory; [`Member::obey`] saves and acts.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use seams::lock;
use tokio::time::sleep;

use super::in_place;
use crate::epoch::{Committed, Epoch, Order, Quorum, Streak, Verdict, View, decide};
use crate::lineage::{self, LINEAGE_FILE, Lineage};
use crate::member::Member;
use crate::member::membership::advice;
use crate::pb::peer::{DescribeReply, LogSummary};

/// How long a member that is about to start or stop waits for peers that do not respond.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

pub(in crate::member) struct State {
    known: Mutex<Lineage>,
    /// The contents of the file. The lock is held while it is written.
    saved: tokio::sync::Mutex<Lineage>,
    streak: Mutex<Streak>,
    /// Set after the checks of the start. Until then, the quorum of a sole voter has been kept by nobody.
    has_started: AtomicBool,
}

impl State {
    pub(in crate::member) fn new(lineage: &Lineage) -> Self {
        Self {
            known: Mutex::new(lineage.clone()),
            saved: tokio::sync::Mutex::new(lineage.clone()),
            streak: Mutex::default(),
            has_started: AtomicBool::new(false),
        }
    }
}

/// The epoch of a peer, without what it has outlived.
pub(in crate::member) fn epoch_of(peer: &DescribeReply) -> Epoch {
    let takeovers = peer.log.as_ref().map(LogSummary::committed_takeovers);
    let view = Lineage::inherited(peer).view(peer.cluster_id, takeovers.unwrap_or_default());
    view.own
}

/// The commit state of the member `id` with this log.
pub(super) fn committed(id: u64, log: &LogSummary) -> Committed {
    let voters = log.committed_membership.iter().flat_map(|one| one.voters());
    Committed {
        index: log.committed.map_or(0, |entry| entry.index),
        members: BTreeSet::from_iter(voters.chain([id])),
    }
}

/// Release 0.3.0 sends none.
fn decode(epochs: &[u8]) -> Vec<Epoch> {
    serde_json::from_slice(epochs).unwrap_or_default()
}

impl Member {
    /// This member's lineage, of which the file may lack the latest changes.
    pub(in crate::member) fn lineage(&self) -> MutexGuard<'_, Lineage> {
        lock(&self.0.epochs.known)
    }

    /// This member's epoch.
    pub fn epoch(&self) -> Epoch {
        self.view().own
    }

    /// This member's view of its cluster's epochs.
    pub(in crate::member) fn view(&self) -> View {
        self.view_with(&self.consensus().log_summary())
    }

    /// The same with the takeovers of another member's log.
    pub(super) fn view_with(&self, log: &LogSummary) -> View {
        self.lineage()
            .view(self.cluster_id(), log.committed_takeovers())
    }

    pub(super) fn update_view<T>(&self, change: impl FnOnce(&mut View, &Committed) -> T) -> T {
        let log = self.consensus().log_summary();
        let mut known = self.lineage();
        let mut view = known.view(self.cluster_id(), log.committed_takeovers());
        let result = change(&mut view, &committed(self.id(), &log));
        known.outlived = view.own.outlived;
        known.rivals = view.rivals;
        result
    }

    /// For a probe or its reply.
    pub(in crate::member) fn encode_epochs(&self) -> Bytes {
        let View { own, mut rivals } = self.view();
        rivals.insert(0, own);
        // Plain fields always serialize.
        serde_json::to_vec(&rivals).unwrap_or_default().into()
    }

    pub(in crate::member) fn learn_from_request(&self, epochs: &[u8]) {
        let (epochs, own) = (decode(epochs), self.epoch());
        // A half that this one has removed must not halt it. One that it still lists replies to its own probes.
        let is_other_half =
            |peer: &Epoch| peer.cluster == own.cluster && decide(&own, peer) == Verdict::Halt;
        if !epochs.first().is_some_and(is_other_half) {
            self.learn_from_peer(&epochs);
        }
    }

    pub(in crate::member) fn learn_from_reply(&self, reply: &DescribeReply) {
        let mut epochs = decode(&reply.epochs);
        if epochs.is_empty() {
            epochs.push(epoch_of(reply));
        }
        self.learn_from_peer(&epochs);
        // A member that restarts has not lost the quorum that the others kept.
        if let Some(since) = reply.quorum_since
            && reply.cluster_id == self.cluster_id()
        {
            lock(&self.0.epochs.streak).extend(since, self.wall_micros());
        }
    }

    /// `epochs` begins with the peer's own.
    fn learn_from_peer(&self, epochs: &[Epoch]) {
        let Some(peer) = epochs.first() else { return };
        // A member that reads the target itself knows better than a fellow member which entries came late.
        let is_second_hand = peer.cluster == self.cluster_id() && self.has_read_target_lately();
        let epochs = if is_second_hand { &epochs[..1] } else { epochs };
        self.update_view(|view, committed| {
            if view.own.is_related_to(peer) {
                view.learn(epochs, committed);
            }
        });
    }

    /// Probes all other members once, and learns from those that respond in time.
    pub(super) async fn ask_members(&self) -> Vec<DescribeReply> {
        let members = self.members_now();
        let others = members.iter().filter(|other| other.id != self.id());
        let replies: FuturesUnordered<_> = others
            .map(|other| self.probe_address(&other.peer_ur_ls))
            .collect();
        let replies: Vec<_> = replies.take_until(sleep(ASK_TIMEOUT)).collect().await;
        replies.into_iter().flatten().collect()
    }

    pub(super) fn wall_micros(&self) -> i64 {
        lineage::micros(self.seams().clock.wall())
    }

    /// A side that rejects writes does not serve, whatever its Raft does.
    pub(super) fn quorum(&self) -> Quorum {
        let serves = self.0.epochs.has_started.load(Ordering::Acquire) && !self.is_split();
        let is_present = serves && self.consensus().log_summary().hears_quorum;
        let (mut streak, now) = (lock(&self.0.epochs.streak), self.wall_micros());
        if is_present {
            streak.extend(now, now);
        }
        Quorum {
            since: streak.since(now),
            is_present,
        }
    }

    pub(in crate::member) fn present_quorum_since(&self) -> Option<i64> {
        let quorum = self.quorum();
        quorum.since.filter(|_| quorum.is_present)
    }

    fn conclude(&self) -> Order {
        let quorum = self.quorum();
        self.update_view(|view, _| view.conclude(quorum, &self.config().advertise_peer))
    }

    /// Saves what this member has learned, and acts on it. The error says why the member must stop.
    pub(super) async fn follow_order(&self) -> Result<(), String> {
        let mut order = self.conclude();
        if matches!(order, Order::Stop(_)) {
            // They may have kept the quorum, and they must hear of the rival if they have not.
            self.ask_members().await;
            order = self.conclude();
        }
        self.save_lineage().await;
        match order {
            Order::Serve => Ok(()),
            Order::Halt(_) => {
                self.mark_split().await;
                Ok(())
            }
            Order::Stop(rival) => Err(self.why_replaced(&rival)),
            Order::Follow(rival) => {
                let following = in_place::follow(self, &rival).await;
                Err(following.unwrap_or_else(|| self.why_replaced(&rival)))
            }
        }
    }

    /// As [`follow_order`](Self::follow_order) for a running member, which it may stop.
    pub(in crate::member) async fn obey(&self) {
        self.0.epochs.has_started.store(true, Ordering::Release);
        if let Err(reason) = self.follow_order().await {
            self.stop_for_directory(reason);
        }
    }

    /// The same after a reply, which must not wait for the other probes if it has told of a rival.
    pub(in crate::member) async fn obey_rivals(&self) {
        let has_rivals = !self.lineage().rivals.is_empty();
        if has_rivals {
            self.obey().await;
        }
    }

    async fn save_lineage(&self) {
        let mut saved = self.0.epochs.saved.lock().await;
        let known = self.lineage().clone();
        if *saved == known {
            return;
        }
        let (member, lineage) = (self.clone(), known.clone());
        let save = move || {
            lineage.save(
                &*member.seams().disk,
                &member.config().data_dir,
                member.id(),
            )
        };
        match self.tasks().blocking(save).await {
            Ok(()) => *saved = known,
            // The next probe tries again.
            Err(error) => {
                tracing::warn!(%error, "cannot write {LINEAGE_FILE}: a restart forgets the other epochs")
            }
        }
    }

    fn why_replaced(&self, rival: &Epoch) -> String {
        format!(
            "member {} belongs to another cluster ({:x}) than the one that a recovery or restore has made from it \
             ({:x}). To rejoin, {}. If that was a drill or a mistake, stop the new cluster. Then start this member \
             again if its own cluster still serves, or else use `trireme recover`",
            self.name(),
            self.cluster_id(),
            rival.cluster,
            advice::rejoin(&self.config().data_dir)
        )
    }
}
