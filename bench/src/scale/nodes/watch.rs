//! A watch that costs the server what an informer does, but keeps only its resourceVersion.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use compact_watch::{Blocks, Kind, MEDIA_TYPE, Projection};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use kube::client::Body;
use memchr::{memmem, memrchr};
use seams::{Backoff, RealRng, Rng, lock};
use tokio::time::{sleep, timeout};

use super::{Counted, STATS, note_error};
use crate::scale::api::{Api, REQUEST_TIMEOUT, success};

/// These three are as in the informers.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(30));
pub(super) const HEALTHY: Duration = Duration::from_secs(5);
const WATCH_SECONDS_MIN: u64 = 300;

/// Runs until it is dropped. `path` ends with `?` or `&`.
pub(super) async fn follow(api: Api, path: String, projection: Option<&'static Projection>) {
    let accept = projection.map_or_else(|| "application/json".into(), Projection::accept);
    let _counted = Counted::new(|stats| &mut stats.watches);
    let (mut position, mut backoff) = (Position::default(), BACKOFF);
    let mut state = None;
    loop {
        let (start, seconds) = (
            Instant::now(),
            WATCH_SECONDS_MIN + RealRng.below(WATCH_SECONDS_MIN),
        );
        let limit = Duration::from_secs(seconds) + REQUEST_TIMEOUT;
        let ended = timeout(
            limit,
            watch(&api, &path, &accept, seconds, &mut position, &mut state),
        )
        .await;
        if let Ok(Err(error)) = &ended {
            note_error(format!("{path}watch: {error}"));
        }
        // Among 100 000 watches, some are always being renewed.
        let has_expired = matches!(ended, Ok(Ok(()))) && start.elapsed().as_secs() + 1 >= seconds;
        if !has_expired {
            state = state.map(|_| Counted::new(|stats| &mut stats.interrupted));
        }
        if position.version.is_some() && start.elapsed() >= HEALTHY {
            backoff.reset();
        }
        sleep(backoff.next(&RealRng)).await;
    }
}

async fn watch(
    api: &Api,
    path: &str,
    accept: &str,
    seconds: u64,
    position: &mut Position,
    state: &mut Option<Counted>,
) -> Result<()> {
    let from = match position.version {
        Some(version) => format!("resourceVersion={version}"),
        None => "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".into(),
    };
    let path = format!("{path}watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&{from}");
    let request = Request::get(path)
        .header(ACCEPT, accept)
        .body(Body::empty())?;
    // Boxed, so that an open watch does not keep the memory of its request.
    let response = Box::pin(timeout(REQUEST_TIMEOUT, api.0.send(request))).await??;
    let is_compact = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|it| it == MEDIA_TYPE);
    let mut blocks = Blocks::default();
    if response.status() == StatusCode::GONE {
        position.version = None;
    }
    let (mut body, mut is_synced) = (success(response).await?, false);
    position.partial.clear();
    loop {
        if !is_synced && position.version.is_some() {
            is_synced = true;
            lock(&STATS).counters.watch_starts += 1;
            *state = Some(Counted::new(|stats| &mut stats.synced));
        }
        let Some(frame) = body.frame().await else {
            return Ok(());
        };
        if let Some(data) = frame?.data_ref() {
            lock(&STATS).counters.watch_bytes += data.len() as u64;
            match is_compact {
                true => position.advance_compact(&mut blocks, data)?,
                false => position.advance(data)?,
            }
        }
    }
}

#[derive(Default)]
struct Position {
    /// `None` until the initial events have ended.
    version: Option<u64>,
    /// The start of an incomplete event.
    partial: Vec<u8>,
}

impl Position {
    /// Reads only the headers of the blocks.
    fn advance_compact(&mut self, blocks: &mut Blocks, data: &[u8]) -> Result<()> {
        blocks.add(data);
        while let Some(block) = blocks.next_block().inspect_err(|_| self.version = None)? {
            if self.version.is_some() || block.kind == Kind::Bookmark {
                self.version = Some(block.revision);
            }
        }
        Ok(())
    }

    /// Fails at an error event.
    fn advance(&mut self, data: &[u8]) -> Result<()> {
        let Some(end) = memrchr(b'\n', data) else {
            self.partial.extend_from_slice(data);
            return Ok(());
        };
        let mut events = std::mem::replace(&mut self.partial, data[end + 1..].to_vec());
        events.extend_from_slice(&data[..end]);
        let last = &events[memrchr(b'\n', &events).map_or(0, |at| at + 1)..];
        if crate::events::is(last, "ERROR") {
            self.version
                .take_if(|_| crate::events::field(last, "code") == Some(410));
            bail!("{}", String::from_utf8_lossy(last));
        }
        if self.version.is_some() || memmem::find(&events, b"k8s.io/initial-events-end").is_some() {
            self.version = resource_version(last);
        }
        Ok(())
    }
}

fn resource_version(event: &[u8]) -> Option<u64> {
    const KEY: &[u8] = br#""resourceVersion":""#;
    let rest = &event[memmem::find(event, KEY)? + KEY.len()..];
    str::from_utf8(rest.split(|byte| *byte == b'"').next()?)
        .ok()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use compact_watch::Block;

    use super::*;

    #[test]
    fn a_compact_watch_has_a_revision_from_its_first_bookmark_until_it_expires() {
        let mut position = Position::default();
        let mut blocks = Blocks::default();
        for (kind, revision, expected) in [
            (Kind::Records, 3, None),
            (Kind::Bookmark, 5, Some(5)),
            (Kind::Records, 7, Some(7)),
            (Kind::Expired, 7, None),
        ] {
            let result = position.advance_compact(&mut blocks, &Block::encode(kind, revision, ""));
            assert_eq!(result.is_err(), kind == Kind::Expired);
            assert_eq!(position.version, expected);
        }
    }

    #[test]
    fn a_watch_resumes_after_its_last_complete_event() {
        let event = |version: u8, note: &str| {
            format!("{{\"resourceVersion\":\"{version}\",\"{note}\":1}}\n")
        };
        let initial = event(3, "");
        let rest = event(7, "k8s.io/initial-events-end") + &event(8, "") + event(9, "").trim_end();
        for size in [1, 10, 1000] {
            let mut position = Position::default();
            for (text, version) in [(&initial, None), (&rest, Some(8))] {
                text.as_bytes()
                    .chunks(size)
                    .for_each(|data| position.advance(data).unwrap());
                assert_eq!(position.version, version);
            }
            assert!(
                position
                    .advance(b"\n{\"type\":\"ERROR\",\"object\":{\"code\":410}}\n")
                    .is_err()
            );
            assert_eq!(position.version, None);
        }
    }
}
