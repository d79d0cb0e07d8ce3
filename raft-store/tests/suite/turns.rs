//! The Lock and Election services: one story for each, told to etcd and to a member.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "clients of the test's own"
)]

use bytes::Bytes;
use raft_store::pb::etcdserverpb::kv_client::KvClient;
use raft_store::pb::etcdserverpb::lease_client::LeaseClient;
use raft_store::pb::etcdserverpb::{LeaseGrantRequest, RangeRequest};
use raft_store::pb::v3electionpb::election_client::ElectionClient;
use raft_store::pb::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use raft_store::pb::v3lockpb::lock_client::LockClient;
use raft_store::pb::v3lockpb::{LockRequest, UnlockRequest};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::gateway::{Server, on_both};
use crate::support::eventually;

/// Runs a story with a channel to the server.
async fn connected(server: Server, story: impl AsyncFn(Channel)) {
    server
        .run(async |address| {
            let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
            story(endpoint.connect().await.unwrap()).await;
        })
        .await;
}

async fn lease(channel: &Channel, id: i64) -> i64 {
    let grant = LeaseGrantRequest { ttl: 60, id };
    let granted = LeaseClient::new(channel.clone()).lease_grant(grant).await;
    granted.unwrap().into_inner().id
}

/// Waits until so many callers are in the queue of a name.
async fn queued(channel: &Channel, name: &str, expected: i64) {
    let request = RangeRequest {
        key: format!("{name}/").into(),
        range_end: format!("{name}0").into(),
        count_only: true,
        ..Default::default()
    };
    eventually("callers in the queue", || async {
        let mut kv = KvClient::new(channel.clone());
        let found = kv.range(request.clone()).await.unwrap().into_inner();
        (found.count == expected).then_some(())
    })
    .await;
}

async fn a_lock_is_held_by_one_after_the_other(server: Server) {
    connected(server, async |channel| {
        let lock = |lease: i64| {
            let mut client = LockClient::new(channel.clone());
            let name = Bytes::from_static(b"l");
            async move { client.lock(LockRequest { name, lease }).await }
        };
        let first = lease(&channel, 0xabc).await;
        let held = lock(first).await.unwrap().into_inner();
        assert_eq!(held.key, "l/abc");
        assert!(held.header.unwrap().revision > 1);
        let again = lock(first).await.unwrap().into_inner();
        assert_eq!(again.key, held.key, "it has it already");

        // One that gives up leaves the queue to the next one.
        let tired = tokio::spawn(lock(lease(&channel, 2).await));
        queued(&channel, "l", 2).await;
        let next = tokio::spawn(lock(lease(&channel, 3).await));
        queued(&channel, "l", 3).await;
        tired.abort();
        queued(&channel, "l", 2).await;
        assert!(!next.is_finished());
        let unlock = UnlockRequest { key: held.key };
        let unlocked = LockClient::new(channel.clone()).unlock(unlock).await;
        assert!(unlocked.unwrap().into_inner().header.is_some());
        assert_eq!(next.await.unwrap().unwrap().into_inner().key, "l/3");

        let unknown = lock(77).await.unwrap_err();
        let expected = "etcdserver: requested lease not found";
        assert_eq!(unknown.message(), expected);
    })
    .await;
}

async fn a_leader_is_heard_until_it_resigns(server: Server) {
    connected(server, async |channel| {
        let client = || ElectionClient::new(channel.clone());
        let name = Bytes::from_static(b"e");
        let campaign = |lease: i64, value: &'static str| {
            let (mut client, name) = (client(), name.clone());
            let value = value.into();
            async move {
                client
                    .campaign(CampaignRequest { name, lease, value })
                    .await
            }
        };
        let proclaim = |leader: &LeaderKey, value: &'static str| {
            let (mut client, leader) = (client(), Some(leader.clone()));
            let value = value.into();
            async move { client.proclaim(ProclaimRequest { leader, value }).await }
        };
        let about = || LeaderRequest { name: name.clone() };
        let plain = |status: Status| (status.code(), status.message().to_owned());
        let nobody = client().leader(about()).await.unwrap_err();
        let expected = (Code::Unknown, "election: no leader".to_owned());
        assert_eq!(plain(nobody), expected);

        let (mut observer, request) = (client(), about());
        let observing = tokio::spawn(async move { observer.observe(request).await });
        // Without a lease, one is granted.
        let elected = campaign(0, "one").await.unwrap().into_inner();
        let one = elected.leader.unwrap();
        assert!(one.lease != 0 && one.rev > 1 && one.name == name);
        let mut heard = observing.await.unwrap().unwrap().into_inner();
        let mut hears = async || said(&heard.message().await.unwrap().unwrap());
        assert_eq!(hears().await, "one");
        let leader = client().leader(about()).await.unwrap().into_inner();
        assert_eq!(
            (said(&leader), leader.kv.unwrap().key),
            ("one".into(), one.key.clone())
        );
        proclaim(&one, "more").await.unwrap();
        assert_eq!(hears().await, "more");

        let next = tokio::spawn(campaign(lease(&channel, 5).await, "two"));
        queued(&channel, "e", 2).await;
        assert!(!next.is_finished());
        let leader = Some(one.clone());
        client().resign(ResignRequest { leader }).await.unwrap();
        let two = next.await.unwrap().unwrap().into_inner().leader.unwrap();
        assert_eq!((&two.key[..], two.lease), (&b"e/5"[..], 5));
        assert_eq!(hears().await, "two");
        let late = proclaim(&one, "late").await.unwrap_err();
        let expected = (Code::Unknown, "election: not leader".to_owned());
        assert_eq!(plain(late), expected);
    })
    .await;
}

fn said(response: &LeaderResponse) -> String {
    let kv = response.kv.as_ref().unwrap();
    String::from_utf8_lossy(&kv.value).into_owned()
}

on_both!(
    a_lock_is_held_by_one_after_the_other,
    a_leader_is_heard_until_it_resigns
);
