//! The rules that a kubelet keeps, whatever pod network and service proxy the node has.

use std::io;
use std::time::Duration;

use node_base::command;
use node_base::context::Context;
use node_base::files::if_exists;
use seams::{Duty, Evidence, Tasks};
use tokio::time::sleep;

use super::netlink::LOOPBACK;
use super::nft::Statement::{HasNoBit, IsNot, Within};
use super::nft::{Field, Hook, Object, Statement, Table};
use super::{CHECK_INTERVAL, Family, firewall};

const TABLE: Table = Table {
    family: None,
    name: "trireme-loopback",
};

/// Programs that bring their own iptables, such as Calico and kube-proxy, use the backend that has this empty chain.
const HINT_CHAIN: &str = "KUBE-IPTABLES-HINT";
const HINT_PROGRAMS: [&str; 2] = ["iptables", "ip6tables"];
/// The kubelet's.
const HINT_INTERVAL: Duration = Duration::from_secs(60);
const GUARD: Duty = Duty::new("loopback-guard", "protect the node's loopback addresses")
    .every(CHECK_INTERVAL)
    .remedy("check that the kernel has nftables");
const HINT: Duty = Duty::new("iptables-hint", "create the chain KUBE-IPTABLES-HINT")
    .every(HINT_INTERVAL)
    .optional();

pub(super) fn start(ctx: &Context) {
    ctx.keep(GUARD, |evidence| keep_guard(ctx.clone(), evidence));
    ctx.keep(HINT, |evidence| keep_hint(ctx.clone(), evidence));
}

/// Removes the rules that a node with any pod network has.
pub(crate) async fn remove(tasks: &Tasks) -> io::Result<()> {
    for program in HINT_PROGRAMS {
        // The chain changes no packet, and may be missing.
        _ = edit_hint(program, "--delete-chain").await;
    }
    TABLE.remove(tasks).await
}

async fn keep_guard(ctx: Context, evidence: Evidence) {
    let mut loaded = None;
    let mut backoff = super::backoff();
    loop {
        let ensured = TABLE.ensure(&ctx.tasks, &mut loaded, guard());
        if evidence.attempt(ensured).await.is_err() {
            sleep(backoff.next(&*ctx.seams.rng)).await;
        }
        sleep(ctx.seams.clock.until_tick(CHECK_INTERVAL)).await;
    }
}

/// `portmap` and kube-proxy enable `route_localnet`, which would expose the node's loopback services (CVE-2020-8558).
fn guard() -> Vec<Object> {
    let rule = vec![
        Statement::family(Family::V4),
        Within(Field::Destination(Family::V4), vec![Family::V4.loopback()]),
        IsNot(Field::InputLink, LOOPBACK),
        HasNoBit(Field::ConnectionStatus, Field::SNAT | Field::DNAT),
        Statement::DROP,
    ];
    vec![Hook::Input.filter(firewall::MARK_PRIORITY, vec![rule])]
}

async fn keep_hint(ctx: Context, evidence: Evidence) {
    loop {
        let mut result = Ok(None);
        for program in HINT_PROGRAMS {
            if edit_hint(program, "--list-rules").await.is_err() {
                // A machine need not have iptables.
                result = result.and(if_exists(edit_hint(program, "--new-chain").await));
            }
        }
        evidence.record(&result);
        sleep(ctx.seams.clock.until_tick(HINT_INTERVAL)).await;
    }
}

async fn edit_hint(program: &str, operation: &str) -> io::Result<String> {
    command::iptables(program, &["-t", "mangle", operation, HINT_CHAIN]).await
}
