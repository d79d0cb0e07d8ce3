//! Pod traffic through host firewalls.

use std::io::ErrorKind::{ConnectionRefused, TimedOut};
use std::process::Stdio;

use apiserver::testing::until;
use node_base::config::{Config, PodNetwork};
use node_base::network_health::NetworkState;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::cluster::Cluster;
use crate::support::firewalls::{FIREWALLD, NFTABLES};

/// Each firewall lets the node talk to itself, and blocks port 8081 on purpose. The input chain
/// of this one has the structure of ufw's.
const IPTABLES: &str = "for program in iptables ip6tables; do
    $program -A INPUT -i lo -j ACCEPT
    $program -A INPUT -p ipv6-icmp -j ACCEPT
    $program -N not-local
    $program -A not-local -m addrtype --dst-type LOCAL -j RETURN
    $program -A not-local -j DROP
    $program -A INPUT -j not-local
    $program -P INPUT DROP
    $program -N guard
    $program -A guard -p tcp ! --dport 8081 -j RETURN
    $program -A guard ! -p tcp -j RETURN
    $program -A guard -j DROP
    $program -A FORWARD -j guard
    $program -A FORWARD -j REJECT
done";

/// Asks for the address of `cluster.local`.
const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x07cluster\x05local\0\0\x01\0\x01";

/// The firewall starts while the agent runs. `list` prints its rules.
async fn pods_pass(firewall: &str, list: &str, switch_off: fn(&mut Config)) {
    let cluster = Cluster::start().await;
    cluster.create_dns_service().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let (a, b) = (n1.pod("a").await, n1.pod("b").await);
    let dns = format!("{}:53", n1.cluster_dns().await[0]);
    n1.host.serve("n1").await;
    let forbidden = format!("{}:8081", b.v4);
    a.host.fails(&forbidden, ConnectionRefused).await;

    n1.host.sh(firewall).await;
    a.reaches_pod(&b, "b").await;
    until("cluster DNS answers", || async {
        a.host.datagram(0, &dns, QUERY).await.is_ok()
    })
    .await;
    n1.restart(Some(&cluster)).await;
    tokio::join!(
        a.host.fails(&forbidden, TimedOut),
        a.host.fails("192.168.7.1:8080", TimedOut)
    );
    let rules = n1.host.sh(list).await;
    assert_eq!(rules.matches("trireme").count(), 2, "{rules}");

    // As after a boot that restores only the host's firewall.
    n1.stop().await;
    n1.host.sh("nft delete table inet trireme-pods").await;
    switch_off(&mut n1.config);
    n1.restart(Some(&cluster)).await;
    let others = Vec::from_iter(rules.lines().filter(|line| !line.contains("trireme")));
    until("only the agent's rules are removed", || async {
        n1.host.sh(list).await.lines().eq(others.iter().copied())
    })
    .await;
}

#[tokio::test]
async fn pods_pass_iptables_with_a_final_reject() {
    pods_pass(IPTABLES, "iptables -S", |config| {
        config.pod_network = PodNetwork::None
    })
    .await;
}

#[tokio::test]
async fn pods_pass_nftables_with_a_final_reject() {
    pods_pass(NFTABLES, "nft --stateless list table inet host", |config| {
        config.edit_host_firewall = false
    })
    .await;
}

#[tokio::test]
async fn a_locked_firewall_is_a_failure_until_it_trusts_the_pods() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |config| config.dns = false).await;
    let start = async {
        let mut nft = Command::new("nft");
        nft.arg("-i").stdin(Stdio::piped()).stdout(Stdio::null());
        nft.kill_on_drop(true).spawn().unwrap()
    };
    let mut owner = n1.host.run(start).await;
    let mut input = owner.stdin.take().unwrap();
    let table = "add table inet host { flags owner; }\n\
        add chain inet host c { type filter hook forward priority 10; policy drop; }\n";
    input.write_all(table.as_bytes()).await.unwrap();
    for (rule, blocked) in [
        ("ip saddr != 10.244.0.0/16 accept", "10.244.1.0/24"),
        (
            "ip saddr 10.244.0.0/16 tcp dport 22 accept",
            "10.244.1.0/24",
        ),
        ("ip saddr 10.244.0.0/24 accept", "10.244.1.0/24"),
        (
            "ip saddr { 10.1.0.0/16, 10.244.0.0/15 } accept",
            "fd44:1::/64",
        ),
        (r#"iifname "veth*" accept"#, ""),
    ] {
        let line = format!("add rule inet host c {rule}\n");
        input.write_all(line.as_bytes()).await.unwrap();
        until("the rule is loaded", || async {
            n1.host.sh("nft list ruleset").await.contains(rule)
        })
        .await;
        // A failure at the start is reported at once.
        n1.restart(Some(&cluster)).await;
        until(&format!("{blocked:?} is blocked after {rule}"), || async {
            match n1.ctx().network_health.state() {
                NetworkState::Unknown => false,
                NetworkState::Working => blocked.is_empty(),
                NetworkState::Failed { message, .. } => {
                    message.contains(&format!("pods in {blocked};"))
                }
            }
        })
        .await;
    }
}

#[tokio::test]
async fn pods_leave_through_an_interface_in_a_firewalld_zone() {
    let cluster = Cluster::start().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let a = n1.pod("a").await;
    cluster.outside.serve("outside").await;
    n1.host.sh(FIREWALLD).await;
    n1.restart(Some(&cluster)).await;
    a.host.reaches("192.168.7.100:8080", "outside").await;
}
