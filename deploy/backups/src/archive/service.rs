//! Runs the archiver and the scheduler of a master.
//!
//! They have a runtime of their own, so a target that blocks threads takes none from the store.

use std::path::Path;
use std::sync::Arc;

use deploy::backup::Secret;
use deploy::config::{BackupConfig, ServerConfig};
use raft_store::member::Member;
use seams::{Duty, Finding, Tasks};
use tokio::runtime::{Builder, Runtime};

use super::context::{LastRotation, Setup};
use super::policy::Policy;
use super::report::Status;
use super::{ArchiveError, Result, S3Options, Target, local_copy, succession};

const SECRET_FILE_UNUSED: &str =
    "remove backup-secret-file: this master has its secret in its pki directory";
const BLOCKING_THREADS: usize = 16;

/// The running backups of a master.
pub struct Service {
    tasks: Tasks,
    status: Arc<Status>,
    runtime: Option<Runtime>,
}

impl Service {
    /// Checks the settings as [`Self::start`] does, without touching the target.
    ///
    /// # Errors
    /// If they cannot be used.
    pub fn validate(config: &ServerConfig) -> Result<()> {
        let location = config.backup.location(&config.store.data_dir);
        // Also without a bucket, so that `config set` never copies an unusable file to the masters.
        let files = S3Options::of_master(&config.backup, Vec::new()).load();
        files.map_err(ArchiveError::Settings)?;
        let Some(location) = location.map_err(ArchiveError::Settings)? else {
            return Ok(());
        };
        let certificate = config.store.peer_cert_file.as_deref();
        let dir = certificate.and_then(|file| file.parent()?.parent());
        let file = dir.map(|dir| dir.join(deploy::master::CONFIG_FILE));
        let dir = file.as_deref().and_then(master_dir);
        if dir.is_some() && config.backup.backup_secret_file.is_some() {
            return Err(ArchiveError::Settings(SECRET_FILE_UNUSED.into()));
        }
        let environment = dir.map(deploy::master::environment).transpose();
        let environment =
            environment.map_err(|error| ArchiveError::Settings(seams::error_chain(&error)))?;
        let options = S3Options::of_master(&config.backup, environment.unwrap_or_default());
        Target::open(&location, &options).map(drop)
    }

    /// Starts the service, unless backups are off.
    ///
    /// # Errors
    /// If `backup-target` is set and its settings cannot be used. A target that is unreachable or full is no error.
    pub fn start(
        config: &BackupConfig,
        config_file: Option<&Path>,
        environment: Vec<(String, String)>,
        member: &Member,
        last_rotation: LastRotation,
        tasks: &Tasks,
    ) -> Result<Option<Self>> {
        let location = config.location(&member.config().data_dir);
        let Some(location) = location.map_err(ArchiveError::Settings)? else {
            return Ok(None);
        };
        let master_dir = config_file.and_then(master_dir);
        let policy = Policy::new(config);
        let status = Arc::new(Status::new(member.name(), location.to_string(), policy));
        let is_default = config.backup_target.is_none();
        let secret = match (master_dir, &config.backup_secret_file) {
            (None, None) if is_default => return Ok(None),
            (None, None) => Err(ArchiveError::Settings(
                "backup-target needs backup-secret-file on a master that `init` or `join` did not set up".into(),
            )),
            (Some(_), Some(_)) => Err(ArchiveError::Settings(SECRET_FILE_UNUSED.into())),
            (Some(dir), None) => Secret::ensure(dir).map_err(ArchiveError::failed("read the backup secret")),
            (None, Some(file)) => Secret::read(file).map_err(ArchiveError::failed("read the backup secret")),
        };
        let target = Target::open(&location, &S3Options::of_master(config, environment));
        let mut service = Self {
            tasks: tasks.child(),
            status: status.clone(),
            runtime: None,
        };
        let page = status.clone();
        client::metrics::metrics().add("backups", move |out| page.write_metrics(out));
        let (secret, target) = match secret.and_then(|secret| Ok((secret, target?))) {
            Ok(both) => both,
            // Only a mistake in its settings keeps a master from starting.
            Err(error) if is_default || !matches!(error, ArchiveError::Settings(_)) => {
                status.scheduled(Some(&error));
                return Ok(Some(service));
            }
            Err(error) => return Err(error),
        };
        let setup = Arc::new(Setup {
            member: member.clone(),
            target,
            secret,
            master_dir: master_dir.map(Path::to_path_buf),
            policy,
            last_rotation,
            status,
            is_local_copy: false,
        });
        let copy = config.local_copy(&member.config().data_dir);
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("backups")
            .enable_all()
            .build()
            .map_err(ArchiveError::failed("start the threads for backups"))?;
        {
            let _entered = runtime.enter();
            let tasks = &service.tasks;
            if let Some(copy) = copy {
                local_copy::spawn(&setup, &copy, tasks);
            }
            spawn(setup, tasks);
        }
        service.runtime = Some(runtime);
        Ok(Some(service))
    }

    /// The backups of a member without keys, on the caller's runtime and in the member's world, as a simulation needs them.
    pub fn in_bucket(
        config: &BackupConfig,
        member: &Member,
        target: Target,
        secret: Secret,
    ) -> Self {
        let policy = Policy::new(config);
        let status = Arc::new(Status::new(member.name(), target.to_string(), policy));
        let setup = Arc::new(Setup {
            member: member.clone(),
            target,
            secret,
            master_dir: None,
            policy,
            last_rotation: |_| Ok(None),
            status: status.clone(),
            is_local_copy: false,
        });
        let tasks = member.tasks().child();
        spawn(setup, &tasks);
        Self {
            tasks,
            status,
            runtime: None,
        }
    }

    /// Tells the problems of this master's backups.
    pub fn reporter(&self) -> impl Fn() -> Vec<Finding> + Send + Sync + 'static {
        let status = self.status.clone();
        move || status.report().findings()
    }

    /// Archives the last writes and stops.
    pub async fn shutdown(self) {
        self.tasks.shutdown().await;
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.tasks.cancel();
        self.status.set_journal(None);
        self.status.set_local_copy(None);
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn spawn(setup: Arc<Setup>, tasks: &Tasks) {
    let duty = Duty::new("backups", "follow the backup secret");
    tasks.supervise(duty, move |tasks, evidence| {
        evidence.each_poll(succession::run(setup.clone(), tasks))
    });
}

/// The directory of a configuration file that `init` or `join` wrote.
pub fn master_dir(config_file: &Path) -> Option<&Path> {
    let dir = config_file.parent()?;
    let has_keys = Secret::path(dir).exists() || dir.join("pki/peer-ca.key").exists();
    (has_keys && config_file.ends_with("server.yaml")).then_some(dir)
}
