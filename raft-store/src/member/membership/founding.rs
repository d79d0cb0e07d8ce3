//! The first moment of a cluster: its founding members agree that it begins, and one whose disk was
//! lost does not begin again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::advice;
use super::identity::IDENTITY_FILE;
use super::record::{self, Founding};
use crate::consensus::types::Node;
use crate::member::health::monitor;
use crate::member::history::replacement;
use crate::member::{Member, StartError};
use crate::pb::etcdserverpb::Member as PbMember;
use crate::pb::peer::DescribeReply;

/// How long a founding member looks for its peers before it founds the cluster with a majority.
const FOUNDING_PATIENCE: Duration = Duration::from_secs(10);
/// Election timeouts within which the members of a cluster contact one that is missing, with or without a quorum.
const LISTEN_TIMEOUTS: u32 = 3;
/// The pause between two rounds of questions.
const ASK_PAUSE: Duration = Duration::from_millis(100);

/// Founds the cluster, unless it exists. Every founding member does this with the same
/// membership, so that it does not matter who is first.
pub(in crate::member) async fn found(
    member: &Member,
    admitted: &AtomicBool,
) -> Result<(), StartError> {
    let identity = &member.0.identity;
    let consensus = member.consensus();
    let initialized = consensus
        .is_initialized()
        .await
        .map_err(StartError::Cluster)?;
    if initialized || identity.founders.is_empty() {
        replacement::check_at_start(member).await?;
        admitted.store(true, Ordering::Release);
        return Ok(());
    }
    refuse_wiped(member).await?;
    admitted.store(true, Ordering::Release);
    let nodes: BTreeMap<u64, Node> = identity
        .founders
        .iter()
        .map(|founder| {
            let node = Node {
                name: founder.name.clone(),
                peer_urls: founder.peer_urls.clone(),
                ..Node::default()
            };
            (founder.id, node)
        })
        .collect();
    consensus
        .initialize(nodes)
        .await
        .map_err(StartError::Cluster)
}

/// What another founding member says to one that has no log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Word {
    /// It has seen nobody serve in this cluster.
    New,
    /// It has, but not the one that asks. It may lag behind.
    Missed,
    /// The one that asks has served.
    Served,
}

/// What the answers amount to.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Begin,
    Wait,
    Wiped,
}

/// A founding member with an empty log asks the others whether it has been here before: if its
/// disk was lost, it must not come back under its old identity, because it would vote as if it
/// had never acknowledged anything. It waits for as long as that may be: without a majority of the
/// others it could do nothing but harm.
async fn refuse_wiped(member: &Member) -> Result<(), StartError> {
    #[cfg(feature = "mutants")]
    if member.config().mutants.wiped_member_keeps_identity {
        return Ok(());
    }
    if seams::Mutant::WipedMasterServesEmpty.is_planted() {
        return Ok(());
    }
    let founders = &member.0.identity.founders;
    let founding = match member.mvcc().applied() {
        // Restored.
        Some(_) => Founding::Allowed,
        None => record::check(member.config(), member.seams().disk.as_ref())?,
    };
    if founders.len() == 1
        && member.config().record.may_be_missing
        && member.mvcc().applied().is_none()
    {
        return refuse_if_addressed(member).await;
    }
    let others = founders.iter().filter(|founder| founder.id != member.id());
    let mut silent: Vec<_> = others.collect();
    let mut words = Vec::new();
    let patience = member.seams().clock.now() + FOUNDING_PATIENCE;
    let mut told = false;
    loop {
        let answers = join_all(silent.iter().map(|peer| ask(member, &peer.peer_urls))).await;
        let mut answers = answers.into_iter();
        silent.retain(|_| match answers.next().flatten() {
            Some(word) => {
                words.push(word);
                false
            }
            None => true,
        });
        let impatient = member.seams().clock.now() >= patience;
        match judge(founders.len(), &words, impatient) {
            Verdict::Begin if founding == Founding::IfUnanimous && !silent.is_empty() => {}
            Verdict::Begin => return Ok(()),
            Verdict::Wiped => return Err(wiped(member).await?),
            Verdict::Wait => {}
        }
        if impatient && !std::mem::replace(&mut told, true) {
            let silent: Vec<_> = silent.iter().map(|founder| &founder.name).collect();
            tracing::warn!(
                ?silent,
                "waiting for the other initial members to confirm that this member is new and has not \
             lost its data directory"
            );
        }
        sleep(member.seams().rng.jitter(ASK_PAUSE)).await;
    }
}

/// Whether a member without a log may begin. That it serves is known to a majority, so that one of
/// any majority of the others knows it. When some of them do not answer, it takes a majority to
/// which the whole cluster is new.
fn judge(founders: usize, words: &[Word], impatient: bool) -> Verdict {
    if words.contains(&Word::Served) {
        return Verdict::Wiped;
    }
    let majority = founders / 2 + 1;
    let new = 1 + words.iter().filter(|word| **word == Word::New).count();
    if words.len() >= majority.min(founders - 1) || (impatient && new >= majority) {
        Verdict::Begin
    } else {
        Verdict::Wait
    }
}

/// The only initial member cannot ask anybody. If the cluster has grown since, its members keep sending to this one.
async fn refuse_if_addressed(member: &Member) -> Result<(), StartError> {
    sleep(member.config().timings.election_max * LISTEN_TIMEOUTS).await;
    match member.consensus().addressed.load(Ordering::Acquire) {
        true => Err(wiped(member).await?),
        false => Ok(()),
    }
}

/// Asks a peer about this member; `None` when the peer does not answer.
async fn ask(member: &Member, peer_urls: &[String]) -> Option<Word> {
    let described = monitor::describe_at(&member.consensus().peers, peer_urls).await?;
    Some(word(member.cluster_id(), member.id(), &described))
}

/// Whether member `id` has served in the cluster of `peer`.
pub(in crate::member) fn has_served(id: u64, peer: &DescribeReply) -> bool {
    word(peer.cluster_id, id, peer) == Word::Served
}

fn word(cluster: u64, id: u64, peer: &DescribeReply) -> Word {
    let mut ancestors = peer.lineage.iter().flat_map(|lineage| &lineage.ancestors);
    if ancestors.any(|ancestor| *ancestor == cluster) {
        return Word::Served;
    }
    // Only a member that has started publishes its client URLs.
    let has_served = |member: &PbMember| !member.client_ur_ls.is_empty();
    if peer.cluster_id != cluster || !peer.members.iter().any(has_served) {
        return Word::New;
    }
    match peer.members.iter().find(|known| known.id == id) {
        Some(own) if !has_served(own) => Word::Missed,
        // A founding member that is not named was removed.
        _ => Word::Served,
    }
}

async fn wiped(member: &Member) -> Result<StartError, StartError> {
    // The peers may be down at the next start.
    record::update(member, None).await;
    // The directory holds nothing of value: without an identity it can join anew.
    let path = member.config().data_dir.join(IDENTITY_FILE);
    let removed = member.seams().disk.remove_file(&path);
    removed.map_err(|error| StartError::io("remove", &path, error))?;
    Ok(StartError::Directory(format!(
        "member {} has been part of this cluster before, but {} holds no log: its disk was lost. \
         To rejoin, {}",
        member.name(),
        member.config().data_dir.display(),
        advice::replace(member.id(), &member.config().data_dir)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_begins_at_once_when_all_are_there_and_later_with_a_majority() {
        use Word::New;
        assert_eq!(judge(1, &[], false), Verdict::Begin);
        assert_eq!(judge(3, &[New, New], false), Verdict::Begin);
        assert_eq!(judge(3, &[New], false), Verdict::Wait);
        assert_eq!(judge(3, &[New], true), Verdict::Begin);
        assert_eq!(judge(3, &[], true), Verdict::Wait, "alone it has no quorum");
        assert_eq!(judge(2, &[], true), Verdict::Wait);
    }

    #[test]
    fn a_wiped_member_does_not_begin_with_a_peer_that_lags_behind() {
        use Word::{Missed, New, Served};
        assert_eq!(judge(3, &[Missed], true), Verdict::Wait);
        assert_eq!(judge(3, &[Missed, Served], true), Verdict::Wiped);
        assert_eq!(judge(5, &[Missed, New], true), Verdict::Wait);
        assert_eq!(judge(5, &[New, Served], false), Verdict::Wiped);
        // Started for the first time, into a cluster that serves already.
        assert_eq!(judge(3, &[Missed, Missed], false), Verdict::Begin);
        assert_eq!(judge(5, &[Missed, Missed, New], false), Verdict::Begin);
    }

    #[test]
    fn peers_know_who_has_served_from_the_published_addresses() {
        let member = |id: u64, served: bool| PbMember {
            id,
            client_ur_ls: Vec::from_iter(served.then(|| "http://m:1".to_owned())),
            ..PbMember::default()
        };
        let word = |cluster_id, members: &[PbMember]| {
            let peer = DescribeReply {
                cluster_id,
                members: members.to_vec(),
                ..DescribeReply::default()
            };
            super::word(1, 7, &peer)
        };
        assert_eq!(word(1, &[]), Word::New);
        assert_eq!(word(1, &[member(7, false), member(8, false)]), Word::New);
        assert_eq!(word(1, &[member(7, false), member(8, true)]), Word::Missed);
        assert_eq!(word(1, &[member(7, true), member(8, false)]), Word::Served);
        assert_eq!(word(1, &[member(8, true)]), Word::Served, "removed");
        assert_eq!(word(2, &[member(8, true)]), Word::New, "another cluster");
    }
}
