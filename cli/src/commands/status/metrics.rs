//! The metrics pages of the masters, which carry several reports.

use futures::future::join_all;
use http::Request;
use tokio::time::timeout;

use super::PATIENCE;
use crate::base::access::Cluster;

pub(super) struct Page {
    pub(super) server: String,
    pub(super) text: String,
}

/// The pages of the servers that respond. They are empty for a user who may not read them.
pub(super) async fn fetch(cluster: &Cluster, urls: impl Iterator<Item = &str>) -> Vec<Page> {
    let pages = urls.map(async |url| {
        let client = cluster.of_one(url, PATIENCE).ok()?;
        let request = Request::get("/metrics").body(Vec::new()).ok()?;
        let text = timeout(PATIENCE, client.request_text(request)).await;
        Some(Page {
            server: url.to_string(),
            text: match text.ok()? {
                Err(error) if client::errors::is_forbidden(&error) => String::new(),
                text => text.ok()?,
            },
        })
    });
    join_all(pages).await.into_iter().flatten().collect()
}

/// The highest value on any page of a gauge that has no labels.
pub(super) fn highest(pages: &[Page], gauge: &str) -> Option<usize> {
    let lines = pages.iter().flat_map(|page| page.text.lines());
    let values = lines.filter_map(|line| {
        let value = line
            .strip_prefix(gauge)?
            .trim_start_matches("{}")
            .strip_prefix(' ')?;
        value.parse::<f64>().ok()
    });
    values.map(|value| value as usize).max()
}
