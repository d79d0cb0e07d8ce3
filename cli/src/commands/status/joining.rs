//! Warnings and notes about the layout and the timeouts that a cluster will have with a member that has not started yet.

use std::time::Duration;

use anyhow::Result;
use deploy::config::StoreConfig;
use deploy::config::values::{ElectionTimeout, Url};
use futures::future::join_all;
use seams::{Net, RealNet};
use tokio::time::{Instant, timeout};

use super::{PATIENCE, members, regions};
use crate::base::client::Client;
use crate::roles::store;
use crate::topology::timeout_warning;

/// Connections per peer. The fastest one counts.
const SAMPLES: usize = 3;

/// The lines to print. The layout is left out without a `client`.
pub(crate) async fn advice(
    own: &StoreConfig,
    client: Option<&Client>,
    peer_urls: &[String],
) -> Vec<String> {
    if own.learner {
        return Vec::new();
    }
    let layout = async {
        let checked = layout(own, client?).await;
        Some(checked.unwrap_or_else(|error| vec![unchecked(&error)]))
    };
    let (layout, timeouts) = tokio::join!(layout, timeouts(own, peer_urls));
    let timeouts = timeouts.map(|line| format!("warning: {line}"));
    layout.into_iter().flatten().chain(timeouts).collect()
}

/// The warning in place of those that could not be determined.
pub(crate) fn unchecked(error: &anyhow::Error) -> String {
    format!(
        "warning: the layout was not checked ({error:#}): run `trireme status` once this member runs"
    )
}

async fn layout(own: &StoreConfig, client: &Client) -> Result<Vec<String>> {
    let client = client.impatient()?;
    let reports = members::ask(&client).await?.reports;
    // Earlier releases report no layout.
    let Some(report) = regions::ask(&client, &reports).await else {
        return Ok(Vec::new());
    };
    Ok(report.advice_with(&own.name, store::placement(own), &own.leader_regions))
}

async fn timeouts(own: &StoreConfig, peer_urls: &[String]) -> Option<String> {
    let ElectionTimeout::Fixed(explicit) = own.election_timeout else {
        return None;
    };
    let peers = peer_urls.iter().filter_map(|url| url.parse::<Url>().ok());
    let distances = peers.map(async |url| Some((round_trip(&url).await?, url.host.clone())));
    let (longest, host) = join_all(distances).await.into_iter().flatten().max()?;
    let timeout = u64::try_from(explicit.0.as_millis()).ok()?;
    timeout_warning(timeout, longest, &format!("{} and {host}", own.name))
}

/// The duration of TCP's handshake.
async fn round_trip(url: &Url) -> Option<Duration> {
    let mut shortest = Duration::MAX;
    for _ in 0..SAMPLES {
        let start = Instant::now();
        let connected = timeout(PATIENCE, RealNet.connect(&url.authority())).await;
        connected.ok()?.ok()?;
        shortest = shortest.min(start.elapsed());
    }
    Some(shortest)
}
