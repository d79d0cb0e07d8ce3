//! Publishes the store's voters among the API's metrics. A client of the API alone sees only the masters that run.

use std::collections::BTreeSet;
use std::sync::Arc;

use raft_store::member::Member;
use seams::metrics::write_value;

/// The gauge of all voters.
pub const VOTERS_METRIC: &str = "trireme_voters";
/// The gauge of those that this master reaches, including itself.
pub const CONNECTED_METRIC: &str = "trireme_voters_connected";
/// The gauge of the regions that have a voting master.
pub const REGIONS_METRIC: &str = "trireme_voter_regions";

/// Publishes the gauges for as long as `member` is held. The registry is global, and must not keep the member open.
pub(crate) fn publish(member: &Arc<Member>) {
    let weak = Arc::downgrade(member);
    client::metrics::metrics().add("voters", move |out| {
        let Some(member) = weak.upgrade() else {
            return;
        };
        let mut voters = member.topology().members;
        voters.retain(|one| one.voter);
        let connected = voters.iter().filter(|one| one.connected).count();
        let help = "The voters of the store.";
        write_value(out, VOTERS_METRIC, help, voters.len() as f64);
        let help = "The voters that this master reaches.";
        write_value(out, CONNECTED_METRIC, help, connected as f64);
        let masters = voters.iter().filter(|one| !one.placement.witness);
        let regions = BTreeSet::from_iter(masters.filter_map(|one| one.placement.region.as_ref()));
        let help = "The regions that have a voting master.";
        write_value(out, REGIONS_METRIC, help, regions.len() as f64);
    });
}
