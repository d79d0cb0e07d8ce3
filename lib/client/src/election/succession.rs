//! Planned hand-over of a Lease to a candidate in a better place.
//!
//! That candidate writes its name into an annotation, the holder releases the Lease, and the others wait a moment.
//! The successor asks, rather than the holder, so that a Lease is never released for a process that does not want it.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use seams::Backoff;
use tokio::time::Instant;

use super::{holder, process_of};

/// The annotation of a Lease that names the process to hold it next.
const SUCCESSOR: &str = "trireme.io/successor";
/// How long other candidates leave a released Lease to the successor.
pub(super) const HEAD_START: Duration = Duration::from_secs(1);
/// The least and the longest pause between requests: a successor that keeps failing must not keep the Lease moving.
const REQUEST_BACKOFF: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));

/// The process that asked for the Lease.
pub(super) fn successor(lease: &Lease) -> Option<&str> {
    let annotations = lease.metadata.annotations.as_ref()?;
    annotations.get(SUCCESSOR).map(String::as_str)
}

pub(super) fn set_successor(lease: &mut Lease, process: &str) {
    let annotations = lease.metadata.annotations.get_or_insert_default();
    annotations.insert(SUCCESSOR.to_string(), process.to_string());
}

pub(super) fn clear_successor(lease: &mut Lease) {
    if let Some(annotations) = &mut lease.metadata.annotations {
        annotations.remove(SUCCESSOR);
    }
}

/// Whether to ask for the Lease. A holder that does not know the annotation leaves it there, and is asked only once.
pub(super) fn should_request(lease: &Lease, replaceable: &BTreeSet<String>) -> bool {
    successor(lease).is_none() && replaceable.contains(process_of(holder(lease)))
}

/// The backoff between one candidate's requests, across its terms.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The latest request, and the pause after it.
    latest: Option<(Instant, Duration)>,
}

impl Requests {
    /// The time until the next request is allowed.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        let left = |(at, pause): (Instant, Duration)| pause.saturating_sub(now - at);
        self.latest.map_or(Duration::ZERO, left)
    }

    pub(super) fn record(&mut self, now: Instant) {
        let (least, longest) = REQUEST_BACKOFF;
        let recent = self.latest.filter(|(at, _)| now - *at < longest * 2);
        let pause = recent.map_or(least, |(_, pause)| {
            Backoff::new(least, longest).after(pause)
        });
        self.latest = Some((now, pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_between_requests_doubles_until_they_have_stopped() {
        let (mut requests, mut now) = (Requests::default(), Instant::now());
        assert_eq!(requests.delay(now), Duration::ZERO);
        for seconds in [5, 10, 20, 40, 80, 160, 320, 600, 600] {
            requests.record(now);
            assert_eq!(requests.delay(now), Duration::from_secs(seconds));
            now += requests.delay(now);
        }
        now += Duration::from_secs(600);
        requests.record(now);
        assert_eq!(requests.delay(now), Duration::from_secs(5));
    }
}
