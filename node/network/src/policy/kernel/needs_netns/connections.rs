//! Open connections while the rules change.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use seams::Seams;
use seams::wait::{TIMEOUT, until};

use super::Bed;
use super::traffic::deny_all;
use crate::policy::kernel::delete_flows;
use crate::policy::kernel::testing::{admit, ip};
use crate::support::Host;

/// Both ends of a new connection to port 9000, the client's first.
async fn connect(server: &Host, client: &Host, address: &str) -> [TcpStream; 2] {
    let address = SocketAddr::new(ip(address), 9000);
    let listener = server
        .run(async { TcpListener::bind("[::]:9000") })
        .await
        .unwrap();
    let stream = client
        .run(async move { TcpStream::connect(address) })
        .await
        .unwrap();
    let ends = [stream, listener.accept().unwrap().0];
    for end in &ends {
        end.set_read_timeout(Some(TIMEOUT)).unwrap();
    }
    ends
}

fn transfer(mut from: &TcpStream, mut to: &TcpStream) {
    from.write_all(b"x").unwrap();
    to.read_exact(&mut [0]).unwrap();
}

fn assert_silent(stream: &TcpStream) {
    stream.set_nonblocking(true).unwrap();
    assert_eq!(
        stream.peek(&mut [0]).map_err(|it| it.kind()),
        Err(ErrorKind::WouldBlock),
        "{stream:?}"
    );
    stream.set_nonblocking(false).unwrap();
}

fn assert_reset(stream: &TcpStream) {
    assert_eq!(
        stream.peek(&mut [0]).map_err(|it| it.kind()),
        Err(ErrorKind::ConnectionReset),
        "{stream:?}"
    );
}

impl Bed {
    /// Node 1's conntrack entries for [`connect`].
    async fn flows(&self) -> usize {
        let table = self.n1.host.sh("cat /proc/net/nf_conntrack").await;
        table.lines().filter(|it| it.contains("port=9000 ")).count()
    }

    /// Connections of `a` in both families: from another node, through DNAT, masqueraded, and to its node.
    async fn connections_on_every_path(&self) -> Vec<[TcpStream; 2]> {
        let Self { a, c, n1, site, .. } = self;
        let rules = format!(
            "ip daddr 192.0.2.1 dnat ip to {}; ip6 daddr fd02::1 dnat ip6 to {}",
            c.v4, c.v6
        );
        n1.host.sh(&format!("nft 'table inet t {{ chain c {{ type nat hook prerouting priority 0; {rules}; }}; }}'")).await;
        let mut connections = Vec::new();
        for (server, client, addresses) in [
            (&a.host, &c.host, [&*a.v4, &*a.v6]),
            (&c.host, &a.host, ["192.0.2.1", "fd02::1"]),
            (&site.outside, &a.host, ["192.168.7.100", "fd07::100"]),
            (&n1.host, &a.host, ["192.168.7.1", "fd07::1"]),
        ] {
            for address in addresses {
                connections.push(connect(server, client, address).await);
            }
        }
        connections
    }
}

#[tokio::test]
async fn a_change_ends_only_the_connections_that_it_denies() {
    let mut bed = Bed::start().await;
    let (mut kept, mut ended) = (Vec::new(), Vec::new());
    for address in [&bed.a.v4, &bed.a.v6] {
        kept.push(connect(&bed.a.host, &bed.c.host, address).await);
        kept.push(connect(&bed.a.host, &bed.n1.host, address).await);
        ended.push(connect(&bed.a.host, &bed.b.host, address).await);
    }
    bed.world.set("x", "admit", admit("a", "c", 9000));
    bed.world.is_audit = true;
    bed.apply().await;
    assert_eq!(bed.flows().await, 6);
    let denied = [(&bed.b.v4, &bed.a.v4), (&bed.b.v6, &bed.a.v6)];
    let denied = denied.map(|(from, to)| ((ip(from), ip(to), 6, 9000), 1));
    let rules = bed.enforcer.kernel.lock().await.audited().unwrap();
    let audit = async move { rules.denied_flows(&Seams::real().tasks()).await };
    assert_eq!(bed.n1.host.run(audit).await.unwrap(), Some(denied.into()));
    bed.world.is_audit = false;
    bed.apply().await;
    // The server writes first: its egress is open.
    for stream in ended.iter_mut().flatten().rev() {
        stream.write_all(b"x").unwrap();
    }
    for [client, server] in &kept {
        transfer(server, client);
        transfer(client, server);
    }
    ended.iter().flatten().for_each(assert_silent);
    while bed.advance_flows().await {}
    ended.iter().flatten().for_each(assert_reset);
    assert_eq!(bed.flows().await, 4);

    bed.world.remote[0].labels.clear();
    bed.apply().await;
    while bed.advance_flows().await {}
    assert_eq!(bed.flows().await, 2);
    let addresses = bed.world.local.remove(0).pod.addresses;
    bed.apply().await;
    // A delayed acknowledgement from the node may have its flow tracked again.
    until("the pod has no flows", || async {
        let addresses = addresses.clone();
        let delete = async move { delete_flows(&Seams::real().tasks(), addresses).await };
        bed.n1.host.run(delete).await.unwrap();
        bed.flows().await == 0
    })
    .await;
}

#[tokio::test]
async fn connections_survive_a_passing_denial() {
    let mut bed = Bed::start().await;
    let mut connections = bed.connections_on_every_path().await;
    bed.world.set("x", "deny", deny_all("a"));
    bed.apply().await;
    for [client, server] in &mut connections {
        client.write_all(b"x").unwrap();
        assert_silent(server);
    }
    bed.n1
        .host
        .sh("nft list table inet trireme-revoked | sed s/trireme-revoked/copy/ | nft --check -f -")
        .await;
    bed.world.policies.clear();
    bed.apply().await;
    assert!(!bed.advance_flows().await);
    for [client, server] in &mut connections {
        server.read_exact(&mut [0]).unwrap();
        transfer(server, client);
    }
}

#[tokio::test]
async fn an_abort_during_the_pause_reaches_the_other_end() {
    let mut bed = Bed::start().await;
    let connections = bed.connections_on_every_path().await;
    bed.world.set("x", "deny", deny_all("a"));
    bed.apply().await;
    for [client, server] in connections {
        socket2::Socket::from(server)
            .set_linger(Some(Duration::ZERO))
            .unwrap();
        assert_reset(&client);
    }
}

#[tokio::test]
async fn both_ends_of_an_idle_connection_are_reset() {
    let mut bed = Bed::start().await;
    let connections = bed.connections_on_every_path().await;
    bed.world.set("x", "deny", deny_all("a"));
    bed.apply().await;
    assert!(bed.advance_flows().await);
    connections.iter().flatten().for_each(assert_reset);
    assert!(bed.advance_flows().await);
    assert_eq!(bed.flows().await, 0);
    assert!(!bed.n1.host.sh("nft list tables").await.contains("revoked"));
}

#[tokio::test]
async fn a_forgotten_connection_is_reset_and_no_server_reopens_it() {
    let mut bed = Bed::start().await;
    let mut connections = bed.connections_on_every_path().await;
    let addresses = bed.world.local[0].pod.addresses.clone();
    let delete = async move { delete_flows(&Seams::real().tasks(), addresses).await };
    bed.n1.host.run(delete).await.unwrap();
    bed.world.set("x", "deny", deny_all("a"));
    bed.apply().await;
    for stream in connections.iter_mut().flatten().rev() {
        stream.write_all(b"x").unwrap();
        assert_reset(stream);
    }
    let [client, server] = connect(&bed.a.host, &bed.n1.host, &bed.a.v4).await;
    transfer(&client, &server);
    transfer(&server, &client);
}
