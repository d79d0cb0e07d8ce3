//! Warnings about the layout and the timeouts that a cluster will have with a member that has not started yet.

use std::time::Duration;

use deploy::config::StoreConfig;
use deploy::config::values::{ElectionTimeout, Url};
use futures::future::join_all;
use seams::{Net, RealNet};
use tokio::time::{Instant, timeout};

use super::{Member, survival};
use crate::client::Client;
use crate::status::{PATIENCE, members};
use crate::store;

/// Connections per peer. The fastest one counts.
const SAMPLES: usize = 3;

/// The layout is left out without a `client`, or if no member responds.
pub(crate) async fn warnings(
    own: &StoreConfig,
    client: Option<&Client>,
    peer_urls: &[String],
) -> Vec<String> {
    if own.learner {
        return Vec::new();
    }
    let (layout, timeouts) = tokio::join!(layout(own, client), timeouts(own, peer_urls));
    layout.into_iter().flatten().chain(timeouts).collect()
}

async fn layout(own: &StoreConfig, client: Option<&Client>) -> Option<Vec<String>> {
    let client = client?.impatient().ok()?;
    let reports = members::ask(&client).await.ok()?;
    let mut members = super::ask(&client, &reports).await?.members;
    members.retain(|member| member.name != own.name);
    members.push(Member {
        id: String::new(),
        name: own.name.clone(),
        placement: store::placement(own),
        is_voter: true,
        is_up: true,
    });
    Some(survival::warnings(&members))
}

async fn timeouts(own: &StoreConfig, peer_urls: &[String]) -> Option<String> {
    let ElectionTimeout::Fixed(explicit) = own.election_timeout else {
        return None;
    };
    let peers = peer_urls.iter().filter_map(|url| url.parse::<Url>().ok());
    let distances = peers.map(async |url| Some((round_trip(&url).await?, url.host)));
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
