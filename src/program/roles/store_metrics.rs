//! The metrics of a master's store member on the API's `/metrics`, so that a scraper needs no credentials for the store.

use client::metrics::metrics;
use raft_store::member::Member;
use raft_store::metrics::ProcessView;

/// Keeps the member's metrics on the page until it is dropped.
pub(crate) struct StoreMetrics(());

const COMPONENT: &str = "store";

impl StoreMetrics {
    pub(crate) fn publish(member: &Member) -> StoreMetrics {
        let member = member.clone();
        metrics().add(COMPONENT, move |out| {
            append(&member.metrics_page(&ProcessView::default()), out)
        });
        StoreMetrics(())
    }
}

impl Drop for StoreMetrics {
    /// The page is static, and would keep the member's files open.
    fn drop(&mut self) {
        metrics().add(COMPONENT, |_| ());
    }
}

/// Converts OpenMetrics to the Prometheus text format, without the process metrics that the API server has too.
fn append(page: &str, out: &mut String) {
    let counters: Vec<&str> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    for line in page.lines() {
        let comment = ["# HELP ", "# TYPE "]
            .into_iter()
            .find(|start| line.starts_with(start))
            .unwrap_or_default();
        let rest = &line[comment.len()..];
        if rest.starts_with("process_") || rest.starts_with('#') {
            continue;
        }
        let (name, after) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
        let suffix = if !comment.is_empty() && counters.contains(&name) {
            "_total"
        } else {
            ""
        };
        out.extend([comment, name, suffix, after, "\n"]);
    }
}
