//! Pooled connections to aggregated API servers.

use std::io;
use std::net::SocketAddr;

use apiserver::testing::until;
use futures::future::join_all;
use http::Request;
use seams::{Net, RealNet};
use tokio::sync::oneshot;

use super::fixture;
use super::fixture::{DAY, Fixture, Master};

const THINGS: &str = "/apis/a.example/v1/things";

async fn register_api(fixture: &Fixture, master: &Master) {
    fixture.create_api_service().await;
    until("the API is served", || async {
        master.get(THINGS).await.is_ok()
    })
    .await;
}

async fn fill_pool(master: &Master) {
    for response in join_all((0..16).map(|_| master.get(THINGS))).await {
        assert_eq!(response.unwrap(), "a");
    }
}

/// Forwards one connection to the master. Once the sender is dropped, it stays open and carries nothing.
async fn stalling_link(master: &Master) -> (SocketAddr, oneshot::Sender<()>) {
    let mut listener = RealNet.listen("127.0.0.1:0").await.unwrap();
    let (address, target) = (listener.local_addr().unwrap(), master.address.to_string());
    let (link, stalled) = oneshot::channel();
    master.tasks.spawn("link", async move {
        let (mut near, _) = listener.accept().await?;
        let mut far = RealNet.connect(&target).await?;
        tokio::select! {
            biased;
            _ = stalled => {}
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
        }
        std::future::pending::<io::Result<()>>().await
    });
    (address, link)
}

#[tokio::test]
async fn requests_share_connections_whatever_length_they_claim() {
    let fixture = fixture(&["a"], true).await;
    let master = fixture.master("master", None).await;
    let _agent = fixture.agent("a", master.address, DAY).await;
    master.wait_for_tunnels(1).await;
    register_api(&fixture, &master).await;
    let before = master.dials("tunnel");
    for _ in 0..30 {
        let request = Request::get(THINGS).header("content-length", "100");
        assert_eq!(master.send(request, Vec::new()).await.unwrap(), "a");
    }
    // A probe may use up to five connections meanwhile.
    assert!(master.dials("tunnel") <= before + 5);
}

#[tokio::test]
async fn a_read_is_repeated_elsewhere_when_its_tunnel_stalls() {
    let fixture = fixture(&["a", "b"], true).await;
    let master = fixture.master("master", None).await;
    let (address, link) = stalling_link(&master).await;
    let _a = fixture.agent("a", address, DAY).await;
    master.wait_for_tunnels(1).await;
    register_api(&fixture, &master).await;
    fill_pool(&master).await;
    let _b = fixture.agent("b", master.address, DAY).await;
    master.wait_for_tunnels(2).await;
    drop(link);
    assert_eq!(master.get(THINGS).await.unwrap(), "b");
}

#[tokio::test]
async fn a_probe_gets_past_pooled_connections_to_a_replica_that_hangs() {
    let fixture = fixture(&["a"], true).await;
    let master = fixture.master("master", None).await;
    let a = fixture.agent("a", master.address, DAY).await;
    let b = fixture.agent("b", master.address, DAY).await;
    master.wait_for_tunnels(2).await;
    register_api(&fixture, &master).await;
    fill_pool(&master).await;
    a.backend.freeze();
    // The new endpoint triggers a probe.
    fixture.register("b", true).await;
    until("the other replica is probed", || async {
        b.backend.calls() > 0
    })
    .await;
    assert!(a.backend.hung_calls() < 5, "a whole probe failed");
}

#[tokio::test]
async fn servers_that_speak_only_http2_are_called() {
    let fixture = fixture(&["a"], false).await;
    let backend = fixture.http2_backend("a").await;
    let master = fixture.master("master", Some(&backend)).await;
    master.write("first").await.unwrap();
    master.write("second").await.unwrap();
    assert_eq!(backend.calls(), 2);
    register_api(&fixture, &master).await;
    assert_eq!(master.get(THINGS).await.unwrap(), "a");
}
