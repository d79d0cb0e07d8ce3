//! Selects the endpoints of a Service port by readiness, node and topology hints.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use node_base::ports::Protocol;

use crate::network::Family;
use crate::network::views::{Endpoint, Hints, SliceView};

/// Sorted, without duplicates.
pub(super) type Endpoints = Arc<[SocketAddr]>;

/// The facts about this node that a translation depends on.
pub(super) struct Locality<'a> {
    pub(super) node: &'a str,
    pub(super) zone: Option<&'a str>,
    pub(super) node_ips: &'a [IpAddr],
    /// The addresses in its Node's status.
    pub(super) published: &'a [IpAddr],
    /// Whether the agent answers on the addresses of `kube-dns`.
    pub(super) serves_dns: bool,
    /// The addresses of endpoints on nodes that do not answer.
    pub(super) unreachable: &'a BTreeSet<IpAddr>,
}

pub(super) type Candidates<'a> = BTreeMap<SocketAddr, &'a Endpoint>;

/// The endpoints by port name, protocol and family.
pub(super) fn candidates<'a>(
    slices: &'a [Arc<SliceView>],
    excluded: &BTreeSet<SocketAddr>,
) -> BTreeMap<(&'a str, Protocol, Family), Candidates<'a>> {
    let mut by_port = BTreeMap::<_, Candidates>::new();
    for slice in slices.iter().filter(|slice| !slice.is_headless) {
        for port in &slice.ports {
            for endpoint in &slice.endpoints {
                let address = SocketAddr::new(endpoint.address, port.number);
                if excluded.contains(&address) {
                    continue;
                }
                let key = (&*port.name, port.protocol, Family::of(endpoint.address));
                // An address can be in two slices, or belong to an old pod and a new one.
                let known = by_port.entry(key).or_default().entry(address);
                let known = known.or_insert(endpoint);
                if (endpoint.is_ready, endpoint.is_serving) > (known.is_ready, known.is_serving) {
                    *known = endpoint;
                }
            }
        }
    }
    by_port
}

/// Removes the unreachable endpoints of a port, unless no usable one would remain.
pub(super) fn avoid_unreachable(candidates: &mut Candidates, locality: &Locality) {
    let is_reachable = |one: &Endpoint| {
        !locality.unreachable.contains(&one.address) || one.node.as_deref() == Some(locality.node)
    };
    let is_usable = |one: &Endpoint| one.is_ready || (one.is_serving && one.is_terminating);
    if candidates
        .values()
        .any(|one| is_reachable(one) && is_usable(one))
    {
        candidates.retain(|_, one| is_reachable(one));
    }
}

/// The endpoints of one port under either traffic policy.
pub(super) struct Choice {
    pub(super) cluster: Endpoints,
    pub(super) local: Endpoints,
    pub(super) serving: Endpoints,
    pub(super) hairpins: Arc<[IpAddr]>,
    pub(super) is_truncated: bool,
}

impl Choice {
    /// Selects at most `limit` endpoints for each policy.
    pub(super) fn new(candidates: &Candidates, locality: &Locality, limit: usize) -> Self {
        let select = |wanted: &dyn Fn(&Endpoint) -> bool| -> Vec<SocketAddr> {
            let selected = candidates.iter().filter(|(_, endpoint)| wanted(endpoint));
            selected.map(|(address, _)| *address).collect()
        };
        let or_terminating = |ready: Vec<_>, within: &dyn Fn(&Endpoint) -> bool| match ready[..] {
            [] => select(&|one| within(one) && one.is_serving && one.is_terminating),
            _ => ready,
        };
        // Hints count only if every ready endpoint has some and at least one names this node.
        let hinted = |names: fn(&Hints) -> &Vec<String>, own: Option<&str>| {
            let has = |one: &Endpoint, wanted: &dyn Fn(&String) -> bool| {
                (one.hints.iter()).any(|hints| names(hints).iter().any(wanted))
            };
            let mut ready = candidates.values().filter(|one| one.is_ready);
            let matching = |one: &Endpoint| has(one, &|name| Some(name.as_str()) == own);
            (ready.all(|one| has(one, &|_| true)))
                .then(|| select(&|one| one.is_ready && matching(one)))
                .filter(|selected| !selected.is_empty())
        };
        let ready = hinted(|hints| &hints.nodes, Some(locality.node))
            .or_else(|| hinted(|hints| &hints.zones, locality.zone))
            .unwrap_or_else(|| select(&|one| one.is_ready));
        let is_local = |one: &Endpoint| one.node.as_deref() == Some(locality.node);
        let mut cluster = or_terminating(ready, &|_| true);
        let mut local = or_terminating(select(&|one| one.is_ready && is_local(one)), &is_local);
        let is_truncated = cluster.len().max(local.len()) > limit;
        cluster.truncate(limit);
        local.truncate(limit);
        let may_be_local = |address: &&SocketAddr| {
            (candidates.get(address)).is_some_and(|one| one.node.is_none() || is_local(one))
        };
        let hairpins = cluster.iter().chain(&local).filter(may_be_local);
        let hairpins: BTreeSet<_> = hairpins.map(SocketAddr::ip).collect();
        Self {
            hairpins: hairpins.into_iter().collect(),
            cluster: cluster.into(),
            local: local.into(),
            serving: select(&|one| one.is_ready || one.is_serving).into(),
            is_truncated,
        }
    }
}
