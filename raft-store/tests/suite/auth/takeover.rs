//! Who may request a takeover.

use std::net::SocketAddr;

use raft_store::member::history::takeover::{Plan, TakeoverError};
use raft_store::remote::{Login, RemoteConfig, RemoteStore};
use tonic::Code;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::enable;
use crate::probes::{ask, channel};
use crate::support::{Cluster, eventually, free_port, put};

const PATH: &str = "/trireme.Takeover/Call";

#[tokio::test(flavor = "multi_thread")]
async fn only_root_takes_over_and_its_password_needs_no_quorum() {
    let mut cluster = Cluster::start(2).await;
    enable(cluster.member(0)).await;
    cluster.stop(1).await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    let member = cluster.member(0);
    let config = RemoteConfig::new([member.client_addresses()[0].to_string()]);
    let anonymous = RemoteStore::new(config, member.seams(), member.tasks()).unwrap();
    let user = |name, password| anonymous.clone().with_login(Login::new(name, password));
    let root = user("root", "root");
    let plan = eventually("a plan", || async { root.plan_takeover().await.ok()?.ok() }).await;

    for (store, expected) in [
        (anonymous.clone(), "user name is empty"),
        (user("app", "app"), "permission denied"),
        (user("root", "wrong"), "authentication failed"),
    ] {
        for error in [
            store.takeover_topology().await.unwrap_err(),
            store.plan_takeover().await.unwrap_err(),
            store.take_over(&plan, true).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
    assert!(member.takeover_status().displaced.is_empty());

    eventually("the takeover", || async {
        if let Ok(plan) = root.plan_takeover().await.ok()? {
            root.take_over(&plan, false).await.ok()?.ok()?;
        }
        (member.takeover_status().displaced == ["m1"]).then_some(())
    })
    .await;
    put(&root, "a", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn browsers_bad_requests_and_the_metrics_listener_get_no_takeover() {
    let metrics = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let cluster = Cluster::start_tuned(1, move |config| {
        config.listen_metrics = vec![metrics.to_string()];
    })
    .await;
    let member = cluster.member(0);
    let send = async |body: &str, origin: Option<&str>| {
        let mut request = tonic::Request::new(body.to_owned());
        if let Some(origin) = origin {
            request
                .metadata_mut()
                .insert("origin", origin.parse().unwrap());
        }
        let mut grpc = Grpc::new(channel(member).await);
        grpc.ready().await.unwrap();
        let codec = ProstCodec::<String, String>::default();
        let response = grpc.unary(request, PATH.parse().unwrap(), codec).await;
        response.map(drop).map_err(|status| status.code())
    };
    let plan = r#"{"step":"plan"}"#;
    assert_eq!(send(plan, None).await, Ok(()));
    assert_eq!(send(plan, Some("null")).await, Err(Code::PermissionDenied));
    assert_eq!(send("{}", None).await, Err(Code::InvalidArgument));
    let large = plan.to_owned() + &" ".repeat(64 << 10);
    assert_eq!(send(&large, None).await, Err(Code::ResourceExhausted));
    let clients = member.client_addresses()[0];
    // A form cannot set gRPC's content type.
    assert_eq!(ask(clients, &format!("POST {PATH}")).await.0, 404);

    let store = |address: SocketAddr| {
        let config = RemoteConfig::new([address.to_string()]);
        RemoteStore::new(config, member.seams(), member.tasks()).unwrap()
    };
    assert_eq!(
        store(clients).plan_takeover().await,
        Ok(Err(TakeoverError::HasQuorum))
    );
    store(metrics)
        .take_over(&Plan::default(), true)
        .await
        .unwrap_err();
}
