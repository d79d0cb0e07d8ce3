//! The part of `trireme config set` in a master's process: it restarts with staged settings, and returns to
//! `server.yaml` by itself if they fail. `services::settings` decides when.
//!
//! Only a variable that the process passes to itself selects the staged settings, so any other start is a rollback.

use std::env;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use deploy::config::{self, RESTART_VARIABLE, ServerConfig, Sources};
use deploy::master::change::{Directory, Snapshot};
use seams::{Tasks, lock};
use services::settings::{Process, Start};
use tokio_util::sync::CancellationToken;

use crate::base::exit;
use crate::base::output::{chain, complain};
use crate::base::run::{self, Signals};
use crate::roles::{restart, validate};

/// An error may quote a file, and the reason goes into the environment and the store.
const REASON_CHARS_MAX: usize = 1000;

/// The start of this process, and the next one.
pub(super) struct Lifecycle {
    start: Start,
    /// Present until a candidate is confirmed. Dropping it ends the watchdog's thread.
    watchdog: Mutex<Option<SyncSender<()>>>,
    next: OnceLock<Start>,
    requested: CancellationToken,
}

/// A master that `init` or `join` set up.
pub(super) struct Managed {
    lifecycle: Arc<Lifecycle>,
    directory: Directory,
    running: Snapshot,
    config: ServerConfig,
}

impl Lifecycle {
    /// Starts the watchdog of a candidate. It is a thread, since the start may block anywhere.
    pub(super) fn begin() -> Result<Arc<Lifecycle>> {
        let start = env::var(RESTART_VARIABLE)
            .ok()
            .map(|text| serde_json::from_str(&text));
        let start: Option<Start> = start
            .transpose()
            .with_context(|| format!("unset {RESTART_VARIABLE}"))?;
        let mut watchdog = None;
        if let Some(Start::Candidate(version, timeout)) = start {
            let (sender, receiver) = sync_channel(0);
            watchdog = Some(sender);
            let watch = move || {
                if receiver.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
                    let why = format!("it did not become ready within {timeout:?}");
                    if let Err(error) = restart_as(&Start::Reverted(version, why)) {
                        complain(&chain(&error));
                        exit::now(1);
                    }
                }
            };
            std::thread::Builder::new()
                .name("watchdog".into())
                .spawn(watch)?;
        }
        Ok(Arc::new(Lifecycle {
            start: start.unwrap_or_default(),
            watchdog: Mutex::new(watchdog),
            next: OnceLock::new(),
            requested: CancellationToken::new(),
        }))
    }

    /// Loads the settings of this start.
    pub(super) fn load(
        self: &Arc<Self>,
        sources: &Sources,
    ) -> Result<(ServerConfig, Option<Arc<Managed>>)> {
        let Some(directory) = Directory::of_process(sources) else {
            return Ok((config::load(sources)?, None));
        };
        let (mut config, running) = match self.start {
            Start::Candidate(..) => directory.candidate()?,
            _ => directory.current()?,
        };
        config.backup.enable_reload();
        let managed = Managed {
            lifecycle: self.clone(),
            directory,
            running,
            config: config.clone(),
        };
        Ok((config, Some(Arc::new(managed))))
    }

    /// Schedules the rollback of an unconfirmed candidate. The first error counts.
    pub(super) fn fail(&self, error: &anyhow::Error) {
        if let (Start::Candidate(version, _), true) = (&self.start, lock(&self.watchdog).is_some())
        {
            let why = chain(error).chars().take(REASON_CHARS_MAX).collect();
            self.next.get_or_init(|| Start::Reverted(*version, why));
        }
    }

    /// Replaces the process if a restart or a rollback is due. Otherwise it returns `done`.
    pub(super) fn end(&self, done: Result<()>) -> Result<()> {
        let done = done.inspect_err(|error| self.fail(error));
        self.next.get().map_or(Ok(()), restart_as).and(done)
    }
}

/// Returns when the master must shut down for a restart.
pub(super) async fn requested(managed: Option<&Managed>) {
    match managed {
        Some(managed) => managed.lifecycle.requested.cancelled().await,
        None => std::future::pending().await,
    }
}

/// Does nothing if the process was told to stop.
fn restart_as(start: &Start) -> Result<()> {
    if Signals::any_received() {
        return Ok(());
    }
    Err(restart::exec(Some(serde_json::to_string(start)?)))
        .context("cannot restart for the change of the settings: start this process again")
}

#[async_trait]
impl Process for Managed {
    fn directory(&self) -> &Directory {
        &self.directory
    }

    fn start(&self) -> &Start {
        &self.lifecycle.start
    }

    fn running(&self) -> &Snapshot {
        &self.running
    }

    fn validate(&self, config: &ServerConfig, to_probe: &[String]) -> Result<()> {
        // A master that cannot hold the address still becomes ready.
        if config.vip != self.config.vip {
            services::vip::validate(&config.vip)?;
        }
        // So does one that cannot write its audit log. Only this process sees the path through the unit's sandbox.
        if to_probe.iter().any(|key| key == validate::AUDIT_LOG_KEY)
            && config.api.audit_log_path != self.config.api.audit_log_path
            && let Some(problem) = validate::audit_log_problem(config)
        {
            bail!("{problem}, so it would drop audit events (--force skips this test)");
        }
        validate::settings(config, Some(&self.config)).map(drop)
    }

    async fn probe_backup_target(&self, config: &ServerConfig, tasks: &Tasks) -> Result<()> {
        let dir = self.directory.path();
        let probed = backups::archive::probe(config, dir, run::environment(), tasks).await;
        probed.context("the new backup target is unusable (--force skips this test)")
    }

    fn reload(&self, config: &ServerConfig) {
        self.config.backup.reload(&config.backup);
    }

    fn confirm(&self) {
        lock(&self.lifecycle.watchdog).take();
    }

    fn restart(&self, start: Start) {
        self.lifecycle.next.get_or_init(|| start);
        self.lifecycle.requested.cancel();
    }
}
