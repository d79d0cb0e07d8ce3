//! Ends open connections. The rules accept every tracked connection, so a denied one passes the phases of `revocation`,
//! and then its entry is deleted.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use network_policy::{Direction, Endpoint, Flow, Protocol, allows};
use seams::Tasks;
use tokio::time::Instant;

use super::namespace::Compiled;
use super::revocation::{Phase, Revoked, TABLE};
use super::rules::wire_protocol;
use super::ruleset::Ruleset;
use crate::network::nft::Loaded;
use crate::network::{Family, conntrack, keepalive, netlink};

/// Decides a connection as the rules would decide its first packet.
pub(super) struct Checker<'a> {
    ruleset: &'a Ruleset,
    own_addresses: BTreeSet<IpAddr>,
    /// Each local pod with its policies; `None` if it is denied everything.
    pods: HashMap<IpAddr, Option<(&'a Endpoint, Vec<&'a Compiled>)>>,
}

/// The owner of the table of revoked connections.
#[derive(Default)]
pub(super) struct Revoker {
    pub(super) revoked: Revoked,
    loaded: Option<Loaded>,
}

/// Deletes all flows from and to these addresses, so that their next owner inherits none.
pub(crate) async fn delete_flows(tasks: &Tasks, addresses: Vec<IpAddr>) -> io::Result<usize> {
    let families = BTreeSet::from_iter(addresses.iter().copied().map(Family::of));
    let involves = move |flow: &conntrack::Flow| {
        addresses.contains(&flow.source.ip()) || addresses.contains(&flow.endpoint.ip())
    };
    tasks
        .blocking(move || conntrack::delete(families, involves))
        .await
}

impl Revoker {
    /// Advances the connections that the rules deny, and resumes all others.
    pub(super) async fn check(
        &mut self,
        tasks: &Tasks,
        ruleset: Arc<Ruleset>,
        now: Instant,
    ) -> io::Result<()> {
        let own = netlink::own_addresses().await?;
        let previous = self.revoked.clone();
        let scan = move || advance(&Checker::new(&ruleset, own), &previous, now);
        let (revoked, resetting) = tasks.blocking(scan).await?;
        // Also if the table cannot be loaded, so that the connections still end.
        self.revoked = revoked;
        if self.revoked.is_empty() {
            return self.clear(tasks).await;
        }
        TABLE
            .ensure(tasks, &mut self.loaded, self.revoked.objects())
            .await?;
        let probe = move || {
            for error in resetting
                .iter()
                .filter_map(|flow| keepalive::send(flow).err())
            {
                tracing::debug!(%error, "cannot probe a denied connection; its next packet resets it");
            }
        };
        tasks.blocking(probe).await;
        Ok(())
    }

    /// Resumes all connections, including those that an earlier run paused.
    pub(super) async fn clear(&mut self, tasks: &Tasks) -> io::Result<()> {
        *self = Self::default();
        TABLE.remove(tasks).await
    }
}

/// Deletes the denied flows that are due. Returns the other denied ones, and those of them to reset. It blocks.
fn advance(
    checker: &Checker,
    previous: &Revoked,
    now: Instant,
) -> io::Result<(Revoked, Vec<conntrack::Flow>)> {
    let mut revoked = Revoked::default();
    let mut resetting = Vec::new();
    conntrack::delete(checker.ruleset.settings.families.clone(), |flow| {
        if checker.allows(&first_packet(flow)) {
            return false;
        }
        let phase = revoked.advance(flow, previous, now);
        resetting.extend((phase == Some(Phase::Resetting)).then_some(*flow));
        phase.is_none()
    })?;
    Ok((revoked, resetting))
}

pub(super) fn first_packet(flow: &conntrack::Flow) -> Flow {
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    Flow {
        source: flow.source.ip(),
        destination: flow.endpoint.ip(),
        protocol: protocols.find(|it| wire_protocol(*it).number() == flow.protocol),
        port: flow.endpoint.port(),
    }
}

impl<'a> Checker<'a> {
    pub(super) fn new(ruleset: &'a Ruleset, own_addresses: BTreeSet<IpAddr>) -> Self {
        let mut pods = HashMap::new();
        for namespace in ruleset.namespaces.values() {
            for (local, policies) in namespace.pods.iter().zip(namespace.policies_by_pod()) {
                let entry = (!namespace.is_closed()).then_some((&local.pod, policies));
                pods.extend(local.pod.addresses.iter().map(|it| (*it, entry.clone())));
            }
        }
        Self {
            ruleset,
            own_addresses,
            pods,
        }
    }

    pub(super) fn allows(&self, flow: &Flow) -> bool {
        let is_exempt =
            flow.source == flow.destination || self.own_addresses.contains(&flow.source);
        is_exempt
            || (self.passes(Direction::Egress, flow.source, flow)
                && self.passes(Direction::Ingress, flow.destination, flow))
    }

    fn passes(&self, direction: Direction, address: IpAddr, flow: &Flow) -> bool {
        match self.pods.get(&address) {
            Some(Some((pod, policies))) => {
                let policies = policies.iter().map(|it| &it.policy);
                allows(policies, direction, pod, flow, &self.ruleset.peers)
            }
            Some(None) => false,
            None => {
                let mut ranges = self.ruleset.settings.pod_ranges.iter();
                self.own_addresses.contains(&address) || !ranges.any(|it| it.contains(&address))
            }
        }
    }
}
