//! Self-tests: a member races its peers at the same small task, to learn whether a delay is its own.
//!
//! All measure at the same time, so a stall or an overload that they share slows both sides alike.

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::impairment::Impairment;
use crate::consensus::transport::peers::Client;
use crate::member::Member;
use crate::pb::peer::self_test::Kind;
use crate::pb::peer::{DescribeRequest, Nothing, SelfTest, SelfTestResult};

/// How many times as long as its peers a member may take for the same work.
const TOLERANCE: u32 = 4;
/// Syncs, or batches of applied entries, in one test.
const REPETITIONS: u32 = 5;
/// The tests that a voter must pass before it leads as a bridge.
const BRIDGE_TESTS: u32 = 3;
/// More than a jumbo frame.
static PADDING: [u8; 9216] = [0; 9216];
/// More than an Ethernet frame.
const REPLY_PADDING: usize = 1536;
/// Two connections with TLS, a call on each, and slow start.
const NETWORK_ROUND_TRIPS: u32 = 8;
/// A peer that takes longer is no better choice.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// A peer whose sync takes longer has failed.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// A peer starts no further sync after this time.
const SAMPLE_TIME: Duration = Duration::from_millis(500);
/// The limit of a comparison for each of its equal steps, beyond its grace.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
const WAIT_STEP: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::member) enum Resource {
    Disk,
    Apply,
    Network,
}

impl Resource {
    pub(in crate::member) const ALL: [Self; 3] = [Self::Disk, Self::Apply, Self::Network];

    pub(in crate::member) fn impairment(self) -> Impairment {
        match self {
            Self::Disk => Impairment::Disk,
            Self::Apply => Impairment::Apply,
            Self::Network => Impairment::Network,
        }
    }

    /// How many times as long as its peers a member may take.
    fn tolerance(self) -> u32 {
        match self {
            Self::Disk | Self::Apply => TOLERANCE,
            // A leader's links are busy, and those between followers idle.
            Self::Network => TOLERANCE * 4,
        }
    }

    /// The time that a member gets after its peers have taken so long.
    fn allowance(self, peers: Duration) -> Duration {
        let allowed = peers * self.tolerance();
        match self {
            // Or busy peers would put every verdict beyond the end of the comparison.
            Self::Network => allowed.min(COMPARISON_TIMEOUT / 2),
            Self::Disk | Self::Apply => allowed,
        }
    }

    /// Into how many steps of about the same duration a test divides.
    fn equal_steps(self) -> u32 {
        match self {
            Self::Disk => REPETITIONS,
            Self::Apply | Self::Network => 1,
        }
    }
}

/// The time that a test may take, however fast the peers are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::member) struct Grace {
    pub(in crate::member) total: Duration,
    /// Without any progress; at most `total`.
    pub(in crate::member) step: Duration,
}

pub(in crate::member) enum Verdict {
    Passed,
    /// These peers, which are or reach a majority of the voters, were much faster.
    SlowerThan(Vec<u64>),
    /// This member is slow, and too few peers finished for a comparison.
    Unknown,
}

impl Member {
    /// Runs a test here and, unless it is quick, on the other voters.
    pub(in crate::member) async fn compare_with_peers(
        &self,
        resource: Resource,
        grace: Grace,
    ) -> Verdict {
        tracing::debug!(?resource, "running a self-test");
        let kind = match resource {
            Resource::Disk => Kind::Disk(Nothing {}),
            Resource::Apply => Kind::Apply(self.committed_index()),
            Resource::Network => Kind::Network(Nothing {}),
        };
        let (started, distance) = (Instant::now(), self.distance_allowance(&kind));
        let steps = watch::Sender::new(());
        let limit = grace.total + distance + COMPARISON_TIMEOUT * resource.equal_steps();
        let peers = async {
            let head_start = grace.step / 4;
            sleep(head_start).await;
            // A peer's network test already involves a majority, which this member may be unable to ask.
            let needed = if resource == Resource::Network {
                1
            } else {
                self.other_voters().1
            };
            let mut tests = self.test_peers(&kind);
            let Some(mut results) = first_successes(needed, &mut tests).await else {
                sleep(grace.step + PEER_TIMEOUT).await;
                return Verdict::Unknown;
            };
            let slowest = results.iter().map(|(_, took)| *took).max();
            let slowest = slowest.unwrap_or_default();
            let allowed = resource.allowance(slowest);
            // Links that are merely busy still carry commits.
            let commit = (slowest * TOLERANCE).max(grace.total - head_start) + distance;
            let total = allowed.max(grace.total - head_start) + distance;
            let step = (allowed / resource.equal_steps()).max(grace.step - head_start) + distance;
            // The peers started later, perhaps after the end of a fault that still holds up the first attempt.
            let may_retry =
                resource == Resource::Network && !self.0.impairments.has(Impairment::Network);
            let gather = async {
                while let Some(result) = tests.next().await {
                    results.extend(result);
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = gather => {}
                Some(()) = self.run_test(&kind, self.id(), &steps), if may_retry => return Verdict::Passed,
                () = wait_while_running(total) => {}
                () = wait_for_stall(steps.subscribe(), step) => {}
                true = self.fails_to_commit(commit), if resource == Resource::Network => {}
            }
            Verdict::SlowerThan(results.into_iter().map(|(id, _)| id).collect())
        };
        tokio::select! {
            biased;
            Some(()) = self.run_test(&kind, self.id(), &steps) => {}
            verdict = peers => return verdict,
            () = sleep(limit) => return Verdict::Unknown,
        }
        // A slow member also wins the race against a dead peer, which is no sign of recovery.
        let took = started.elapsed().saturating_sub(distance);
        let needs_proof = took > grace.total && self.0.impairments.has(resource.impairment());
        match !needs_proof
            || self
                .has_peer_as_slow(&kind, took / resource.tolerance())
                .await
        {
            true => Verdict::Passed,
            false => Verdict::Unknown,
        }
    }

    /// Whether this member leads, has entries to commit, and commits none within `span`.
    async fn fails_to_commit(&self, span: Duration) -> bool {
        let committed = self.committed_index();
        let has_pending = self.0.wal.last().is_some_and(|last| last.index > committed);
        wait_while_running(span).await;
        has_pending && self.consensus().is_leader() && self.committed_index() == committed
    }

    /// Whether another voter takes at least so long, or there is none to compare with.
    async fn has_peer_as_slow(&self, kind: &Kind, least: Duration) -> bool {
        let tests = self.test_peers(kind);
        let is_slow =
            |result: Option<(u64, Duration)>| ready(result.is_some_and(|(_, took)| took >= least));
        tests.is_empty() || tests.any(is_slow).await
    }

    /// Runs a test for a peer.
    pub(in crate::member) async fn answer_self_test(
        &self,
        test: SelfTest,
    ) -> Option<SelfTestResult> {
        let kind = test.kind?;
        let is_impaired = |resource: &Resource| self.0.impairments.has(resource.impairment());
        let padding = match &kind {
            Kind::CallBack(padding) | Kind::Echo(padding) => {
                padding.slice(..padding.len().min(REPLY_PADDING))
            }
            // It could not take over.
            _ if self.damage_report().is_some() || Resource::ALL.iter().any(is_impaired) => {
                return None;
            }
            _ => Bytes::new(),
        };
        let took = match kind {
            Kind::Disk(_) => timeout(SYNC_TIMEOUT, self.time_syncs()).await.ok()?,
            _ => self.time_test(&kind, test.sender).await?,
        };
        // A successor must sync its vote, and an idle disk can hang unnoticed.
        if matches!(kind, Kind::Apply(_) | Kind::Network(_)) {
            timeout(SYNC_TIMEOUT, self.0.wal.next_sync()).await.ok()?;
        }
        let micros = took.as_micros().try_into().ok()?;
        Some(SelfTestResult { micros, padding })
    }

    /// The duration of the disk test, extrapolated if the disk is slow.
    async fn time_syncs(&self) -> Duration {
        let started = Instant::now();
        for done in 1..=REPETITIONS {
            self.0.wal.next_sync().await;
            if started.elapsed() >= SAMPLE_TIME {
                // The first sync may have been under way.
                return (started.elapsed() / done).max(self.0.wal.timing().latest()) * REPETITIONS;
            }
        }
        started.elapsed()
    }

    async fn time_test(&self, kind: &Kind, sender: u64) -> Option<Duration> {
        let (started, distance) = (Instant::now(), self.distance_allowance(kind));
        let steps = watch::Sender::new(());
        timeout(PEER_TIMEOUT + distance, self.run_test(kind, sender, &steps))
            .await
            .ok()??;
        Some(started.elapsed().saturating_sub(distance))
    }

    /// Signals each sync or batch on `steps`; `None` if the test fails. The caller brings the deadline.
    async fn run_test(&self, kind: &Kind, sender: u64, steps: &watch::Sender<()>) -> Option<()> {
        match kind {
            Kind::Disk(_) => {
                for _ in 0..REPETITIONS {
                    self.0.wal.next_sync().await;
                    steps.send_replace(());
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
                    steps.send_replace(());
                }
            }
            Kind::Network(_) => {
                let (mut others, majority) = self.other_voters();
                others.retain(|id| *id != sender);
                let call = |id| async move {
                    match id == self.id() {
                        true => self.could_acknowledge().await,
                        false => {
                            self.send_padded(id, Kind::CallBack(Bytes::from_static(&PADDING)))
                                .await
                        }
                    }
                };
                let voters = others.into_iter().chain([self.id()]);
                first_successes(majority, &mut voters.map(call).collect()).await?;
            }
            Kind::CallBack(padding) => {
                self.could_acknowledge().await?;
                self.send_padded(sender, Kind::Echo(padding.clone()))
                    .await?
            }
            Kind::Echo(_) => {}
        }
        Some(())
    }

    /// The network test rehearses a commit, so only a member that could store the entry counts toward its majority.
    async fn could_acknowledge(&self) -> Option<()> {
        self.0.wal.unstalled().await;
        (!self.is_disk_short() && !self.0.impairments.has(Impairment::Disk)).then_some(())
    }

    /// Whether this member could commit without that one.
    pub(in crate::member) async fn reaches_majority_without(&self, id: u64) -> bool {
        self.time_test(&Kind::Network(Nothing {}), id)
            .await
            .is_some()
    }

    /// Whether some peer could commit without this member.
    pub(in crate::member) async fn is_dispensable(&self) -> bool {
        self.is_dispensable_for(self.other_voters().0).await
    }

    /// Whether that peer could commit without this member several times in a row, in the time of one test. Over a link
    /// that is bad for everybody, a single test may pass by chance.
    pub(in crate::member) async fn is_surely_dispensable_for(&self, id: u64) -> bool {
        let distance = self.distance_allowance(&Kind::Network(Nothing {}));
        let tests = async {
            for _ in 0..BRIDGE_TESTS {
                if !self.is_dispensable_for(vec![id]).await {
                    return false;
                }
            }
            true
        };
        timeout(PEER_TIMEOUT + distance * BRIDGE_TESTS, tests).await == Ok(true)
    }

    /// Whether one of these peers could commit without this member.
    async fn is_dispensable_for(&self, peers: Vec<u64>) -> bool {
        let test = |id| async move {
            let mut client = self
                .consensus()
                .peers
                .client(id, self.consensus().membership().get_node(&id)?);
            client
                .describe(self.test_request(Kind::Network(Nothing {})))
                .await
                .ok()?
                .into_inner()
                .self_test
        };
        let mut tests = peers.into_iter().map(test).collect();
        let limit = PEER_TIMEOUT + self.distance_allowance(&Kind::Network(Nothing {}));
        matches!(
            timeout(limit, first_successes(1, &mut tests)).await,
            Ok(Some(_))
        )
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
        reply.self_test.map(drop)
    }

    /// The times of the other voters, as they finish.
    fn test_peers(
        &self,
        kind: &Kind,
    ) -> FuturesUnordered<impl Future<Output = Option<(u64, Duration)>>> {
        let limit = PEER_TIMEOUT + SYNC_TIMEOUT + self.distance_allowance(kind);
        let call =
            |id| async move { Some((id, timeout(limit, self.test_peer(id, kind)).await.ok()??)) };
        self.other_voters().0.into_iter().map(call).collect()
    }

    async fn test_peer(&self, id: u64, kind: &Kind) -> Option<Duration> {
        let mut client = self.open_channel(id)?;
        let reply = client.describe(self.test_request(kind.clone())).await;
        Some(Duration::from_micros(
            reply.ok()?.into_inner().self_test?.micros,
        ))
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
    pub(in crate::member) fn other_voters(&self) -> (Vec<u64>, usize) {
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
    calls: &mut FuturesUnordered<impl Future<Output = Option<T>>>,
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

/// Resolves once a test has made no step for `span`.
async fn wait_for_stall(mut steps: watch::Receiver<()>, span: Duration) {
    loop {
        tokio::select! {
            biased;
            Ok(()) = steps.changed() => {}
            () = wait_while_running(span) => return,
        }
    }
}

/// Sleeps in short steps, so that time in which the process gets no CPU does not count against its test.
async fn wait_while_running(span: Duration) {
    for _ in 0..span.as_millis() / WAIT_STEP.as_millis() {
        sleep(WAIT_STEP).await;
    }
}
