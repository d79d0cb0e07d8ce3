//! New values from the command line, validated on this master and compared with the masters' reports.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use client::pod_encryption::Mode;
use deploy::backup::Secret;
use deploy::config::{self, BackupConfig, ServerConfig, StoreConfig};
use deploy::master::change::rollout::Version;
use deploy::master::change::{Directory, Edits, Payload, Setting, rules};
use deploy::master::shared::safe_value;
use seams::Seams;
use services::settings::Board;

use super::pod_ranges::{self, InUse};
use super::risks;
use crate::base::output::{chain, complain};
use crate::base::settings::given;
use crate::base::this_master::ThisMaster;
use crate::cli::NewValues;
use crate::commands::init;
use crate::roles::validate;

/// A change is one transaction of the store.
const FILES_BYTES_MAX: usize = 700_000;
/// A joining master receives the files of all settings in one Secret.
const JOIN_BYTES_MAX: usize = 750_000;

/// A change that is valid on this master.
pub(super) struct Proposal {
    /// The settings that it names, as masters will report them.
    pub(super) settings: BTreeMap<String, Setting>,
    payloads: Vec<(String, Payload)>,
    pub(super) secret: Secret,
    /// A new `emulated-version`.
    pub(super) newest_minor: Option<api::minor::Minor>,
    warnings: Vec<String>,
    /// This master's settings after the change.
    config: ServerConfig,
}

/// The edits of `set`.
pub(super) fn assignments(values: &NewValues) -> Result<Edits> {
    let given = given::<ServerConfig>(values.file.clone(), &values.pairs)?;
    let edits = serde_json::from_value(given.into())?;
    Ok(with_safe_values(edits))
}

/// The edits of `unset`.
pub(super) fn removals(keys: Vec<String>) -> Result<Edits> {
    let keys = keys
        .iter()
        .map(|key| config::canonical::<ServerConfig>(key));
    keys.clone()
        .try_for_each(config::check_key::<ServerConfig>)?;
    let edits = keys.map(|key| (key.into(), None)).collect();
    Ok(with_safe_values(edits))
}

/// Replaces each removal that would select an unsafe default.
fn with_safe_values(mut edits: Edits) -> Edits {
    for (key, value) in &mut edits {
        *value = value.take().or_else(|| safe_value(key));
    }
    edits
}

/// Nodes look for WireGuard only once they need it, so masters cannot check them in advance.
fn encryption_warning(old: Option<Mode>, new: Option<Mode>) -> Option<String> {
    match (old.unwrap_or_default(), new) {
        (Mode::Off, Some(Mode::Regions | Mode::All)) => Some(
            "pod-encryption cuts off the pods of nodes that lack WireGuard or wireguard-tools, or run a \
             release without it: `trireme status` then names them, and pod-encryption=off undoes it"
                .into(),
        ),
        (mode @ (Mode::Regions | Mode::All), None) => Some(format!(
            "the cluster keeps the mode {mode}: only pod-encryption=off ends encryption"
        )),
        _ => None,
    }
}

impl Proposal {
    pub(super) fn new(directory: &Directory, edits: &Edits) -> Result<Proposal> {
        let secret = Secret::ensure(directory.path())?;
        let mut payloads = Vec::new();
        let mut bytes = 0;
        for (key, value) in edits {
            if let Some(why) = rules::refusal(key) {
                bail!("{key} cannot be changed with this command: {why}");
            }
            let payload =
                Payload::read(directory.path(), key, value.clone()).with_context(|| key.clone())?;
            bytes += payload.bytes();
            ensure!(
                bytes <= FILES_BYTES_MAX,
                "{key}: the files have {bytes} bytes, and a change takes at most {FILES_BYTES_MAX}"
            );
            payloads.push((key.clone(), payload));
        }
        let scratch = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
        let (config, snapshot) = directory.preview(edits, scratch.path())?;
        if let Some(problem) = &snapshot.problem {
            bail!("{problem}");
        }
        let least = StoreConfig::default().max_txn_ops;
        ensure!(
            !edits.contains_key("max-txn-ops") || config.store.max_txn_ops >= least,
            "max-txn-ops: below {least}, the store could reject the change that corrects it"
        );
        let (current, before) = directory.current()?;
        let mut warnings = validate::settings(&config, Some(&current))?;
        let [old, new] = [&current, &config].map(|it| it.control_plane.controllers.pod_encryption);
        warnings.extend(encryption_warning(old, new));
        warnings.extend(risks::of_settings(&config));
        if edits.contains_key(validate::AUDIT_LOG_KEY) {
            warnings.extend(validate::audit_log_problem(&config));
        }
        if snapshot.bytes > JOIN_BYTES_MAX {
            let excess = format!(
                "the files of all settings add up to {} bytes, and a joining master receives at most {JOIN_BYTES_MAX}",
                snapshot.bytes
            );
            // Files that were added by hand must not block other changes.
            ensure!(before.bytes > JOIN_BYTES_MAX, "{excess}: use smaller files");
            warnings.push(excess);
        }
        let mut settings = snapshot.published(&secret);
        settings.retain(|key, _| edits.contains_key(key));
        Ok(Proposal {
            settings,
            payloads,
            secret,
            newest_minor: edits
                .contains_key("emulated-version")
                .then(|| config.api.options.newest_minor()),
            warnings,
            config,
        })
    }

    /// The values for the store, as this change.
    pub(super) fn sealed(
        &self,
        board: &Board,
        version: Version,
    ) -> Result<Vec<(String, Version, Vec<u8>)>> {
        let seal = |(key, payload): &(String, Payload)| {
            let payload = payload.bound_to(&board.slot(key, version));
            Ok((key.clone(), version, payload.seal(&self.secret)?))
        };
        self.payloads.iter().map(seal).collect()
    }

    pub(super) async fn print_warnings(&self, master: &ThisMaster) {
        let mut warnings = self.warnings.clone();
        let pools = &self.config.control_plane.load_balancer_pools;
        if !pools.is_empty() {
            match risks::of_pools(master, pools).await {
                Ok(lines) => warnings.extend(lines),
                Err(error) => warnings
                    .push(chain(&error.context(
                        "cannot compare load-balancer-pools with the machines' addresses",
                    ))),
            }
        }
        for warning in warnings {
            complain(&format!("warning: {warning}"));
        }
        let values = self
            .settings
            .iter()
            .map(|(key, new)| (key.clone(), new.value.clone()));
        init::warn_about_backup_target(&Vec::from_iter(values));
    }

    /// Tries the backup target from this machine, unless only other settings are named.
    pub(super) async fn probe_backup_target(&self, master: &ThisMaster) -> Result<()> {
        let is_concerned = if self.settings.is_empty() {
            self.config.backup.backup_target.is_some()
        } else {
            let mut keys = self.settings.keys();
            keys.any(|key| BackupConfig::is_target_setting(key))
        };
        if !is_concerned {
            return Ok(());
        }
        let target = self.config.backup.backup_target.as_deref().map(Path::new);
        let directories = target.filter(|it| it.is_absolute()).into_iter();
        let directories = directories.flat_map(Path::ancestors);
        let absent = Vec::from_iter(directories.take_while(|dir| !dir.exists()));
        let (environment, tasks) = (master.environment()?, Seams::real().tasks());
        let probed = backups::archive::probe(&self.config, &master.dir, environment, &tasks).await;
        // The probe has created them. One that is no longer empty stays.
        for dir in absent {
            let _ = std::fs::remove_dir(dir);
        }
        probed.context("the backup target is unusable")
    }

    /// A line for each setting that it changes on a master.
    pub(super) fn changes(&self, board: &Board) -> Vec<String> {
        let mut lines = Vec::new();
        for (key, new) in &self.settings {
            for (master, report) in board.masters() {
                let old = match report.and_then(|report| Some((report, report.settings.get(key)?)))
                {
                    None => "unknown".into(),
                    Some((_, old)) if old.identity() != new.identity() => old.to_string(),
                    Some((_, old)) if old.is_set != new.is_set => format!(
                        "{old} ({})",
                        if old.is_set { "explicit" } else { "default" }
                    ),
                    Some((report, _)) if report.needing_restart.contains(key) => {
                        "not in effect".into()
                    }
                    Some((report, _))
                        if board.record.committed.get(key) > Some(&report.applied) =>
                    {
                        "pending".into()
                    }
                    Some(_) => continue,
                };
                lines.push(format!("{}: {key}: {old} -> {new}", master.name));
            }
        }
        lines
    }

    /// Rejects a hazardous change, unless it only brings a minority in line with the other masters.
    pub(super) async fn check_hazards(&self, master: &ThisMaster, board: &Board) -> Result<()> {
        for (key, new) in &self.settings {
            let old = board
                .reports
                .values()
                .filter_map(|report| report.settings.get(key));
            let (equal, other): (Vec<_>, Vec<_>) =
                old.partition(|old| old.identity() == new.identity());
            if other.is_empty() || equal.len() > other.len() {
                continue;
            }
            let hazard = if key == pod_ranges::KEY {
                let used = InUse::read(master).await;
                let used =
                    used.context("cannot list Nodes and ServiceCIDRs; --force skips this check")?;
                let hazard = other
                    .iter()
                    .find_map(|old| used.check(&old.value, &new.value).err());
                hazard.map(|it| it.to_string())
            } else {
                other
                    .iter()
                    .find_map(|old| rules::hazard(key, &old.value, &new.value))
                    .map(String::from)
            };
            if let Some(why) = hazard {
                bail!("{key} is not safe to change, since {why}: pass --force to change it anyway");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use deploy::master::{Master, Ports, Shared, Start};

    use super::*;

    #[test]
    fn switching_encryption_on_and_unsetting_it_get_a_warning() {
        let (off, all) = (Some(Mode::Off), Some(Mode::All));
        for (old, new, text) in [(None, all, "cuts off"), (all, None, "keeps the mode all")] {
            assert!(encryption_warning(old, new).unwrap().contains(text));
        }
        for (old, new) in [(None, None), (all, all), (all, off), (off, None)] {
            assert_eq!(encryption_warning(old, new), None);
        }
    }

    fn founded(dir: &std::path::Path) -> Directory {
        let master = Master {
            dir: dir.join("master"),
            data_dir: dir.join("store"),
            name: "a".into(),
            address: "127.0.0.1".into(),
            names: Vec::new(),
            ports: Ports::default(),
            control_plane: None,
            settings: Vec::new(),
        };
        master.create(&Shared::default(), Start::Found).unwrap();
        Directory::open(&master.dir).unwrap()
    }

    #[test]
    fn unset_weakens_no_setting_that_init_writes() {
        let edits = removals(vec!["network-policy".into(), "event-ttl".into()]).unwrap();
        assert_eq!(edits["network-policy"], Some("enforce".into()));
        assert_eq!(edits["event-ttl"], None);

        let dir = tempfile::tempdir().unwrap();
        let (_, snapshot) = founded(dir.path()).current().unwrap();
        let mut removable = Vec::from_iter(config::keys::<ServerConfig>());
        removable.retain(|key| snapshot.is_set(key) && rules::refusal(key).is_none());
        // This one only balances the load.
        assert_eq!(removable, ["goaway-chance"]);
    }

    #[test]
    fn an_unwritable_audit_log_gets_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let directory = founded(dir.path());
        let edits = serde_json::json!({"audit-log-path": dir.path()});
        let edits: Edits = serde_json::from_value(edits).unwrap();
        let warnings = Proposal::new(&directory, &edits).unwrap().warnings;
        let warnings = warnings.join("\n");
        assert!(
            warnings.contains("audit-log-path: cannot write"),
            "{warnings}"
        );
    }
}
