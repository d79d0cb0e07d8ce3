//! How the remote client chooses among its endpoints, and what only remote watches do.

use raft_store::pb::etcdserverpb::{CompactionRequest, DeleteRangeRequest, WatchCreateRequest};
use raft_store::remote::{RemoteConfig, RemoteStore};
use raft_store::store::WatchItem;
use raft_store::{Error, Store};

use crate::support::{Cluster, eventually, free_port, get, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_a_learner_rejects_goes_to_the_next_endpoint() {
    let mut cluster = Cluster::start(1).await;
    let learner = cluster.join(true).await;
    let voter = cluster.member(0);
    let [at_voter, at_learner] =
        [0, learner].map(|at| format!("http://{}", cluster.member(at).client_addresses()[0]));
    let learner_and = |other: &String| {
        let mut config = RemoteConfig::new([&at_learner, other]);
        config.connect_rounds = 2;
        RemoteStore::new(config, voter.seams(), voter.tasks()).unwrap()
    };
    // Each client starts at a random endpoint.
    for _ in 0..20 {
        put(&learner_and(&at_voter), "a", "1").await.unwrap();
        let read = get(&learner_and(&at_voter), "a").await.unwrap();
        assert_eq!(read.as_deref(), Some("1"));
        let request = WatchCreateRequest {
            key: "a".into(),
            start_revision: 1,
            ..Default::default()
        };
        assert_eq!(learner_and(&at_voter).watch(request).await.err(), None);
    }

    let only_learners = put(&learner_and(&at_learner), "a", "2").await;
    assert_eq!(only_learners, Err(Error::NotSupportedForLearner));

    let stopped = format!("http://127.0.0.1:{}", free_port());
    let outage = put(&learner_and(&stopped), "a", "2").await;
    assert!(matches!(outage, Err(Error::Unreachable(_))), "{outage:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_from_the_compact_revision_gets_no_compacted_previous_version() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    let config = RemoteConfig::new([format!("http://{}", member.client_addresses()[0])]);
    let remote = RemoteStore::new(config, member.seams(), member.tasks()).unwrap();
    put(member, "a", "1").await.unwrap();
    let revision = put(member, "a", "2").await.unwrap();
    put(member, "a", "3").await.unwrap();
    member
        .compact(CompactionRequest {
            revision,
            physical: false,
        })
        .await
        .unwrap();
    let request = WatchCreateRequest {
        key: "a".into(),
        start_revision: revision,
        prev_kv: true,
        ..Default::default()
    };
    let mut watch = remote.watch(request).await.unwrap();
    let mut has_previous = Vec::new();
    while has_previous.len() < 2 {
        if let WatchItem::Events { events, .. } = watch.next().await.unwrap() {
            has_previous.extend(events.iter().map(|event| event.prev_kv.is_some()));
        }
    }
    assert_eq!(has_previous, [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_call_leaves_out_a_member_that_is_down() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(2).await;
    let expected = [0, 1].map(|at| cluster.member(at).id());
    for (_, member) in cluster.running() {
        let config = RemoteConfig::new([format!("http://{}", member.client_addresses()[0])]);
        let remote = RemoteStore::new(config, member.seams(), member.tasks()).unwrap();
        eventually("a roll call of the other two", || async {
            remote
                .healthy_members()
                .await
                .ok()?
                .filter(|ids| *ids == expected.into())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_delete_through_a_follower_returns_and_reports_every_value() {
    let cluster = Cluster::start(2).await;
    let follower = cluster.member(1 - cluster.leader().await);
    let config = RemoteConfig::new([format!("http://{}", follower.client_addresses()[0])]);
    let remote = RemoteStore::new(config, follower.seams(), follower.tasks()).unwrap();
    let value = "x".repeat(1 << 20);
    for number in 0..17 {
        put(follower, &format!("a{number}"), &value).await.unwrap();
    }
    cluster.converge().await;
    let request = WatchCreateRequest {
        key: "a".into(),
        range_end: "b".into(),
        prev_kv: true,
        ..Default::default()
    };
    let mut watch = remote.watch(request).await.unwrap();
    let request = DeleteRangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        prev_kv: true,
    };
    let response = remote
        .delete_range(request, bytes::Bytes::new())
        .await
        .unwrap();
    assert_eq!(response.prev_kvs.len(), 17);
    let mut reported = Vec::new();
    while reported.len() < 17 {
        if let WatchItem::Events { events, .. } = watch.next().await.unwrap() {
            reported.extend(events.iter().map(|event| event.prev_kv.clone().unwrap()));
        }
    }
    assert!(reported == response.prev_kvs && reported.iter().all(|kv| kv.value == value));
}
