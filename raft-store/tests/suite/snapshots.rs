//! Snapshots that a member must not install.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use futures::{TryStreamExt, stream};
use raft_store::Store;
use raft_store::member::Member;
use raft_store::pb::peer::peer_client::PeerClient;
use raft_store::pb::peer::{SnapshotChunk, SnapshotFetch, SnapshotOffer};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::support::{Cluster, get, put, stopped};

/// Addresses peer calls to a member.
struct To(Member);

impl Interceptor for To {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (key, id) in [
            ("trireme-cluster", self.0.cluster_id()),
            ("trireme-to", self.0.id()),
        ] {
            request
                .metadata_mut()
                .insert(key, format!("{id:x}").parse().unwrap());
        }
        Ok(request)
    }
}

async fn connect(cluster: &Cluster) -> PeerClient<InterceptedService<Channel, To>> {
    let endpoint = Endpoint::from_shared(cluster.peer_url(0)).unwrap();
    let to = To(cluster.member(0).clone());
    PeerClient::with_interceptor(endpoint.connect().await.unwrap(), to)
}

async fn fetch(cluster: &Cluster) -> Vec<SnapshotChunk> {
    let mut sender = connect(cluster).await;
    let fetched = sender.fetch_snapshot(SnapshotFetch::default()).await;
    fetched.unwrap().into_inner().try_collect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_with_other_data_stops_a_member_unless_its_sender_is_deposed() {
    let (mut ours, theirs) = (Cluster::start(1).await, Cluster::start(1).await);
    put(theirs.member(0), "key", "theirs").await.unwrap();
    let mut chunks = fetch(&theirs).await;
    while ours.member(0).term() <= theirs.member(0).term() {
        ours.stop(0).await;
        ours.restart(0).await;
        ours.leader().await;
    }
    let member = ours.member(0);
    put(member, "key", "ours").await.unwrap();

    let mut receiver = connect(&ours).await;
    let reply = receiver.send_snapshot(stream::iter(chunks.clone())).await;
    assert_eq!(
        reply.unwrap().into_inner().vote.unwrap().term,
        member.term()
    );
    assert_eq!(get(member, "key").await.unwrap().unwrap(), "ours");

    let offer = chunks[0].offer.as_mut().unwrap();
    offer.vote.as_mut().unwrap().term = member.term() + 1;
    receiver
        .send_snapshot(stream::iter(chunks))
        .await
        .unwrap_err();
    let why = stopped(member).await;
    assert!(why.contains("has lost acknowledged writes"), "{why}");
}

fn offer(chunks: &mut [SnapshotChunk]) -> &mut SnapshotOffer {
    chunks[0].offer.as_mut().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_rejected_and_changes_nothing() {
    type Spoil = fn(&mut Vec<SnapshotChunk>);
    let cases: [(&str, Spoil); 6] = [
        // First, since a transfer continues with the files of an earlier one.
        ("checksum", |all| all.truncate(1)),
        ("file name", |all| offer(all).files[0].name = "../x".into()),
        ("unknown file", |all| all[1].file = 1000),
        ("beyond the end", |all| all[1].offset = u64::MAX),
        ("checksum", |all| offer(all).files[0].crc ^= 1),
        ("not the snapshot that was offered", |all| {
            offer(all).last.as_mut().unwrap().index += 1;
        }),
    ];
    let (ours, theirs) = (Cluster::start(1).await, Cluster::start(1).await);
    let member = ours.member(0);
    put(member, "key", "ours").await.unwrap();
    put(theirs.member(0), "key", "theirs").await.unwrap();
    let mut sound = fetch(&theirs).await;
    offer(&mut sound).vote.as_mut().unwrap().term = member.term() + 1;

    let mut receiver = connect(&ours).await;
    for (reason, spoil) in cases {
        let mut chunks = sound.clone();
        spoil(&mut chunks);
        let sent = receiver.send_snapshot(stream::iter(chunks)).await;
        let status = sent.unwrap_err();
        assert_eq!(status.code(), Code::DataLoss, "{status}");
        assert!(status.message().contains(reason), "{reason}: {status}");
        assert_eq!(get(member, "key").await.unwrap().unwrap(), "ours");
    }

    let is_reported = async || {
        let errors = member.status().await.unwrap().errors;
        errors.concat().contains("snapshots arrive damaged")
    };
    assert!(is_reported().await);
    put(member, "key", "later").await.unwrap();
    assert!(!is_reported().await);
}
