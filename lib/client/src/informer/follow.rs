//! Asks the server what the reflector wants to know, and puts the answers into the store.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::minor::Minor;
use bytes::Bytes;
use compact_watch::{Expander, MEDIA_TYPE, Projection};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use kube::client::Body;
use kube::core::Status;
use seams::{Backoff, Evidence, Rng, Seams};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::decode::{Decoder, Item};
use super::lines::{Lines, without_managed_fields};
use super::{CATCH_UP_RETRY, Shared, Source, causes};
use crate::minor::ServedMinor;
use crate::reflector::{Ask, Event, Reflector};

/// The server ends watches after a time between these, as client-go asks it to.
const WATCH_SECONDS: (u64, u64) = (300, 600);
/// A watch that the server did not end by then is ended here.
const WATCH_GRACE: Duration = Duration::from_secs(30);
/// The head of a response, and a whole page.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Objects of a page, as in client-go.
const PAGE: usize = 500;
/// The first wait is short: mostly a server went, and another is there.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(30));
/// A watch that ran for so long was in order.
const HEALTHY: Duration = Duration::from_secs(5);
/// A watch that the server ends sooner, without any event, counts as a failure, as in client-go.
const SHORT_WATCH: Duration = Duration::from_secs(1);
/// A stream of initial events that pauses for so long is given up for a list.
const INITIAL_EVENTS_PAUSE_MAX: Duration = Duration::from_secs(10);
/// What is read of a refusal.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

const METADATA: &str =
    "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
const METADATA_LIST: &str =
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

impl Source {
    pub(super) fn path(&self) -> String {
        let root = match &*self.group {
            "" => format!("/api/{}", self.version),
            group => format!("/apis/{group}/{}", self.version),
        };
        match &self.selection.namespace {
            Some(namespace) => format!("{root}/namespaces/{namespace}/{}", self.resource),
            None => format!("{root}/{}", self.resource),
        }
    }

    fn needs_newest_minor(&self) -> bool {
        let resource = api::resources::resource(&self.group, &self.version, &self.resource);
        !self.is_served && resource.is_some_and(|it| !it.minors.contains(Minor::OLDEST))
    }

    /// The request for what is asked.
    fn request(&self, ask: &Ask, seconds: u64) -> Result<Request<Body>, http::Error> {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let selection = &self.selection;
        for (name, value) in [
            ("labelSelector", &selection.labels),
            ("fieldSelector", &selection.fields),
        ] {
            if let Some(value) = value {
                query.append_pair(name, value);
            }
        }
        match ask {
            Ask::List { after } => {
                query.append_pair("limit", &PAGE.to_string());
                if let Some(token) = after {
                    query.append_pair("continue", token);
                }
            }
            Ask::Stream | Ask::Watch { .. } => {
                query.append_pair("watch", "true");
                query.append_pair("allowWatchBookmarks", "true");
                query.append_pair("timeoutSeconds", &seconds.to_string());
            }
        }
        match ask {
            Ask::Stream => {
                query.append_pair("sendInitialEvents", "true");
                query.append_pair("resourceVersionMatch", "NotOlderThan");
            }
            Ask::Watch { version } => {
                query.append_pair("resourceVersion", version);
            }
            Ask::List { .. } => {}
        }
        if seams::Mutant::AgentStartsFromStaleList.is_planted()
            && matches!(ask, Ask::Stream | Ask::List { after: None })
        {
            query.append_pair("resourceVersion", "0");
        }
        let compact = self.projection.map(Projection::accept);
        let accept = match (self.is_metadata_only, ask) {
            (false, _) => compact.as_deref().unwrap_or("application/json"),
            (true, Ask::List { .. }) => METADATA_LIST,
            (true, _) => METADATA,
        };
        let mut request = Request::get(format!("{}?{}", self.path(), query.finish()));
        if spans::is_enabled() {
            request = request.header(spans::WATCH_HEADER, "true");
        }
        request.header(ACCEPT, accept).body(Body::empty())
    }
}

/// Why there was no answer, or no more of it.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("{0}")]
    Client(#[from] kube::Error),
    #[error("the API server rejected the request: {} {}", .0.code, .0.message)]
    Refused(Box<Status>),
    #[error("the API server did not respond in time")]
    Silent,
    #[error("the watch ended before its initial events did")]
    Incomplete,
    #[error("cannot decode the response: {0}")]
    Nonsense(#[from] serde_json::Error),
    #[error("{0}")]
    Compact(#[from] compact_watch::Error),
    #[error("the response was interrupted: {0}")]
    Cut(Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot build the request: {0}")]
    Request(#[from] http::Error),
}

/// What came to its end in good order.
enum Asked {
    Page,
    Watch,
    /// Somebody wants to know how far the server is.
    Again,
}

/// Keeps objects as the server has them, for ever.
pub(super) async fn follow(
    source: Source,
    client: kube::Client,
    shared: Arc<Shared>,
    seams: Seams,
    evidence: Evidence,
) {
    if source.needs_newest_minor() {
        let waiting = wait_for_newest_minor(&client, &shared, &seams);
        evidence.clone().each_poll(waiting).await;
        evidence.begin();
    }
    let mut reflector = Reflector::default();
    // Exists while the last successful response was a compact watch.
    let mut expander = None;
    let mut watch_backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
    // Progress does not reset this one: every relist makes progress, and is expensive for the server.
    let mut relist_backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
    loop {
        let start = Instant::now();
        let previous = reflector.version().map(String::from);
        let asked = ask(
            &source,
            &client,
            &shared,
            &mut reflector,
            &mut expander,
            &*seams.rng,
            &evidence,
        )
        .await;
        if reflector.version().is_some() && start.elapsed() >= HEALTHY {
            watch_backoff.reset();
            relist_backoff.reset();
        }
        let has_progressed = reflector.version() != previous.as_deref();
        let has_ended_normally =
            matches!(asked, Ok(Asked::Watch)) && start.elapsed() >= SHORT_WATCH;
        if has_progressed || has_ended_normally {
            watch_backoff.reset();
        }
        let mut least = Duration::ZERO;
        match asked {
            Ok(Asked::Page | Asked::Again) => continue,
            Ok(Asked::Watch) => {}
            Err(broken) => {
                match &broken {
                    Broken::Refused(status) => {
                        let has_error = &shared.progress.has_server_error;
                        has_error.fetch_or(status.code == 500, Ordering::AcqRel);
                        reflector.refused(status);
                    }
                    // The server was not reached, which says nothing of its features.
                    Broken::Client(_) | Broken::Cut(_) => {}
                    Broken::Compact(_) => reflector = Reflector::default(),
                    // This server has streams, and a list would be far larger.
                    Broken::Silent | Broken::Incomplete if expander.is_some() => {}
                    _ => reflector.fill_failed(),
                }
                evidence.failed(&broken);
                least = retry_after(&broken);
            }
        }
        let backoff = match reflector.version() {
            Some(_) => &mut watch_backoff,
            None => &mut relist_backoff,
        };
        sleep(backoff.next(&*seams.rng).max(least)).await;
    }
}

/// Meanwhile, the informer is synced and empty. It has its own poller, since a shared one may be seconds behind.
async fn wait_for_newest_minor(client: &kube::Client, shared: &Shared, seams: &Seams) {
    let polling = shared.tasks.child();
    let served = ServedMinor::start(client.clone(), seams, &polling);
    served.wait_for(Minor::OLDEST).await;
    if served.get() < Minor::NEWEST {
        let progress = &shared.progress;
        let version = progress.version.send_replace(i64::MAX);
        progress.is_synced.send_replace(true);
        served.wait_for(Minor::NEWEST).await;
        progress.version.send_replace(version);
    }
    polling.cancel();
}

/// How long the server wants to be left alone.
fn retry_after(broken: &Broken) -> Duration {
    let Broken::Refused(status) = broken else {
        return Duration::ZERO;
    };
    let details = status.details.as_ref();
    let seconds = details.map_or(0, |details| details.retry_after_seconds);
    Duration::from_secs(u64::from(seconds)).min(BACKOFF.1)
}

/// Asks once, and takes what comes until it ends.
async fn ask(
    source: &Source,
    client: &kube::Client,
    shared: &Shared,
    reflector: &mut Reflector<Item>,
    expander: &mut Option<Expander>,
    rng: &dyn Rng,
    evidence: &Evidence,
) -> Result<Asked, Broken> {
    let ask = reflector.ask();
    let (least, most) = WATCH_SECONDS;
    let seconds = least + rng.below(most - least);
    let request = source.request(&ask, seconds)?;
    let response = timeout(ANSWER_TIMEOUT, client.send(request)).await;
    let response = response.map_err(|_| Broken::Silent)??;
    if !response.status().is_success() {
        return Err(Broken::Refused(refusal(response).await));
    }
    let is_compact = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|it| it == MEDIA_TYPE);
    match source.projection.filter(|_| is_compact) {
        Some(projection) => expander
            .get_or_insert_with(|| Expander::new(projection))
            .restart(reflector.version().and_then(|it| it.parse().ok())),
        None => *expander = None,
    }
    let decoder = Decoder {
        decode: shared.view.decode,
        tasks: &shared.tasks,
    };
    if let Ask::List { .. } = ask {
        let body = timeout(ANSWER_TIMEOUT, response.into_body().collect()).await;
        let body = body.map_err(|_| Broken::Silent)??.to_bytes();
        let page = decoder.page(&body)?;
        shared.apply(reflector.page(page));
        shared.knows(reflector.version());
        if reflector.version().is_some() {
            evidence.succeeded();
        }
        return Ok(Asked::Page);
    }
    let deadline = Instant::now() + Duration::from_secs(seconds) + WATCH_GRACE;
    // Every waiter in `caught_up` requests restarts. Unlimited, they could end each watch before its bookmark.
    let earliest_restart = Instant::now() + CATCH_UP_RETRY;
    // An accepted watch may fail at its first event, each time. One without events has worked if it lasts.
    let (proven_at, mut is_proven) = (Instant::now() + HEALTHY, !evidence.is_failing());
    let mut lines = Lines::default();
    let mut body = response.into_body();
    loop {
        let deadline = match reflector.version() {
            Some(_) => deadline,
            None => deadline.min(Instant::now() + INITIAL_EVENTS_PAUSE_MAX),
        };
        let restart = async {
            if Instant::now() < earliest_restart {
                sleep_until(earliest_restart).await;
            }
            shared.progress.ask_again.notified().await;
        };
        let frame = tokio::select! {
            biased;
            frame = timeout_at(deadline, body.frame()) => frame,
            () = restart, if reflector.version().is_some() => return Ok(Asked::Again),
            () = sleep_until(proven_at), if !is_proven && reflector.version().is_some() => {
                evidence.succeeded();
                is_proven = true;
                continue;
            }
        };
        let Ok(frame) = frame else {
            return Err(Broken::Silent);
        };
        let Some(frame) = frame else {
            return reflector
                .version()
                .map(|_| Asked::Watch)
                .ok_or(Broken::Incomplete);
        };
        let frame = frame.map_err(|error| Broken::Cut(error.into()))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        match expander {
            Some(expander) => expander.add(&data),
            None => lines.add(data),
        }
        while let Some(line) = next_line(expander.as_mut(), &mut lines)? {
            let event = decoder.event(&without_managed_fields(&line))?;
            if let Event::Error(status) = event {
                return Err(Broken::Refused(status));
            }
            spans::within(causes::of_event(&line), || {
                shared.apply(reflector.event(event))
            });
        }
        shared.knows(reflector.version());
        if reflector.version().is_some() {
            evidence.succeeded();
        }
    }
}

fn next_line(
    expander: Option<&mut Expander>,
    lines: &mut Lines,
) -> Result<Option<Bytes>, compact_watch::Error> {
    Ok(match expander {
        Some(expander) => expander.next_event()?.map(Bytes::from),
        None => lines.next(),
    })
}

/// What the server says of its refusal.
async fn refusal(response: Response<Body>) -> Box<Status> {
    let code = response.status().as_u16();
    let body = Limited::new(response.into_body(), REFUSAL_BYTES_MAX).collect();
    let body = timeout(ANSWER_TIMEOUT, body).await;
    let bytes = match body {
        Ok(Ok(body)) => body.to_bytes(),
        _ => Bytes::new(),
    };
    let status = crate::from_slice(&bytes);
    Box::new(status.unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(&bytes);
        Status::failure(text.trim(), "").with_code(code)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_say_what_is_wanted() {
        let mut source = Source {
            group: "apps".to_string(),
            version: "v1".to_string(),
            resource: "deployments".to_string(),
            selection: super::super::Selection::default(),
            is_metadata_only: false,
            is_served: false,
            projection: None,
        };
        let uri = |source: &Source, ask: &Ask| source.request(ask, 300).unwrap().uri().to_string();
        assert_eq!(
            uri(&source, &Ask::Stream),
            "/apis/apps/v1/deployments?watch=true&allowWatchBookmarks=true&timeoutSeconds=300\
             &sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        );
        source.selection.namespace = Some("a".to_string());
        source.selection.fields = Some("metadata.name=x".to_string());
        let version = "7".to_string();
        assert_eq!(
            uri(&source, &Ask::Watch { version }),
            "/apis/apps/v1/namespaces/a/deployments?fieldSelector=metadata.name%3Dx&watch=true\
             &allowWatchBookmarks=true&timeoutSeconds=300&resourceVersion=7"
        );
        let after = Some("t".to_string());
        assert_eq!(
            uri(&source, &Ask::List { after }),
            "/apis/apps/v1/namespaces/a/deployments?fieldSelector=metadata.name%3Dx&limit=500\
             &continue=t"
        );
    }
}
