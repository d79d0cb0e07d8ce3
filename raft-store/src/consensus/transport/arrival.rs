//! Progress of an append that is slow to arrive.
//!
//! Only the follower can tell a slow link from a dead one, since the leader's writes end in a socket buffer. While
//! bytes arrive, it sends progress frames, which renew the leader's deadline.

use std::time::Duration;

use futures::Stream;
use http::{HeaderMap, HeaderValue};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_stream::wrappers::WatchStream;

/// In the upgrade request of a leader that understands progress frames.
const HEADER: &str = "trireme-progress";
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

pub(in crate::consensus) fn request_reports(headers: &mut HeaderMap) {
    headers.insert(HEADER, HeaderValue::from_static("1"));
}

pub(in crate::consensus) fn are_reports_requested(headers: &HeaderMap) -> bool {
    headers.contains_key(HEADER)
}

/// Follows the incomplete frame of one connection.
#[derive(Default)]
pub(in crate::consensus) struct Arrival {
    /// When its first bytes arrived, and when it was last reported.
    incomplete: Option<(Instant, Instant)>,
    reports: watch::Sender<Duration>,
}

impl Arrival {
    /// Records a read that left a frame incomplete, or none.
    pub(in crate::consensus) fn record(&mut self, is_incomplete: bool) {
        if !is_incomplete {
            self.incomplete = None;
            return;
        }
        let now = Instant::now();
        let (started, reported) = self.incomplete.get_or_insert((now, now));
        if now - *reported >= REPORT_INTERVAL {
            *reported = now;
            self.reports.send_replace(now - *started);
        }
    }

    /// Yields the age of an incomplete frame as more of it arrives.
    pub(in crate::consensus) fn reports(&self) -> impl Stream<Item = Duration> + use<> {
        WatchStream::from_changes(self.reports.subscribe())
    }
}
