//! Members and data of earlier releases.
#![allow(clippy::disallowed_methods, reason = "real members on a real disk")]

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::Error;
use crate::member::tests::support::{Cluster, eventually, free_port, get, put};
use crate::pb::etcdserverpb::{MemberAddRequest, PutRequest};
use crate::pb::log::command::Op;
use crate::pb::peer::{MemberChange, member_change::Change};
use crate::release::{self, KEY, NEWEST};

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
async fn a_member_of_0_2_0_is_added_only_until_the_upgrade_is_finalized() {
    let mut cluster = Cluster::start(1).await;
    let leader = cluster.member(0);
    let urls = || vec![format!("http://127.0.0.1:{}", free_port())];
    let join = |request: u64| MemberChange {
        change: Some(Change::Add(MemberAddRequest {
            peer_ur_ls: urls(),
            is_learner: false,
        })),
        request,
        name: format!("old{request}"),
        ..MemberChange::default()
    };
    force_level(&cluster, 3).await;
    leader.change_membership(join(1)).await.unwrap();

    force_level(&cluster, NEWEST).await;
    let error = leader.change_membership(join(2)).await.unwrap_err();
    assert!(is_too_old(&error), "{error}");
    assert_eq!(leader.members_now().len(), 2);
    leader.member_add(urls(), false).await.unwrap();
    cluster.join(true).await;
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
