//! A voter leads while it is the only link between two others, even if it is a witness.
//!
//! Otherwise the leader commits through it, and the stranded master serves nobody. That is a total outage if clients
//! reach only that master, although it and the bridge are a healthy majority.

use std::sync::Mutex;
use std::time::Duration;

use seams::lock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::consensus::election::condition::Condition;
use crate::member::Member;
use crate::pb::peer::DescribeReply;

/// An offer lasts for a round of probes, also one that waits for a silent peer.
const OFFER_TIME: Duration = Duration::from_secs(5);
/// An offer, the leader's test and the transfer take no longer.
const TAKEOVER_TIME: Duration = Duration::from_secs(15);
/// Between tests of the masters' link. One that works only while it is idle costs two transfers in this time.
const TEST_INTERVAL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::member) struct Bridge {
    /// When this member last saw a stranded voter.
    needed_at: Mutex<Option<Instant>>,
    /// The voter that last offered to lead.
    offer: watch::Sender<u64>,
}

impl Bridge {
    fn was_needed_within(&self, time: Duration) -> bool {
        lock(&self.needed_at).is_some_and(|at| at.elapsed() < time)
    }
}

impl Member {
    /// Adds this member's part to its reply to a probe.
    pub(in crate::member) fn describe_bridge(&self, reply: &mut DescribeReply) {
        reply.stranded = self.is_stranded();
        reply.offers_bridge = self.0.bridge.was_needed_within(OFFER_TIME);
    }

    /// Takes a peer's reply to a probe.
    pub(in crate::member) fn record_bridge(&self, reply: &DescribeReply) {
        if reply.offers_bridge {
            self.0.bridge.offer.send_replace(reply.member_id);
        }
        let is_needed = !self.is_learner()
            && !reply
                .placement
                .as_ref()
                .is_some_and(|placement| placement.witness)
            && reply.stranded
            && reply.condition() == Condition::Healthy
            && !self.0.impairments.has_bad_network(reply.member_id)
            && !self.is_stranded()
            && self.other_voters().0.contains(&reply.member_id)
            && self.reaches_majority_of_masters();
        if is_needed {
            *lock(&self.0.bridge.needed_at) = Some(Instant::now());
        }
    }

    /// Whether this member reaches voters that cannot commit without it.
    pub(super) async fn bridges(&self) -> bool {
        let was_needed = lock(&self.0.bridge.needed_at).is_some();
        let bridges =
            was_needed && self.reaches_majority_of_masters() && !self.is_dispensable().await;
        if !bridges {
            *lock(&self.0.bridge.needed_at) = None;
        }
        bridges
    }

    /// With fewer, a master is down and not cut off.
    fn reaches_majority_of_masters(&self) -> bool {
        let (others, majority) = self.other_voters();
        let connected = others
            .into_iter()
            .filter(|id| self.0.placements.is_connected(*id));
        connected.count() >= majority
    }

    fn is_stranded(&self) -> bool {
        let is_silent = self.consensus().contact.silence() >= self.election_timeout();
        !self.is_leader() && (is_silent || self.progress().is_replication_late)
    }
}

/// While this master leads, it accepts the offer of a voter that it cannot commit without, and that can commit without
/// it. Runs until it is dropped.
pub(in crate::member) async fn accept_offers(member: Member) {
    let mut offers = member.0.bridge.offer.subscribe();
    while offers.changed().await.is_ok() {
        let bridge = *offers.borrow_and_update();
        if !member.is_leader()
            || member.reaches_majority_without(bridge).await
            || !member.is_surely_dispensable_for(bridge).await
        {
            continue;
        }
        match member.transfer_to(bridge).await {
            Ok(()) => {
                tracing::warn!(
                    "transferred leadership to the only voter that reaches all others: check the link between the masters"
                );
                // If it hands back at once, its offer must expire first: changes of leader look like a bad link.
                sleep(OFFER_TIME).await;
                offers.mark_unchanged();
            }
            Err(error) => tracing::debug!(%error, "the bridge cannot take over"),
        }
    }
}

/// The part of a witness that has begun to lead: returns once it is no bridge, or no longer one.
pub(in crate::member) async fn hold(member: &Member) {
    if !member.0.bridge.was_needed_within(TAKEOVER_TIME) {
        return;
    }
    tracing::info!("this witness leads while the masters cannot reach each other");
    let mut tested = Instant::now();
    while member.is_leader() && member.reaches_majority_of_masters() {
        // A voter that is still stranded may have a bad link to this witness instead.
        let interval = match member.0.bridge.was_needed_within(2 * POLL_INTERVAL) {
            true => OFFER_TIME,
            false => TEST_INTERVAL,
        };
        if tested.elapsed() >= interval {
            if member.is_dispensable().await {
                return;
            }
            tested = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}
