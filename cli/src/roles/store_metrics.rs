//! The metrics of a master's store member on the API's `/metrics`, so that a scraper needs no credentials for the store.

use client::metrics::metrics;
use raft_store::member::Member;

/// Keeps the member's metrics on the page until it is dropped.
pub(crate) struct StoreMetrics(());

const COMPONENT: &str = "store";

impl StoreMetrics {
    pub(crate) fn publish(member: &Member) -> StoreMetrics {
        let member = member.clone();
        metrics().add(COMPONENT, move |out| member.write_metrics(out));
        StoreMetrics(())
    }
}

impl Drop for StoreMetrics {
    /// The page is static, and would keep the member's files open.
    fn drop(&mut self) {
        metrics().add(COMPONENT, |_| ());
    }
}
