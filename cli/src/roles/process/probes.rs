//! The health checks and metrics of a process that is no master.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use client::metrics::{HealthChecks, metrics};
use seams::Tasks;
use tokio::net::TcpListener;

type Check = (&'static str, fn(&Probes) -> Result<(), String>);

const PING: Check = ("ping", |_| Ok(()));
const READINESS: [Check; 3] = [
    ("tasks", |it| it.tasks.panics().check()),
    ("started", |it| {
        require(
            it.has_started.load(Ordering::Relaxed),
            "the process is starting",
        )
    }),
    ("shutdown", |it| {
        require(!it.tasks.is_cancelled(), "the process is shutting down")
    }),
];
const ENDPOINTS: [(&str, &[Check]); 3] = [
    ("healthz", &[PING]),
    ("livez", &[PING]),
    ("readyz", &READINESS),
];

/// Clones share their state.
#[derive(Clone)]
pub(crate) struct Probes {
    tasks: Tasks,
    has_started: Arc<AtomicBool>,
    results: Arc<HealthChecks>,
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.into())
}

impl Probes {
    pub(super) fn new(tasks: &Tasks) -> Self {
        Self {
            tasks: tasks.clone(),
            has_started: Arc::default(),
            results: Arc::default(),
        }
    }

    pub(super) fn set_started(&self) {
        self.has_started.store(true, Ordering::Relaxed);
    }

    /// Serves in plain text until `tasks` end.
    pub(super) async fn serve(&self, address: &str, tasks: &Tasks) -> Result<()> {
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| format!("cannot listen on {address}"))?;
        let duty = seams::net::accepting(listener.local_addr()?);
        // It never returns an error: axum retries by itself.
        let serving = axum::serve(listener, self.router());
        let serving = serving.with_graceful_shutdown(tasks.token().cancelled_owned());
        tasks.core(duty, |evidence| {
            evidence.each_poll(async { _ = serving.await })
        });
        Ok(())
    }

    pub(super) fn router(&self) -> Router {
        let tasks = self.tasks.clone();
        let page = move || {
            let mut text = String::new();
            metrics().write(&mut text);
            tasks.write_metrics(&[], &mut text);
            ready(text)
        };
        let results = self.results.clone();
        let mut router = Router::new()
            .route("/metrics", get(page))
            .route("/metrics/slis", get(move || ready(results.render())));
        for (endpoint, all) in ENDPOINTS {
            let single = all
                .chunks(1)
                .map(|one| (format!("/{endpoint}/{}", one[0].0), one));
            for (path, checks) in single.chain([(format!("/{endpoint}"), all)]) {
                let probes = self.clone();
                router = router.route(&path, get(move || ready(probes.run(endpoint, checks))));
            }
        }
        router
    }

    fn run(&self, endpoint: &'static str, checks: &[Check]) -> (StatusCode, String) {
        let mut failures = Vec::new();
        for (name, check) in checks {
            let result = check(self);
            self.results.record(name, endpoint, result.is_ok());
            failures.extend(result.err());
        }
        match failures.is_empty() {
            true => (StatusCode::OK, "ok".into()),
            false => (StatusCode::INTERNAL_SERVER_ERROR, failures.join("\n")),
        }
    }
}
