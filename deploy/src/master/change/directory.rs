//! A change in a master's directory. All calls block.
//!
//! Staging only adds files, below `files/settings`. The commit is one rename of `server.yaml`, so a crash leaves the
//! previous settings or the new ones.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::rollout::{FORMAT, Version};
use super::{ChangeError, Payload, Snapshot, rules};
use crate::config::{self, ServerConfig, Sources};
use crate::files;
use crate::master::shared::{COPIES, FILE_MAX_BYTES, normalized, read_bounded};
use crate::master::{CONFIG_FILE, MasterError, failed, gone, unwritable};
use crate::pki::ledger::Ledger;
use crate::pki::{front_proxy, rotation};
use crate::yaml::Mapping;

/// Holds the files of each setting in a directory `SETTING.VERSION`.
const HOME: &str = "files/settings";
const CANDIDATE_FILE: &str = "files/settings/candidate.yaml";
/// A joining master receives it with the settings, and so applies only later changes.
pub(crate) const APPLIED_FILE: &str = "files/settings/applied.json";

/// New values by setting; `None` removes the setting.
pub type Edits = BTreeMap<String, Option<serde_json::Value>>;

/// The directory of a master that `init` or `join` set up, with the variables and flags of its process.
#[derive(Debug, Clone)]
pub struct Directory {
    dir: PathBuf,
    sources: Sources,
}

/// The new value of one setting.
#[derive(Debug, Clone)]
pub struct Update {
    /// The setting.
    pub key: String,
    /// The change that set it.
    pub version: Version,
    /// The value.
    pub payload: Payload,
}

/// The last change in `server.yaml`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Applied {
    format: u32,
    cluster: u64,
    version: Version,
}

impl Applied {
    /// The version; 0 unless it is that of this cluster.
    pub fn version_in(self, cluster: u64) -> Version {
        if self.cluster == cluster {
            self.version
        } else {
            0
        }
    }
}

impl Directory {
    /// The master in `dir`, as its unit starts it.
    ///
    /// # Errors
    /// If its environment file cannot be read.
    pub fn open(dir: &Path) -> Result<Directory, ChangeError> {
        let dir = normalized(dir)?;
        let sources = crate::master::sources(&dir)?;
        Ok(Directory { dir, sources })
    }

    /// The master that starts from these sources; `None` unless `init` or `join` set it up.
    pub fn of_process(sources: &Sources) -> Option<Directory> {
        let file = normalized(sources.file.as_ref()?).ok()?;
        let dir = file.parent()?;
        (file.ends_with(CONFIG_FILE) && Ledger::exists(&dir.join("pki"))).then(|| Directory {
            dir: dir.into(),
            sources: sources.clone(),
        })
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// The files that decide the settings, apart from those that the settings name.
    pub fn own_files(&self) -> [PathBuf; 2] {
        [CONFIG_FILE, APPLIED_FILE].map(|name| self.dir.join(name))
    }

    /// The settings in `server.yaml`.
    ///
    /// # Errors
    /// If they are unreadable or invalid.
    pub fn current(&self) -> Result<(ServerConfig, Snapshot), config::ConfigError> {
        Snapshot::take(&self.dir, &self.sources)
    }

    /// The settings that were last staged.
    ///
    /// # Errors
    /// If they are unreadable or invalid.
    pub fn candidate(&self) -> Result<(ServerConfig, Snapshot), config::ConfigError> {
        self.load(self.dir.join(CANDIDATE_FILE))
    }

    /// The settings that the edits would give. It writes only the file `scratch`.
    ///
    /// # Errors
    /// If they are invalid.
    pub fn preview(
        &self,
        edits: &Edits,
        scratch: &Path,
    ) -> Result<(ServerConfig, Snapshot), ChangeError> {
        fs::write(scratch, self.edited(edits)?).map_err(failed("write", scratch))?;
        Ok(self.load(scratch.into())?)
    }

    /// Writes the files of the updates, and the settings for [`Directory::candidate`].
    ///
    /// # Errors
    /// If a file cannot be written, or the commit could not succeed.
    pub fn stage(&self, updates: &[Update]) -> Result<(), ChangeError> {
        let text = self.edited(&self.install(updates)?)?;
        let file = self.real_file()?;
        rustix::fs::access(file.parent().unwrap_or(&file), rustix::fs::Access::WRITE_OK)
            .map_err(|error| failed("write", &file)(error.into()))?;
        write(
            &self.dir.join(CANDIDATE_FILE),
            text.as_bytes(),
            files::SECRET,
        )
    }

    /// Writes the updates into `server.yaml` as it is now, and deletes the copies that they replace. It is idempotent.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn commit(
        &self,
        updates: &[Update],
        cluster: u64,
        version: Version,
    ) -> Result<(), ChangeError> {
        self.edit(&self.install(updates)?)?;
        self.prune(updates)?;
        let applied = Applied {
            format: FORMAT,
            cluster,
            version,
        };
        let text = serde_json::to_vec(&applied).map_err(unwritable)?;
        write(&self.dir.join(APPLIED_FILE), &text, files::SECRET)
    }

    /// Deletes what was staged and never committed.
    ///
    /// # Errors
    /// If it cannot be deleted.
    pub fn discard(&self) -> Result<(), ChangeError> {
        self.prune(&[])
    }

    /// The last committed change.
    ///
    /// # Errors
    /// If its record is unreadable.
    pub fn applied(&self) -> Result<Applied, ChangeError> {
        let path = self.dir.join(APPLIED_FILE);
        if !path.try_exists().map_err(failed("read", &path))? {
            return Ok(Applied::default());
        }
        let applied = serde_json::from_slice::<Applied>(&read_bounded(&path)?).ok();
        applied
            .filter(|applied| applied.format == FORMAT)
            .ok_or(ChangeError::Applied(path))
    }

    /// Prepares the start of the master: completes an interrupted change of keys, and drops frozen copies of another
    /// master's [front proxy](front_proxy). Returns whether there were such copies.
    ///
    /// # Errors
    /// If the settings are invalid, or a file cannot be changed.
    pub fn repair(&self) -> Result<bool, ChangeError> {
        rotation::finish_interrupted(&self.dir.join("pki")).map_err(MasterError::from)?;
        let api = config::load::<ServerConfig>(&self.sources)?.api;
        let Some(copies) = front_proxy::frozen_files(&api) else {
            return Ok(false);
        };
        let frozen = config::differing(&api, &front_proxy::without(api.clone()));
        let frozen = frozen.map_err(unwritable)?;
        self.edit(&frozen.keys().map(|key| (key.clone(), None)).collect())?;
        for copy in copies {
            gone(&copy, fs::remove_file(&copy))?;
        }
        Ok(true)
    }

    fn edit(&self, edits: &Edits) -> Result<(), ChangeError> {
        let (text, file) = (self.edited(edits)?, self.real_file()?);
        let mode = file.metadata().map_err(failed("read", &file))?.mode();
        write(&file, text.as_bytes(), mode & 0o777)
    }

    fn load(&self, file: PathBuf) -> Result<(ServerConfig, Snapshot), config::ConfigError> {
        let file = Some(file);
        Snapshot::take(
            &self.dir,
            &Sources {
                file,
                ..self.sources.clone()
            },
        )
    }

    /// `server.yaml` may be a link, which stays one.
    fn real_file(&self) -> Result<PathBuf, ChangeError> {
        let file = self.dir.join(CONFIG_FILE);
        Ok(file.canonicalize().map_err(failed("read", &file))?)
    }

    fn edited(&self, edits: &Edits) -> Result<String, ChangeError> {
        let is_overridden = |key: &&String| {
            let (variable, mut variables) =
                (config::variable(key), self.sources.environment.iter());
            variables.any(|(name, value)| *name == variable && !value.is_empty())
                || self.sources.flags.iter().any(|(flag, _)| flag == *key)
        };
        if let Some(key) = edits.keys().find(is_overridden) {
            return Err(ChangeError::Overridden(key.clone()));
        }
        let path = self.dir.join(CONFIG_FILE);
        let mut changes = Mapping::new();
        for (key, value) in edits {
            changes.insert(key.as_str().into(), value.clone().unwrap_or_default());
        }
        let text =
            files::read_text_bounded(&path, FILE_MAX_BYTES).map_err(failed("read", &path))?;
        let edited = config::edit(&text, &changes);
        Ok(edited.map_err(|message| config::ConfigError::Syntax { path, message })?)
    }

    fn install(&self, updates: &[Update]) -> Result<Edits, ChangeError> {
        let (home, known, mut edits) = (
            self.dir.join(HOME),
            config::keys::<ServerConfig>(),
            Edits::new(),
        );
        files::private_dir(&home).map_err(failed("create", &home))?;
        for Update {
            key,
            version,
            payload,
        } in updates
        {
            if !known.contains(key) || rules::refusal(key).is_some() {
                return Err(ChangeError::NotShared(key.clone()));
            }
            let shared = payload.placed_in(&format!("{HOME}/{key}.{version}"));
            shared.install(&self.dir, &mut Vec::new())?;
            edits.insert(key.clone(), shared.settings_in(&self.dir)?.remove(key));
        }
        for dir in [&home, &self.dir.join(COPIES), &self.dir] {
            File::open(dir)
                .and_then(|dir| dir.sync_all())
                .map_err(failed("sync", dir))?;
        }
        Ok(edits)
    }

    /// Deletes the unused copies that `replaced` supersedes or that were never committed. Those of a setting that
    /// the operator removed by hand stay.
    fn prune(&self, replaced: &[Update]) -> Result<(), ChangeError> {
        let (home, candidate) = (self.dir.join(HOME), self.dir.join(CANDIDATE_FILE));
        let entries = match fs::read_dir(&home) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries.map_err(failed("read", &home))?,
        };
        gone(&candidate, fs::remove_file(&candidate))?;
        // An unreadable file may name any of the copies.
        let Some((_, used)) = self
            .current()
            .ok()
            .filter(|(_, used)| used.problem.is_none())
        else {
            return Ok(());
        };
        let applied = self.applied()?.version;
        for entry in entries {
            let name = entry.map_err(failed("read", &home))?.file_name();
            let parts = name.to_str().and_then(|name| name.rsplit_once('.'));
            let Some((key, Ok(version))) =
                parts.map(|(key, version)| (key, version.parse::<Version>()))
            else {
                continue;
            };
            let is_obsolete = version > applied || replaced.iter().any(|update| update.key == key);
            let is_used = used
                .paths
                .iter()
                .any(|path| path.iter().any(|part| part == name));
            let path = home.join(&name);
            if is_obsolete && !is_used && path.is_dir() {
                gone(&path, fs::remove_dir_all(&path))?;
            }
        }
        Ok(())
    }
}

fn write(path: &Path, contents: &[u8], mode: u32) -> Result<(), ChangeError> {
    Ok(files::replace(path, contents, mode).map_err(failed("write", path))?)
}
