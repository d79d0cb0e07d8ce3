//! Whether a cluster is a trial copy, read from the metrics page of its only master.

use http::Request;
use tokio::time::timeout;

use super::PATIENCE;
use crate::base::access::Cluster;
use crate::roles::trial::METRIC;

/// `None` if the server does not answer, which is reported as a master.
pub(super) async fn ask(cluster: &Cluster) -> Option<bool> {
    let client = cluster
        .of_one(&cluster.servers().first()?.url, PATIENCE)
        .ok()?;
    let request = Request::get("/metrics").body(Vec::new()).ok()?;
    let page = timeout(PATIENCE, client.request_text(request))
        .await
        .ok()?
        .ok()?;
    Some(
        page.lines()
            .any(|line| line.split(' ').next() == Some(METRIC)),
    )
}
