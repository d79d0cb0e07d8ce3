//! What probes, scrapers and operators' tools ask a member about itself, in HTTP and in gRPC.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "clients of the test's own"
)]

use std::net::SocketAddr;

use raft_store::member::Member;
use raft_store::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_store::pb::etcdserverpb::{HashRequest, HashResponse};
use raft_store::server::{CLUSTER_VERSION, ETCD_VERSION};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Cluster, eventually, free_port, put};

/// Status and body of the answer to a request such as `GET /livez`.
pub(crate) async fn ask(address: SocketAddr, request: &str) -> (u16, String) {
    // This version has no chunks: the answer ends with the connection.
    let request = format!("{request} HTTP/1.0\r\ncontent-length: 0\r\n\r\n");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap();
    (status.parse().unwrap(), body.to_owned())
}

/// The body of a page that must be there.
async fn page(address: SocketAddr, path: &str) -> String {
    let (status, body) = ask(address, &format!("GET {path}")).await;
    assert_eq!(status, 200, "{path}: {body}");
    body
}

pub(crate) async fn channel(member: &Member) -> Channel {
    let url = format!("http://{}", member.client_addresses()[0]);
    Endpoint::from_shared(url).unwrap().connect().await.unwrap()
}

async fn hash(member: &Member) -> HashResponse {
    let mut client = MaintenanceClient::new(channel(member).await);
    client.hash(HashRequest {}).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sound_member_is_live_and_ready_and_tells_its_version() {
    let cluster = Cluster::start(1).await;
    let address = cluster.member(0).client_addresses()[0];
    assert_eq!(page(address, "/livez").await, "ok\n");
    assert_eq!(page(address, "/readyz").await, "ok\n");
    assert_eq!(
        page(address, "/readyz?verbose").await,
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
         [+]non_learner ok\nok\n"
    );
    let version: Value = serde_json::from_str(&page(address, "/version").await).unwrap();
    let expected = json!({
        "etcdserver": ETCD_VERSION, "etcdcluster": CLUSTER_VERSION, "storage": CLUSTER_VERSION,
    });
    assert_eq!(version, expected);
    assert_eq!(ask(address, "POST /livez").await.0, 405);
    assert_eq!(ask(address, "GET /readyz/unknown").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_live_but_not_ready() {
    let mut cluster = Cluster::start(1).await;
    let learner = cluster.join(true).await;
    let address = cluster.member(learner).client_addresses()[0];
    eventually("the learner to be live", || async {
        (ask(address, "GET /livez").await.0 == 200).then_some(())
    })
    .await;
    let report = eventually("the learner not to be ready", || async {
        let (status, report) = ask(address, "GET /readyz").await;
        (status == 503).then_some(report)
    })
    .await;
    assert!(report.contains("[-]non_learner failed"), "{report}");
    let lenient = "/readyz?exclude=non_learner&exclude=linearizable_read";
    assert_eq!(page(address, lenient).await, "ok\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_listener_serves_probes_and_no_data() {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let _cluster = Cluster::start_tuned(1, move |config| {
        config.listen_metrics = vec![address.to_string()];
    })
    .await;
    for path in ["/livez", "/readyz", "/health", "/version"] {
        page(address, path).await;
    }
    let metrics = page(address, "/metrics").await;
    assert!(metrics.contains("etcd_server_has_leader 1"), "{metrics}");
    // Nobody is asked for a certificate here.
    for call in ["POST /v3/kv/range", "POST /etcdserverpb.KV/Range"] {
        assert_eq!(ask(address, call).await.0, 404, "{call}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hash_is_the_same_on_all_members_and_follows_the_data() {
    let cluster = Cluster::start(3).await;
    let before = hash(cluster.member(0)).await.hash;
    let revision = put(cluster.member(0), "a", "1").await.unwrap();
    cluster.converge().await;
    let after = hash(cluster.member(0)).await.hash;
    assert_ne!(after, before);
    for (_, member) in cluster.running() {
        let told = hash(member).await;
        let header = told.header.unwrap();
        assert_eq!(told.hash, after);
        assert_eq!((header.member_id, header.revision), (member.id(), revision));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_service_knows_the_server_and_its_services_only() {
    let cluster = Cluster::start(1).await;
    let mut client = HealthClient::new(channel(cluster.member(0)).await);
    let about = |service: &str| HealthCheckRequest {
        service: service.to_owned(),
    };
    for service in ["", "etcdserverpb.KV"] {
        let told = client.check(about(service)).await.unwrap().into_inner();
        assert_eq!(told.status(), ServingStatus::Serving, "{service}");
    }
    let refused = client.check(about("unknown")).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
}
