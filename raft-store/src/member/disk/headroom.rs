//! The writes that a full store still accepts: those that are needed to empty it, or to raise its quota.
//!
//! The proposer decides, and says so in the entry, since members measure their size each at its own pace.

use std::sync::atomic::{AtomicU64, Ordering};

use super::space::QUOTA_CLEAR;
use crate::member::Member;
use crate::mvcc::Sizes;
use crate::pb::etcdserverpb::TxnRequest;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::log::command::Op;
use crate::release::CONFINED;
use crate::store::HeadroomClaim::{self, Deletion, Heartbeat};

/// The prefix of the masters' own records.
const OWN_KEYS: &[u8] = b"/trireme/";
/// The headroom is this part of the quota, and enough for a few of the largest objects.
const QUOTA_SHARE: u64 = 16;
const BYTES_MIN: u64 = 8 << 20;

/// Why a write may use the headroom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claim {
    /// It puts only the masters' own records.
    Own,
    Marked(HeadroomClaim),
}

/// The least size of the store since it became full. A store may be far above a quota that was lowered.
pub(in crate::member) struct Headroom(AtomicU64);

impl Default for Headroom {
    fn default() -> Self {
        Self(AtomicU64::new(u64::MAX))
    }
}

impl Headroom {
    /// Notes that the store is not full.
    pub(super) fn reset(&self) {
        self.0.store(u64::MAX, Ordering::Relaxed);
    }

    fn admits(&self, claim: Claim, sizes: &Sizes) -> bool {
        let least = self.0.fetch_min(sizes.live_bytes, Ordering::Relaxed);
        let used = sizes.live_bytes.saturating_sub(least);
        let size = BYTES_MIN.max(sizes.quota_bytes / QUOTA_SHARE);
        match claim {
            // Objects cannot use up what raises the quota.
            Claim::Own => used < size * 3,
            // Otherwise a disk is full, and every write takes room in its log.
            Claim::Marked(_) if sizes.percent_of_quota() < QUOTA_CLEAR => false,
            Claim::Marked(Heartbeat) => used < size * 2,
            Claim::Marked(Deletion) => used < size,
        }
    }
}

impl Member {
    /// Whether a write that NOSPACE rejects may be made nevertheless.
    pub(in crate::member) fn may_use_headroom(&self, op: &Op) -> bool {
        #[cfg(feature = "mutants")]
        if self.config().mutants.no_headroom {
            return false;
        }
        let is_admitted = |claim| self.0.headroom.admits(claim, &self.mvcc().sizes());
        // Release 0.3.0 would reject the entry, and diverge.
        claim(op).is_some_and(is_admitted)
            && self.applied_level().is_ok_and(|level| level >= CONFINED)
    }
}

fn claim(op: &Op) -> Option<Claim> {
    match op {
        Op::Put(put) if put.key.starts_with(OWN_KEYS) => Some(Claim::Own),
        Op::Txn(txn) if puts_only_own_keys(txn) => Some(Claim::Own),
        Op::Txn(txn) => [Deletion, Heartbeat]
            .into_iter()
            .find(|claim| txn.compare.iter().any(|one| one.key == claim.key()))
            .map(Claim::Marked),
        _ => None,
    }
}

fn puts_only_own_keys(txn: &TxnRequest) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.all(|op| match &op.request {
        Some(Request::RequestPut(put)) => put.key.starts_with(OWN_KEYS),
        Some(Request::RequestTxn(nested)) => puts_only_own_keys(nested),
        _ => true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::testing::{nested, put, txn};
    use crate::pb::etcdserverpb::Compare;

    #[test]
    fn only_own_keys_and_marked_transactions_have_a_claim() {
        let claim_of =
            |compares, ops| claim(&Op::Txn(txn(compares, vec![put("/trireme/a", "")], ops)));
        let object = || vec![nested(txn(vec![], vec![put("/registry/a", "")], vec![]))];
        let mark = Compare {
            key: Deletion.key().into(),
            ..Compare::default()
        };
        assert_eq!(claim_of(vec![], vec![]), Some(Claim::Own));
        assert_eq!(claim_of(vec![], object()), None);
        assert_eq!(
            claim_of(vec![mark], object()),
            Some(Claim::Marked(Deletion))
        );
    }

    #[test]
    fn the_headroom_is_bounded_and_deletions_leave_some_of_it() {
        let headroom = Headroom::default();
        let admits = |mebibytes: u64| {
            let sizes = Sizes {
                live_bytes: mebibytes << 20,
                quota_bytes: 100 << 20,
                disk_bytes: 0,
                keys: 0,
            };
            [
                Claim::Marked(Deletion),
                Claim::Marked(Heartbeat),
                Claim::Own,
            ]
            .map(|claim| headroom.admits(claim, &sizes))
        };
        assert_eq!(admits(300), [true, true, true]);
        assert_eq!(admits(308), [false, true, true]);
        assert_eq!(admits(316), [false, false, true]);
        assert_eq!(admits(324), [false, false, false]);
        assert_eq!(admits(100), [true, true, true]);
        assert_eq!(admits(108), [false, true, true]);
        assert_eq!(admits(10), [false, false, true], "a disk is full");
    }
}
