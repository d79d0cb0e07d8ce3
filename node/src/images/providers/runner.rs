//! Runs one provider: equal queries share a run, and responses are cached.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use node_base::command::Program;
use node_base::metrics::{PROVIDER_ERRORS, PROVIDER_RUNS, Timer};
use seams::lock;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::timeout;

use super::accounts::Account;
use super::cache::{Cache, Query};
use super::config::Spec;
use super::protocol::{self, InvalidResponse, Response};
use super::stderr::excerpt;
use crate::clock::uptime;

/// Upstream's limit. Here it includes the wait for a slot.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds the processes of a provider that hangs.
const MAX_PARALLEL_RUNS: usize = 8;
/// Registry tokens have a few kilobytes.
const MAX_OUTPUT_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum RunError {
    #[error("no response within {} s", RUN_TIMEOUT.as_secs())]
    Timeout,
    #[error("{0}")]
    Process(Arc<io::Error>),
    #[error(transparent)]
    Response(#[from] InvalidResponse),
}

type Outcome = Result<Arc<Response>, RunError>;

pub(super) struct Runner {
    pub(super) spec: Spec,
    executable: String,
    cache: Mutex<Cache>,
    in_flight: Mutex<BTreeMap<Query, Arc<OnceCell<Outcome>>>>,
    slots: Semaphore,
}

impl Runner {
    pub(super) fn new(spec: Spec, bin_dir: &Path) -> Self {
        PROVIDER_ERRORS.of(&[&spec.name]);
        for pattern in spec.ineffective_patterns() {
            tracing::warn!(
                provider = spec.name,
                pattern,
                "a matchImages pattern with a scheme, a tag or a glob in its path matches no image"
            );
        }
        Self {
            executable: bin_dir.join(&spec.name).to_string_lossy().into_owned(),
            spec,
            cache: Mutex::default(),
            in_flight: Mutex::default(),
            slots: Semaphore::new(MAX_PARALLEL_RUNS),
        }
    }

    /// Dropping the future kills its process, and another caller with the same query starts anew.
    pub(super) async fn response(&self, repository: &str, account: Option<&Account>) -> Outcome {
        let query = Query {
            repository: repository.into(),
            identity: account.map(|one| one.identity.clone()),
        };
        if let Some(response) = self.cached(&query) {
            return Ok(response);
        }
        let shared = {
            let mut runs = lock(&self.in_flight);
            runs.retain(|_, run| Arc::strong_count(run) > 1 && !run.initialized());
            runs.entry(query.clone()).or_default().clone()
        };
        let run = async {
            let mut stderr = Vec::new();
            let outcome = timeout(RUN_TIMEOUT, self.run(&query, account, &mut stderr))
                .await
                .unwrap_or(Err(RunError::Timeout));
            if let Err(error) = &outcome {
                PROVIDER_ERRORS.of(&[&self.spec.name]).inc();
                let values = self.spec.env.iter().map(|one| one.value.as_str());
                let stderr = excerpt(
                    &stderr,
                    values
                        .chain(account.map(|one| one.token.as_str()))
                        .collect(),
                );
                tracing::warn!(provider = self.spec.name, repository, %error, stderr, "the image credential provider failed");
            }
            outcome
        };
        shared.get_or_init(|| run).await.clone()
    }

    fn cached(&self, query: &Query) -> Option<Arc<Response>> {
        lock(&self.cache).get(query, uptime())
    }

    async fn run(&self, query: &Query, account: Option<&Account>, stderr: &mut Vec<u8>) -> Outcome {
        // The semaphore is never closed.
        let _slot = self.slots.acquire().await;
        if let Some(response) = self.cached(query) {
            return Ok(response);
        }
        let (spec, started) = (&self.spec, uptime());
        let _timer = Timer::start(&PROVIDER_RUNS, &[&spec.name]);
        let arguments = Vec::from_iter(spec.args.iter().map(String::as_str));
        let mut program = Program::new(&self.executable, &arguments);
        for variable in &spec.env {
            program = program.env(&variable.name, &variable.value);
        }
        let request = protocol::request(&spec.api_version, &query.repository, account);
        let output = program
            .exchange_secrets(request.as_bytes(), MAX_OUTPUT_BYTES, stderr)
            .await;
        let output = output.map_err(|error| RunError::Process(Arc::new(error)))?;
        // A provider that succeeded has had a login, which it may have traced.
        stderr.clear();
        let response = Arc::new(protocol::response(&output, &spec.api_version, account)?);
        let lifetime = response
            .cache_duration
            .or(spec.default_cache_duration)
            .unwrap_or_default();
        lock(&self.cache).insert(query, response.clone(), started + lifetime.to_std());
        Ok(response)
    }
}
