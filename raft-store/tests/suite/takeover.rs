//! Half of the voters take over. `chaos/simulation` has the faults.

use raft_store::Store;
use raft_store::member::Member;
use raft_store::member::history::takeover::{Obstacle, Plan, TakeoverError};

use crate::support::{Cluster, eventually, get, put, stopped};

async fn plan(member: &Member) -> Plan {
    eventually("a plan", || async { member.plan_takeover().await.ok() }).await
}

async fn take_over(member: &Member) {
    member
        .take_over(&plan(member).await, false)
        .await
        .expect("a takeover");
}

async fn all_vote(cluster: &Cluster) {
    for (_, member) in cluster.running() {
        eventually("a vote for every member", || async {
            let members = member.members(true).await.ok()?;
            let is_settled = members
                .iter()
                .all(|one| !one.is_learner && !one.client_ur_ls.is_empty());
            (is_settled && !member.standing().is_joint).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_half_takes_over_in_turn_and_the_other_returns() {
    let mut cluster = Cluster::start(4).await;
    all_vote(&cluster).await;
    assert_eq!(
        cluster.member(0).plan_takeover().await,
        Err(TakeoverError::HasQuorum)
    );
    for (kept, lost) in [(0, [2, 3]), (3, [0, 1])] {
        let revision = put(cluster.member(lost[0]), "before", &kept.to_string())
            .await
            .unwrap();
        for at in lost {
            cluster.stop(at).await;
        }
        take_over(cluster.member(kept)).await;
        assert_eq!(
            get(cluster.member(kept), "before").await,
            Ok(Some(kept.to_string()))
        );
        assert_eq!(
            put(cluster.member(kept), "after", "1").await,
            Ok(revision + 1)
        );
        assert_eq!(cluster.member(kept).takeover_status().displaced.len(), 2);
        for at in lost {
            cluster.restart(at).await;
        }
        all_vote(&cluster).await;
        cluster.converge().await;
        assert!(cluster.member(kept).takeover_status().displaced.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_minority_cannot_take_over_even_with_an_edited_plan() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let member = cluster.member(0);
    let mut plan = plan(member).await;
    assert_eq!(
        member.take_over(&plan, true).await,
        Err(TakeoverError::MayLoseWrites(Obstacle::Minority))
    );
    plan.obstacle = None;
    assert!(member.take_over(&plan, true).await.is_err());
    assert!(member.members_now().iter().all(|one| !one.is_learner));
}

#[tokio::test(flavor = "multi_thread")]
async fn halves_that_both_took_over_keep_their_data_and_stop_writing() {
    let mut cluster = Cluster::start(2).await;
    all_vote(&cluster).await;
    cluster.stop(0).await;
    cluster.stop(1).await;
    for at in [0, 1] {
        cluster.restart(at).await;
        take_over(cluster.member(at)).await;
        put(cluster.member(at), "site", &at.to_string())
            .await
            .unwrap();
        cluster.stop(at).await;
    }
    cluster.restart(0).await;
    cluster.restart(1).await;
    for (_, member) in cluster.running() {
        let marker = member.config().data_dir.join("split.json");
        eventually("the split", || async { marker.exists().then_some(()) }).await;
    }
    cluster.stop(0).await;
    cluster.stop(1).await;
    for at in [0, 1] {
        cluster.restart(at).await;
        assert_eq!(
            get(cluster.member(at), "site").await,
            Ok(Some(at.to_string()))
        );
        let error = put(cluster.member(at), "site", "later").await.unwrap_err();
        assert!(error.to_string().contains("has two histories"), "{error}");
        assert_eq!(
            plan(cluster.member(at)).await.obstacle,
            Some(Obstacle::Split)
        );
        cluster.stop(at).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_that_the_other_has_removed_stops_alone() {
    let mut cluster = Cluster::start(2).await;
    all_vote(&cluster).await;
    let removed = cluster.member(1).id();
    cluster.stop(1).await;
    take_over(cluster.member(0)).await;
    cluster.member(0).member_remove(removed).await.unwrap();
    cluster.stop(0).await;
    cluster.restart(1).await;
    take_over(cluster.member(1)).await;
    cluster.restart(0).await;
    let reason = stopped(cluster.member(1)).await;
    assert!(reason.contains("has removed this member"), "{reason}");
    // A join takes rounds of probes, in which the member acts on all that it has learned.
    cluster.stop(1).await;
    cluster.join(false).await;
    all_vote(&cluster).await;
    put(cluster.member(0), "still", "writing").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_joined_one_half_keeps_running_in_a_split() {
    let mut cluster = Cluster::start(2).await;
    all_vote(&cluster).await;
    cluster.stop(0).await;
    take_over(cluster.member(1)).await;
    cluster.stop(1).await;
    cluster.restart(0).await;
    take_over(cluster.member(0)).await;
    let joined = cluster.join(false).await;
    eventually("its vote", || async {
        let members = cluster.member(joined).members(true).await.ok()?;
        (members.iter().filter(|one| !one.is_learner).count() == 2).then_some(())
    })
    .await;
    cluster.restart(1).await;
    let member = cluster.member(joined);
    eventually("its probe of the other half", || async {
        assert_eq!(member.failure(), None);
        let errors = member.status().await.ok()?.errors.concat();
        errors.contains("the other site's history").then_some(())
    })
    .await;
    assert_eq!(get(member, "key").await, Ok(None));
}
