//! Keeps traffic that must be encrypted off all other links. Routing and nftables each do so alone,
//! so neither a flushed ruleset nor a foreign route exposes it, also while the agent is stopped.
//!
//! - Fallback routes make pod ranges unreachable when their routes vanish with the device.
//! - Routing rules drop pods' packets to Service ranges that nftables has not translated.
//! - The table drops packets from and to protected ranges on other links.

use std::io;

use client::pod_encryption::Mode;
use ipnet::IpNet;
use nix::libc::{EAFNOSUPPORT, EOPNOTSUPP};
use rtnetlink::Handle;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::RouteNetlinkMessage::{GetRule, NewRule};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use seams::Tasks;
use serde::{Deserialize, Serialize};

use super::DEVICE;
use crate::network::netlink::{self, error};
use crate::network::nft::{Field, Hook, Loaded, Object, Statement, Table};
use crate::network::{Family, links, routes};

pub(super) const TABLE: Table = Table {
    family: None,
    name: "trireme-encryption",
};

/// Before connection tracking, so that a forged packet changes no connection's state.
const INBOUND_PRIORITY: i32 = -300;
const OUTBOUND_PRIORITY: i32 = 0;
/// After the table `local`, which has the address of cluster DNS, and before the rules of VPNs.
const RULE_PRIORITY: u32 = 116;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::network) struct Ranges {
    /// Of this node's pods.
    #[serde(with = "texts")]
    pub(in crate::network) own: Vec<IpNet>,
    /// Of the nodes that must not be reached in plain text.
    #[serde(with = "texts")]
    pub(in crate::network) protected: Vec<IpNet>,
    /// Of all pods, including those of nodes that this one has not seen yet.
    #[serde(with = "texts")]
    pub(in crate::network) cluster: Vec<IpNet>,
    #[serde(with = "texts")]
    pub(in crate::network) services: Vec<IpNet>,
}

pub(super) async fn apply(
    tasks: &Tasks,
    loaded: &mut Option<Loaded>,
    mode: Mode,
    ranges: &Ranges,
) -> io::Result<()> {
    let filtered = TABLE.ensure(tasks, loaded, table(mode, ranges)).await;
    filtered.and(set_routing(ranges).await)
}

/// Applies saved ranges after a reboot. A table that is still in the kernel may be newer.
pub(super) async fn restore(tasks: &Tasks, ranges: &Ranges) -> io::Result<()> {
    match TABLE.exists(tasks).await? {
        true => set_routing(ranges).await,
        // There is no VXLAN device yet, to which the mode would matter.
        false => apply(tasks, &mut None, Mode::Regions, ranges).await,
    }
}

pub(super) async fn remove(tasks: &Tasks) -> io::Result<()> {
    set_routing(&Ranges::default()).await?;
    TABLE.remove(tasks).await
}

async fn set_routing(ranges: &Ranges) -> io::Result<()> {
    netlink::connected(|handle| async move {
        let fallbacks = ranges
            .protected
            .iter()
            .chain(&ranges.cluster)
            .copied()
            .collect();
        routes::set_fallbacks(&handle, fallbacks).await?;
        set_rules(&handle, ranges).await
    })
    .await
}

async fn set_rules(handle: &Handle, ranges: &Ranges) -> io::Result<()> {
    let mut missing = Vec::new();
    for own in &ranges.own {
        let services = Family::of(own.addr()).ranges(&ranges.services);
        missing.extend(services.into_iter().map(|to| rule(*own, to)));
    }
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut filter = RuleMessage::default();
        filter.header.family = family;
        let found = netlink::dump(GetRule(filter), |message| match message {
            NewRule(rule) => Some(rule),
            _ => None,
        });
        let found = match found.await {
            Err(cause) if matches!(cause.raw_os_error(), Some(EAFNOSUPPORT | EOPNOTSUPP)) => {
                continue;
            }
            found => found?,
        };
        for rule in found {
            let is_ours = rule
                .attributes
                .contains(&RuleAttribute::Protocol(routes::PROTOCOL));
            match missing.iter().position(|wanted| is_same(wanted, &rule)) {
                Some(index) => _ = missing.swap_remove(index),
                None if is_ours => handle.rule().del(rule).execute().await.map_err(error)?,
                None => {}
            }
        }
    }
    for rule in missing {
        handle.rule().add(rule).execute().await.map_err(error)?;
    }
    Ok(())
}

fn rule(from: IpNet, to: IpNet) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.family = match from {
        IpNet::V4(_) => AddressFamily::Inet,
        IpNet::V6(_) => AddressFamily::Inet6,
    };
    (rule.header.src_len, rule.header.dst_len) = (from.prefix_len(), to.prefix_len());
    rule.header.action = RuleAction::BlackHole;
    rule.attributes = vec![
        RuleAttribute::Source(from.network()),
        RuleAttribute::Destination(to.network()),
        RuleAttribute::Priority(RULE_PRIORITY),
        RuleAttribute::Protocol(routes::PROTOCOL),
    ];
    rule
}

/// The kernel adds attributes with default values.
fn is_same(wanted: &RuleMessage, found: &RuleMessage) -> bool {
    wanted.header == found.header
        && wanted
            .attributes
            .iter()
            .all(|it| found.attributes.contains(it))
}

/// Links are matched by name, which holds while the device is missing or is created anew.
fn table(mode: Mode, ranges: &Ranges) -> Vec<Object> {
    use Field::{InputLinkName, OutputLinkName};
    use Statement::{LinkIs, LinkIsNot, Within};
    let (mut inbound, mut outbound) = (Vec::new(), Vec::new());
    for family in Family::ALL {
        let ranges = family.ranges(&ranges.protected);
        let drop_on_others = |link, address| {
            vec![
                LinkIsNot(link, DEVICE.into()),
                Statement::family(family),
                Within(address, ranges.clone()),
                Statement::DROP,
            ]
        };
        if !ranges.is_empty() {
            inbound.push(drop_on_others(InputLinkName, Field::Source(family)));
            outbound.push(drop_on_others(OutputLinkName, Field::Destination(family)));
        }
    }
    if mode == Mode::All {
        inbound.push(vec![
            LinkIs(InputLinkName, links::DEVICE.into()),
            Statement::DROP,
        ]);
    }
    vec![
        Hook::Prerouting.filter(INBOUND_PRIORITY, inbound),
        Hook::Postrouting.filter(OUTBOUND_PRIORITY, outbound),
    ]
}

mod texts {
    use ipnet::IpNet;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(ranges: &[IpNet], out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(ranges.iter().map(IpNet::to_string))
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<IpNet>, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        texts
            .iter()
            .map(|text| text.parse().map_err(D::Error::custom))
            .collect()
    }
}
