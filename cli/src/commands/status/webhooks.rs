//! The webhooks that the API servers report as down or as matching their own pods.

use std::collections::BTreeSet;

use futures::future::join_all;
use http::Request;
use tokio::time::timeout;

use super::PATIENCE;
use crate::base::access::Cluster;

/// The problems that any server reports. One that does not answer is reported as a master.
pub(super) async fn ask(cluster: &Cluster) -> Vec<String> {
    let pages = cluster.servers().iter().map(async |server| {
        let client = cluster.of_one(&server.url, PATIENCE).ok()?;
        let request = Request::get("/debug/webhooks").body(Vec::new()).ok()?;
        timeout(PATIENCE, client.request_text(request))
            .await
            .ok()?
            .ok()
    });
    let pages: Vec<String> = join_all(pages).await.into_iter().flatten().collect();
    let problems: BTreeSet<&str> = pages.iter().flat_map(|page| page.lines()).collect();
    problems.into_iter().map(str::to_string).collect()
}
