//! A standalone API server whose remote store restarts, with the same data or with other data.

use bytes::Bytes;
use raft_store::Store;
use raft_store::pb::etcdserverpb::PutRequest;

use super::stores::{
    remote,
    support::{Cluster, free_port},
};
use crate::testing::{Server, until};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn start_store(port: u16) -> Cluster {
    Cluster::start_tuned(1, move |config| {
        config.listen_client = vec![format!("127.0.0.1:{port}")]
    })
    .await
}

async fn put(store: &dyn Store, name: &str) {
    let value =
        format!(r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{{"name":"{name}"}}}}"#);
    let request = PutRequest {
        key: format!("/registry/configmaps/default/{name}").into(),
        value: value.into(),
        ..PutRequest::default()
    };
    store.put(request, Bytes::new()).await.unwrap();
}

async fn until_code(server: &Server, name: &str, code: u16) {
    let path = format!("{MAPS}/{name}");
    until(&path, || async {
        server.ask("GET", &path, "").await.code == code
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cache_is_refilled_only_if_a_remote_cluster_has_other_data() {
    let port = free_port();
    let mut ahead = start_store(port).await;
    put(ahead.member(0), "ahead").await;
    futures::future::join_all((0..600).map(|_| put(ahead.member(0), "filler"))).await;
    ahead.stop(0).await;

    let mut first = start_store(port).await;
    let server = Server::over(remote([format!("127.0.0.1:{port}")]), "one", ()).await;
    let row = server.api.registry.get("", "v1", "configmaps").unwrap();
    let collection = &row.stored.as_ref().unwrap().collection;
    let fillings = collection.fillings();
    first.stop(0).await;
    first.restart(0).await;
    first.leader().await;
    put(first.member(0), "first").await;
    until_code(&server, "first", 200).await;
    assert_eq!(collection.fillings(), fillings);
    assert!(server.api.storage.cache.applied() < 600);

    first.stop(0).await;
    ahead.restart(0).await;
    until_code(&server, "ahead", 200).await;
    until_code(&server, "first", 404).await;

    ahead.stop(0).await;
    first.restart(0).await;
    until_code(&server, "first", 200).await;
    until_code(&server, "ahead", 404).await;
}
