//! The user's own workload: [`manifests`], a controller that runs beside the cluster, and commands that check an
//! invariant. `invariant` runs the checks and reports on them.

pub(super) mod invariant;
pub mod manifests;
mod starts;

use std::convert::Infallible;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use hosts::Balancer;
use seams::{Tasks, Threads};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::endpoints::Endpoints;
use super::nemesis::Fault;
use super::run::say;
use super::shell::{self, Shell};
use crate::history::Recorder;
pub(super) use invariant::check;
use manifests::Manifest;
pub(super) use starts::failed_start;

/// The process of the operator's records in the history.
pub(crate) const PROCESS: &str = "operator";
/// The name of its only instance under `run`.
const INSTANCE: &str = "process";
const RESTART_DELAY: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The user's part of a run. Everything is optional.
#[derive(Debug)]
pub struct UserWorkload {
    /// The objects to apply before the faults.
    pub manifests: Vec<Manifest>,
    /// The shell command of a controller.
    pub operator: Option<String>,
    /// A shell command that must succeed at all times.
    pub check: Option<String>,
    /// A shell command that must succeed eventually, after the faults.
    pub final_check: Option<String>,
    /// The time between two runs of `check`.
    pub interval: Duration,
    /// The time for one run of a check, and for its first success.
    pub timeout: Duration,
}

impl UserWorkload {
    /// Names and values for the report.
    pub(crate) fn facts(&self) -> Vec<(String, String)> {
        let count = self.manifests.len();
        let facts = [
            ("manifests", (count > 0).then(|| format!("{count} objects"))),
            ("operator", self.operator.clone()),
            ("check", self.check.clone()),
            ("final check", self.final_check.clone()),
        ];
        let given = |(name, value): (&str, Option<String>)| Some((name.to_owned(), value?));
        facts.into_iter().filter_map(given).collect()
    }
}

/// The user's workload during one run.
pub(super) struct Session<'a> {
    user: &'a UserWorkload,
    pub(super) endpoints: &'a Endpoints,
    pub(super) recorder: &'a Recorder,
    pub(super) dir: &'a Path,
    /// Whether it is known that no fault strikes.
    is_calm: bool,
    /// Holds the commands' kubeconfigs, so that credentials stay out of the evidence.
    private: TempDir,
    /// The commands' `CHAOS_DIR`.
    scratch: TempDir,
    kill: Notify,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        user: &'a UserWorkload,
        endpoints: &'a Endpoints,
        recorder: &'a Recorder,
        dir: &'a Path,
        has_faults: bool,
    ) -> Result<Session<'a>> {
        Ok(Session {
            user,
            endpoints,
            recorder,
            dir,
            is_calm: !has_faults && !endpoints.is_foreign,
            private: temporary_dir()?,
            scratch: temporary_dir()?,
            kill: Notify::new(),
        })
    }

    pub(super) async fn apply_manifests(&self) -> Result<()> {
        if !self.user.manifests.is_empty() {
            manifests::apply(&self.user.manifests, self.endpoints).await?;
            say(format!("applied {} objects", self.user.manifests.len()));
        }
        Ok(())
    }

    /// Keeps the controller running, as a Deployment would: one that loses its leader lease exits by design.
    pub(super) async fn run_operator(&self) -> Result<Infallible> {
        if self.user.operator.is_none() {
            return std::future::pending().await;
        }
        say("to aim faults at the operator's writes, use `trireme-chaos perturb`");
        let kubeconfig = || self.endpoints.kubeconfig(&self.endpoints.urls[0]);
        if self.endpoints.is_foreign {
            return self.supervise(kubeconfig).await;
        }
        let tasks = Tasks::new(Threads::Real);
        let _stop = tasks.token().drop_guard();
        let url = self.balance(&tasks).await?;
        let balanced = || {
            let mut kubeconfig = kubeconfig()?;
            let cluster = &mut kubeconfig["clusters"][0]["cluster"];
            cluster["server"] = url.as_str().into();
            cluster["tls-server-name"] = "kubernetes".into();
            Ok(kubeconfig)
        };
        self.supervise(balanced).await
    }

    /// Returns a URL on loopback that leads to an available server, in the place of the Service `kubernetes`.
    async fn balance(&self, tasks: &Tasks) -> Result<String> {
        let endpoints = self.endpoints.clone();
        let urls = endpoints.urls.iter();
        let balancer = Balancer::new(urls.map(|url| url.trim_start_matches("https://").into()));
        let is_available = move |server| {
            let endpoints = endpoints.clone();
            async move { endpoints.is_available(server, PROBE_TIMEOUT).await }
        };
        let address = balancer.listen("127.0.0.1:0", is_available, tasks).await;
        let address = address.context("cannot listen on loopback")?;
        Ok(format!("https://{address}"))
    }

    /// Each `kill` fault kills the operator too.
    pub(super) fn on_strike(&self, fault: Fault) {
        if fault == Fault::Kill {
            self.kill.notify_waiters();
        }
    }

    async fn supervise(&self, kubeconfig: impl Fn() -> Result<Value>) -> Result<Infallible> {
        let log = shell::log(self.dir, "operator.log")?;
        loop {
            let path = self.write_kubeconfig("operator", &kubeconfig()?)?;
            let start = log.metadata()?.len();
            let mut process = self.start_operator(INSTANCE, &path, &log)?;
            let status = tokio::select! {
                status = process.exit() => Some(status?),
                () = self.kill.notified() => None,
            };
            drop(process);
            if let Some(status) = status {
                self.note_exit(INSTANCE, status, &shell::tail(&log, start)?)?;
                say(format!("the operator exited ({status}); restarting it"));
            } else {
                say("killed the operator; restarting it");
                self.note_process(INSTANCE, "kill");
            }
            sleep(RESTART_DELAY).await;
        }
    }

    pub(super) fn start_operator(
        &self,
        instance: &str,
        kubeconfig: &Path,
        log: &File,
    ) -> Result<Shell> {
        let command = self.user.operator.as_deref().context("no --operator")?;
        self.note_process(instance, "start");
        self.start(command, kubeconfig, log)?.guarded()
    }

    /// Records an exit of the controller. Fails if the shell could not run it, since no restart mends that.
    pub(super) fn note_exit(&self, instance: &str, status: ExitStatus, output: &str) -> Result<()> {
        ensure!(
            !shell::is_not_runnable(status),
            "cannot run --operator: {output}"
        );
        let value = json!({
            "instance": instance,
            "status": status.to_string(),
            "failed": !status.success(),
            "output": output,
        });
        self.recorder.note(PROCESS, "exit", value);
        Ok(())
    }

    /// Records an event in the life of an instance of the controller.
    pub(super) fn note_process(&self, instance: &str, event: &str) {
        self.recorder
            .note(PROCESS, event, json!({"instance": instance}));
    }

    pub(super) fn write_kubeconfig(&self, name: &str, kubeconfig: &Value) -> Result<PathBuf> {
        // A temporary file has the mode 0600.
        let mut file = tempfile::NamedTempFile::new_in(&self.private)?;
        file.write_all(kubeconfig.to_string().as_bytes())?;
        let path = self.private.path().join(name);
        file.persist(&path)?;
        Ok(path)
    }

    pub(super) fn start(&self, command: &str, kubeconfig: &Path, output: &File) -> Result<Shell> {
        let cache = self.private.path().join("cache");
        let mut env = vec![
            ("KUBECONFIG", kubeconfig.as_os_str()),
            ("CHAOS_NAMESPACE", self.endpoints.namespace.as_ref()),
            ("CHAOS_DIR", self.scratch.path().as_os_str()),
        ];
        if !self.endpoints.is_foreign {
            // kubectl would leave a directory in the user's cache for each of our clusters.
            env.push(("KUBECACHEDIR", cache.as_os_str()));
            // In a pod, a client might prefer the cluster around it.
            env.push(("KUBERNETES_SERVICE_HOST", "".as_ref()));
        }
        Shell::start(command, &env, output)
    }
}

pub(super) fn temporary_dir() -> std::io::Result<TempDir> {
    TempDir::with_prefix("trireme-chaos-")
}
