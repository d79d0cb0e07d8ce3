//! Probes the backends of APIServices: when an APIService or its endpoints change, and periodically.
//!
//! - `probe`: requests to a backend
//! - `shared`: the keys through which servers share their results
//! - `condition`: the `Available` condition

mod condition;
mod probe;
mod shared;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apiserver_access::outbound::service::{Endpoint, Resolver, Unresolved};
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use futures::stream::{FuturesUnordered, StreamExt};
use seams::{Backoff, Duty};
use tokio::time::{Instant, sleep};

use self::condition::Verdict;
use crate::aggregation::{Backend, Backends, resources};
use crate::instance::Api;

/// How often the cache is checked for changed APIServices and endpoints.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Between probes that pass, as upstream. After a failure the delay grows from [`POLL_INTERVAL`] to this.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// For the cache to catch up before a missing endpoint is reported.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Probes that run at once.
const PROBES_MAX: usize = 32;

type Addresses = Result<Vec<Endpoint>, Unresolved>;

/// The last probe of an APIService.
struct Probed {
    backend: Arc<Backend>,
    addresses: Addresses,
    /// When the next one is due; none while this one runs.
    due: Option<Instant>,
    delay: Duration,
}

/// Probes until the server's tasks end.
pub(super) fn start(api: &Arc<Api>) {
    let duty = Duty::new("api-services", "probe the aggregated APIs").every(POLL_INTERVAL);
    api.keep(duty, |api, evidence| async move {
        api.storage.cache.filled().await;
        let mut probed = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        loop {
            let backends = api.aggregator.backends();
            forget_deleted(&api, &mut probed, &backends).await;
            for (name, backend) in backends.iter() {
                let addresses = api.storage.ready_addresses(&backend.spec.service);
                let now = api.seams.clock.now();
                if running.len() < PROBES_MAX
                    && let Some(next) = next_probe(probed.get(name), backend, addresses, now)
                {
                    running.push(sync(&api, backend.clone(), next.addresses.clone()));
                    probed.insert(name.clone(), next);
                }
            }
            evidence.succeeded();
            tokio::select! {
                Some((name, has_passed)) = running.next() => {
                    if let Some(last) = probed.get_mut(&name) {
                        last.finish(has_passed, api.seams.clock.now());
                    }
                }
                () = sleep(api.seams.clock.until_tick(POLL_INTERVAL)) => {}
            }
        }
    });
}

/// The probe to start now, if any.
fn next_probe(
    last: Option<&Probed>,
    backend: &Arc<Backend>,
    addresses: Addresses,
    now: Instant,
) -> Option<Probed> {
    let mut delay = Duration::ZERO;
    if let Some(last) = last {
        let due = last.due?;
        if Arc::ptr_eq(&last.backend, backend) && last.addresses == addresses {
            delay = (due <= now).then_some(last.delay)?;
        }
    }
    Some(Probed {
        backend: backend.clone(),
        addresses,
        due: None,
        delay,
    })
}

impl Probed {
    fn finish(&mut self, has_passed: bool, now: Instant) {
        self.delay = match has_passed {
            true => Duration::ZERO,
            false => Backoff::new(POLL_INTERVAL, PROBE_INTERVAL).after(self.delay),
        };
        self.due = Some(
            now + if has_passed {
                PROBE_INTERVAL
            } else {
                self.delay
            },
        );
    }
}

async fn forget_deleted(api: &Api, probed: &mut BTreeMap<String, Probed>, backends: &Backends) {
    let is_deleted =
        |name: &String, last: &mut Probed| last.due.is_some() && !backends.contains_key(name);
    let deleted = Vec::from_iter(probed.extract_if(.., is_deleted));
    for (name, last) in deleted {
        let forgotten = async {
            shared::forget(api, &last.backend).await?;
            condition::write(api, &last.backend, &Verdict::Local).await
        };
        if let Err(error) = forgotten.await {
            tracing::warn!(name, %error, "cannot clean up after the APIService");
        }
    }
}

/// Probes a backend and publishes the result. Returns the APIService's name, and whether all went well.
async fn sync(api: &Api, backend: Arc<Backend>, addresses: Addresses) -> (String, bool) {
    let name = backend.name();
    if let Err(error) = api.aggregator.certificate.reload(&*api.seams.disk) {
        tracing::warn!(error, "cannot reload the front proxy's client certificate");
    }
    let discovered = match addresses {
        Err(unresolved) => Err(Verdict::Unresolved(unresolved)),
        Ok(_) => probe::discovery(api, &backend)
            .await
            .map_err(Verdict::Failed),
    };
    let published = match &discovered {
        Ok(found) => {
            let document = found.as_ref().map(|(document, _)| &document[..]);
            // The condition first: a client that the backend has served must find it true.
            let published = publish_success(api, &backend, document).await;
            let previous = {
                let mut observed = backend.observed();
                (observed.is_available, observed.lacks_discovery) = (true, found.is_none());
                if let Some((_, resources)) = found {
                    observed.resources = Some(resources.clone());
                }
                observed.openapi.clone()
            };
            let openapi = probe::openapi(api, &backend, previous).await;
            backend.observed().openapi = openapi;
            published
        }
        Err(verdict) => {
            if std::mem::take(&mut backend.observed().is_available) {
                let (_, cause) = verdict.status_and_reason();
                *backend.observed().outages.entry(cause).or_default() += 1;
                let reason = verdict.message(&backend);
                tracing::warn!(name, reason, "the APIService's backend is unavailable");
            }
            publish_failure(api, &backend, verdict).await
        }
    };
    if let Err(error) = &published {
        tracing::debug!(name, %error, "cannot publish the APIService's availability");
    }
    (name, discovered.is_ok() && published.is_ok())
}

async fn publish_success(api: &Api, backend: &Backend, document: Option<&[u8]>) -> Outcome<()> {
    shared::claim_reachable(api, backend).await?;
    condition::write(api, backend, &Verdict::Passed).await?;
    match document {
        Some(document) => shared::save_discovery(api, backend, document).await,
        None => Ok(()),
    }
}

async fn publish_failure(api: &Api, backend: &Backend, verdict: &Verdict) -> Outcome<()> {
    if backend.observed().resources.is_none()
        && let Some(document) = shared::load_discovery(api, backend).await?
    {
        let saved = resources::parse(&document, &backend.spec.group, &backend.spec.version);
        backend.observed().resources = saved.ok();
    }
    if matches!(verdict, Verdict::Unresolved(_)) && resolves_now(api, backend).await? {
        return Ok(());
    }
    // A missing endpoint is missing for every server; a failed request may be this server's fault.
    let is_reached_by_another = shared::release_reachable(api, backend).await?;
    if is_reached_by_another && matches!(verdict, Verdict::Failed(_)) {
        return Ok(());
    }
    condition::write(api, backend, verdict).await
}

/// The cache applies a batch of changes one resource at a time, so it can have an APIService before its older Service.
async fn resolves_now(api: &Api, backend: &Backend) -> Outcome<bool> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let caught_up = api.storage.cache.catch_up(deadline).await;
    caught_up.map_err(|error| failure::of_read(&error))?;
    Ok(api.storage.ready_addresses(&backend.spec.service).is_ok())
}
