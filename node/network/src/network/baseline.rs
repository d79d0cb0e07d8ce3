//! The rules that a kubelet keeps, whatever pod network and service proxy the node has.

use std::io;
use std::time::Duration;

use node_base::command;
use node_base::context::Context;
use seams::Tasks;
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

pub(super) async fn run(ctx: Context) {
    tokio::join!(keep_guard(&ctx), keep_hint(&ctx));
}

/// Removes the rules that a node with any pod network has.
pub(crate) async fn remove(tasks: &Tasks) -> io::Result<()> {
    for program in HINT_PROGRAMS {
        // The chain changes no packet, and may be missing.
        _ = edit_hint(program, "--delete-chain").await;
    }
    TABLE.remove(tasks).await
}

async fn keep_guard(ctx: &Context) {
    let mut loaded = None;
    let mut backoff = super::backoff();
    loop {
        if let Err(error) = TABLE.ensure(&ctx.tasks, &mut loaded, guard()).await {
            tracing::warn!(%error, "cannot protect the node's loopback addresses");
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

async fn keep_hint(ctx: &Context) {
    loop {
        for program in HINT_PROGRAMS {
            if edit_hint(program, "--list-rules").await.is_err()
                && let Err(error) = edit_hint(program, "--new-chain").await
            {
                tracing::debug!(%error, "cannot create the chain {HINT_CHAIN}");
            }
        }
        sleep(ctx.seams.clock.until_tick(HINT_INTERVAL)).await;
    }
}

async fn edit_hint(program: &str, operation: &str) -> io::Result<String> {
    command::iptables(program, &["-t", "mangle", operation, HINT_CHAIN]).await
}
