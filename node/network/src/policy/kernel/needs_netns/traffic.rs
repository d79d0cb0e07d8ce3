//! The rules together with the pod network, the service proxy and DNS.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpStream, UdpSocket};

use seams::wait::until;
use serde_json::{Value, json};

use super::Bed;
use crate::network::PROBE_PORT;
use crate::policy::kernel::denials::CAPACITY;
use crate::policy::kernel::testing::{admit, app, ip};
use crate::support::{Host, SLICES, slice_json};

/// The header of the pod network's tunnel packets.
const VXLAN: &[u8] = &[8, 0, 0, 0, 0, 0, 1, 0];
const OTHER_VXLAN: &[u8] = &[8, 0, 0, 0, 0, 0, 2, 0];
/// An A query for `cluster.local`.
const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x07cluster\x05local\0\0\x01\0\x01";

pub(super) fn deny_all(name: &str) -> Value {
    let mut spec = app(name);
    spec["policyTypes"] = json!(["Ingress", "Egress"]);
    spec
}

async fn udp(host: &Host, address: &str) -> UdpSocket {
    let address = ip(address);
    host.run(async move { UdpSocket::bind((address, 0)) })
        .await
        .unwrap()
}

impl Bed {
    /// Sends datagrams until node 1 reports them as denied.
    async fn denies(&self, host: &Host, source: &str, destination: &str, port: u16) {
        let (socket, expected) = (
            udp(host, source).await,
            (ip(source), ip(destination), 17, port),
        );
        until(&format!("{expected:?} is denied"), || async {
            socket.send_to(VXLAN, (expected.1, port)).unwrap();
            let denials = self.denials().await;
            denials
                .iter()
                .any(|it| (it.source, it.destination, it.protocol, it.port) == expected)
        })
        .await;
    }

    /// Sends datagrams until node 1 reports one from `source` to the VXLAN port of `node` as denied.
    async fn denies_tunnel(&self, host: &Host, source: &str, dialled: &str, node: &str) {
        let (socket, expected) = (udp(host, source).await, (ip(source), ip(node), 4789));
        until(&format!("{expected:?} is denied"), || async {
            socket.send_to(OTHER_VXLAN, dialled).unwrap();
            let denials = self.denials().await;
            denials
                .iter()
                .any(|it| (it.source, it.destination, it.port) == expected)
        })
        .await;
    }
}

#[tokio::test]
async fn services_dns_and_the_node_follow_policies() {
    let mut bed = Bed::start().await;
    let ports = json!([{ "name": "http", "port": 80, "nodePort": 30080 }]);
    let spec = json!({ "type": "NodePort", "clusterIP": "10.96.0.80", "ports": ports });
    bed.site.create_service("web", spec).await;
    let slice = slice_json("web", &[bed.a.endpoint()]);
    bed.site.create(SLICES, &slice).await;
    bed.site.create_dns_service().await;
    bed.n1.cluster_dns().await;
    bed.n1.host.serve("n1").await;
    bed.site.outside.serve("outside").await;
    bed.site
        .outside
        .sh("ip route add 10.244.1.0/24 via 192.168.7.1")
        .await;
    let direct = format!("{}:8080", bed.a.v4);

    for client in [
        &bed.site.outside,
        &bed.n1.host,
        &bed.n2.host,
        &bed.a.host,
        &bed.b.host,
        &bed.c.host,
    ] {
        for address in [
            "192.168.7.1:8000",
            "192.168.7.1:30080",
            "192.168.7.2:30080",
            direct.as_str(),
        ] {
            client.reaches(address, "a").await;
        }
    }
    bed.n1.host.reaches("127.0.0.1:8000", "a").await;
    bed.n1.host.reaches("10.244.1.1:8080", "n1").await;
    bed.a.host.reaches("[fd07::1]:8080", "n1").await;
    bed.a.host.reaches("192.168.7.100:8080", "outside").await;
    assert_eq!(bed.denials().await, []);

    bed.world.set("x", "deny", deny_all("a"));
    bed.world.set("x", "admit", admit("a", "c", 8080));
    bed.apply().await;
    for host in [&bed.a.host, &bed.n1.host] {
        host.sh("ip -6 neigh flush all").await;
    }
    bed.c.reaches_pod(&bed.a, "a").await;
    for client in [&bed.a.host, &bed.c.host, &bed.n1.host] {
        client.reaches("10.96.0.80:80", "a").await;
    }
    bed.n2
        .host
        .fails(
            &format!("{}:{PROBE_PORT}", bed.a.v4),
            ErrorKind::ConnectionRefused,
        )
        .await;
    let link = &bed.world.local[0].link;
    bed.n1
        .host
        .sh(&format!("ip address add fe80::1/64 dev {link} nodad"))
        .await;
    let index = bed.a.host.sh("ip -o link show eth0 | cut -d: -f1").await;
    let link_local = format!("[fe80::1%{}]:8080", index.trim());
    tokio::join!(
        bed.b.host.fails("10.96.0.80:80", ErrorKind::TimedOut),
        bed.site
            .outside
            .fails("192.168.7.2:30080", ErrorKind::TimedOut),
        bed.site
            .outside
            .fails("192.168.7.1:8000", ErrorKind::TimedOut),
        bed.a.host.fails(&link_local, ErrorKind::TimedOut),
    );
    let denials = bed.denials().await;
    assert!(
        denials
            .iter()
            .any(|it| it.is_egress && it.destination == ip("fe80::1")),
        "{denials:?}"
    );
    assert!(
        denials
            .iter()
            .any(|it| !it.is_egress && it.source == ip("10.244.2.0")),
        "{denials:?}"
    );
    bed.denies(&bed.a.host, &bed.a.v4, "10.96.0.10", 53).await;

    let dns = json!({ "namespaceSelector": {}, "podSelector": { "matchLabels": { "k8s-app": "kube-dns" } } });
    let mut spec = app("a");
    spec["egress"] =
        json!([{ "to": [dns], "ports": [{ "port": "dns", "protocol": "UDP" }, { "port": 53 }] }]);
    bed.world.set("x", "dns", spec);
    bed.apply().await;
    for server in ["10.96.0.10:53", "[fd96::a]:53"] {
        until("DNS answers", || async {
            bed.a.host.datagram(0, server, QUERY).await.is_ok()
        })
        .await;
        let mut stream = bed
            .a
            .host
            .run(async move { TcpStream::connect(server) })
            .await
            .unwrap();
        stream.write_all(&[0, QUERY.len() as u8]).unwrap();
        stream.write_all(QUERY).unwrap();
        stream.read_exact(&mut [0; 12]).unwrap();
    }
}

#[tokio::test]
async fn sources_are_verified_and_audit_only_records() {
    let mut bed = Bed::start().await;
    // The kernel's own filter is off on many machines, and does not exist for IPv6.
    bed.n1
        .host
        .sh("for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done")
        .await;
    for (foreign, target) in [("10.244.2.9", &bed.a.v4), ("fd44:2::9", &bed.a.v6)] {
        bed.b
            .host
            .sh(&format!("ip address add {foreign} dev lo nodad"))
            .await;
        bed.denies(&bed.b.host, foreign, target, 8080).await;
    }
    for node in ["192.168.7.1", "192.168.7.2"] {
        bed.denies(&bed.b.host, &bed.b.v4, node, 4789).await;
    }
    bed.denies(&bed.site.outside, "192.168.7.100", "192.168.7.1", 4789)
        .await;

    for (pod, node) in [
        (&bed.a, "192.168.7.1"),
        (&bed.a, "192.168.7.2"),
        (&bed.c, "10.244.1.0"),
    ] {
        bed.denies_tunnel(&pod.host, &pod.v4, &format!("{node}:4789"), node)
            .await;
    }
    let nat = "add table t; add chain t c { type nat hook prerouting priority 0; }";
    for (port, node) in [(7001, "192.168.7.1"), (7002, "192.168.7.2")] {
        let rule = format!("add rule t c udp dport {port} dnat to {node}:4789");
        bed.n1.host.sh(&format!("nft '{nat}; {rule}'")).await;
        bed.denies_tunnel(
            &bed.n2.host,
            "192.168.7.2",
            &format!("192.168.7.1:{port}"),
            node,
        )
        .await;
    }

    bed.world.local.remove(0);
    bed.apply().await;
    for (unknown, other) in [(&bed.a.v4, &bed.c.v4), (&bed.a.v6, &bed.c.v6)] {
        bed.denies(&bed.a.host, unknown, other, 8080).await;
        bed.denies(&bed.c.host, other, unknown, 8080).await;
    }

    let (socket, unknown) = (udp(&bed.b.host, &bed.b.v4).await, ip(&bed.a.v4));
    until("the record of denials is full", || async {
        for port in 1..2000 {
            socket.send_to(b"", (unknown, port)).unwrap();
        }
        let denials = bed.denials().await;
        denials
            .iter()
            .filter(|it| !it.is_egress && it.source.is_ipv4())
            .count()
            == CAPACITY as usize
    })
    .await;
    bed.b
        .host
        .fails(&format!("{unknown}:8080"), ErrorKind::TimedOut)
        .await;

    bed.world.is_audit = true;
    bed.world.set("x", "deny", deny_all("b"));
    bed.apply().await;
    bed.c.reaches_pod(&bed.a, "a").await;
    bed.c.reaches_pod(&bed.b, "b").await;
    bed.denies(&bed.c.host, &bed.c.v4, &bed.b.v4, 8080).await;
    assert!(
        !bed.n1
            .host
            .sh("nft list table inet trireme-policy")
            .await
            .contains("drop")
    );
}
