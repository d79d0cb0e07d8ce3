//! Masters of older releases publish no faults, so a master that has one reads their `/readyz`.
//!
//! The request is anonymous and the certificate is not verified. A forged response can only make a server with a
//! failing check unready, as it would be upstream.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::doc::Doc;
use api::metadata;
use apiserver_access::outbound::backend::{self, Location, Peer};
use futures::future::join_all;
use http::Request;
use seams::lock;
use tokio::time::{Instant, sleep, timeout};

use super::shared_faults::local_faults;
use crate::instance::Api;
use crate::instance::peers::{self, ADDRESS, FAULTS, PREFIX};

const INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PAGE_BYTES_MAX: usize = 64 << 10;

/// Runs until it is dropped.
pub(crate) async fn probe_older_servers(api: Arc<Api>) {
    loop {
        sleep(api.seams.clock.until_tick(INTERVAL)).await;
        let mut addresses = Vec::new();
        if !local_faults(&api).is_empty() {
            let leases = peers::leases(api.objects());
            addresses.extend(
                leases
                    .iter()
                    .filter_map(|(_, lease)| older_voter(&api, lease)),
            );
        }
        let probes = addresses
            .into_iter()
            .map(|address| timeout(PROBE_TIMEOUT, is_healthy(&api, address)));
        let is_any_healthy = join_all(probes).await.contains(&Ok(Ok(true)));
        lock(&api.peers).older_healthy_at = is_any_healthy.then(Instant::now);
    }
}

fn older_voter(api: &Api, lease: &Doc) -> Option<SocketAddr> {
    let annotation = |key| lease.root().text(&["metadata", "annotations", key]);
    let name = metadata::text(lease, "name").strip_prefix(PREFIX)?;
    let is_older_voter = annotation(FAULTS).is_empty() && api.member.get()?.is_voter(name);
    annotation(ADDRESS).parse().ok().filter(|_| is_older_voter)
}

async fn is_healthy(api: &Api, address: SocketAddr) -> Result<bool, String> {
    let location = Location {
        tls: Some(Peer::Anybody),
        host: address.ip().to_string(),
        port: address.port().to_string(),
        on_node: None,
        path: "/readyz".to_string(),
        query: "verbose".to_string(),
    };
    let stream = api.dial(&location).await?;
    let exchange = backend::send(stream, &location, Request::new(String::new())).await?;
    let page = exchange.collect(PAGE_BYTES_MAX).await?;
    // The address may be a load balancer's, and lead to a degraded server such as this one.
    Ok(page.status().is_success() && !String::from_utf8_lossy(page.body()).contains("[-]"))
}
