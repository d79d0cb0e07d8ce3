//! Members that were restored one by one agree on their first revision before Raft starts.
//!
//! The revision comes from the clock, so that a second restore never reuses those of the first, and it must be the
//! same on all members. The member with the lowest ID chooses it and the others adopt it. The cluster ID is derived
//! from it and a member commits to one value for good, so members that disagree after all cannot form a cluster.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use http::{Request, Response};
use hyper::body::Incoming;
use seams::{Seams, Tasks, lock};
use tokio::time::{sleep, timeout};
use tonic::server::Grpc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::Codec;
use crate::consensus::transport::peers::Peers;
use crate::error::Error;
use crate::lineage::{self, Deferred, LINEAGE_FILE, Lineage};
use crate::member::StartError;
use crate::member::config::Config;
use crate::member::membership::founding;
use crate::member::membership::identity::Identity;
use crate::pb::peer::{DescribeReply, DescribeRequest};
use crate::rpc::listen::{Handler, Security, listen};
use crate::rpc::status::status;

/// How long a member waits for all others before a majority suffices.
const ALL_MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before the wait is logged.
const REPORT_AFTER: Duration = Duration::from_secs(10);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of another restored member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Peer {
    /// It has this ID and no revision yet.
    Undecided(u64),
    Agreed(i64),
    /// It is of another cluster, such as an earlier restore of the same backup.
    Unrelated,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Adopt(i64),
    Choose,
    Wait,
}

/// A restored member that has never run.
pub(in crate::member) struct Agreement<'a> {
    pub(in crate::member) config: &'a Config,
    pub(in crate::member) seams: &'a Seams,
    pub(in crate::member) identity: &'a Identity,
    pub(in crate::member) peers: Peers,
    pub(in crate::member) security: &'a Security,
    /// Owns the listeners, which serve the agreement until they are shut down.
    pub(in crate::member) tasks: &'a Tasks,
}

impl Agreement<'_> {
    /// Waits until a majority has the same revision, which is saved in `lineage`. Returns it and the cluster ID.
    pub(in crate::member) async fn reach(
        &self,
        lineage: &mut Lineage,
        mut start: Deferred,
    ) -> Result<(i64, u64), StartError> {
        let announcer = Announcer(Arc::new(Mutex::new(self.description(lineage))));
        for address in &self.config.listen_peer {
            let (security, net) = (self.security.clone(), self.seams.net.as_ref());
            let bound = listen(address, security, net, self.tasks, announcer.clone()).await;
            bound.map_err(|error| StartError::io("listen on", address.as_ref(), error))?;
        }
        let (own, members) = (self.identity.member_id, self.identity.founders.len());
        let (began, mut is_reported) = (self.seams.clock.now(), false);
        let mut previous = Step::Wait;
        loop {
            let peers = self.ask(&start).await;
            let waited = self.seams.clock.now() - began;
            if let Some(revision) = start.agreed {
                let agreeing = peers.iter().filter(|peer| **peer == Peer::Agreed(revision));
                if 1 + agreeing.count() > members / 2 {
                    return Ok((revision, cluster_id(&start, revision)));
                }
            } else {
                let step = next_step(own, members, &peers, waited >= ALL_MEMBERS_TIMEOUT);
                start.agreed = match step {
                    Step::Adopt(revision) => Some(revision),
                    // Twice in a row: a member with a lower ID may just have started.
                    Step::Choose if previous == Step::Choose => Some(self.choose(&start)),
                    Step::Choose | Step::Wait => None,
                };
                previous = step;
                if start.agreed.is_some() {
                    self.commit(lineage, start)?;
                    *lock(&announcer.0) = self.description(lineage);
                    continue;
                }
            }
            if waited >= REPORT_AFTER && !std::mem::replace(&mut is_reported, true) {
                tracing::warn!(
                    "waiting for a majority of the restored members: restore the same backup, with \
                     the same member list and token, on the others and start them"
                );
            }
            sleep(self.seams.rng.jitter(POLL_INTERVAL)).await;
        }
    }

    async fn ask(&self, start: &Deferred) -> Vec<Peer> {
        let own = self.identity.member_id;
        let others = self
            .identity
            .founders
            .iter()
            .filter(|other| other.id != own);
        let replies = others.map(|other| async {
            let mut client = self.peers.client_of_urls(None, &other.peer_urls);
            let request = DescribeRequest {
                for_agreement: true,
                ..DescribeRequest::default()
            };
            let reply = timeout(ASK_TIMEOUT, client.describe(request)).await;
            Some(reply.ok()?.ok()?.into_inner())
        });
        let replies = join_all(replies).await.into_iter().flatten();
        replies.map(|reply| classify(own, start, &reply)).collect()
    }

    fn choose(&self, start: &Deferred) -> i64 {
        let now = self.seams.clock.wall();
        lineage::revision_by_clock(now, start.backup_revision).unwrap_or_else(|| {
            tracing::warn!("the clock is wrong: revisions of an earlier restore may be reused");
            start.provisional_revision
        })
    }

    fn commit(&self, lineage: &mut Lineage, start: Deferred) -> Result<(), StartError> {
        lineage.deferred = Some(start);
        lineage.began_at = lineage::micros(self.seams.clock.wall());
        let dir = &self.config.data_dir;
        let saved = lineage.save(self.seams.disk.as_ref(), dir, self.identity.member_id);
        saved.map_err(|error| StartError::io("write", &dir.join(LINEAGE_FILE), error))
    }

    fn description(&self, lineage: &Lineage) -> DescribeReply {
        DescribeReply {
            cluster_id: self.identity.cluster_id,
            member_id: self.identity.member_id,
            lineage: Some(lineage.to_pb()),
            ..DescribeReply::default()
        }
    }
}

fn classify(own: u64, start: &Deferred, reply: &DescribeReply) -> Peer {
    // This member has never run, so a cluster in which it has served is an earlier one.
    if founding::has_served(own, reply) {
        return Peer::Unrelated;
    }
    let lineage = reply.lineage.as_ref();
    match lineage.filter(|lineage| lineage.provisional_id == start.provisional_id) {
        Some(lineage) if lineage.agreed_revision == 0 => Peer::Undecided(reply.member_id),
        Some(lineage) => Peer::Agreed(lineage.agreed_revision),
        // Restored or started by an older release, which keeps what the restore wrote.
        None if reply.cluster_id == start.provisional_id => {
            Peer::Agreed(start.provisional_revision)
        }
        None => Peer::Unrelated,
    }
}

/// `peers` are those that responded.
fn next_step(own: u64, members: usize, peers: &[Peer], is_overdue: bool) -> Step {
    let mut undecided = Vec::new();
    for peer in peers {
        match peer {
            Peer::Agreed(revision) => return Step::Adopt(*revision),
            Peer::Undecided(id) => undecided.push(*id),
            Peer::Unrelated => {}
        }
    }
    let has_waited = is_overdue || peers.len() + 1 == members;
    let is_majority = undecided.len() + 1 > members / 2;
    match has_waited && is_majority && undecided.iter().all(|id| *id > own) {
        true => Step::Choose,
        false => Step::Wait,
    }
}

fn cluster_id(start: &Deferred, revision: i64) -> u64 {
    match revision == start.provisional_revision {
        true => start.provisional_id,
        false => xxh3_64_with_seed(&revision.to_be_bytes(), start.provisional_id).max(1),
    }
}

/// Serves the agreement. To all other calls the member is not up yet: its provisional ID is no other cluster.
#[derive(Clone)]
struct Announcer(Arc<Mutex<DescribeReply>>);

impl Handler for Announcer {
    type Body = tonic::body::Body;

    async fn handle(self, request: Request<Incoming>) -> Response<Self::Body> {
        if !request.uri().path().ends_with("/Describe") {
            return status(&Error::NoLeader).into_http();
        }
        let describe = tower::service_fn(move |request: tonic::Request<DescribeRequest>| {
            ready(match request.get_ref().for_agreement {
                true => Ok(tonic::Response::new(lock(&self.0).clone())),
                false => Err(status(&Error::NoLeader)),
            })
        });
        let codec = Codec::<DescribeReply, DescribeRequest>::default();
        Grpc::new(codec).unary(describe, request).await
    }
}

#[cfg(test)]
mod tests {
    use super::Peer::{Agreed, Undecided, Unrelated};
    use super::*;

    #[test]
    fn the_lowest_id_of_a_majority_chooses_and_the_others_adopt() {
        let step = |peers: &[Peer], is_overdue| next_step(5, 3, peers, is_overdue);
        assert_eq!(step(&[Undecided(6), Undecided(7)], false), Step::Choose);
        assert_eq!(step(&[Undecided(4), Undecided(7)], true), Step::Wait);
        assert_eq!(step(&[Undecided(6)], false), Step::Wait);
        assert_eq!(step(&[Undecided(6)], true), Step::Choose);
        assert_eq!(step(&[Unrelated, Unrelated], true), Step::Wait);
        assert_eq!(step(&[Undecided(6), Agreed(9)], false), Step::Adopt(9));
    }

    #[test]
    fn a_member_of_an_older_release_keeps_the_provisional_identity() {
        let start = Deferred {
            provisional_id: 7,
            provisional_revision: 1_000_000_005,
            backup_revision: 5,
            agreed: None,
        };
        let older = DescribeReply {
            cluster_id: 7,
            ..DescribeReply::default()
        };
        assert_eq!(classify(1, &start, &older), Agreed(1_000_000_005));
        assert_eq!(cluster_id(&start, 1_000_000_005), 7);
        assert_ne!(cluster_id(&start, 2_000_000_000), 7);
    }
}
