//! What processes beside masters share: their way to the API, their end, and where they are looked at.

pub(crate) mod https;
mod probes;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apiserver::endpoints::write_process_metrics;
use client::Access;
use client::metrics::metrics;
use client::remote::{Config, Remote, Source};
use deploy::config::ProcessConfig;
use deploy::kubeconfig;
use seams::{Seams, Tasks};
use tokio::sync::watch;

use self::probes::Probes;
use crate::base::exit::Said;
use crate::base::notify;
use crate::base::run::{self, Signals};
use crate::base::runtimes;
use crate::base::telemetry;

/// A process that reaches the API from outside.
pub(crate) struct Process {
    /// Unique in the cluster.
    pub(crate) name: String,
    pub(crate) access: Access,
    /// The same credentials, for connections to one particular master.
    pub(crate) remote: Remote,
    /// Where the masters are, whenever they change.
    pub(crate) masters: watch::Receiver<Vec<String>>,
    pub(crate) seams: Seams,
    /// Told to end before the connections do.
    pub(crate) tasks: Tasks,
    probes: Probes,
}

/// Runs a component until it is told to stop or its tasks fail. `start` starts it, on the process's tasks.
pub(crate) fn run(
    config: &ProcessConfig,
    agent: &'static str,
    start: impl FnOnce(&Process) -> Result<()>,
) -> Result<()> {
    run_async(config, agent, async |process: &Process| start(process))
}

/// Like [`run`], for a component whose start is asynchronous.
pub(crate) fn run_async(
    config: &ProcessConfig,
    agent: &'static str,
    start: impl AsyncFnOnce(&Process) -> Result<()>,
) -> Result<()> {
    let settings = telemetry::Settings::for_process(config, agent);
    run_with(config, agent, &settings, start)
}

/// Like [`run_async`], for a component with telemetry settings of its own.
pub(crate) fn run_with(
    config: &ProcessConfig,
    agent: &'static str,
    settings: &telemetry::Settings,
    start: impl AsyncFnOnce(&Process) -> Result<()>,
) -> Result<()> {
    run::serving(
        runtimes::for_component("worker", config.worker_threads.0)?,
        settings,
        alone(config, agent, start),
    )
}

async fn alone(
    config: &ProcessConfig,
    agent: &'static str,
    start: impl AsyncFnOnce(&Process) -> Result<()>,
) -> Result<()> {
    let mut signals = Signals::new()?;
    let seams = run::seams().await?;
    let (links, tasks) = (seams.tasks(), seams.tasks());
    let remote = remote_config(config, &seams)?;
    let (access, masters) = Remote::lasting_access(agent, &remote, &seams, &links)?;
    let process = Process {
        name: config.name.clone().unwrap_or_else(machine),
        access,
        remote: Remote::new(&remote, &seams, &links)?,
        masters,
        probes: Probes::new(&tasks),
        seams,
        tasks,
    };
    tracing::info!(
        version = crate::embedded::version(),
        name = process.name,
        "starting"
    );
    let (disk, build) = (process.seams.disk.clone(), super::apiserver::build());
    metrics().add("process", move |out| {
        write_process_metrics(out, &*disk, &build)
    });
    for url in &config.listen_metrics_urls {
        process.probes.serve(&url.authority(), &links).await?;
    }
    let serving = async {
        start(&process).await?;
        process.probes.set_started();
        notify::ready();
        process.tasks.cancelled().await;
        anyhow::Ok(())
    };
    tokio::select! {
        served = serving => served?,
        signal = signals.next() => tracing::info!(signal, "stopping"),
    }
    notify::stopping();
    let end = async {
        process.tasks.shutdown().await;
        links.shutdown().await;
    };
    signals.drain(Duration::MAX, end).await;
    match process.tasks.failure() {
        // `Tasks::fail` has logged it.
        Some(reason) => Err(Said::mark(anyhow!("{reason}"))),
        None => Ok(()),
    }
}

/// The credentials, and the masters that the settings or else the kubeconfig name.
fn remote_config(config: &ProcessConfig, seams: &Seams) -> Result<Config> {
    let path = config
        .kubeconfig
        .as_deref()
        .context("kubeconfig is not set")?;
    let mut remote = Config::kubeconfig(path, None, &*seams.disk)?;
    // A joined node updates its kubeconfig when the authorities are rotated.
    remote.ca_kubeconfig = own_file(&remote).map(|_| path.into());
    remote.servers = match config.servers.as_slice() {
        [] => {
            let named = kubeconfig::servers(path, None)?.into_iter();
            named.map(|server| server.url).collect()
        }
        servers => servers.iter().map(ToString::to_string).collect(),
    };
    remote.discovers_eagerly = path.with_file_name(deploy::master::CONFIG_FILE).exists();
    Ok(remote)
}

/// The name of this machine, as far as it has one.
fn machine() -> String {
    let name = run::host_name().ok().filter(|name| !name.is_empty());
    name.unwrap_or_else(|| "trireme".into())
}

/// The file with both certificate and key, as a node writes it, if the configuration names one.
pub(crate) fn own_file(config: &Config) -> Option<&Path> {
    match &config.certificate {
        Some((Source::File(certificate), Source::File(key))) if certificate == key => {
            Some(certificate)
        }
        _ => None,
    }
}
