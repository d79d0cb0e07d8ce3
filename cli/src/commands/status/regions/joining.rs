//! Warnings and notes about the layout and the timeouts that a cluster will have with a member that has not started yet.

use std::time::Duration;

use anyhow::Result;
use deploy::config::StoreConfig;
use deploy::config::values::{ElectionTimeout, Url};
use futures::future::join_all;
use seams::{Net, RealNet};
use tokio::time::{Instant, timeout};

use super::takeover::{self, Response};
use super::{Member, survival};
use crate::base::client::Client;
use crate::commands::status::{PATIENCE, members};
use crate::roles::store;

/// Connections per peer. The fastest one counts.
const SAMPLES: usize = 3;

const EQUAL_SITES: &str = "the cluster survives the loss of either region after a takeover (`trireme region takeover`), \
                           with every acknowledged write. With a witness in a third region it needs no takeover";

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
    let Some(super::Report { mut members, .. }) = super::ask(&client, &reports).await else {
        return Ok(Vec::new());
    };
    members.retain(|member| member.name != own.name);
    members.push(Member {
        id: String::new(),
        name: own.name.clone(),
        placement: store::placement(own),
        leader_regions: own.leader_regions.clone(),
        is_voter: true,
        is_up: true,
        is_displaced: false,
        takeover: Response::Missing,
    });
    let warnings = super::layout_warnings(&members)
        .into_iter()
        .map(|line| format!("warning: {line}"));
    let note = takeover::no_margin(&members)
        .or_else(|| survival::has_equal_sites(&members).then(|| EQUAL_SITES.to_string()));
    Ok(warnings
        .chain(note.map(|line| format!("note: {line}")))
        .collect())
}

async fn timeouts(own: &StoreConfig, peer_urls: &[String]) -> Option<String> {
    let ElectionTimeout::Fixed(explicit) = own.election_timeout else {
        return None;
    };
    let peers = peer_urls.iter().filter_map(|url| url.parse::<Url>().ok());
    let distances = peers.map(async |url| Some((round_trip(&url).await?, url.host.clone())));
    let (longest, host) = join_all(distances).await.into_iter().flatten().max()?;
    let timeout = u64::try_from(explicit.0.as_millis()).ok()?;
    survival::timeout_warning(timeout, longest, &format!("{} and {host}", own.name))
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
