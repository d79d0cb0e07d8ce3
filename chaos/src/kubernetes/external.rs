//! An existing cluster, Trireme or not. The run stays in a namespace of its own, and only the user's commands inject
//! faults. `namespace` removes that namespace.

mod namespace;

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use seams::{Seams, Tasks, lock};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::endpoints::Endpoints;
use super::request::Request;
use super::resource::NAMESPACES;
use super::run::say;
use super::shell::{self, Shell};
use crate::history::Recorder;
use crate::liveness::{self, Impact};

/// Long enough for a command that reboots a machine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);
const REQUEST_DEADLINE: Duration = Duration::from_secs(30);
/// The first request may wait for a credential plugin.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(60);

/// How to reach the cluster and to inject faults.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The user's kubeconfig.
    pub kubeconfig: PathBuf,
    /// Its context, if not the current one.
    pub context: Option<String>,
    /// The URLs of the API servers, if not the context's.
    pub servers: Vec<String>,
    /// The faults, which take turns.
    pub faults: Vec<Fault>,
    /// The length of a fault, and of the time between two.
    pub fault_time: Duration,
}

/// The user's shell commands for one fault.
#[derive(Debug, Clone)]
pub struct Fault {
    /// Injects it.
    pub inject: String,
    /// Undoes it, unless the cluster heals by itself.
    pub heal: Option<String>,
}

/// The name of a fault in the history.
pub(super) fn fault_name(number: usize) -> String {
    format!("command-{}", number + 1)
}

/// A turn is a pause and then a fault of the same length.
fn turn_fits(fault_time: Duration, remaining: Duration) -> bool {
    fault_time * 2 <= remaining
}

pub(super) struct External {
    plan: Plan,
    endpoints: Endpoints,
    recorder: Recorder,
    log: File,
    /// The fault that is not healed yet.
    active: Mutex<Option<usize>>,
    /// Whether our namespace may exist.
    has_namespace: AtomicBool,
}

impl External {
    /// Reads the kubeconfig and chooses the name of the namespace. Sends no request.
    pub(super) fn open(
        plan: &Plan,
        dir: &Path,
        recorder: &Recorder,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<(External, Endpoints)> {
        let context = plan.context.as_deref();
        let mut endpoints = Endpoints::new(&plan.kubeconfig, context, &plan.servers, seams, tasks)?;
        // Not from the seed: two runs with one seed may share a cluster.
        endpoints.namespace = format!("trireme-chaos-{:010x}", seams.rng.below(1 << 40));
        endpoints.is_foreign = true;
        let external = External {
            plan: plan.clone(),
            endpoints: endpoints.clone(),
            recorder: recorder.clone(),
            log: shell::log(dir, "commands.log")?,
            active: Mutex::default(),
            has_namespace: AtomicBool::default(),
        };
        Ok((external, endpoints))
    }

    /// Creates the namespace once every server has answered. Returns a description of the system.
    pub(super) async fn create_namespace(&self) -> Result<String> {
        let Endpoints {
            servers,
            urls,
            namespace,
            ..
        } = &self.endpoints;
        let mut version = Value::Null;
        for (server, url) in urls.iter().enumerate() {
            let request = Request::raw("/version").timeout(CONTACT_TIMEOUT);
            let reply = servers.send(server, &request).await.into_result();
            version = reply.with_context(|| format!("cannot reach {url}"))?;
        }
        let labels = json!({"app.kubernetes.io/managed-by": "trireme-chaos"});
        let body = json!({"metadata": {"name": namespace, "labels": labels}});
        self.has_namespace.store(true, Ordering::Relaxed);
        let request = Request::create(NAMESPACES, "", body);
        let reply = servers.retry(&request, REQUEST_DEADLINE).await;
        if reply.is(401) || reply.is(403) {
            self.has_namespace.store(false, Ordering::Relaxed);
        }
        // A conflict means that an attempt without a response succeeded.
        if !reply.is(409) {
            let created = reply.into_result();
            created.with_context(|| format!("cannot create the namespace {namespace}"))?;
        }
        say(format!("created the namespace {namespace}"));
        if self.plan.faults.is_empty() {
            say("no faults are injected, as there is no --fault-command");
        }
        let version = version["gitVersion"].as_str().unwrap_or_default();
        Ok(format!("Kubernetes {version} at {}", urls.join(", ")))
    }

    /// Runs the faults in turn until `end`, each at least once. The cluster recovers between two.
    pub(super) async fn inject(&self, end: Instant) -> Result<()> {
        let (faults, time) = (&self.plan.faults, self.plan.fault_time);
        for (turn, number) in (0..faults.len()).cycle().enumerate() {
            if !turn_fits(time, end.saturating_duration_since(Instant::now())) {
                if turn >= faults.len() {
                    break;
                }
                let name = fault_name(number);
                say(format!(
                    "the run exceeds --seconds so that {name} runs once"
                ));
            }
            sleep(time).await;
            let command = &faults[number].inject;
            *lock(&self.active) = Some(number);
            let value = json!({"command": command});
            self.recorder.nemesis(&fault_name(number), value);
            liveness::record_strike(&self.recorder, &fault_name(number), Impact::SomeMinority);
            let injected = self.execute(command).await;
            if injected.is_ok() {
                sleep(time).await;
            }
            injected.and(self.heal().await)?;
            let (servers, namespace) = (&self.endpoints.servers, &self.endpoints.namespace);
            let recovered = (0..servers.count()).map(|one| servers.wait_writable(one, namespace));
            let recovered = try_join_all(recovered).await;
            recovered.with_context(|| format!("the cluster did not recover from `{command}`"))?;
        }
        Ok(())
    }

    /// Heals the active fault, if there is one.
    pub(super) async fn heal(&self) -> Result<()> {
        let Some(number) = *lock(&self.active) else {
            return Ok(());
        };
        if let Some(command) = &self.plan.faults[number].heal {
            self.execute(command).await?;
        }
        *lock(&self.active) = None;
        let value = json!({"fault": fault_name(number)});
        self.recorder.nemesis("heal", value);
        liveness::record_heal(&self.recorder, &fault_name(number));
        Ok(())
    }

    async fn execute(&self, command: &str) -> Result<()> {
        writeln!(&self.log, "$ {command}")?;
        let start = self.log.metadata()?.len();
        let env = [("CHAOS_NAMESPACE", self.endpoints.namespace.as_ref())];
        let mut shell = Shell::start(command, &env, &self.log)?;
        let Some(status) = shell.wait(COMMAND_TIMEOUT).await? else {
            bail!("`{command}` did not end within {COMMAND_TIMEOUT:?}");
        };
        // It may have started a server.
        shell.detach();
        if !status.success() {
            let output = shell::tail(&self.log, start)?;
            bail!("`{command}` failed ({status}): {output}");
        }
        Ok(())
    }

    /// Deletes the namespace and waits until it is gone.
    pub(super) async fn remove_namespace(&self) -> Result<()> {
        if !self.has_namespace.load(Ordering::Relaxed) {
            return Ok(());
        }
        let name = &self.endpoints.namespace;
        say(format!("removing the namespace {name}"));
        let removed = namespace::remove(&self.endpoints.servers, name).await;
        removed.with_context(|| format!("cannot remove the namespace {name}; delete it yourself"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_needs_time_for_the_pause_and_the_fault() {
        let seconds = Duration::from_secs;
        assert!(turn_fits(seconds(20), seconds(40)));
        assert!(!turn_fits(seconds(20), seconds(39)));
    }
}
