//! Validates a master's settings, and all files that they name, with the parsers that its start uses.
//!
//! A starting master does not call this: its address ranges may overlap in ways that its cluster lives with.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use backups::archive;
use deploy::config::{ConfigError, Problem, ServerConfig};
use deploy::master::network;
use machines::provider::check_writers;
use raft_store::rpc::tls::{ClientTls, ServerTls};
use seams::Seams;

use crate::base::telemetry;
use crate::roles::control_plane::machine_provider;
use crate::roles::{apiserver, control_plane, store};

pub(crate) const AUDIT_LOG_KEY: &str = "audit-log-path";

/// Fails if a master would not start with these settings, and returns warnings. It writes no file and opens no socket.
///
/// Overlapping ranges and programs that other users can change are errors, unless the `accepted` settings, such as those
/// in use, have the same problem.
pub(crate) fn settings(
    config: &ServerConfig,
    accepted: Option<&ServerConfig>,
) -> Result<Vec<String>> {
    startable(config)?;
    control_plane::pools::validate(config)?;
    let hazards = |config: &ServerConfig| {
        let overlaps = network::overlaps(config).into_iter();
        overlaps.chain(writable_programs(config))
    };
    let known = Vec::from_iter(accepted.into_iter().flat_map(hazards));
    let (old, problems): (Vec<_>, Vec<_>) = hazards(config).partition(|one| known.contains(one));
    if !problems.is_empty() {
        return Err(ConfigError::Unusable(problems).into());
    }
    let mut warnings = config.api.notices();
    warnings.extend(
        old.iter()
            .map(|one| format!("{}: {}", one.key, one.message)),
    );
    Ok(warnings)
}

/// The `vip-hook` and the programs of the machine provider that other users can change.
pub(crate) fn writable_programs(config: &ServerConfig) -> Vec<Problem> {
    let hook = config
        .vip
        .hook()
        .map(|hook| ("vip-hook", PathBuf::from(hook)));
    // `startable` reports a provider that does not load.
    let provider = machine_provider::load(config, &Seams::real())
        .ok()
        .flatten();
    let programs = provider
        .into_iter()
        .flat_map(|loaded| loaded.provider.files());
    let programs = programs.map(|file| ("machine-provider-config", file));
    let files = BTreeSet::from_iter(hook.into_iter().chain(programs));
    let problem = |(key, file): (&'static str, PathBuf)| {
        let message = check_writers(&file).err()?.to_string();
        Some(Problem { key, message })
    };
    files.into_iter().filter_map(problem).collect()
}

/// Why this process cannot write the audit log. A master runs nevertheless, and drops the events.
pub(crate) fn audit_log_problem(config: &ServerConfig) -> Option<String> {
    // A relative path depends on where the master starts, and `-` is standard output.
    let path = config
        .api
        .audit_log_path
        .as_deref()
        .filter(|path| path.is_absolute())?;
    let why = match path.metadata() {
        Ok(found) if found.is_file() || found.is_dir() => {
            let error = File::options().append(true).open(path).err()?.kind();
            format!("cannot write to {} ({error})", path.display())
        }
        // Opening a pipe would block.
        Ok(_) => return None,
        Err(_) => unwritable(path)?,
    };
    Some(format!("{AUDIT_LOG_KEY}: {why}"))
}

/// Checks the part of the path that exists, since the master creates the rest.
pub(crate) fn unwritable(path: &Path) -> Option<String> {
    let dir = path.ancestors().find(|dir| dir.exists())?;
    let error = tempfile::tempfile_in(dir).err()?;
    Some(format!(
        "cannot write to the directory {} ({})",
        dir.display(),
        error.kind()
    ))
}

/// The part of [`settings`] that a master cannot start without.
pub(crate) fn startable(config: &ServerConfig) -> Result<()> {
    // The caller may be in a runtime, where another cannot be dropped.
    let logger = tracing::dispatcher::get_default(Clone::clone);
    let load = || tracing::dispatcher::with_default(&logger, || load_files(config));
    let loaded = std::thread::scope(|scope| scope.spawn(load).join());
    loaded.map_err(|_| anyhow!("the validation of the settings panicked"))??;
    let conflicts = network::port_conflicts(config);
    match conflicts.is_empty() {
        true => Ok(()),
        false => Err(ConfigError::Unusable(conflicts).into()),
    }
}

fn load_files(config: &ServerConfig) -> Result<()> {
    // Loaders spawn tasks that watch files and call other servers. Nothing drives this runtime, so they never run.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let _entered = runtime.enter();
    let seams = Seams::real();
    telemetry::Settings::for_master(config).validate()?;
    let member = store::member_config(&config.store);
    if let Some(files) = member.client_tls {
        ServerTls::load(files, &*seams.disk).context("cannot use the store's certificates")?;
    }
    if let Some(files) = member.peer_tls {
        let unusable = "cannot use the store's peer certificates";
        ServerTls::load(files.server, &*seams.disk).context(unusable)?;
        ClientTls::load(files.client, &*seams.disk).context(unusable)?;
    }
    archive::Service::validate(config)?;
    apiserver::validate(&config.api, &config.store.name, &seams, &seams.tasks())?;
    control_plane::validate(config, &seams)
}
