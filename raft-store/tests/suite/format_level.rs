//! Clients cannot lower the format level, and a member stops at one that it does not know.

use bytes::Bytes;
use raft_store::pb::etcdserverpb::{DeleteRangeRequest, PutRequest};
use raft_store::release::{self, KEY, NEWEST};
use raft_store::{Error, Store};

use crate::support::{Cluster, put, stopped};

#[tokio::test(flavor = "multi_thread")]
async fn no_write_lowers_the_format_level() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.member((cluster.leader().await + 1) % 3);
    let newest = NEWEST.to_string();
    for key in ["/a", KEY, "z"] {
        put(follower, key, &newest).await.unwrap();
    }
    for (value, lease) in [("2", 0), ("99", 0), ("x", 0), (newest.as_str(), 7)] {
        let request = PutRequest {
            key: KEY.into(),
            value: value.to_owned().into(),
            lease,
            ..PutRequest::default()
        };
        let outcome = follower.put(request, Bytes::new()).await;
        assert!(matches!(outcome, Err(Error::InvalidArgument(_))), "{value}");
    }
    let all = DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: true,
    };
    let response = follower.delete_range(all, Bytes::new()).await.unwrap();
    assert_eq!((response.deleted, response.prev_kvs.len()), (2, 2));
    assert_eq!(response.header.unwrap().revision, 5);
    assert_eq!(release::level(follower).await.unwrap(), NEWEST);
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_level_stops_a_member() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    member.adopt_level(NEWEST + 1).unwrap();
    let reason = stopped(member).await;
    assert!(reason.contains("use a newer trireme"), "{reason}");
}
