//! Real packets under seeded combinations of transport, NAT, policy, host firewall and `rp_filter`, in both IP families.
//!
//! The server is the pod `b` on node 2. The pod `c` is beside it, and `a` is on node 1. `SEED=N` runs one combination.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use client::pod_encryption::MODE_ANNOTATION;
use client::remote::{self, Remote};
use k8s_openapi::api::core::v1;
use node_base::config::{Config, PodNetwork};
use node_base::masters::Masters;
use node_base::pod_table::{PodEntry, PodTable};
use node_network::policy::{PodUpdate, Policies};
use seams::{Rng, SeededRng};
use serde_json::json;
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::support::{Node, Pod};

/// The address that node 2 publishes behind NAT.
const PUBLIC: &str = "198.51.100.2";
/// VXLAN goes to a secondary address. Its optional UDP checksum is cleared: unlike a wire, a veth delivers packets
/// whose inner checksum is still offloaded, and Linux's NAT corrupts the outer one of those.
const ROUTER: &str = "sysctl -q net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.br0.send_redirects=0
    nft 'table ip cloud {
        chain sum { type filter hook prerouting priority raw; udp dport 4789 @th,48,16 set 0; }
        chain in { type nat hook prerouting priority -110; ip daddr 198.51.100.2 udp dport 4789 dnat to 192.168.7.12;
            ip daddr 198.51.100.2 dnat to 192.168.7.2; }
        chain out { type nat hook postrouting priority 90; ip saddr 192.168.7.2 ip daddr 192.168.7.1 snat to 198.51.100.2; }
    }'";

const FLUSH_AND_RESTORE_NAT: &str = r#"v4=$(iptables-save -t nat) v6=$(ip6tables-save -t nat); nft flush ruleset
    printf '%s\n' "$v4" | iptables-restore; printf '%s\n' "$v6" | ip6tables-restore"#;

/// None, Docker's, and two that admit only the documented ports.
const FIREWALLS: [&str; 4] = [
    "true",
    "iptables -P FORWARD DROP; ip6tables -P FORWARD DROP",
    "for t in iptables ip6tables; do
        for rule in '-i lo' '-p icmpv6' '-m conntrack --ctstate ESTABLISHED,RELATED' '-p udp -m multiport --dports 4789,51821'; do
            $t -A INPUT $rule -j ACCEPT
        done
        $t -P INPUT DROP; $t -P FORWARD DROP
    done",
    "nft 'table inet host {
        chain rpf { type filter hook prerouting priority 10; meta nfproto ipv6 meta l4proto != icmpv6 fib saddr . iif oif missing drop; }
        chain in { type filter hook input priority 10; ct state established,related accept; iif lo accept;
            meta l4proto icmpv6 accept; udp dport { 4789, 51821 } accept; reject; }
        chain through { type filter hook forward priority 10; ct state invalid drop; reject; }
    }'",
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Transport {
    Vxlan,
    WireGuard,
    Direct,
    VxlanOverIpv6,
    ForeignCni,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Policy {
    None,
    InAnotherNamespace,
    /// Isolates all pods in both directions, and admits every client but `c`.
    DeniesOneClient,
}

#[derive(Debug, Clone, Copy)]
struct Combination {
    transport: Transport,
    has_nat: bool,
    policy: Policy,
    /// An index of [`FIREWALLS`].
    firewall: usize,
    rp_filter: u64,
    /// Node 2 loses its ruleset at the end.
    is_flushed: bool,
}

struct Bed {
    setup: Combination,
    cluster: Cluster,
    nodes: [Node; 2],
    pods: [Pod; 3],
}

impl Combination {
    fn draw(seed: u64) -> Self {
        use Transport::{Direct, ForeignCni, Vxlan, VxlanOverIpv6, WireGuard};
        let rng = SeededRng::new(seed);
        let transport =
            [Vxlan, WireGuard, Direct, Vxlan, VxlanOverIpv6, ForeignCni][seed as usize % 6];
        // Another plugin has its own policies, and admits its pods with iptables.
        let (policies, firewalls) = if transport == ForeignCni {
            (1, 3)
        } else {
            (3, 4)
        };
        Self {
            transport,
            has_nat: matches!(transport, Vxlan | WireGuard) && rng.below(2) == 0,
            policy: [
                Policy::None,
                Policy::InAnotherNamespace,
                Policy::DeniesOneClient,
            ][rng.below(policies) as usize],
            firewall: rng.below(firewalls) as usize,
            rp_filter: rng.below(3),
            is_flushed: rng.below(4) == 1,
        }
    }

    /// Whether the outside reaches node 2's pods through node 1. A firewall keeps a node from being a router.
    fn relays(self) -> bool {
        self.firewall == 0
            && match self.transport {
                Transport::WireGuard => true,
                Transport::Vxlan | Transport::VxlanOverIpv6 => self.rp_filter != 1,
                Transport::Direct | Transport::ForeignCni => false,
            }
    }

    async fn load_firewall(self, node: &Node) {
        node.host.sh(FIREWALLS[self.firewall]).await;
        if self.transport == Transport::ForeignCni {
            node.host
                .sh("iptables -A FORWARD -j ACCEPT; ip6tables -A FORWARD -j ACCEPT")
                .await;
        }
    }

    async fn node(self, cluster: &Cluster, n: u8) -> Node {
        let configure = |config: &mut Config| match self.transport {
            Transport::Direct => config.pod_network = PodNetwork::Direct,
            Transport::ForeignCni => config.pod_network = PodNetwork::None,
            Transport::VxlanOverIpv6 => config.node_ips.reverse(),
            _ if self.has_nat && n == 2 => config.node_ips[0] = PUBLIC.parse().unwrap(),
            _ => {}
        };
        let mut node = cluster.node(n, configure).await;
        node.stop().await;
        let path = format!("/api/v1/nodes/n{n}");
        let addresses = node
            .config
            .node_ips
            .iter()
            .map(|it| json!({ "type": "InternalIP", "address": it }));
        let status = json!({ "status": { "addresses": Vec::from_iter(addresses) } });
        cluster
            .write("PATCH", &format!("{path}/status"), &status)
            .await;
        self.load_firewall(&node).await;
        node.host
            .sh(&format!(
                "echo {} | tee /proc/sys/net/ipv4/conf/*/rp_filter",
                self.rp_filter
            ))
            .await;
        if self.has_nat {
            node.host
                .sh(&format!(
                    "ip address add 192.168.7.1{n}/24 dev eth0; ip route add 192.168.7.{} via 192.168.7.100",
                    3 - n
                ))
                .await;
        }
        if self.transport == Transport::WireGuard {
            node.host.add_wireguard().await;
            let mode = json!({ "metadata": { "annotations": { MODE_ANNOTATION: "all" } } });
            cluster.write("PATCH", &path, &mode).await;
        }
        if self.transport == Transport::ForeignCni {
            install_foreign_cni(&node, n).await;
        }
        node.restart(Some(cluster)).await;
        node
    }
}

fn routes(to: u8, via: u8) -> String {
    format!(
        "ip route add 10.244.{to}.0/24 via 192.168.7.{via}; ip route add fd44:{to}::/64 via fd07::{via}"
    )
}

/// A routed network without masquerading.
async fn install_foreign_cni(node: &Node, n: u8) {
    let ipam = json!({
        "type": "host-local",
        "dataDir": node.config.run_dir.join("ipam"),
        "ranges": [[{ "subnet": format!("10.244.{n}.0/24") }], [{ "subnet": format!("fd44:{n}::/64") }]],
        "routes": [{ "dst": "0.0.0.0/0" }, { "dst": "::/0" }],
    });
    let plugins = json!([
        { "type": "ptp", "mtu": 1500, "ipam": ipam },
        { "type": "portmap", "capabilities": { "portMappings": true } },
    ]);
    let list = json!({ "cniVersion": "0.4.0", "name": "other", "plugins": plugins }).to_string();
    std::fs::create_dir_all(&node.config.cni_conf_dir).unwrap();
    std::fs::write(node.config.cni_conf_dir.join("10-other.conflist"), list).unwrap();
    node.host.sh(&routes(3 - n, 3 - n)).await;
}

/// Starts the parts of the agent that follow pods, and reports these to them as their workers would.
async fn track(cluster: &Cluster, node: &Node, pods: &[(&str, &Pod)]) {
    let ctx = node.ctx().clone();
    let table = PodTable::default();
    let policies = Policies::new(&ctx);
    for (name, attached) in pods {
        let port =
            json!({ "containerPort": 8080, "hostPort": if *name == "b" { 8000 } else { 0 } });
        let object = json!({
            "metadata": { "name": name, "namespace": "default", "uid": name },
            "spec": { "nodeName": ctx.config.name, "containers": [{ "name": "c", "image": "i", "ports": [port] }] },
            "status": { "podIPs": [{ "ip": attached.v4 }, { "ip": attached.v6 }] },
        });
        cluster
            .write("POST", "/api/v1/namespaces/default/pods", &object)
            .await;
        let pod: Arc<v1::Pod> = Arc::new(client::from_value(object).unwrap());
        policies.track(&PodUpdate {
            pod: &pod,
            stored: None,
            sandbox: Some((name, &addresses(attached))),
            has_run: true,
            is_stopped: false,
        });
        table.publish(PodEntry {
            pod,
            sandbox_id: Some(name.to_string()),
            is_active: true,
            ..PodEntry::default()
        });
    }
    table.set_adopted();
    let start = async move {
        // The agent's own client serves the stream.
        let unused = remote::Config {
            servers: vec!["https://127.0.0.1:1".into()],
            ..remote::Config::default()
        };
        let masters = Masters {
            remote: Remote::new(&unused, &ctx.seams, &ctx.tasks).unwrap(),
            urls: watch::channel(Vec::new()).1,
        };
        node_network::network::follow_pods(&ctx, table.clone());
        policies.start(masters, table);
    };
    node.host.run(start).await;
}

fn addresses(pod: &Pod) -> [IpAddr; 2] {
    [&pod.v4, &pod.v6].map(|it| it.parse().unwrap())
}

impl Bed {
    async fn start(setup: Combination) -> Self {
        let cluster = Cluster::start().await;
        let account = json!({ "metadata": { "name": "default" } });
        cluster
            .write(
                "POST",
                "/api/v1/namespaces/default/serviceaccounts",
                &account,
            )
            .await;
        cluster.outside.serve("outside").await;
        cluster.outside.sh(&routes(1, 1)).await;
        cluster
            .outside
            .sh(&routes(2, if setup.relays() { 1 } else { 2 }))
            .await;
        if setup.has_nat {
            cluster.outside.sh(ROUTER).await;
        }
        let (n1, n2) = tokio::join!(setup.node(&cluster, 1), setup.node(&cluster, 2));
        let ports = json!([{ "hostPort": 8000, "containerPort": 8080, "protocol": "tcp" }]);
        if setup.transport != Transport::ForeignCni {
            // As if saved rules had been loaded: the port leads to a sandbox without an address.
            let earlier = n2.pod_with_ports("earlier", ports.clone()).await;
            for address in [earlier.v4, earlier.v6] {
                std::fs::remove_file(n2.config.run_dir.join("ipam/trireme").join(address)).unwrap();
            }
        }
        let (a, b, c) = tokio::join!(n1.pod("a"), n2.pod_with_ports("b", ports), n2.pod("c"));
        track(&cluster, &n1, &[("a", &a)]).await;
        track(&cluster, &n2, &[("b", &b), ("c", &c)]).await;
        let spec = json!({
            "type": "NodePort",
            "ipFamilyPolicy": "RequireDualStack",
            "clusterIP": "10.96.0.80",
            "clusterIPs": ["10.96.0.80", "fd96::80"],
            "ports": [{ "name": "http", "port": 80, "nodePort": 30080 }],
        });
        cluster.create_service("web", spec).await;
        cluster.set_endpoints("web", &[b.endpoint()]).await;
        cluster.set_endpoints("web", &[b.endpoint_v6()]).await;
        Self {
            setup,
            cluster,
            nodes: [n1, n2],
            pods: [a, b, c],
        }
    }

    async fn apply_policy(&self) {
        let c = &self.pods[2];
        let others = json!([
            { "ipBlock": { "cidr": "0.0.0.0/0", "except": [format!("{}/32", c.v4)] } },
            { "ipBlock": { "cidr": "::/0", "except": [format!("{}/128", c.v6)] } },
        ]);
        let (namespace, spec) = match self.setup.policy {
            Policy::None => return,
            Policy::InAnotherNamespace => ("kube-system", json!({})),
            Policy::DeniesOneClient => (
                "default",
                json!({ "ingress": [{ "from": others }], "egress": [{}] }),
            ),
        };
        let path = format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/networkpolicies");
        self.cluster
            .write(
                "POST",
                &path,
                &json!({ "metadata": { "name": "p" }, "spec": spec }),
            )
            .await;
        for node in &self.nodes {
            node.host
                .shows("nft list table inet trireme-policy", "drop")
                .await;
        }
    }

    /// `family` is 0 for IPv4 and 1 for IPv6.
    async fn check_traffic(&self, family: usize) {
        let [n1, n2] = self.nodes.each_ref().map(|node| &node.host);
        let [a, b, c] = &self.pods;
        let outside = &self.cluster.outside;
        let machine = |n: u8| [format!("192.168.7.{n}"), format!("[fd07::{n}]")][family].clone();
        let direct = |pod| SocketAddr::new(addresses(pod)[family], 8080).to_string();
        let mut clients = vec![
            ("a", &a.host),
            ("b", &b.host),
            ("n1", n1),
            ("n2", n2),
            ("outside", outside),
        ];
        match self.setup.policy {
            Policy::DeniesOneClient => c.host.fails(&direct(b), ErrorKind::TimedOut).await,
            _ => clients.push(("c", &c.host)),
        }
        for (name, client) in clients {
            println!("from {name}");
            let crosses_nat = self.setup.has_nat && family == 0 && matches!(name, "a" | "n1");
            let second = if crosses_nat {
                PUBLIC.into()
            } else {
                machine(2)
            };
            for address in [
                direct(b),
                format!("{}:30080", machine(1)),
                format!("{second}:30080"),
                format!("{second}:8000"),
            ] {
                client.reaches(&address, "b").await;
            }
            client.reaches(&direct(a), "a").await;
            if name != "outside" {
                client
                    .reaches(["10.96.0.80:80", "[fd96::80]:80"][family], "b")
                    .await;
                client
                    .reaches(&format!("{}:8080", machine(100)), "outside")
                    .await;
            }
        }
        if self.setup.transport != Transport::WireGuard {
            let source = machine(100).replace(['[', ']'], "");
            outside.reaches(&direct(b), &format!("b {source}")).await;
        }
        n2.reaches("127.0.0.1:8000", "b").await;
        a.reaches_pod(b, "b").await;
        assert!(
            a.host
                .datagram(0, &direct(b), b"?")
                .await
                .unwrap()
                .starts_with(b"b")
        );
        // A hostNetwork pod that binds its own address.
        let source = machine(1).replace(['[', ']'], "");
        n1.shows(
            &format!(
                "curl --noproxy '*' --max-time 2 --interface {source} telnet://{}",
                direct(b)
            ),
            "b ",
        )
        .await;
    }
}

async fn run(seeds: Range<u64>) {
    let chosen = std::env::var("SEED").map(|it| it.parse().unwrap());
    for seed in chosen.map_or(seeds, |seed: u64| seed..seed + 1) {
        let setup = Combination::draw(seed);
        println!("seed {seed}: {setup:?}");
        let mut bed = Bed::start(setup).await;
        bed.apply_policy().await;
        tokio::join!(bed.check_traffic(0), bed.check_traffic(1));
        if setup.is_flushed {
            // Another plugin restores its own host ports.
            let flush = match setup.transport {
                Transport::ForeignCni => FLUSH_AND_RESTORE_NAT,
                _ => "nft flush ruleset",
            };
            bed.nodes[1].host.sh(flush).await;
            setup.load_firewall(&bed.nodes[1]).await;
            tokio::join!(bed.check_traffic(0), bed.check_traffic(1));
        }
        for node in &mut bed.nodes {
            node.stop().await;
        }
        bed.cluster.server.tasks.cancel();
    }
}

#[tokio::test]
async fn needs_wireguard_features_work_together() {
    run(0..6).await;
}

#[tokio::test]
#[ignore = "long: make soak"]
async fn soak_needs_wireguard_features_work_together() {
    run(6..200).await;
}
