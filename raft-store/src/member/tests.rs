//! What only the inside of a member can provoke: its data goes wrong under it.
#![allow(
    clippy::disallowed_methods,
    reason = "real members in this process, and tasks of the test's own"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use seams::Seams;
use support::{Cluster, eventually, get, put};
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::Member;
use crate::consensus::control::ConfChange;
use crate::error::Error;
use crate::metrics::To;
use crate::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::pb::etcdserverpb::watch_client::WatchClient;
use crate::pb::etcdserverpb::watch_request::RequestUnion;
use crate::pb::etcdserverpb::{
    MemberAddRequest, MemberRemoveRequest, RangeRequest, SnapshotRequest, WatchCreateRequest,
    WatchRequest,
};
use crate::pb::peer::{MemberChange, SnapshotFetch, member_change::Change};
use crate::remote::{RemoteConfig, RemoteStore};
use crate::rpc::status;
use crate::store::Store;

#[path = "../../tests/suite/support.rs"]
pub(crate) mod support;

/// Waits until a member was seen to refuse a read because its data is wrong.
async fn refuses(member: Member) {
    eventually("the member to quarantine itself", || async {
        let request = RangeRequest {
            key: "k0".into(),
            serializable: true,
            ..Default::default()
        };
        matches!(member.range(request).await, Err(Error::Quarantined)).then_some(())
    })
    .await;
}

fn all_keys() -> WatchCreateRequest {
    WatchCreateRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    }
}

/// Garbles the data of the leader or a follower, while writes go on.
async fn wrong_data_is_replaced(of_leader: bool) {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.hash_check_interval = Duration::from_millis(500);
    })
    .await;
    for n in 0..50 {
        put(cluster.member(0), &format!("k{n}"), "v").await.unwrap();
    }
    let leader = cluster.leader().await;
    let wrong = if of_leader { leader } else { (leader + 1) % 3 };
    let spared = (wrong + 1) % 3;
    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn({
        let (member, stop) = (cluster.member(spared).clone(), stop.clone());
        async move {
            let mut written = 0;
            while !stop.load(Ordering::Relaxed) {
                put(&member, &format!("w{written}"), "v").await.unwrap();
                written += 1;
            }
            written
        }
    });
    let watched = tokio::spawn(refuses(cluster.member(wrong).clone()));
    // Watches begun before are cut, in the process and over the wire.
    let mut inside = cluster.member(wrong).watch(all_keys()).await.unwrap();
    let address = cluster.member(wrong).client_addresses()[0];
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut client = WatchClient::new(endpoint.connect().await.unwrap());
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(all_keys())),
    };
    let requests = futures::stream::iter([create]).chain(futures::stream::pending());
    let mut outside = client.watch(requests).await.unwrap().into_inner();
    let cut = tokio::spawn(async move {
        let inside = async {
            loop {
                if let Err(error) = inside.next().await {
                    return error;
                }
            }
        };
        let outside = async {
            loop {
                if let Err(status) = outside.message().await {
                    return status.message().to_owned();
                }
            }
        };
        tokio::join!(inside, outside)
    });
    cluster.member(wrong).mvcc().garble();
    watched.await.unwrap();
    let (inside, outside) = timeout(support::PATIENCE, cut).await.unwrap().unwrap();
    assert_eq!(inside, Error::Quarantined);
    assert_eq!(outside, Error::Quarantined.to_string());
    eventually("the member to serve again", || async {
        get(cluster.member(wrong), "k0").await.ok().flatten()
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    let written = writer.await.unwrap();
    assert!(written > 10, "the others went on: {written}");
    cluster.converge().await;
    let last = format!("w{}", written - 1);
    let found = get(cluster.member(wrong), &last).await.unwrap();
    assert_eq!(found.as_deref(), Some("v"));
    // What was fetched is what it has after a restart.
    cluster.stop(wrong).await;
    put(cluster.member(spared), "later", "v").await.unwrap();
    cluster.restart(wrong).await;
    assert_eq!(
        get(cluster.member(wrong), &last).await.unwrap().as_deref(),
        Some("v")
    );
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_replaces_the_wrong_data_of_a_follower() {
    wrong_data_is_replaced(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_replaces_the_wrong_data_of_its_leader() {
    wrong_data_is_replaced(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quarantined_member_gives_nothing_away_and_its_clients_go_elsewhere() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    put(cluster.member(leader), "a", "1").await.unwrap();
    let wrong = cluster.member((leader + 1) % 3);
    let url = |member: &Member| format!("http://{}", member.client_addresses()[0]);
    let endpoint = Endpoint::from_shared(url(wrong)).unwrap();
    let channel = endpoint.connect().await.unwrap();
    let mut health = HealthClient::new(channel.clone());
    let about = HealthCheckRequest::default();
    let mut states = health.watch(about).await.unwrap().into_inner();
    let mut state = async || states.message().await.unwrap().unwrap().status();
    assert_eq!(state().await, ServingStatus::Serving);
    wrong.0.quarantined.send_replace(true);
    wrong.0.hub.suspend();
    assert_eq!(state().await, ServingStatus::NotServing);

    let mut maintenance = MaintenanceClient::new(channel);
    let backup = maintenance.snapshot(SnapshotRequest {}).await.unwrap();
    let refused = backup.into_inner().message().await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    let peer_urls = &wrong.config().advertise_peer;
    let peers = &cluster.member(leader).consensus().peers;
    let mut peer = peers.client_of_urls(Some(wrong.id()), peer_urls);
    let fetched = peer.fetch_snapshot(SnapshotFetch::default()).await;
    let refused = fetched.map(|_| ()).unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");

    let seams = Seams::real();
    let tasks = seams.tasks();
    let urls = [url(wrong), url(cluster.member(leader))];
    let client = RemoteStore::new(RemoteConfig::new(urls), &seams, &tasks).unwrap();
    assert_eq!(get(&client, "a").await.unwrap().as_deref(), Some("1"));

    // Only a repair ends the quarantine.
    wrong.damage().report(crate::engine::Finding {
        evidence: crate::engine::Evidence::BadContents,
        detail: "a test".to_owned(),
    });
    let serving = async { while state().await != ServingStatus::Serving {} };
    timeout(support::PATIENCE, serving).await.unwrap();
    assert_eq!(get(wrong, "a").await.unwrap().as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_data_reaches_nobody_by_a_snapshot() {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.limits.log_entries_kept = 10;
        config.limits.checkpoint_log_bytes = 64 << 10;
    })
    .await;
    let leader = cluster.leader().await;
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let away_id = cluster.member(away).id();
    cluster.stop(away).await;
    let large = "x".repeat(4096);
    let before = cluster.member(leader).applied_index();
    for at in 0..100 {
        let key = format!("k{at}");
        put(cluster.member(leader), &key, &large).await.unwrap();
    }
    eventually("a log that no longer reaches back", || async {
        (cluster.member(leader).log_start() > before + 50).then_some(())
    })
    .await;
    // Nobody is left to lead in its place: one is away, and the other lacks the log.
    cluster.stop(other).await;
    let wrong = cluster.member(leader).clone();
    wrong.0.quarantined.send_replace(true);
    cluster.restart(away).await;
    let refusals = wrong.metrics().snapshot_send_failures.clone();
    let to = To {
        To: format!("{away_id:x}"),
    };
    eventually("a snapshot that is not sent", || async {
        (refusals.get_or_create(&to).get() > 0).then_some(())
    })
    .await;
    assert!(cluster.member(away).applied_index() < wrong.log_start());
    wrong.0.quarantined.send_replace(false);
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_refused_by_another_clusters_leader() {
    let (ours, theirs) = (Cluster::start(1).await, Cluster::start(1).await);
    let (asking, stranger) = (ours.member(0), theirs.member(0));
    // The address of the leader has passed on.
    let address = format!("http://{}", stranger.peer_addresses()[0]);
    let peers = &asking.consensus().peers;
    let mut leader = peers.client_of_urls(Some(asking.id()), &[address]);
    let add = MemberAddRequest {
        peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    let change = MemberChange {
        change: Some(Change::Add(add)),
        request: 1,
        ..MemberChange::default()
    };
    let refused = leader.change_members(change).await.unwrap_err();
    assert_eq!(status::error(&refused), Error::ClusterIdMismatch);
    assert_eq!(stranger.members(true).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_was_carried_out_although_its_answer_was_lost_is_no_error() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let removed = (leader + 1) % 3;
    let (leader, id) = (cluster.member(leader).clone(), cluster.member(removed).id());
    cluster.stop(removed).await;
    leader.member_remove(id).await.unwrap();
    let remove = |again| MemberChange {
        change: Some(Change::Remove(MemberRemoveRequest { id })),
        again,
        ..MemberChange::default()
    };
    let reply = leader.change_membership(remove(true)).await.unwrap();
    assert_eq!(reply.members.len(), 2);
    let refused = leader.change_membership(remove(false)).await;
    assert_eq!(refused.unwrap_err(), Error::MemberNotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_may_yet_be_taken_back_is_not_told() {
    let cluster = Cluster::start(1).await;
    let leader = cluster.member(0);
    let nowhere = vec!["http://127.0.0.1:1".to_owned()];
    let (absent, _) = leader.member_add(nowhere, true).await.unwrap();
    let _no_other_change = leader.0.membership_gate.lock().await;
    // It needs the vote of the one that is absent.
    let (raft, promotion) = (leader.consensus().clone(), ConfChange::Promote(absent.id));
    let change = tokio::spawn(async move { raft.change(promotion, raft.deadline()).await });
    eventually("a change in the log", || async {
        let now = leader.members_now();
        now.iter().all(|member| !member.is_learner).then_some(())
    })
    .await;
    assert!(leader.members(false).await.unwrap().contains(&absent));
    change.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_whose_client_gave_up_is_pending_no_more() {
    let mut cluster = Cluster::start(3).await;
    cluster.leader().await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let alone = cluster.member(0).clone();
    let pending = || alone.0.metrics.proposals_pending.get();
    let mut write = Box::pin(put(&alone, "a", "b"));
    assert!(futures::poll!(&mut write).is_pending());
    assert_eq!(pending(), 1);
    drop(write);
    assert_eq!(pending(), 0);
}

/// Each change makes a member probe all its peers.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_is_a_change_and_a_write_is_none() {
    use futures::FutureExt;

    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.member((leader + 1) % 3);
    // The members publish their names at first.
    eventually("a write that is no change", || async {
        let change = follower.consensus().next_change();
        put(follower, "key", "value").await.unwrap();
        get(follower, "key").await.unwrap();
        change.now_or_never().is_none().then_some(())
    })
    .await;
    let change = follower.consensus().next_change();
    cluster.member(cluster.leader().await).hand_over().await;
    timeout(support::PATIENCE, change).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_call_without_a_healthy_member_is_empty() {
    use super::health::impairment::Impairment;
    use crate::remote::{RemoteConfig, RemoteStore};

    let cluster = Cluster::start(1).await;
    let member = cluster.member(0);
    let config = RemoteConfig::new([format!("http://{}", member.client_addresses()[0])]);
    let remote = RemoteStore::new(config, member.seams(), member.tasks()).unwrap();
    // The next self-test clears the impairment.
    eventually("an empty roll call", || async {
        member.set_impairment(Impairment::Disk, "planted".to_owned());
        let healthy = remote.healthy_members().await.ok()?.expect("a roll call");
        healthy.is_empty().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_first_completes_the_removal_that_a_leader_has_left_half_done() {
    use futures::FutureExt;
    let cluster = Cluster::start(4).await;
    let at = cluster.leader().await;
    let (leader, removed) = (cluster.member(at), cluster.member((at + 1) % 4).id());
    eventually("all names", || async {
        let members = leader.members(true).await.ok()?;
        members
            .iter()
            .all(|one| !one.client_ur_ls.is_empty())
            .then_some(())
    })
    .await;
    let gate = leader.0.membership_gate.lock().await;
    let add = MemberAddRequest {
        peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    let mut next = Box::pin(leader.change_membership(MemberChange {
        change: Some(Change::Add(add)),
        request: 1,
        ..MemberChange::default()
    }));
    // It waits for the gate ahead of the leader's own upkeep.
    assert!((&mut next).now_or_never().is_none());
    let raft = leader.consensus();
    let first_step = raft.change(ConfChange::RemoveVoter(removed), raft.deadline());
    assert!(first_step.now_or_never().is_none());
    eventually("the joint membership", || async {
        leader.standing().is_joint.then_some(())
    })
    .await;
    drop(gate);
    let members = next.await.unwrap().members;
    assert!(members.iter().all(|one| one.id != removed), "{members:?}");
}
