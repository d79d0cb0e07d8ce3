//! Publishes the store's voters among the API's metrics. A client of the API alone sees only the masters that run.

use std::sync::Arc;

use apiserver::instance::Api;
use raft_store::member::Member;
use seams::metrics::{labels, write_values};

/// The gauge of all voters.
pub const VOTERS_METRIC: &str = "trireme_voters";
/// The gauge of those that this master reaches, including itself.
pub const CONNECTED_METRIC: &str = "trireme_voters_connected";

/// Publishes the gauges until the API server stops.
pub fn start(api: &Arc<Api>, member: &Member) {
    let member = member.clone();
    api.keep("voters", move |_| publish(Arc::new(member.clone())));
}

/// The registry is global, and must not keep the member open.
async fn publish(member: Arc<Member>) {
    let weak = Arc::downgrade(&member);
    client::metrics::metrics().add("voters", move |out| {
        let Some(member) = weak.upgrade() else {
            return;
        };
        let mut voters = member.topology().members;
        voters.retain(|one| one.voter);
        let connected = voters.iter().filter(|one| one.connected).count();
        for (name, help, value) in [
            (VOTERS_METRIC, "The voters of the store.", voters.len()),
            (
                CONNECTED_METRIC,
                "The voters that this master reaches.",
                connected,
            ),
        ] {
            write_values(out, name, help, [(labels(&[], &[]), value as f64)]);
        }
    });
    std::future::pending().await
}
