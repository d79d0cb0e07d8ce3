//! The swap of a voter and a learner.

use raft_store::Error;

use crate::support::{Cluster, eventually, get, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_voter_learns_its_role_from_a_snapshot_and_can_vote_again() {
    let mut cluster = Cluster::start_tuned(3, |config| {
        config.limits.log_entries_kept = 10;
        config.limits.checkpoint_log_bytes = 64 << 10;
    })
    .await;
    let spare = cluster.join(true).await;
    let at = cluster.leader().await;
    let (leader, old, other) = (cluster.member(at).clone(), (at + 1) % 3, (at + 2) % 3);
    let [old_id, other_id, spare_id] = [old, other, spare].map(|at| cluster.member(at).id());
    assert_eq!(
        cluster.member(other).swap_voter(old_id, spare_id).await,
        Err(Error::NotLeader)
    );
    assert_eq!(
        leader.swap_voter(old_id, other_id).await,
        Err(Error::MemberNotLearner)
    );
    let own = leader.swap_voter(leader.id(), spare_id).await;
    assert!(matches!(own, Err(Error::InvalidArgument(_))), "{own:?}");

    cluster.stop(old).await;
    let ids = [leader.id(), old_id, spare_id].into();
    eventually("the spare alone to be healthy", || async {
        (leader.healthy_peers(&ids).await == [spare_id].into()).then_some(())
    })
    .await;
    eventually("the swap", || async {
        leader.swap_voter(old_id, spare_id).await.ok()
    })
    .await;
    assert_eq!(
        leader.swap_voter(other_id, old_id).await,
        Err(Error::LearnerNotReady)
    );

    let (swapped_at, large) = (leader.applied_index(), "x".repeat(16 << 10));
    eventually("a log without the swap", || async {
        put(&leader, "large", &large).await.unwrap();
        (leader.log_start() > swapped_at + 1).then_some(())
    })
    .await;
    put(&leader, "a", "1").await.unwrap();
    let term = leader.term();
    cluster.restart(old).await;
    let read = eventually("a read", || async {
        get(cluster.member(old), "a").await.ok()
    })
    .await;
    assert_eq!(read.as_deref(), Some("1"));
    eventually("its new role", || async {
        cluster.member(old).is_learner().then_some(())
    })
    .await;
    assert!(!cluster.member(old).is_joining());
    assert_eq!(leader.term(), term);

    eventually("the second swap", || async {
        leader.swap_voter(other_id, old_id).await.ok()
    })
    .await;
    cluster.stop(other).await;
    cluster.stop(spare).await;
    put(cluster.member(old), "a", "2").await.unwrap();
}
