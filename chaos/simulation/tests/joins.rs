//! Joins that are cut off, most of them before the leader has replicated their membership entry.

use std::sync::Arc;
use std::time::Duration;

use chaos::client::Target;
use raft_store::pb::etcdserverpb::MemberAddRequest;
use raft_store::pb::peer::peer_client::PeerClient;
use raft_store::pb::peer::{MemberChange, member_change::Change};
use seams::sim::SimNet;
use tokio::sync::oneshot;

use crate::bed::Bed;
use crate::cluster::{PEER_PORT, host_name, peer_url};
use crate::wan::Wan;

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const JOINER: usize = 3;
/// Less than the 60 s after which a joiner gives up.
const LIMIT: Duration = Duration::from_secs(45);

fn start() -> Bed {
    let layout = Bed::builder(1, Wan::continent()).regions(&[0, 1, 2, 0]);
    let mut bed = layout.founders(3).start();
    bed.move_leader(LEADER);
    bed
}

fn member_ids(bed: &Bed, at: usize) -> Vec<u64> {
    let members = bed.member(at).members_now();
    members.iter().map(|member| member.id).collect()
}

/// Cuts off the leader and the joiner when the leader appends the entry. Returns the ID in that entry.
fn cut_at_the_entry(bed: &mut Bed) -> u64 {
    let founders = member_ids(bed, LEADER);
    let added = |bed: &Bed| {
        let mut ids = member_ids(bed, LEADER).into_iter();
        ids.find(|id| !founders.contains(id))
    };
    bed.until("the entry", LIMIT, |bed| added(bed).is_some());
    bed.cut(&[LEADER, JOINER]);
    added(bed).expect("an added member")
}

#[test]
fn simulation_of_a_join_whose_entry_is_dropped() {
    let mut bed = start();
    bed.start_join(JOINER, false);
    let dropped = cut_at_the_entry(&mut bed);

    // Each attempt dials anew, so the second dial shows that a retry has been answered.
    let before = bed.traffic();
    bed.until("a retry at the deposed leader", LIMIT, |bed| {
        bed.traffic().since(&before).dials(JOINER, LEADER) >= 2
    });
    bed.write(FOLLOWER);
    assert!(member_ids(&bed, LEADER).contains(&dropped));
    assert!(!member_ids(&bed, FOLLOWER).contains(&dropped));

    bed.heal();
    bed.wait_until_serving(JOINER);
    assert_ne!(bed.member(JOINER).id(), dropped);
    bed.write(JOINER);
}

/// Sends the same request every time, and returns the ID of the added member.
async fn request_addition() -> Result<u64, tonic::Status> {
    let leader = Target {
        node: LEADER as u32,
        address: format!("{}:{PEER_PORT}", host_name(LEADER)),
        tls: None,
        net: Arc::new(SimNet),
    };
    let change = MemberChange {
        change: Some(Change::Add(MemberAddRequest {
            peer_ur_ls: vec![peer_url(JOINER)],
            is_learner: true,
        })),
        request: 1,
        ..MemberChange::default()
    };
    let mut peer = PeerClient::new(leader.connect(LIMIT).await.expect("a connection"));
    Ok(peer.change_members(change).await?.into_inner().id)
}

#[test]
fn simulation_a_repeated_addition_returns_no_uncommitted_id() {
    let mut bed = start();
    let (cancel, cancelled) = oneshot::channel();
    let first = bed.spawn(LEADER, async |_| {
        tokio::select! {
            biased;
            reply = request_addition() => panic!("an early reply: {reply:?}"),
            _ = cancelled => {}
        }
    });
    cut_at_the_entry(&mut bed);
    cancel.send(()).unwrap();
    bed.wait(first);

    let repeated = bed.spawn(LEADER, async |_| request_addition().await);
    bed.idle(Duration::from_millis(50));
    assert!(
        bed.member(LEADER).is_leader(),
        "it must get the request as leader"
    );
    let (reply, _) = bed.wait(repeated);
    assert!(reply.is_err(), "{reply:?}");
}

#[test]
fn simulation_a_joiner_that_reaches_nobody_gives_up_and_can_try_again() {
    let mut bed = start();
    bed.cut(&[JOINER]);
    bed.start_join(JOINER, false);
    bed.until("the refusal", LIMIT * 2, |bed| {
        bed.refusal(JOINER).is_some()
    });
    let reason = bed.refusal(JOINER).unwrap();
    assert!(reason.contains("could not join"), "{reason}");

    bed.heal();
    bed.join(JOINER, false);
    bed.wait_until_serving(JOINER);
    assert_eq!(member_ids(&bed, LEADER).len(), 4);
}
