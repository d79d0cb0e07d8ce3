//! Cluster DNS as a pod sees it, with mock servers upstream.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apiserver::testing::until;
use hickory_proto::op::{Message, Metadata, Query};
use hickory_proto::rr::RecordType::A;
use hickory_proto::rr::{Name, RData, Record};
use node_base::run_state::{DNS_ADDRESSES, DNS_ZONE};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::cluster::Cluster;
use crate::support::Host;

const DNS: &str = "10.96.0.10:53";
const WEB: &str = "web.default.svc.cluster.local.";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Transport {
    Udp,
    Tcp,
}

async fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn write_frame(stream: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_u16(bytes.len().try_into().unwrap()).await?;
    stream.write_all(bytes).await
}

/// The sorted data of the records, or else the response code.
fn summary(response: &Message) -> String {
    let mut data = Vec::from_iter(response.answers.iter().map(|it| it.data.to_string()));
    data.sort();
    if data.is_empty() {
        return format!("{:?}", response.metadata.response_code);
    }
    data.join(", ")
}

async fn cluster() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.create_dns_service().await;
    let web = json!({ "clusterIP": "10.96.0.80" });
    cluster.create_service("web", web).await;
    cluster
}

async fn ask(client: &Host, server: &str, name: &str, transport: Transport) -> io::Result<Message> {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name).unwrap(), A));
    let bytes = request.to_vec().unwrap();
    let reply = if transport == Transport::Udp {
        client.datagram(0, server, &bytes).await?
    } else {
        let server = server.to_owned();
        let exchange = async move {
            let mut stream = TcpStream::connect(server).await?;
            write_frame(&mut stream, &bytes).await?;
            read_frame(&mut stream).await
        };
        client.run(exchange).await?
    };
    Ok(Message::from_vec(&reply).unwrap())
}

async fn resolves(client: &Host, server: &str, name: &str, expected: &str) {
    for transport in [Transport::Udp, Transport::Tcp] {
        until(
            &format!("{name} is {expected} over {transport:?}"),
            || async {
                let answer = ask(client, server, name, transport).await;
                answer.is_ok_and(|answer| summary(&answer) == expected)
            },
        )
        .await;
    }
}

/// Answers every name with its own address, and `large.test` with 200. Counts UDP queries.
async fn upstream(host: &Host, address: &'static str) -> Arc<AtomicUsize> {
    let respond = move |bytes: &[u8], transport| {
        let request = Message::from_vec(bytes).unwrap();
        let name = &request.queries[0].name;
        let addresses = match name.to_ascii().as_str() {
            "large.test." => Vec::from_iter((0..200).map(|n| IpAddr::from([10, 0, 0, n]))),
            _ => vec![address.parse().unwrap()],
        };
        let record = |address| Record::from_rdata(name.clone(), 300, RData::from(address));
        let mut response = request.clone();
        response.metadata = Metadata::response_from_request(&request.metadata);
        response.metadata.recursion_available = true;
        response.metadata.truncation = transport == Transport::Udp && addresses.len() > 1;
        if !response.metadata.truncation {
            response.answers = addresses.into_iter().map(record).collect();
        }
        response.to_vec().unwrap()
    };
    let count = Arc::new(AtomicUsize::new(0));
    let queries = count.clone();
    let start = async move {
        let udp = UdpSocket::bind((address, 53)).await.unwrap();
        let tcp = TcpListener::bind((address, 53)).await.unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = udp.recv_from(&mut buffer).await {
                queries.fetch_add(1, Ordering::SeqCst);
                let response = respond(&buffer[..length], Transport::Udp);
                udp.send_to(&response, client).await.unwrap();
            }
        });
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = tcp.accept().await {
                let bytes = read_frame(&mut stream).await.unwrap();
                let response = respond(&bytes, Transport::Tcp);
                write_frame(&mut stream, &response).await.unwrap();
            }
        });
    };
    host.run(start).await;
    count
}

#[tokio::test]
async fn pods_resolve_cluster_names_and_others() {
    let cluster = cluster().await;
    let second = "ip addr add 192.168.7.101/24 dev br0";
    cluster.outside.sh(second).await;
    let queries = upstream(&cluster.outside, "192.168.7.100").await;
    upstream(&cluster.outside, "192.168.7.101").await;
    // The stub domain's first server does not exist.
    let stub_servers = vec![[192, 168, 7, 99].into(), [192, 168, 7, 101].into()];
    let stubs = [("corp.test".to_owned(), stub_servers)].into();
    let n1 = cluster
        .node(1, |config| config.dns_stub_domains = stubs)
        .await;
    let a = n1.pod("a").await;
    for client in [&a.host, &n1.host] {
        resolves(client, DNS, WEB, "10.96.0.80").await;
        resolves(client, "[fd96::a]:53", WEB, "10.96.0.80").await;
    }
    resolves(&a.host, DNS, "example.test.", "192.168.7.100").await;
    assert_eq!(queries.load(Ordering::SeqCst), 1);
    resolves(&a.host, DNS, "db.corp.test.", "192.168.7.101").await;
    let large = ask(&a.host, DNS, "large.test.", Transport::Tcp).await;
    assert_eq!(large.unwrap().answers.len(), 200);

    for (name, target, expected) in [
        ("out", "example.test", "192.168.7.100, example.test."),
        ("in", WEB, &format!("10.96.0.80, {WEB}")),
        ("loop", "loop.default.svc.cluster.local", "ServFail"),
    ] {
        let spec = json!({ "type": "ExternalName", "externalName": target });
        cluster.create_service(name, spec).await;
        resolves(&a.host, DNS, &WEB.replace("web", name), expected).await;
    }
    cluster
        .delete("/api/v1/namespaces/default/services/web")
        .await;
    resolves(&a.host, DNS, WEB, "NXDomain").await;
}

#[tokio::test]
async fn a_restart_without_the_api_answers_from_the_copy() {
    let cluster = cluster().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let a = n1.pod("a").await;
    resolves(&a.host, DNS, WEB, "10.96.0.80").await;
    let copies = [DNS_ZONE, DNS_ADDRESSES].map(|it| n1.config.run_dir.join(it));
    let are_saved = || async { copies.iter().all(|copy| copy.exists()) };
    until("the state is saved", are_saved).await;

    n1.stop().await;
    let unanswered = ask(&a.host, DNS, WEB, Transport::Udp).await;
    assert_eq!(unanswered.unwrap_err().kind(), ErrorKind::TimedOut);
    n1.restart(None).await;
    resolves(&a.host, DNS, WEB, "10.96.0.80").await;
    assert_eq!(n1.cluster_dns().await[0].to_string(), "10.96.0.10");

    std::fs::write(&copies[0], "damaged").unwrap();
    n1.restart(None).await;
    resolves(&a.host, DNS, WEB, "ServFail").await;
}

#[tokio::test]
async fn the_last_valid_settings_apply_also_after_a_reboot() {
    const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
    let cluster = cluster().await;
    (cluster.outside.sh("ip addr add 192.168.7.101/24 dev br0")).await;
    upstream(&cluster.outside, "192.168.7.100").await;
    upstream(&cluster.outside, "192.168.7.101").await;
    let mut n1 = cluster.node(1, |_| {}).await;
    resolves(&n1.host, DNS, "db.corp.test.", "192.168.7.100").await;
    let data = json!({
        "stubDomains": "corp.test: [192.168.7.101]",
        "hosts": "192.0.2.1 nas.corp.test",
        "aliases": "shop.corp.test: default/web",
    });
    let map = json!({ "metadata": { "name": "trireme-dns" }, "data": data });
    cluster.write("POST", MAPS, &map).await;
    resolves(&n1.host, DNS, "db.corp.test.", "192.168.7.101").await;
    let web = format!("10.96.0.80, {WEB}");
    resolves(&n1.host, DNS, "shop.corp.test.", &web).await;

    let path = format!("{MAPS}/trireme-dns");
    let invalid = json!({ "data": { "hosts": "192.0.2 nas.corp.test" } });
    cluster.write("PATCH", &path, &invalid).await;
    let copy = n1.config.checkpoints_dir().join("dns-settings.v1.json");
    until(
        "the edit is reported and the settings are saved",
        || async {
            let events = "/api/v1/namespaces/kube-system/events";
            let events = cluster.server.ask("GET", events, "").await.ok();
            events.to_string().contains("hosts: line 1")
                && std::fs::read_to_string(&copy).is_ok_and(|it| it.contains("192.0.2.1"))
        },
    )
    .await;
    resolves(&n1.host, DNS, "nas.corp.test.", "192.0.2.1").await;
    n1.restart(None).await;
    resolves(&n1.host, DNS, "nas.corp.test.", "192.0.2.1").await;
    // A reboot empties the run directory.
    n1.config.run_dir.push("next-boot");
    std::fs::create_dir(&n1.config.run_dir).unwrap();
    n1.restart(Some(&cluster)).await;
    resolves(&n1.host, DNS, "nas.corp.test.", "192.0.2.1").await;
    cluster.delete(&path).await;
    resolves(&n1.host, DNS, "nas.corp.test.", "192.168.7.100").await;
}

#[tokio::test]
async fn the_address_is_restored_unless_it_is_in_a_network_of_the_machine() {
    let cluster = cluster().await;
    let n1 = cluster.node(1, |_| {}).await;
    resolves(&n1.host, DNS, WEB, "10.96.0.80").await;
    let changes = "ip addr del fd96::a/128 dev lo; ip addr add 10.96.0.2/24 dev eth0";
    n1.host.sh(changes).await;
    until("only the IPv6 address is local", || async {
        let addresses = n1.host.sh("ip addr show lo").await;
        addresses.contains("fd96::a") && !addresses.contains("10.96.0.10")
    })
    .await;
    resolves(&n1.host, "[fd96::a]:53", WEB, "10.96.0.80").await;
    n1.host.sh("ip addr del 10.96.0.2/24 dev eth0").await;
    resolves(&n1.host, DNS, WEB, "10.96.0.80").await;
}

#[tokio::test]
async fn switched_off_it_leaves_the_address_to_the_endpoints() {
    let cluster = cluster().await;
    let mut n1 = cluster.node(1, |_| {}).await;
    let (a, b) = (n1.pod("a").await, n1.pod("b").await);
    let mut slice = crate::support::slice_json("kube-dns", &[b.endpoint()]);
    slice["metadata"]["namespace"] = "kube-system".into();
    let slices = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";
    cluster.write("POST", slices, &slice).await;
    resolves(&a.host, DNS, WEB, "10.96.0.80").await;
    n1.config.dns = false;
    n1.restart(Some(&cluster)).await;
    a.host.reaches(DNS, "b").await;
    assert!(!n1.host.sh("ip addr").await.contains("10.96.0.10"));
}
