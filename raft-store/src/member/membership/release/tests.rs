//! Members and data of earlier releases.
#![allow(clippy::disallowed_methods, reason = "real members on a real disk")]

use std::collections::BTreeMap;
use std::fs;
use std::future::ready;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Request, Response};
use hyper::body::Incoming;
use seams::{RealDisk, Seams, Tasks};
use tonic::server::Grpc;

use crate::auth::ChangeKind;
use crate::codec::Codec;
use crate::error::Error;
use crate::member::Identity;
use crate::member::tests::support::{Cluster, eventually, free_port, get, put};
use crate::pb::etcdserverpb::{MemberAddRequest, PutRequest};
use crate::pb::log::command::Op;
use crate::pb::peer::{DescribeReply, DescribeRequest, MemberChange, member_change::Change};
use crate::release::{self, KEY, NEWEST, PREVIOUS};
use crate::rpc::listen::{Handler, Security, listen};
use crate::rpc::status::status;

fn is_too_old(error: &Error) -> bool {
    error
        .to_string()
        .contains("does not read the cluster's format level")
}

/// Also a level above [`NEWEST`], for which this release is an old one. Only the program stops members at it.
async fn force_level(cluster: &Cluster, level: u32) {
    let request = PutRequest {
        key: KEY.into(),
        value: level.to_string().into(),
        ..PutRequest::default()
    };
    let leader = cluster.member(cluster.leader().await);
    leader.propose_as_leader(Op::Put(request)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_cannot_read_the_level_gets_no_vote() {
    let mut cluster = Cluster::start(2).await;
    let joined = cluster.join(true).await;
    let learner = cluster.member(joined).id();
    force_level(&cluster, NEWEST + 1).await;
    eventually("the promotion is rejected", || async {
        let outcome = cluster.member(0).member_promote(learner).await;
        is_too_old(&outcome.unwrap_err()).then_some(())
    })
    .await;
    eventually("the swap is rejected", || async {
        let leader = cluster.leader().await;
        let follower = cluster.member(1 - leader).id();
        let outcome = cluster.member(leader).swap_voter(follower, learner).await;
        is_too_old(&outcome.unwrap_err()).then_some(())
    })
    .await;

    force_level(&cluster, NEWEST).await;
    eventually("the promotion succeeds", || async {
        cluster.member(0).member_promote(learner).await.ok()
    })
    .await;
}

#[test]
fn a_member_that_is_held_at_the_older_minor_joins_only_its_levels() {
    let accepted = [3, 4, 5, 6].map(|level| super::check_reads("a", 5, level).is_ok());
    assert_eq!(accepted, [true, false, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_0_3_0_is_added_until_the_upgrade_is_finalized_and_an_older_one_never() {
    let mut cluster = Cluster::start(1).await;
    let leader = cluster.member(0);
    let urls = || vec![format!("http://127.0.0.1:{}", free_port())];
    let join = |request: u64, newest_level: u32| MemberChange {
        change: Some(Change::Add(MemberAddRequest {
            peer_ur_ls: urls(),
            is_learner: false,
        })),
        request,
        name: format!("old{request}"),
        newest_level,
        ..MemberChange::default()
    };
    force_level(&cluster, 3).await;
    let error = leader.change_membership(join(3, 0)).await.unwrap_err();
    assert_names_the_way(&error.to_string());
    leader.change_membership(join(1, PREVIOUS)).await.unwrap();

    force_level(&cluster, NEWEST).await;
    let error = leader
        .change_membership(join(2, PREVIOUS))
        .await
        .unwrap_err();
    assert!(is_too_old(&error), "{error}");
    assert_eq!(leader.members_now().len(), 2);
    leader.member_add(urls(), false).await.unwrap();
    cluster.join(true).await;
}

fn assert_names_the_way(message: &str) {
    for part in ["older than 0.3.0", "to 0.3.0 first", "stop all masters"] {
        assert!(message.contains(part), "{message}");
    }
}

/// Describes itself as a member of 0.2.0 does, and rejects all other calls.
#[derive(Clone)]
struct OldPeer(DescribeReply);

impl Handler for OldPeer {
    type Body = tonic::body::Body;

    async fn handle(self, request: Request<Incoming>) -> Response<Self::Body> {
        if !request.uri().path().ends_with("/Describe") {
            return status(&Error::NoLeader).into_http();
        }
        let describe = tower::service_fn(move |_| ready(Ok(tonic::Response::new(self.0.clone()))));
        let codec = Codec::<DescribeReply, DescribeRequest>::default();
        Grpc::new(codec).unary(describe, request).await
    }
}

fn data_dir(cluster: &Cluster, at: usize) -> PathBuf {
    cluster.dir.path().join(format!("m{at}"))
}

fn identity(cluster: &Cluster, at: usize) -> Identity {
    Identity::load(&RealDisk, &data_dir(cluster, at))
        .unwrap()
        .unwrap()
}

/// Takes the place of a stopped member, until the tasks end.
async fn start_old_peer(cluster: &Cluster, at: usize) -> Tasks {
    let identity = identity(cluster, at);
    let peer = OldPeer(DescribeReply {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
        ..DescribeReply::default()
    });
    let seams = Seams::real();
    let (address, tasks) = (format!("127.0.0.1:{}", cluster.ports[at]), seams.tasks());
    listen(&address, Security::PlainLoopback, &*seams.net, &tasks, peer)
        .await
        .unwrap();
    tasks
}

/// Three stopped members with the key `/a`. As in the first release, they have directories of format 1, no format
/// level and no member record.
async fn stopped_old_cluster() -> Cluster {
    let mut cluster = Cluster::start(3).await;
    put(cluster.member(0), "/a", "old").await.unwrap();
    for at in 0..3 {
        cluster.stop(at).await;
        let old = Identity {
            format: 1,
            ..identity(&cluster, at)
        };
        old.save(&RealDisk, &data_dir(&cluster, at)).unwrap();
    }
    cluster
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_directory_stays_untouched_beside_an_old_member_and_opens_once_all_have_stopped() {
    let mut cluster = stopped_old_cluster().await;
    let old_peer = start_old_peer(&cluster, 2).await;
    let before = files(&data_dir(&cluster, 0));
    let error = cluster.try_restart(0).await.unwrap_err();
    assert_names_the_way(&error.to_string());
    assert!(
        files(&data_dir(&cluster, 0)) == before,
        "the directory has changed"
    );

    old_peer.shutdown().await;
    for at in 0..3 {
        cluster.restart(at).await;
    }
    let member = cluster.member(cluster.leader().await);
    assert_eq!(get(member, "/a").await.unwrap().as_deref(), Some("old"));
    assert_eq!(release::level(member).await.unwrap(), 3);
    let role = ChangeKind::AddRole("reader".into());
    member.change_auth(role).await.unwrap();
    force_level(&cluster, 2).await;
    assert_eq!(release::level(member).await.unwrap(), 3);
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_that_returns_is_reported_and_no_new_member_starts_beside_it() {
    let mut cluster = stopped_old_cluster().await;
    for at in 0..2 {
        cluster.restart(at).await;
    }
    cluster.leader().await;
    let old_peer = start_old_peer(&cluster, 2).await;
    let problem = eventually("a problem", || async { cluster.member(0).problems().pop() }).await;
    assert_names_the_way(&problem);

    // It asks a member of this release, which names the old one.
    let error = cluster.try_join(false).await.unwrap_err();
    assert_names_the_way(&error.to_string());
    assert_eq!(cluster.member(0).members(true).await.unwrap().len(), 3);
    assert_eq!(
        Identity::load(&RealDisk, &data_dir(&cluster, 3)).unwrap(),
        None
    );
    old_peer.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_is_founded_with_an_old_member() {
    let mut cluster = stopped_old_cluster().await;
    fs::remove_dir_all(data_dir(&cluster, 0)).unwrap();
    let old_peer = start_old_peer(&cluster, 2).await;
    let error = cluster.try_restart(0).await.unwrap_err();
    assert_names_the_way(&error.to_string());
    assert!(!data_dir(&cluster, 0).exists());
    old_peer.shutdown().await;
}

fn unpack(fixture: &str, dir: &Path) {
    for file in fixture.split("\n\n").skip(1) {
        let mut words = file.split_whitespace();
        let path = dir.join(words.next().unwrap());
        let length: usize = words.next().unwrap().parse().unwrap();
        let mut bytes = STANDARD.decode(words.collect::<String>()).unwrap();
        bytes.resize(length, 0);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_level_3_opens_and_keeps_its_level_until_it_is_raised() {
    open_and_raise(include_str!("level-3.txt"), 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_level_4_opens_and_keeps_its_level_until_it_is_raised() {
    open_and_raise(include_str!("level-4.txt"), 4).await;
}

async fn open_and_raise(fixture: &'static str, level: u32) {
    let mut cluster = Cluster::start_tuned(1, move |config| {
        unpack(fixture, &config.data_dir);
    })
    .await;
    let member = cluster.member(0);
    assert_eq!(get(member, "/a").await.unwrap().as_deref(), Some("new"));
    assert!(member.mvcc().auth().user("reader").is_some());
    assert_eq!(release::level(member).await.unwrap(), level);
    assert_eq!(member.own_release().directory_level, level);

    assert_eq!(put(member, KEY, &NEWEST.to_string()).await.unwrap(), 5);
    member.adopt_level(NEWEST).unwrap();
    assert_eq!(member.own_release().directory_level, NEWEST);
    cluster.stop(0).await;
}
