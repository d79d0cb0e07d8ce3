//! Pod traffic through host firewalls.

use std::io::ErrorKind::{ConnectionRefused, TimedOut};
use std::process::Stdio;
use std::time::Duration;

use apiserver::testing::until;
use node_base::config::{Config, PodNetwork};
use node_base::network_health::NetworkState;
use seams::Seams;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

use super::{Firewall, Link, samples};
use crate::network::plan::Plan;
use crate::network::testing::{Cluster, Host};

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

/// The forward chain has the structure of firewalld's.
const NFTABLES: &str = "nft -f - <<END
table inet host {
    chain zone {
        tcp dport 22 accept
        tcp dport 8081 drop
        counter reject
    }
    chain zones {
        goto zone
    }
    chain forward {
        type filter hook forward priority 10
        jump zones
        reject
    }
    chain input {
        type filter hook input priority 10; policy drop
        iif lo accept
        meta l4proto 58 accept
    }
}
END";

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
async fn a_reload_right_after_the_rules_were_added_is_noticed() {
    let host = Host::new().await;
    host.sh(NFTABLES).await;
    let admit = async {
        let (mut firewall, tasks) = (Firewall::default(), Seams::real().tasks());
        firewall.admit(&tasks, &Plan::default()).await.unwrap();
        (firewall, tasks)
    };
    let (firewall, tasks) = host.run(admit).await;
    host.sh(&format!("nft flush ruleset; {NFTABLES}")).await;
    let changed = async move { timeout(Duration::from_secs(60), firewall.changed(&tasks)).await };
    host.run(changed).await.unwrap();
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

/// The structure of firewalld 2.1, with `eth0` in another zone than the default one.
const FIREWALLD: &str = "nft -f - <<END
table inet firewalld {
    chain filter_FWD_policy_late {
    }
    chain filter_FWD_public_allow {
    }
    chain filter_FWD_public {
        jump filter_FWD_public_allow
    }
    chain filter_FORWARD {
        type filter hook forward priority 10
        ct state { established, related } accept
        iifname eth0 reject
        oifname eth0 jump filter_FWD_public
        # oifname eth0 jump filter_FWD_policy_late
        oifname eth0 reject
        jump filter_FWD_public
        reject
    }
}
END";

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

/// The obstacle that is left after the agent has edited the host's firewall.
async fn obstacle(host: &Host) -> String {
    let check = async {
        let (mut firewall, tasks) = (Firewall::default(), Seams::real().tasks());
        let plan = Plan {
            pod_cidrs: vec!["10.244.1.0/24".parse().unwrap()],
            ..Plan::default()
        };
        let eth0 = Link {
            index: 2,
            name: "eth0".into(),
        };
        firewall.admit(&tasks, &plan).await.unwrap();
        let samples = samples(&plan, Some(&eth0), None, true);
        firewall.check(&tasks, samples).await.unwrap()
    };
    host.run(check)
        .await
        .map_or("none".into(), |it| it.to_string())
}

#[tokio::test]
async fn a_firewalld_policy_after_the_zone_is_evaluated_and_not_overridden() {
    const BLOCKED: &str = "blocks traffic from 10.244.1.0/24 out of the cluster;";
    let host = Host::new().await;
    host.sh(&FIREWALLD.replace("# ", "")).await;
    for (rule, expected) in [
        ("counter", BLOCKED),
        ("ip saddr 10.244.0.0/15 accept", "none"),
        ("ip saddr != 10.244.0.0/16 accept", BLOCKED),
        ("ip6 saddr ::/1 accept", BLOCKED),
        ("ip saddr { 10.1.0.0/16, 10.244.0.0/16 } accept", "none"),
        ("ip saddr { 10.1.0.0/16, 10.245.0.0/16 } accept", BLOCKED),
        ("ip saddr != { 10.1.0.1, 10.1.0.3 } accept", "none"),
        ("ip daddr 10.0.0.0/8 accept", BLOCKED),
        (r#"iifname "veth*" accept"#, "none"),
        ("iifname veth accept", BLOCKED),
        ("iif lo accept", BLOCKED),
        ("oifname vmap { eth0 : accept, eth1 : drop }", "none"),
        ("meta mark & 0x1000 != 0 accept", "none"),
        ("ct state new tcp dport 1-1024 accept", "none"),
        ("tcp dport != 1-1024 accept", BLOCKED),
        ("meta l4proto { icmp, udp } accept", BLOCKED),
        ("limit rate 1/second tcp dport 22 accept", BLOCKED),
        ("limit rate 1/second accept", "cannot tell"),
    ] {
        let chain = "inet firewalld filter_FWD_policy_late";
        host.sh(&format!(
            "nft 'flush chain {chain}; add rule {chain} {rule}'"
        ))
        .await;
        let found = obstacle(&host).await;
        assert!(found.contains(expected), "{rule}: {found}");
    }
}

#[tokio::test]
async fn the_accept_rule_moves_behind_rules_that_are_appended_later() {
    let host = Host::new().await;
    let policies = "iptables -P FORWARD DROP; nft add table inet host
        nft 'add chain inet host c { type filter hook forward priority 10; policy drop; }'";
    let rules = "iptables -A FORWARD -p tcp --dport 8081 -j DROP
        nft add rule inet host c tcp dport 8081 drop";
    for change in [policies, rules] {
        host.sh(change).await;
        assert_eq!(obstacle(&host).await, "none");
    }
    for list in ["iptables -S", "nft list table inet host"] {
        let order = host.sh(&format!("{list} | grep -oE '8081|trireme'")).await;
        assert_eq!(order.trim(), "8081\ntrireme", "{list}");
    }
    let permissive = "iptables -P FORWARD ACCEPT; nft 'add chain inet host c { policy accept; }'";
    for change in [permissive, rules] {
        host.sh(change).await;
        assert_eq!(obstacle(&host).await, "none");
    }
    let left = host.sh("iptables -S; nft list table inet host").await;
    assert!(!left.contains("trireme"), "{left}");
}

#[tokio::test]
async fn the_accept_rule_leaves_the_zone_when_a_later_policy_becomes_active() {
    let host = Host::new().await;
    host.sh(FIREWALLD).await;
    assert_eq!(obstacle(&host).await, "none");
    host.sh("nft flush chain inet firewalld filter_FORWARD")
        .await;
    let active = FIREWALLD.replace("# ", "");
    host.sh(&active.replace("jump filter_FWD_public_allow", ""))
        .await;
    let found = obstacle(&host).await;
    assert!(found.contains("out of the cluster;"), "{found}");
}
