//! A new cluster with the proxy, the mirror and the operator's supervisor, for one run.

use std::cell::RefCell;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use harness::DevCluster;
use seams::Seams;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::activity::Activity;
use super::checks::Checks;
use super::cpu::Samples;
use super::mirror::Mirror;
use super::outcome::{Abort, Anomaly, Finding};
use super::plan::Perturbation;
use super::proxy::Proxy;
use super::reference::Reference;
use super::supervisor::Supervisor;
use super::{POLL_INTERVAL, Settings};
use crate::history::Recorder;
use crate::kubernetes::endpoints::Endpoints;
use crate::kubernetes::operator::{self, Session, manifests};
use crate::kubernetes::shell;

const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(60);
/// The ports of `trireme dev` with one master.
const PORTS: u16 = 20;
/// Stale reads need the whole history, and a short-lived store needs no reserved space.
const MASTER_SETTINGS: [&str; 2] = ["etcd-compaction-interval=0", "reserve-bytes=0"];
/// An operator that fails this often without doing any work will not start.
pub(super) const START_FAILURES_MAX: usize = 4;

/// Makes one run at a time, on the calling thread.
pub(super) struct Runner<'a> {
    settings: &'a Settings,
    cancel: &'a CancellationToken,
    port_base: u16,
}

/// The parts of a run that its script uses.
pub(super) struct Environment<'a> {
    pub(super) settings: &'a Settings,
    pub(super) proxy: &'a Arc<Proxy>,
    pub(super) mirror: Mirror<'a>,
    pub(super) activity: Activity,
    pub(super) operator: Supervisor<'a>,
    pub(super) checks: Checks<'a>,
    session: &'a Session<'a>,
    /// The kubeconfig of the steps, which bypass the proxy.
    kubeconfig: PathBuf,
    log: File,
    cpu: RefCell<Samples>,
    /// Some operators exit with an error as a matter of routine.
    tolerates_crashes: bool,
}

impl<'a> Runner<'a> {
    pub(super) fn new(settings: &'a Settings, cancel: &'a CancellationToken) -> Result<Self> {
        Ok(Runner {
            settings,
            cancel,
            port_base: seams::reserve_ports(PORTS).context("cannot reserve ports")?,
        })
    }

    /// Runs `script` on a new cluster. The history and the logs replace the directory `name`.
    pub(super) fn run<T>(
        &self,
        name: &str,
        trial: Option<(&Reference, &Perturbation)>,
        script: impl AsyncFnOnce(&Environment<'_>) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        if self.cancel.is_cancelled() {
            return Err(Abort::Cancelled);
        }
        let dir = self.settings.dir.join(name);
        let data = operator::temporary_dir().context("cannot create a temporary directory")?;
        let _cluster = self.start_cluster(data.path())?;
        let recorder = create_history(&dir)?;
        // Dropping it ends the tasks of this run.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("cannot create a runtime")?;
        let run = self.run_on(data.path(), &dir, &recorder, trial, script);
        let result = runtime.block_on(self.cancel.run_until_cancelled(run));
        recorder.nemesis("end", serde_json::Value::Null);
        recorder.flush()?;
        result.unwrap_or(Err(Abort::Cancelled))
    }

    fn start_cluster(&self, data: &Path) -> Result<DevCluster> {
        let mut command = Command::new(&self.settings.binary);
        command.args(["dev", "--masters=1", "--pod-stop-after=0"]);
        command.arg(format!("--hollow={}", self.settings.hollow_nodes));
        command.arg(format!("--port-base={}", self.port_base));
        command.args(MASTER_SETTINGS.map(|setting| format!("--set={setting}")));
        for (key, value) in &self.settings.master_settings {
            command.arg(format!("--set={key}={value}"));
        }
        // It ends with this thread, and not by the terminal's Ctrl-C.
        command.env(hosts::process::PARENT, std::process::id().to_string());
        command.process_group(0);
        Ok(DevCluster::start(command, data, CLUSTER_START_TIMEOUT)?)
    }

    async fn run_on<T>(
        &self,
        data: &Path,
        dir: &Path,
        recorder: &Recorder,
        trial: Option<(&Reference, &Perturbation)>,
        script: impl AsyncFnOnce(&Environment<'_>) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        let settings = self.settings;
        let (reference, perturbation) = trial.unzip();
        let leases = reference.map(|reference| reference.usage().leases.clone());
        let seams = Seams::real();
        let tasks = seams.tasks();
        let _stop = tasks.token().drop_guard();
        let kubeconfig = data.join("kubeconfig");
        let endpoints = Endpoints::new(&kubeconfig, Some("master-1"), &[], &seams, &tasks)?;
        let servers = &endpoints.servers;
        let session = Session::new(&settings.user, &endpoints, recorder, dir, false)?;
        let activity = Activity::new();
        let proxy = Proxy::new(
            servers,
            recorder,
            &activity,
            &settings.ignored,
            perturbation,
        );
        let env = Environment {
            settings,
            proxy: &proxy,
            mirror: Mirror::load(servers, &settings.ignored, activity.clone()).await?,
            activity,
            operator: Supervisor::new(&session, &proxy, &tasks, leases.unwrap_or_default())?,
            checks: Checks::new(&settings.user, &session, &proxy),
            session: &session,
            cpu: RefCell::default(),
            kubeconfig: session
                .write_kubeconfig("steps", &endpoints.kubeconfig(&endpoints.urls[0])?)?,
            log: shell::log(dir, "steps.log")?,
            tolerates_crashes: reference
                .is_none_or(|runs| runs.0.iter().any(|run| run.has_crashed)),
        };
        let result = tokio::select! {
            result = script(&env) => result,
            Err(error) = env.mirror.follow() => Err(error.into()),
            Err(abort) = env.operator.run(&env.checks) => Err(abort),
            Err(abort) = env.checks.check_periodically() => Err(abort),
        };
        // Without a server, the mirror is out of date and the operator is not to blame.
        proxy.revision().await.context("the cluster failed")?;
        match result {
            Err(Abort::Finding(finding)) if trial.is_some() && !proxy.is_perturbed() => {
                Err(Abort::Unperturbed(finding))
            }
            result => result,
        }
    }
}

fn create_history(dir: &Path) -> Result<Recorder> {
    let cannot_create = || format!("cannot create {}", dir.display());
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(cannot_create)?;
    }
    fs::create_dir_all(dir).with_context(cannot_create)?;
    Recorder::create(dir)
}

impl Environment<'_> {
    pub(super) async fn apply_manifests(&self) -> Result<()> {
        manifests::apply(&self.settings.user.manifests, self.session.endpoints).await
    }

    /// Runs the command of a step. Step 0 starts the operator.
    pub(super) async fn run_step(&self, step: usize) -> Result<(), Abort> {
        self.proxy.begin_step(step);
        let recorder = self.session.recorder;
        recorder.note(operator::PROCESS, "step", step.into());
        match step.checked_sub(1) {
            Some(index) => self.run_command(&self.settings.steps[index]).await?,
            None => {
                self.operator.start();
                self.wait_until_working().await?;
            }
        }
        self.activity.reset();
        if step > 0 && !self.proxy.usage().has_watches {
            self.proxy.expect_request();
        }
        Ok(())
    }

    async fn run_command(&self, command: &str) -> Result<(), Abort> {
        let start = self.log.metadata().context("cannot read the log")?.len();
        let mut process = self.session.start(command, &self.kubeconfig, &self.log)?;
        let message = match process.wait(self.settings.timeout).await? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => format!("`{command}` failed ({status})"),
            None => format!("`{command}` did not end within --timeout"),
        };
        let finding = self.finding(Anomaly::StepFailed, message);
        Err(finding.with_output(&shell::tail(&self.log, start)?).into())
    }

    pub(super) async fn wait_until_working(&self) -> Result<(), Abort> {
        let crashes_max = self.operator.crashes() + START_FAILURES_MAX;
        let keeps_failing = || self.operator.crashes() >= crashes_max;
        let has_result = || self.operator.is_working() || keeps_failing();
        wait_until(self.settings.timeout, has_result).await;
        if self.operator.is_working() {
            return Ok(());
        }
        Err(self.not_started(match keeps_failing() {
            true => "it keeps failing",
            false => "it read no object through $KUBECONFIG within --timeout",
        })?)
    }

    pub(super) fn not_started(&self, reason: &str) -> Result<Abort> {
        let finding = self.finding(
            Anomaly::NotStarted,
            format!("the operator did not start: {reason}"),
        );
        Ok(finding.with_output(&self.operator.output()?).into())
    }

    /// Waits until the operator runs and nothing has changed for `quiet`. Changes must end by the deadline.
    pub(super) async fn settle(&self, quiet: Duration, deadline: Instant) -> Result<(), Abort> {
        let earlier_crashes = self.operator.crashes();
        let mut crashes = earlier_crashes;
        loop {
            self.proxy.drain().await;
            self.wait_until_working().await?;
            if !self.tolerates_crashes && self.operator.crashes() > crashes {
                crashes = self.operator.crashes();
                self.activity.touch();
            }
            if crashes >= earlier_crashes + START_FAILURES_MAX {
                return Err(self.not_started("it keeps failing")?);
            }
            if self.is_idle(quiet) {
                return Ok(());
            }
            if self.activity.idle_time() > quiet.max(self.settings.recovery) + self.settings.timeout
            {
                return Err(anyhow!(
                    "the operator keeps computing; raise --timeout, or lower --jobs"
                )
                .into());
            }
            if Instant::now() > deadline + self.activity.idle_time() {
                let message = "the cluster did not settle within --timeout; --ignore this change if it is routine:";
                let finding = self.finding(Anomaly::NeverSettles, message);
                return Err(finding.with(self.mirror.last_change()).into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether nothing has changed for `quiet`. An operator that has yet to react or is awake gets `--recovery`
    /// instead. One that polls may never sleep, so only its requests count.
    pub(super) fn is_idle(&self, quiet: Duration) -> bool {
        if self.activity.idle_time() < quiet {
            self.cpu.take();
            return false;
        }
        let is_runnable = self.proxy.usage().has_watches && self.operator.is_runnable();
        let is_awake = self
            .cpu
            .borrow_mut()
            .add(is_runnable, Instant::now(), self.settings.quiet);
        !(is_awake || self.proxy.expects_request()) || self.is_recovery_over()
    }

    /// Whether `--recovery` has passed since the last change, and since the operator last computed.
    pub(super) fn is_recovery_over(&self) -> bool {
        let recovery = self.settings.recovery;
        let cpu = self.cpu.borrow();
        self.activity.idle_time() >= recovery && !cpu.has_computed_within(recovery, Instant::now())
    }

    pub(super) fn finding(&self, anomaly: Anomaly, message: impl Into<String>) -> Finding {
        Finding::new(anomaly, self.proxy.step(), message)
    }
}

/// Returns when the condition holds or the time is over.
pub(super) async fn wait_until(timeout: Duration, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + timeout;
    while !holds() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}
