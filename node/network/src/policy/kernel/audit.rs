//! Finds the open connections that enforcement would end. The rules see only a connection's first
//! packet, so their record lacks those that are older than its retention or than the policy.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use seams::Tasks;

use super::denials::CAPACITY;
use super::flows::{Checker, first_packet};
use super::ruleset::Ruleset;
use crate::network::conntrack;
use crate::network::netlink::own_addresses;

/// Numbers of connections by source, destination, protocol and destination port.
pub(crate) type OpenFlows = BTreeMap<(IpAddr, IpAddr, u8, u16), u64>;

/// The audited rules, until their next change. A strong reference would make each change copy them.
#[derive(Clone)]
pub(crate) struct AuditedRules(Weak<Ruleset>);

impl AuditedRules {
    pub(super) fn new(ruleset: &Arc<Ruleset>) -> Self {
        Self(Arc::downgrade(ruleset))
    }

    /// Reads the whole conntrack table, and keeps [`CAPACITY`] entries. `None` if the rules have changed.
    pub(crate) async fn denied_flows(&self, tasks: &Tasks) -> io::Result<Option<OpenFlows>> {
        let Some(ruleset) = self.0.upgrade() else {
            return Ok(None);
        };
        let own = own_addresses().await?;
        tasks
            .blocking(move || count_denied(&ruleset, &Checker::new(&ruleset, own)))
            .await
            .map(Some)
    }
}

fn count_denied(ruleset: &Ruleset, checker: &Checker) -> io::Result<OpenFlows> {
    let mut denied = OpenFlows::new();
    conntrack::for_each_open(ruleset.settings.families.clone(), |tracked| {
        let flow = first_packet(tracked);
        let key = (flow.source, flow.destination, tracked.protocol, flow.port);
        if let Some(count) = denied.get_mut(&key) {
            *count += 1;
        } else if denied.len() < CAPACITY as usize && !checker.allows(&flow) {
            denied.insert(key, 1);
        }
    })?;
    Ok(denied)
}
