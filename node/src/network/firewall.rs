//! The pod network's packet rules: masquerading, and passage through a host firewall.
//!
//! A drop in any table is final, so an accept in ours cannot override the `FORWARD` policy of
//! Docker or ufw. Our table marks pod traffic, and one rule at the end of that chain accepts the
//! mark; the administrator's own rules still come first.

use std::io::{self, ErrorKind};

use super::nft::{Table, list};
use super::plan::Plan;
use super::{Family, MASQUERADE_MARK, command};

pub(super) const TABLE: Table = Table {
    family: None,
    name: "trireme-pods",
    sentinel: "postrouting",
};

/// The packet mark of forwarded pod and Service traffic. `portmap` uses 0x2000.
const FORWARD_MARK: u32 = 0x1000;

/// The body of [`TABLE`].
pub(super) fn rules(plan: &Plan) -> String {
    let mark = format!("meta mark set meta mark | {FORWARD_MARK:#x}");
    let (mut masquerade, mut forward) = (String::new(), String::new());
    for cidr in &plan.pod_cidrs {
        let ip = Family::of(cidr.addr());
        let cluster = list(ip.ranges(&plan.cluster_cidrs));
        masquerade += &format!(
            "{ip} saddr {cidr} {ip} daddr != {{ {cluster} }} \
             fib daddr type != multicast masquerade fully-random\n"
        );
        forward += &format!("{ip} saddr {cidr} {mark}\n{ip} daddr {cidr} {mark}\n");
    }
    // The input chain: `portmap` enables route_localnet, which would expose the node's loopback
    // services to pods.
    format!(
        "chain postrouting {{
            type nat hook postrouting priority 110
            {masquerade}
        }}
        chain forward {{
            type filter hook forward priority -10
            {forward}
            meta mark & {MASQUERADE_MARK:#x} != 0 ct mark set ct mark | {FORWARD_MARK:#x}
            ct mark & {FORWARD_MARK:#x} != 0 {mark}
        }}
        chain input {{
            type filter hook input priority 0
            ip daddr 127.0.0.0/8 iif != lo ct status & (snat | dnat) == 0 drop
        }}\n"
    )
}

/// Appends the accept rule to iptables' `FORWARD` chain if its policy is to drop.
pub(super) async fn allow_forwarding(family: Family) -> io::Result<()> {
    let program = match family {
        Family::V4 => "iptables",
        Family::V6 => "ip6tables",
    };
    let chain = match command::run(program, &["-w", "5", "-S", "FORWARD"], "").await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    let rule = format!(
        "-A FORWARD -m mark --mark {FORWARD_MARK:#x}/{FORWARD_MARK:#x} \
         -m comment --comment trireme-pods -j ACCEPT"
    );
    let has = |wanted: &str| chain.lines().any(|line| line == wanted);
    if has("-P FORWARD DROP") && !has(&rule) {
        let arguments: Vec<_> = ["-w", "5"].into_iter().chain(rule.split(' ')).collect();
        command::run(program, &arguments, "").await?;
        tracing::info!(program, "added an accept rule for pods to FORWARD");
    }
    Ok(())
}
