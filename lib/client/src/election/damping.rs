//! Damps takeovers from a process that keeps stalling.
//!
//! A stall looks like a power cut to others; only the survivor knows better. So a process that was deposed before its renew
//! deadline asks, in its later terms, that a hint of its death must last for some time. A process that has not stalled
//! asks for nothing, and is replaced at once.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use seams::Backoff;
use tokio::time::Instant;

use super::holder;

/// The annotation with the request, as `IDENTITY=SECONDS`. It names the term, since a holder that does not know the
/// annotation leaves it in place.
const TAKEOVER_DELAY: &str = "trireme.io/takeover-delay";
const DELAY_MAX: Duration = Duration::from_secs(8);
const DELAY: Backoff = Backoff::new(Duration::from_secs(2), DELAY_MAX);
/// A stall is forgotten after this time. Above the controllers' longest wait, six minutes for a forced detach.
const RETENTION: Duration = Duration::from_secs(600);

/// How long the holder must have seemed dead before its Lease is taken.
pub(super) fn takeover_delay(lease: &Lease) -> Duration {
    let seconds = || {
        let value = lease.metadata.annotations.as_ref()?.get(TAKEOVER_DELAY)?;
        value
            .strip_prefix(holder(lease))?
            .strip_prefix('=')?
            .parse()
            .ok()
    };
    Duration::from_secs(seconds().unwrap_or(0))
}

/// Sets the request of the Lease's holder.
pub(super) fn set_takeover_delay(lease: &mut Lease, delay: Duration) {
    let value = format!("{}={}", holder(lease), delay.as_millis().div_ceil(1000));
    let annotations = &mut lease.metadata.annotations;
    if !delay.is_zero() {
        annotations
            .get_or_insert_default()
            .insert(TAKEOVER_DELAY.to_string(), value);
    } else if let Some(annotations) = annotations {
        annotations.remove(TAKEOVER_DELAY);
    }
}

/// The stalls that have cost this process a term.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// The end of the latest, and the delay to request since.
    latest: Option<(Instant, Duration)>,
}

impl Stalls {
    pub(super) fn takeover_delay(&self, now: Instant) -> Duration {
        let recent = self.latest.filter(|(at, _)| now - *at < RETENTION);
        recent.map_or(Duration::ZERO, |(_, delay)| delay)
    }

    /// Records a takeover. The stall began after the last renewal; no delay would have covered a long one.
    pub(super) fn record(&mut self, renewed: Instant, now: Instant) {
        let stall = now - renewed;
        if stall <= DELAY_MAX {
            self.latest = Some((now, DELAY.after(self.takeover_delay(now)).max(stall)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_covers_short_stalls_doubles_and_is_forgotten() {
        let (mut stalls, mut now) = (Stalls::default(), Instant::now());
        for (stall, delay) in [(60, 0), (3, 3), (1, 6), (1, 8), (600, 0), (1, 2)] {
            let renewed = now;
            now += Duration::from_secs(stall);
            stalls.record(renewed, now);
            assert_eq!(stalls.takeover_delay(now), Duration::from_secs(delay));
        }
    }
}
