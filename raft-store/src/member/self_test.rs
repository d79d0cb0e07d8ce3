//! Self-tests: a member races its peers at the same small task, to learn whether a delay is its own.
//!
//! All measure at the same time, so a stall or an overload that they share slows both sides alike.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use super::Member;
use super::impairment::Impairment;
use crate::consensus::peers::Client;
use crate::pb::peer::self_test::Kind;
use crate::pb::peer::{DescribeRequest, Nothing, SelfTest, SelfTestResult};

/// Syncs, or batches of applied entries, in one test.
const REPETITIONS: usize = 5;
/// More than a jumbo frame.
static PADDING: [u8; 9216] = [0; 9216];
/// More than an Ethernet frame.
const REPLY_PADDING: usize = 1536;
/// Two connections with TLS, a call on each, and slow start.
const NETWORK_ROUND_TRIPS: u32 = 8;
/// A peer that takes longer is no better choice.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit of a comparison, beyond its minimum.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
const WAIT_STEP: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Disk,
    Apply,
    Network,
}

impl Resource {
    pub(super) const ALL: [Self; 3] = [Self::Disk, Self::Apply, Self::Network];

    pub(super) fn impairment(self) -> Impairment {
        match self {
            Self::Disk => Impairment::Disk,
            Self::Apply => Impairment::Apply,
            Self::Network => Impairment::Network,
        }
    }

    /// How many times as long as its peers a member may take.
    fn tolerance(self) -> u32 {
        match self {
            Self::Disk | Self::Apply => 4,
            // A leader's links are busy, and those between followers idle.
            Self::Network => 16,
        }
    }
}

pub(super) enum Verdict {
    Passed,
    /// These peers, a majority of the voters, were much faster.
    SlowerThan(Vec<u64>),
    /// Neither this member nor a majority of others finished.
    Unknown,
}

impl Member {
    /// Runs a test here and, unless it is quick, on the other voters. Up to `minimum` always passes.
    pub(super) async fn compare_with_peers(
        &self,
        resource: Resource,
        minimum: Duration,
    ) -> Verdict {
        let kind = match resource {
            Resource::Disk => Kind::Disk(Nothing {}),
            Resource::Apply => Kind::Apply(self.committed_index()),
            Resource::Network => Kind::Network(Nothing {}),
        };
        let distance = self.distance_allowance(&kind);
        let peers = async {
            sleep(minimum / 4).await;
            let Some(results) = self.test_peers(&kind).await else {
                sleep(minimum + PEER_TIMEOUT).await;
                return Verdict::Unknown;
            };
            let slowest = results
                .iter()
                .map(|(_, took)| *took)
                .max()
                .unwrap_or_default();
            wait_while_running((slowest * resource.tolerance()).max(minimum * 3 / 4) + distance)
                .await;
            Verdict::SlowerThan(results.into_iter().map(|(id, _)| id).collect())
        };
        tokio::select! {
            biased;
            Some(()) = self.run_test(&kind, self.id()) => Verdict::Passed,
            verdict = peers => verdict,
            () = sleep(minimum + distance + COMPARISON_TIMEOUT) => Verdict::Unknown,
        }
    }

    /// Runs a test for a peer.
    pub(super) async fn answer_self_test(&self, test: SelfTest) -> Option<SelfTestResult> {
        let kind = test.kind?;
        let is_impaired = |resource: &Resource| self.0.impairments.has(resource.impairment());
        let padding = match &kind {
            Kind::CallBack(padding) | Kind::Echo(padding) => {
                padding.slice(..padding.len().min(REPLY_PADDING))
            }
            // It could not take over.
            _ if self.is_quarantined() || Resource::ALL.iter().any(is_impaired) => return None,
            _ => Bytes::new(),
        };
        let (started, distance) = (Instant::now(), self.distance_allowance(&kind));
        let run = async {
            self.run_test(&kind, test.sender).await?;
            let took = started.elapsed().saturating_sub(distance);
            // A successor must sync its vote, and an idle disk can hang unnoticed.
            if matches!(kind, Kind::Apply(_) | Kind::Network(_)) {
                self.0.wal.next_sync().await;
            }
            took.as_micros().try_into().ok()
        };
        let micros = timeout(PEER_TIMEOUT + distance, run).await.ok()??;
        Some(SelfTestResult { micros, padding })
    }

    /// `None` if the test fails. The caller brings the deadline.
    async fn run_test(&self, kind: &Kind, sender: u64) -> Option<()> {
        match kind {
            Kind::Disk(_) => {
                for _ in 0..REPETITIONS {
                    self.0.wal.next_sync().await;
                }
            }
            // A member that works off a backlog passes.
            Kind::Apply(index) => {
                let mut applied = self.0.mvcc.applied_watch();
                for _ in 0..REPETITIONS {
                    if *applied.borrow_and_update() >= *index {
                        break;
                    }
                    applied.changed().await.ok()?;
                }
            }
            Kind::Network(_) => {
                let (mut others, majority) = self.other_voters();
                others.retain(|id| *id != sender);
                let call = |id| self.send_padded(id, Kind::CallBack(Bytes::from_static(&PADDING)));
                first_successes(majority - 1, others.into_iter().map(call).collect()).await?;
            }
            Kind::CallBack(padding) => {
                self.send_padded(sender, Kind::Echo(padding.clone()))
                    .await?
            }
            Kind::Echo(_) => {}
        }
        Some(())
    }

    /// Uses a new connection, since a dropped packet blocks all that follows it.
    async fn send_padded(&self, id: u64, kind: Kind) -> Option<()> {
        let consensus = self.consensus();
        let mut client = consensus
            .peers
            .client(id, consensus.membership().get_node(&id)?);
        let reply = client
            .describe(self.test_request(kind))
            .await
            .ok()?
            .into_inner();
        // An earlier release describes itself instead.
        (reply.self_test.is_some() || reply.member_id == id).then_some(())
    }

    /// The times of the first other voters that form a majority.
    async fn test_peers(&self, kind: &Kind) -> Option<Vec<(u64, Duration)>> {
        let (others, majority) = self.other_voters();
        let call = |id| async move {
            let mut client = self.open_channel(id)?;
            let reply = client
                .describe(self.test_request(kind.clone()))
                .await
                .ok()?;
            Some((
                id,
                Duration::from_micros(reply.into_inner().self_test?.micros),
            ))
        };
        first_successes(majority, others.into_iter().map(call).collect()).await
    }

    /// A new connection might not work: a TLS handshake needs large packets.
    fn open_channel(&self, id: u64) -> Option<Client> {
        let consensus = self.consensus();
        Some(
            consensus
                .connections
                .client(id, consensus.membership().get_node(&id)?),
        )
    }

    fn test_request(&self, kind: Kind) -> DescribeRequest {
        let (sender, kind) = (self.id(), Some(kind));
        DescribeRequest {
            self_test: Some(SelfTest { sender, kind }),
            ..DescribeRequest::default()
        }
    }

    /// The other voters, and the size of a majority of all.
    fn other_voters(&self) -> (Vec<u64>, usize) {
        let mut voters: Vec<u64> = self.consensus().membership().voter_ids().collect();
        let majority = voters.len() / 2 + 1;
        voters.retain(|id| *id != self.id());
        (voters, majority)
    }

    /// The part of a test's duration that the distance between the members explains.
    fn distance_allowance(&self, kind: &Kind) -> Duration {
        if matches!(kind, Kind::Disk(_) | Kind::Apply(_)) {
            return Duration::ZERO;
        }
        let round_trips = &self.consensus().peers.round_trips;
        let distances = self
            .other_voters()
            .0
            .into_iter()
            .filter_map(|id| round_trips.shortest(id));
        distances.max().unwrap_or_default() * NETWORK_ROUND_TRIPS
    }
}

/// The first `count` results; `None` as soon as too many calls have failed.
async fn first_successes<T>(
    count: usize,
    mut calls: FuturesUnordered<impl Future<Output = Option<T>>>,
) -> Option<Vec<T>> {
    let mut results = Vec::new();
    while results.len() < count {
        if results.len() + calls.len() < count {
            return None;
        }
        results.extend(calls.next().await?);
    }
    Some(results)
}

/// Sleeps in short steps, so that time in which the process gets no CPU does not count against its test.
async fn wait_while_running(span: Duration) {
    for _ in 0..span.as_millis() / WAIT_STEP.as_millis() {
        sleep(WAIT_STEP).await;
    }
}
