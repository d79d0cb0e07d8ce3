//! Calls on plain frames: against gRPC, across a change of leader, and on a connection that breaks.

use futures::future::join_all;
use futures::stream;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use super::*;
use crate::member::tests::support::{Cluster, eventually, get, put};
use crate::pb::etcdserverpb::PutRequest;
use crate::pb::log::{Command, command::Op};
use crate::pb::peer::propose_result::Outcome;

async fn frames(follower: &Consensus) -> Route {
    eventually("the connection to the leader", || async {
        let (_, route) = follower.leader_route()?;
        matches!(route, Route::Frames(_)).then_some(route)
    })
    .await
}

fn grpc(follower: &Consensus) -> Route {
    Route::Grpc(Box::new(follower.leader_client().unwrap().1))
}

/// Puts values of these sizes in one call. Returns the previous value or the failure of each.
async fn overwrite(
    route: Route,
    key: &'static str,
    sizes: &[usize],
) -> Vec<Result<Option<bytes::Bytes>, String>> {
    let command = |size: &usize| {
        let put = PutRequest {
            key: key.into(),
            value: vec![*size as u8; *size].into(),
            // No such lease exists.
            lease: i64::from(*size == 0),
            prev_kv: true,
            ..PutRequest::default()
        };
        let op = Some(Op::Put(put));
        Command {
            op,
            ..Command::default()
        }
        .encode_to_vec()
        .into()
    };
    let commands = sizes.iter().map(command).collect();
    let reply = route.propose(ProposeRequest { commands }).await.unwrap();
    let outcomes = reply
        .results
        .into_iter()
        .map(|result| match result.outcome {
            Some(Outcome::Put(response)) => Ok(response.prev_kv.map(|kv| kv.value)),
            other => Err(format!("{other:?}")),
        });
    outcomes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_and_grpc_have_the_same_results() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.member((cluster.leader().await + 1) % 3).consensus();
    let mut sizes = [0, 1, 300, 4600, 8191, 70_001, 1 << 20];
    for seed in 0..14 {
        sizes.shuffle(&mut SmallRng::seed_from_u64(seed));
        let sizes = &sizes[seed as usize % sizes.len()..];
        let plain = overwrite(grpc(follower), "grpc", sizes).await;
        let fast = overwrite(frames(follower).await, "frames", sizes).await;
        assert!(fast == plain && fast.len() == sizes.len(), "seed {seed}");
        let mut indexes = Vec::new();
        for route in [grpc(follower), frames(follower).await, grpc(follower)] {
            indexes.push(route.read_index(Default::default()).await.unwrap());
        }
        assert!(indexes.is_sorted(), "seed {seed}: {indexes:?}");
    }
    // The planted fault: a proposal that is delivered twice.
    overwrite(frames(follower).await, "frames", &[2]).await;
    let plain = overwrite(grpc(follower), "grpc", &[2]).await;
    assert!(overwrite(frames(follower).await, "frames", &[2]).await != plain);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_connection_follows_the_leader_and_only_its_target_accepts_it() {
    let mut cluster = Cluster::start(3).await;
    let old = cluster.leader().await;
    for at in [(old + 1) % 3, (old + 2) % 3] {
        frames(cluster.member(at).consensus()).await;
    }
    cluster.stop(old).await;
    let new = cluster.leader().await;
    let member = cluster.member(3 - old - new);
    let follower = member.consensus();
    frames(follower).await;
    put(member, "key", "value").await.unwrap();
    assert_eq!(get(member, "key").await.unwrap().unwrap(), "value");

    let node = crate::consensus::types::Node {
        peer_urls: vec![cluster.peer_url(new)],
        ..Default::default()
    };
    let misdirected = follower.peers.upgrade(follower.id, &node, PROTOCOL).await;
    assert_eq!(
        misdirected.unwrap_err().code(),
        tonic::Code::FailedPrecondition
    );
}

#[tokio::test(start_paused = true)]
async fn replies_in_any_order_reach_their_callers_and_the_other_calls_fail() {
    for seed in 0..20 {
        let (near, mut far) = tokio::io::duplex(16);
        let (sender, queue) = mpsc::channel(CALLS_MAX);
        let reads = join_all((0..20).map(|term| {
            let route = Route::Frames(sender.clone());
            route
                .read_index(ReadIndexRequest { member: 1, term })
                .map(Result::ok)
        }));
        let leader = async move {
            let calls = wire::receive(&mut far, 100, wire::SILENCE_MAX);
            let mut calls: Vec<Call> = calls.take(20).try_collect().await.unwrap();
            calls.shuffle(&mut SmallRng::seed_from_u64(seed));
            let mut expected = [None; 20];
            let mut replies = Vec::new();
            for (at, call) in calls.into_iter().take(15).enumerate() {
                let Some(call::Request::ReadIndex(request)) = call.request else {
                    panic!("not a read");
                };
                let index = (at % 4 > 0).then_some(request.term);
                expected[request.term as usize] = index;
                let reply =
                    index.map(|index| call_reply::Reply::ReadIndex(ReadIndexReply { index }));
                replies.push(Ok(CallReply { id: call.id, reply }));
            }
            wire::send(far, stream::iter(replies)).await.unwrap();
            expected
        };
        let follower = run_follower(near, 1, queue, wire::SILENCE_MAX);
        let (read, expected, ended) = tokio::join!(reads, leader, follower);
        assert_eq!(read, expected, "seed {seed}");
        assert!(ended.is_err() && sender.is_closed());
    }
}
