//! Limits the connection attempts of a channel. tonic dials once for each request, and every waiting request retries.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use seams::lock;
use tokio::time::Instant;

use super::peers::Dial;

/// Well below an election timeout, so that a peer that returns is not missed.
const PAUSE: Duration = Duration::from_millis(25);

/// After a failure, `dial` repeats that error for a while without connecting.
pub(in crate::consensus) fn limited(dial: Dial) -> Dial {
    let failures = Arc::new(Mutex::new(BTreeMap::<String, (Instant, io::Error)>::new()));
    let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
    Arc::new(move |url: String| {
        let dial = dial.clone();
        let failures = failures.clone();
        Box::pin(async move {
            if let Some((_, error)) = lock(&failures)
                .get(&url)
                .filter(|(at, _)| at.elapsed() < PAUSE)
            {
                return Err(copy(error));
            }
            let outcome = dial(url.clone()).await;
            outcome
                .inspect_err(|error| _ = lock(&failures).insert(url, (Instant::now(), copy(error))))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_share_one_failed_attempt_for_each_url() {
        let dialed = Arc::new(Mutex::new(String::new()));
        let log = dialed.clone();
        let dial = limited(Arc::new(move |url| {
            lock(&log).push_str(&url);
            Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
        }));
        for expected in ["ab", "abab"] {
            for url in ["a", "b", "a", "b"] {
                let error = dial(url.into()).await.err().unwrap();
                assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            }
            assert_eq!(*lock(&dialed), expected);
            tokio::time::advance(PAUSE).await;
        }
    }
}
