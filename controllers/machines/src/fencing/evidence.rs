//! Gathers the evidence that each power-off needs, also a repeated one.

use std::time::Duration;

use client::View;
use controllers::Error;
use controllers::node::Node;
use futures::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::ListParams;
use seams::lock;
use tokio::time::{Instant, sleep, timeout};

use super::heartbeats::NAMESPACE;
use super::plan::{self, Blocked, Census, Step};
use super::probe::{PROBE_TIMEOUT, Probe};
use super::record::Record;
use super::{Fencing, quorum};

/// A control plane that reads more slowly may also be failing to take heartbeats.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The store waits up to 2 s for a member that is down.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(5);
/// With more undecided nodes than this, their next heartbeats decide.
const PROBES_MAX: usize = 128;

/// The evidence at the time a node was first found overdue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Suspicion {
    /// The revision of its last heartbeat.
    heartbeat: u64,
    /// The store's revision.
    revision: u64,
    /// Kept, since the node controller later marks every silent node as not ready.
    may_be_rebooting: bool,
    /// Its machine has responded since. Kept, so that a slow probe or a reboot does not end the long delay.
    has_responded: bool,
}

pub(super) enum Verdict {
    /// The intent is recorded.
    PowerOff,
    Wait(Duration),
    /// The caches were behind, or something changed during the checks.
    Outdated,
    Blocked(Blocked),
}

impl Fencing {
    /// Decides on a node that the caches show as overdue.
    pub(super) async fn decide(
        &self,
        node: &Node,
        record: &Record,
        suspicion: &mut Option<Suspicion>,
    ) -> Result<Verdict, Error> {
        let (name, policy) = (node.name(), &self.policy);
        let (Some(revision), Some(last)) =
            (self.read_overdue(name).await?, self.heartbeats.get(name))
        else {
            return Ok(Verdict::Outdated);
        };
        suspicion.take_if(|known| known.heartbeat != last.revision);
        let suspicion = suspicion.get_or_insert(Suspicion {
            heartbeat: last.revision,
            revision,
            may_be_rebooting: plan::may_be_rebooting(node, &last),
            has_responded: false,
        });
        let silence = || last.seen_at.max(*lock(&self.observing_since)).elapsed();
        let fence = record.fences.get(name);
        let is_requested = fence.is_some_and(|fence| fence.requested);
        let delay = match is_requested {
            true => plan::delay(&last, policy),
            false => plan::automatic_delay(&last, self.nodes.list().len(), policy),
        };
        let remaining = delay.saturating_sub(silence());
        if remaining > PROBE_TIMEOUT {
            return Ok(Verdict::Wait(remaining - PROBE_TIMEOUT));
        }
        let automatic = async {
            match is_requested {
                true => Ok(()),
                false => self.check_failure(name, record, suspicion, silence()).await,
            }
        };
        let (checked, ()) = tokio::join!(automatic, sleep(remaining));
        let admit = |record: &mut Record| plan::admit(record, node, is_requested, policy);
        // A dry run, so that a spent budget causes no checks of the quorum.
        let checked = checked.and(admit(&mut record.clone()));
        if let Err(blocked) = self.check_store(node, checked).await {
            return Ok(Verdict::Blocked(blocked));
        }

        // The probes took time.
        let current = self.node_api().get_opt(name).await?;
        let current = current.filter(|current| current.uid() == node.uid());
        let is_overdue = self.read_overdue(name).await?.is_some();
        if silence() < delay
            || plan::step(policy, current.as_ref(), fence, is_overdue) != Step::PowerOff
        {
            return Ok(Verdict::Outdated);
        }
        Ok(match self.records.update(admit).await? {
            Ok(()) if self.heartbeats.is_overdue(name) => Verdict::PowerOff,
            Ok(()) => Verdict::Outdated,
            Err(blocked) => Verdict::Blocked(blocked),
        })
    }

    /// Adds the store's checks to the `others`. That of the quorum comes last, since it costs a log entry.
    async fn check_store(&self, node: &Node, others: Result<(), Blocked>) -> Result<(), Blocked> {
        let members = timeout(READ_TIMEOUT, self.store.members()).await;
        let members = members.ok().flatten().ok_or(Blocked::QuorumUnknown)?;
        quorum::check_member(node, &members).and(others)?;
        let ids = timeout(ACKNOWLEDGE_TIMEOUT, self.store.acknowledging()).await;
        quorum::check(node, &members, &ids.ok().flatten().unwrap_or_default())
    }

    /// Reads a node's Lease consistently. Returns the store's revision if the node is overdue.
    pub(super) async fn read_overdue(&self, name: &str) -> Result<Option<u64>, Error> {
        let api = Api::<Lease>::namespaced(self.context.client.clone(), NAMESPACE);
        let params = ListParams::default().fields(&format!("metadata.name={name}"));
        let listed = timeout(READ_TIMEOUT, api.list(&params)).await;
        let listed = listed.unwrap_or_else(|late| Err(kube::Error::Service(late.into())));
        let listed = listed.inspect_err(|_| self.restart_observation())?;
        let Some(lease) = listed.items.first() else {
            return Ok(None);
        };
        self.heartbeats.record(lease);
        let revision = listed
            .metadata
            .resource_version
            .and_then(|text| text.parse().ok());
        Ok(revision.filter(|_| self.heartbeats.is_overdue(name)))
    }

    /// Checks that the machine has failed, and that the failure is isolated.
    async fn check_failure(
        &self,
        name: &str,
        record: &Record,
        suspicion: &mut Suspicion,
        silence: Duration,
    ) -> Result<(), Blocked> {
        let is_early = silence < self.policy.long_delay;
        if is_early && suspicion.may_be_rebooting {
            return Err(Blocked::MayBeRebooting);
        }
        if is_early && suspicion.has_responded {
            return Err(Blocked::MachineResponds);
        }
        if is_early && timeout(READ_TIMEOUT, self.store.is_upgrading(name)).await != Ok(false) {
            return Err(Blocked::Upgrading);
        }
        let revision = suspicion.revision;
        let census = || {
            let mut others = self.monitored(record);
            others.retain(|(other, _)| other != name);
            Census::take(others, revision, Instant::now())
        };
        let mut targets = census().undecided;
        if targets.len() > PROBES_MAX {
            targets.clear();
        }
        targets.extend(is_early.then(|| name.to_string()));
        let client = &self.context.client;
        let probes = targets
            .into_iter()
            .map(|target| async move { (Probe::send(client, &target).await, target) });
        let mut responding = Vec::new();
        for (probe, target) in join_all(probes).await {
            match probe {
                Probe::Responds if target == name => {
                    suspicion.has_responded = true;
                    return Err(Blocked::MachineResponds);
                }
                Probe::Inconclusive if target == name => return Err(Blocked::ProbeInconclusive),
                Probe::Responds => responding.push(target),
                Probe::Inconclusive | Probe::Unreachable => {}
            }
        }
        match census().is_isolated(&responding, &self.policy) {
            true => Ok(()),
            false => Err(Blocked::FewWitnesses),
        }
    }
}
