//! The edits of a host's firewall in the kernel, without an agent.

use std::time::Duration;

use seams::Seams;
use tokio::time::timeout;

use super::{Firewall, Link, samples};
use crate::network::plan::Plan;
use crate::support::Host;
use crate::support::firewalls::{FIREWALLD, NFTABLES};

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
