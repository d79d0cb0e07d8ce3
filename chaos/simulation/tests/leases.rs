//! The expiry of many leases at once.

use std::time::Duration;

use futures::future::try_join_all;
use raft_store::Store;
use raft_store::pb::etcdserverpb::LeaseGrantRequest;

use crate::bed::Bed;
use crate::wan::Wan;

#[test]
fn simulation_leases_expire_at_etcds_rate_or_faster() {
    const PER_SECOND: i64 = 1000;
    const SECONDS: i64 = 2;
    const TTL: i64 = 3;
    let mut bed = Bed::builder(1, Wan::uniform(Duration::from_millis(2))).start();
    bed.move_leader(0);
    let (granted, _) = bed.call(0, async |member| {
        let grant = |id| member.lease_grant(LeaseGrantRequest { id, ttl: TTL });
        try_join_all((1..=PER_SECOND * SECONDS).map(grant)).await
    });
    granted.expect("a cluster without faults");
    let limit = Duration::from_secs((TTL + SECONDS).unsigned_abs());
    bed.until("the expiry", limit, |bed| {
        bed.member(0).mvcc().leases().is_empty()
    });
}
