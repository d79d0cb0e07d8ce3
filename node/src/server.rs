//! The kubelet API: HTTPS on port 10250. `docs/reference/kubelet-api.md` lists the endpoints.
//!
//! - `connection`: TLS and HTTP; `slots`: bounds on connections; `stream_limits`: on those of a namespace or pod
//! - `route`: path to endpoint and authorization attributes; `auth`: authentication and
//!   authorization; `handler`: dispatch; `response`: responses and errors
//! - `container_logs`, `node_logs`, `streams`, `pods`, `metrics`, `configz`: the endpoints
//! - `relay`: upgraded connections to the runtime's streaming server; `spdy_streams`: bounds the streams inside them
//! - `certificate`: keys and certificates; `renewal`: requests and stores the serving certificate

mod auth;
mod certificate;
mod configz;
mod connection;
mod container_logs;
mod handler;
pub(crate) mod healthz;
mod metrics;
mod node_logs;
mod pods;
mod relay;
mod renewal;
mod response;
mod route;
mod slots;
mod spdy_streams;
mod stream_limits;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use client::metrics::HealthChecks;
use network_policy::report::Report;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use tokio::sync::watch;

use crate::logs::Watcher;
use crate::runtime::Runtime;
pub(crate) use metrics::count_terminations;

/// The pages that other parts of the agent render.
#[async_trait]
pub(crate) trait Pages: Send + Sync {
    /// `/stats/summary`, as JSON.
    async fn summary(&self, only_cpu_and_memory: bool) -> Vec<u8>;
    async fn resource_metrics(&self) -> String;
    async fn cadvisor_metrics(&self) -> String;
    /// The part of `/metrics` on volumes, claims and NetworkPolicies.
    async fn component_metrics(&self) -> String;
    fn probe_metrics(&self) -> String;
    /// `None` if the node leaves NetworkPolicies to another CNI plugin.
    async fn network_policy(&self) -> io::Result<Option<Report>>;
}

/// A failure to start the kubelet API.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServerError {
    #[error("cannot listen on {address} for the kubelet API: {error}")]
    Listen {
        address: SocketAddr,
        error: io::Error,
    },
    #[error("invalid client CA of the kubelet API: {0}")]
    ClientCa(String),
    #[error("cannot set up TLS for the kubelet API: {0}")]
    Tls(#[from] rustls::Error),
    #[error("cannot create a serving certificate: {0}")]
    Certificate(#[from] certificate::CertificateError),
}

/// The state that requests share.
struct Server {
    ctx: Context,
    runtime: Arc<dyn Runtime>,
    pods: PodTable,
    pages: Arc<dyn Pages>,
    auth: auth::Auth,
    log_watcher: Watcher,
    stream_limits: stream_limits::StreamLimits,
    health_checks: HealthChecks,
}

/// Serves the kubelet API until the agent stops. Returns the Node annotations that describe the
/// serving certificate; an empty value removes the key.
pub(crate) async fn start(
    ctx: &Context,
    runtime: Arc<dyn Runtime>,
    pods: PodTable,
    pages: Arc<dyn Pages>,
) -> Result<watch::Receiver<BTreeMap<String, String>>, ServerError> {
    let address = SocketAddr::new(ctx.config.address, ctx.config.port);
    let listener = ctx.seams.net.listen(&address.to_string()).await;
    let listener = listener.map_err(|error| ServerError::Listen { address, error })?;
    let renewal = renewal::Renewal::load(ctx).await?;
    let tls = connection::Tls::new(&ctx.config, renewal.resolver())?;
    let annotations = renewal.annotations();
    let server = Server {
        ctx: ctx.clone(),
        runtime,
        pods,
        pages,
        auth: auth::Auth::new(ctx),
        log_watcher: Watcher::start(&ctx.tasks),
        stream_limits: Default::default(),
        health_checks: HealthChecks::default(),
    };
    ctx.keep(seams::net::accepting(address), |evidence| {
        connection::accept(Arc::new(server), listener, tls, evidence)
    });
    ctx.keep(renewal::DUTY, |evidence| renewal.run(evidence));
    Ok(annotations)
}

/// Runs a task of one connection until the agent stops. A panic in it ends only that task.
fn spawn(
    tasks: &seams::Tasks,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    tasks.spawn(name, tasks.token().run_until_cancelled_owned(task));
}
