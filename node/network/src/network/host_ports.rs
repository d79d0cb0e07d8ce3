//! Host ports that outlast `nft flush ruleset` and `iptables -F`. `portmap` adds its rules only when a sandbox starts, so
//! a table behind them repeats their translations.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::ports::{Protocol, port_number};
use node_base::spec::PodExt;
use seams::Tasks;
use tokio::time::Instant;

use super::nft::Statement::{Dnat, HasAnyBit, Is, Masquerade, Outside, Within};
use super::nft::{Field, Hook, Loaded, Object, Rule, Statement, Table};
use super::{Family, conntrack, netlink, portmap};

pub(super) const TABLE: Table = Table {
    family: None,
    name: "trireme-host-ports",
};

/// After iptables and the service proxy.
const DNAT_PRIORITY: i32 = -99;
const SNAT_PRIORITY: i32 = 101;
/// Each sweep runs iptables.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mapping {
    protocol: Protocol,
    /// An unspecified address stands for all of the node's.
    host: SocketAddr,
    pod: SocketAddr,
}

/// The owner of the table, which exists only while a pod has a host port.
#[derive(Default)]
pub(super) struct HostPorts {
    /// `None` while the kernel's state is unknown.
    mappings: Option<BTreeSet<Mapping>>,
    loaded: Option<Loaded>,
    swept_at: Option<Instant>,
}

/// The host ports that lead to one address of a pod.
pub(super) fn mappings(pod: &Pod, address: IpAddr) -> impl Iterator<Item = Mapping> {
    let family = Family::of(address);
    pod.ports().filter_map(move |port| {
        let host_ip = match port.host_ip.as_deref() {
            None | Some("") => family.unspecified(),
            Some(text) => text.parse().ok().filter(|it| family.has(*it))?,
        };
        Some(Mapping {
            protocol: Protocol::parse(port.protocol.as_deref())?,
            host: SocketAddr::new(host_ip, port_number(port.host_port?)?),
            pod: SocketAddr::new(address, port_number(port.container_port)?),
        })
    })
}

impl HostPorts {
    pub(super) async fn ensure(
        &mut self,
        tasks: &Tasks,
        wanted: BTreeSet<Mapping>,
    ) -> io::Result<()> {
        let is_intact = match &mut self.loaded {
            Some(loaded) => loaded.is_intact(tasks).await?,
            None => true,
        };
        if is_intact && self.mappings.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let previous = self.mappings.take().unwrap_or_default();
        if wanted.is_empty() {
            self.loaded = None;
            TABLE.remove(tasks).await?;
        } else {
            TABLE
                .ensure(tasks, &mut self.loaded, objects(&wanted))
                .await?;
        }
        delete_stale_flows(tasks, &previous, &wanted).await?;
        (self.mappings, self.swept_at) = (Some(wanted), None);
        Ok(())
    }

    /// Deletes the stale rules of `portmap` that could hide a host port, after each change and periodically.
    pub(super) async fn sweep(&mut self, ctx: &Context) -> io::Result<()> {
        let is_due = self
            .swept_at
            .is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL);
        let Some(mappings) = self.mappings.as_ref().filter(|_| is_due) else {
            return Ok(());
        };
        self.swept_at = Some(Instant::now());
        for family in BTreeSet::from_iter(mappings.iter().map(|it| Family::of(it.pod.ip()))) {
            if portmap::delete_stale_rules(ctx, family).await? {
                delete_stale_flows(&ctx.tasks, mappings, mappings).await?;
            }
        }
        Ok(())
    }
}

/// A UDP flow keeps the translation of its first packet, or the lack of one, for as long as its client sends.
async fn delete_stale_flows(
    tasks: &Tasks,
    previous: &BTreeSet<Mapping>,
    wanted: &BTreeSet<Mapping>,
) -> io::Result<()> {
    let is_udp = |mapping: &&Mapping| mapping.protocol == Protocol::Udp;
    let ended = BTreeSet::from_iter(
        previous
            .difference(wanted)
            .filter(is_udp)
            .map(|it| (it.host.port(), it.pod)),
    );
    let current = BTreeSet::from_iter(
        wanted
            .iter()
            .filter(is_udp)
            .map(|it| (it.host.port(), it.pod)),
    );
    let ports = BTreeSet::from_iter(current.iter().map(|it| it.0));
    if ended.is_empty() && ports.is_empty() {
        return Ok(());
    }
    let own = netlink::own_addresses().await?;
    let is_stale = move |flow: &conntrack::Flow| {
        let port = flow.destination.port();
        let was_missed = ports.contains(&port) && !current.contains(&(port, flow.endpoint));
        flow.protocol == Protocol::Udp.number()
            && own.contains(&flow.destination.ip())
            && (was_missed || ended.contains(&(port, flow.endpoint)))
    };
    tasks
        .blocking(move || conntrack::delete(Family::ALL, is_stale))
        .await
        .map(drop)
}

fn objects(mappings: &BTreeSet<Mapping>) -> Vec<Object> {
    let to_node = vec![
        Is(Field::DestinationType, Field::LOCAL),
        Statement::goto("ports"),
    ];
    let pods = BTreeSet::from_iter(mappings.iter().map(|it| it.pod.ip()));
    vec![
        Object::chain(0, "ports", mappings.iter().map(translation).collect()),
        Hook::Prerouting.nat(DNAT_PRIORITY, vec![to_node.clone()]),
        Hook::Output.nat(DNAT_PRIORITY, vec![to_node]),
        Hook::Postrouting.nat(SNAT_PRIORITY, pods.into_iter().flat_map(hairpins).collect()),
    ]
}

fn translation(mapping: &Mapping) -> Rule {
    let ip = Family::of(mapping.pod.ip());
    let mut rule = vec![Statement::family(ip)];
    if !mapping.host.ip().is_unspecified() {
        rule.push(Within(
            Field::Destination(ip),
            vec![mapping.host.ip().into()],
        ));
    } else if ip == Family::V6 {
        // IPv6 cannot route from ::1.
        rule.push(Outside(Field::Destination(ip), vec![ip.loopback()]));
    }
    rule.extend([
        Statement::protocol(mapping.protocol),
        Is(Field::DestinationPort, mapping.host.port().into()),
        Dnat(mapping.pod),
    ]);
    rule
}

/// A pod's replies to these sources would not leave it.
fn hairpins(pod: IpAddr) -> [Rule; 2] {
    let ip = Family::of(pod);
    [pod.into(), ip.loopback()].map(|source| {
        vec![
            Statement::family(ip),
            Within(Field::Destination(ip), vec![pod.into()]),
            Within(Field::Source(ip), vec![source]),
            HasAnyBit(Field::ConnectionStatus, Field::DNAT),
            Masquerade,
        ]
    })
}
