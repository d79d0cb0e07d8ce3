//! How a process gets its settings: defaults, then a YAML file, then `TRIREME_*` variables, then
//! flags, each over the one before.
//!
//! A setting has one name everywhere: the key `data-dir` in the file is the variable
//! `TRIREME_DATA_DIR` and the flag `--data-dir`. A name that no setting has is an error in all
//! three, and every complaint says which setting it is about, where the value came from and what
//! would be right.
//!
//! Each setting is declared once, with the macro in `declare`.

mod apiserver;
mod backup;
mod control_plane;
mod declare;
mod edit;
mod ingress;
mod kind;
mod machines;
mod max_staleness;
mod memory_limit;
mod node;
mod placement;
mod public_keys;
mod spares;
mod spelling;
mod store;
mod table;
mod trial;
mod units;
mod upgraded;
mod upstream;
pub mod values;
mod vip;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use api::codec::yaml::Scalars;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;

use crate::yaml::{self, Mapping};

pub use apiserver::{ApiConfig, ApiServerConfig, ServerConfig};
pub use backup::{BackupConfig, BackupLocation, LiveS3Access, S3Access};
pub use backup::{check_endpoint, parse_proxy, sibling};
pub use control_plane::{
    CloudConfig, ControlPlaneConfig, ControllerManagerConfig, ControllersConfig, ElectionConfig,
    ProcessConfig, SchedulerConfig,
};
pub use edit::edit;
pub use kind::Syntax;
pub use machines::MachinesConfig;
pub use max_staleness::MaxStaleness;
pub use memory_limit::MemoryLimit;
pub use node::{AgentConfig, Label, NodeConfig, runtime_socket};
pub use placement::REGION_LABEL;
pub use public_keys::{PublicKeys, PublicKeysError};
pub use spares::SparesConfig;
pub use store::{AutoCompaction, MemoryShares, StoreConfig};
pub(crate) use table::{Change, Scope};
pub use table::{Declared, Setting};
pub use units::BareNumber;
pub(crate) use units::migrate;
pub use upgraded::{UNITS_NOTE, migrate_file};
pub(crate) use upstream::catalog;
pub use upstream::{
    ApiOptions, BaseOptions, CommonOptions, ComponentOptions, GoDuration, StandaloneApiOptions,
    StandaloneStoreConfig, TokenOptions, TuningOptions, WorkerOptions, parse_bool,
};
pub use vip::VipConfig;

/// The prefix of all variables.
pub const PREFIX: &str = "TRIREME_";

/// The variable that a master passes to itself when it restarts for a change of its settings.
pub const RESTART_VARIABLE: &str = "TRIREME_RESTART";

/// Variables with the prefix that are no settings of a role: the file with the settings, what
/// client commands read, what a local cluster's supervisor tells its children, and what a test plants.
pub const OTHER_VARIABLES: [&str; 12] = [
    "TRIREME_CONFIG",
    RESTART_VARIABLE,
    "TRIREME_DIE_WITH_PARENT",
    "TRIREME_ENDPOINTS",
    "TRIREME_CACERT",
    "TRIREME_CERT",
    "TRIREME_KEY",
    "TRIREME_USER",
    "TRIREME_PASSWORD",
    "TRIREME_JOIN_SECRET",
    "TRIREME_MUTANT",
    seams::FAILING_DUTIES,
];

/// The settings of a role.
pub trait Settings: Declared + Serialize + DeserializeOwned + Default {
    /// Other names of settings: `(alias, key)`.
    const ALIASES: &'static [(&'static str, &'static str)] = &[];

    /// The programs of Kubernetes whose flags it takes, as `docs/reference/upstream-flags.md` lists them.
    const PROGRAMS: &'static [&'static str] = &[];

    /// Sets the defaults that depend on the role or on other settings. `is_given` tells whether a
    /// source has set a key.
    fn set_defaults(&mut self, _is_given: &dyn Fn(&str) -> bool) {}

    /// Fills in what follows from other settings.
    fn resolve(&mut self) {}

    /// Everything that makes the settings unusable.
    fn problems(&self) -> Vec<Problem>;
}

/// Why a setting cannot be used, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The setting.
    pub key: &'static str,
    /// What is wrong and what would be right.
    pub message: String,
}

/// Where settings come from, weakest first.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// A YAML file.
    pub file: Option<PathBuf>,
    /// Variables; those without the prefix are passed over.
    pub environment: Vec<(String, String)>,
    /// Flags that were given, by key. A flag that was repeated has several values.
    pub flags: Vec<(String, Vec<String>)>,
}

#[cfg(test)]
impl Sources {
    /// Flags alone, each given once.
    fn of_flags(flags: &[(&str, &str)]) -> Sources {
        let own = |&(key, value): &(&str, &str)| (key.to_owned(), vec![value.to_owned()]);
        Sources {
            flags: flags.iter().map(own).collect(),
            ..Sources::default()
        }
    }
}

/// Why the settings could not be loaded.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The file is not a YAML mapping.
    #[error("the configuration file {path} is not a YAML mapping of settings: {message}")]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Where and why.
        message: String,
    },
    /// No setting has that name.
    #[error("unknown {name}{}", did_you_mean(.suggestion))]
    Unknown {
        /// The name as it was written, and where.
        name: String,
        /// The nearest name that exists.
        suggestion: Option<String>,
    },
    /// A value is of the wrong kind.
    #[error("{key} ({origin}): {message}")]
    Value {
        /// The setting.
        key: String,
        /// Where the value came from.
        origin: String,
        /// What is wrong with it.
        message: String,
    },
    /// The settings do not make sense together.
    #[error("the configuration cannot be used:{}", list(.0))]
    Unusable(Vec<Problem>),
}

fn did_you_mean(suggestion: &Option<String>) -> String {
    suggestion
        .as_ref()
        .map(|name| format!("; did you mean {name}?"))
        .unwrap_or_default()
}

fn list(problems: &[Problem]) -> String {
    problems
        .iter()
        .map(|p| format!("\n  {}: {}", p.key, p.message))
        .collect()
}

/// Loads and checks the settings of a role.
///
/// # Errors
/// See [`ConfigError`]; each names the setting and the fix.
pub fn load<S: Settings>(sources: &Sources) -> Result<S, ConfigError> {
    let merged = given::<S>(sources)?;
    let mut settings: S =
        serde_json::from_value(Value::Object(merged.clone())).map_err(|error| {
            ConfigError::Value {
                key: "configuration".into(),
                origin: "all sources together".into(),
                message: error.to_string(),
            }
        })?;
    settings.set_defaults(&|key| merged.contains_key(key));
    settings.resolve();
    let problems = settings.problems();
    if problems.is_empty() {
        Ok(settings)
    } else {
        Err(ConfigError::Unusable(problems))
    }
}

/// The settings that the sources give, by their canonical names and without defaults.
///
/// # Errors
/// If a source cannot be read, or has an unknown name or an invalid value.
pub fn given<S: Settings>(sources: &Sources) -> Result<Mapping, ConfigError> {
    Ok(merge::<S>(sources, Use::Run)?.settings)
}

/// As [`given`], if the sources' `flags` were written as `KEY=VALUE`.
///
/// # Errors
/// As [`given`], but they name no flag.
pub fn assigned<S: Settings>(sources: &Sources) -> Result<Mapping, ConfigError> {
    Ok(merge::<S>(sources, Use::Assign)?.settings)
}

/// A line for each flag of upstream that the sources give and that has no effect. [`load`] reports their errors.
pub fn notices<S: Settings>(sources: &Sources) -> Vec<String> {
    merge::<S>(sources, Use::Run)
        .into_iter()
        .flat_map(|it| it.notices)
        .collect()
}

/// The names of upstream's flags and fields that a role knows, whether or not it supports them.
pub fn upstream_names<S: Settings>() -> impl Iterator<Item = &'static str> {
    catalog::rows(S::PROGRAMS).map(|row| row.name)
}

/// What all sources give.
struct Merged {
    settings: Mapping,
    /// The values that got a unit, by their names in the file; see [`upgraded`].
    migrated: Mapping,
    notices: BTreeSet<String>,
}

/// The purpose for which settings are read.
#[derive(Clone, Copy, PartialEq)]
enum Use {
    /// A role runs with them. An earlier release may have stored them.
    Run,
    /// A command was given them, the flags as `KEY=VALUE`.
    Assign,
}

fn merge<S: Settings>(sources: &Sources, purpose: Use) -> Result<Merged, ConfigError> {
    let origin_of: fn(&str) -> String = match purpose {
        Use::Run => flag_origin,
        Use::Assign => |_| "on the command line".into(),
    };
    let keys = keys::<S>();
    let (mut merged, mut origins) = (Mapping::new(), BTreeMap::new());
    let mut notices = BTreeSet::new();
    let is_old_file = upgraded::unmigrated_file(sources).is_some();
    for (layer, migrates) in [
        (file_layer::<S>(sources)?, is_old_file),
        (environment_layer::<S>(sources, &keys)?, false),
        (flag_layer(sources, origin_of), false),
    ] {
        reject_synonyms::<S>(&layer)?;
        for mut entry in layer {
            let key = canonical::<S>(&entry.key);
            if purpose == Use::Run {
                notices.extend(machines::replace_retired(key, &mut entry.value));
            }
            if !keys.iter().any(|known| known == key) {
                notices.extend(check_undeclared::<S>(&entry)?);
                continue;
            }
            check_alone::<S>(key, &entry)?;
            let value = match (S::setting(key), entry.value) {
                (Some(setting), Value::String(text)) => setting.normalize(text).into(),
                (_, value) => value,
            };
            merged.insert(key.into(), value);
            let old_name = migrates.then(|| entry.key.clone());
            origins.insert(key.to_string(), (entry.origin, old_name));
        }
    }
    let mode = merged.get(units::COMPACTION_MODE).and_then(Value::as_str);
    origins.retain(|key, _| !units::counts_revisions(key, mode));
    let mut migrated = Mapping::new();
    for (key, (origin, old_name)) in origins {
        let rule = S::setting(&key).and_then(|setting| setting.unit);
        let (Some(rule), Some(value)) = (rule, merged.get_mut(key.as_str())) else {
            continue;
        };
        match (units::check(rule, value), old_name) {
            (Ok(()), _) => {}
            (Err(_), Some(name)) => {
                *value = rule.with_unit(&key, &written(value)).into();
                migrated.insert(name, value.clone());
            }
            (Err(message), None) => {
                return Err(ConfigError::Value {
                    key,
                    origin,
                    message,
                });
            }
        }
    }
    Ok(Merged {
        settings: merged,
        migrated,
        notices,
    })
}

/// Rejects a source that has a setting under both our name and upstream's, since one would be ignored.
fn reject_synonyms<S: Settings>(layer: &[Entry]) -> Result<(), ConfigError> {
    let is_own_alias = |it: &Entry| S::ALIASES.iter().any(|(alias, _)| *alias == it.key);
    for entry in layer.iter().filter(|it| !is_own_alias(it)) {
        let key = canonical::<S>(&entry.key);
        if key != entry.key && layer.iter().any(|other| other.key == key) {
            return Err(ConfigError::Value {
                key: entry.key.clone(),
                origin: entry.origin.clone(),
                message: format!("{key} is the same setting: remove this one"),
            });
        }
    }
    Ok(())
}

/// Checks a name that no setting has. Returns the notice of a flag of upstream that has no effect.
fn check_undeclared<S: Settings>(entry: &Entry) -> Result<Option<String>, ConfigError> {
    let Entry { key, value, origin } = entry;
    let row = catalog::find(S::PROGRAMS, key).ok_or_else(|| ConfigError::Unknown {
        name: format!("setting `{key}` {origin}"),
        suggestion: nearest(key, &keys::<S>()).map(|name| format!("`{name}`")),
    })?;
    row.check(&written(value))
        .map_err(|message| ConfigError::Value {
            key: key.clone(),
            origin: origin.clone(),
            message,
        })
}

/// The names of all settings of a role.
pub fn keys<S: Settings>() -> Vec<String> {
    Vec::from_iter(S::table().iter().map(|setting| setting.key.clone()))
}

/// Checks that a role has a setting.
///
/// # Errors
/// If it has not; the error suggests a similar name.
pub fn check_key<S: Settings>(key: &str) -> Result<(), ConfigError> {
    let keys = keys::<S>();
    match nearest(key, &keys) {
        Some(known) if known == key => Ok(()),
        _ if catalog::find(S::PROGRAMS, key).is_some() => Err(ConfigError::Unknown {
            name: format!("setting `{key}`: this flag of Kubernetes is never stored"),
            suggestion: None,
        }),
        similar => Err(ConfigError::Unknown {
            name: format!("setting `{key}`"),
            suggestion: similar.map(|name| format!("`{name}`")),
        }),
    }
}

/// Settings with their values, as people write them, sorted by name.
pub fn listed<T: Serialize>(settings: &T) -> Vec<(String, String)> {
    let Ok(Value::Object(all)) = serde_json::to_value(settings) else {
        return Vec::new();
    };
    let entry = |(key, value)| (key, written(&value));
    all.into_iter().map(entry).collect()
}

fn written(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Object(all) if all.is_empty() => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(all) => all.iter().map(written).collect::<Vec<_>>().join(","),
        // Masters of two releases compare this text, in which a float is `0.0`.
        Value::Number(number) => number.to_string(),
        other => yaml::encode(other).unwrap_or_default().trim().to_string(),
    }
}

/// The variable of a setting.
pub fn variable(key: &str) -> String {
    format!("{PREFIX}{}", key.to_ascii_uppercase().replace('-', "_"))
}

/// A value of one source.
struct Entry {
    key: String,
    value: Value,
    origin: String,
}

fn file_layer<S: Settings>(sources: &Sources) -> Result<Vec<Entry>, ConfigError> {
    let Some(path) = &sources.file else {
        return Ok(Vec::new());
    };
    let bytes = fs::read(path).map_err(|source| ConfigError::Read {
        path: path.clone(),
        source,
    })?;
    let spelled = spelling::parse(&bytes);
    // A value such as `yes` or `1_000` is a string, unless the setting takes only the boolean or number.
    let entries = parse_file::<S>(path, &bytes, &spelled, Scalars::Core)?;
    let others = parse_file::<S>(path, &bytes, &spelled, Scalars::Kubernetes).unwrap_or_default();
    let fits = |entry: &Entry| check_alone::<S>(canonical::<S>(&entry.key), entry).is_ok();
    let choose = |mut entry: Entry| {
        let other = others.iter().find(|other| other.key == entry.key);
        let other = other.filter(|other| other.value != entry.value);
        if let Some(other) = other.filter(|other| !fits(&entry) && fits(other)) {
            entry.value = other.value.clone();
        }
        entry
    };
    Ok(entries.into_iter().map(choose).collect())
}

fn parse_file<S: Settings>(
    path: &Path,
    bytes: &[u8],
    spelled: &Value,
    scalars: Scalars,
) -> Result<Vec<Entry>, ConfigError> {
    let syntax = |message: String| ConfigError::Syntax {
        path: path.to_path_buf(),
        message,
    };
    let mut mapping = match yaml::value(bytes, scalars).map_err(syntax)? {
        Value::Null => Mapping::new(),
        Value::Object(mapping) => mapping,
        _ => return Err(syntax("it holds a single value".into())),
    };
    spelling::restore::<S>(&mut mapping, spelled);
    let mut entries = Vec::new();
    for (key, value) in mapping {
        let origin = format!("in {}", path.display());
        add_entry::<S>(Entry { key, value, origin }, &mut entries);
    }
    Ok(entries)
}

/// Adds an entry of a file unless it is unset. The kubelet's nested fields get names with dots.
fn add_entry<S: Settings>(entry: Entry, entries: &mut Vec<Entry>) {
    let prefix = format!("{}.", entry.key);
    let row = catalog::find(S::PROGRAMS, &entry.key);
    let is_unset = row.is_some_and(|row| row.is_unset_by(&written(&entry.value)));
    match &entry.value {
        Value::Null => {}
        Value::String(_) | Value::Number(_) if is_unset => {}
        Value::Object(fields) if upstream_names::<S>().any(|name| name.starts_with(&prefix)) => {
            let mut fields = fields.clone();
            // The kubelet traces whenever this section exists. An empty endpoint stands for the default.
            if entry.key == "tracing" && fields.get("endpoint").is_none_or(Value::is_null) {
                fields.insert("endpoint".into(), "".into());
            }
            for (name, value) in &fields {
                let field = Entry {
                    key: format!("{prefix}{name}"),
                    value: value.clone(),
                    origin: entry.origin.clone(),
                };
                add_entry::<S>(field, entries);
            }
        }
        _ => entries.push(entry),
    }
}

fn environment_layer<S: Settings>(
    sources: &Sources,
    keys: &[String],
) -> Result<Vec<Entry>, ConfigError> {
    let mut entries = Vec::new();
    for (name, value) in &sources.environment {
        let Some(rest) = name.strip_prefix(PREFIX) else {
            continue;
        };
        if OTHER_VARIABLES.contains(&name.as_str()) || value.is_empty() {
            continue;
        }
        let key = rest.to_ascii_lowercase().replace('_', "-");
        if !keys.iter().any(|known| known == canonical::<S>(&key))
            && catalog::find(S::PROGRAMS, &key).is_none()
        {
            let suggestion = nearest(&key, keys).map(variable);
            let name = format!("variable {name}: no setting has that name");
            return Err(ConfigError::Unknown { name, suggestion });
        }
        let value = Value::String(value.clone());
        entries.push(Entry {
            key,
            value,
            origin: format!("from {name}"),
        });
    }
    Ok(entries)
}

fn flag_origin(key: &str) -> String {
    format!("from --{key}")
}

fn flag_layer(sources: &Sources, origin_of: fn(&str) -> String) -> Vec<Entry> {
    let entry = |(key, values): &(String, Vec<String>)| {
        let value = match values.as_slice() {
            [one] => Value::String(one.clone()),
            many => Value::Array(many.iter().cloned().map(Value::String).collect()),
        };
        Entry {
            key: key.clone(),
            value,
            origin: origin_of(key),
        }
    };
    sources.flags.iter().map(entry).collect()
}

/// The setting that a name stands for; the name itself if there is none.
pub fn canonical<S: Settings>(key: &str) -> &str {
    if let Some((_, key)) = S::ALIASES.iter().find(|(alias, _)| *alias == key) {
        return key;
    }
    let setting = S::setting(key).or_else(|| {
        let row = catalog::find(S::PROGRAMS, key)?;
        S::table().iter().find(|setting| row.means(&setting.key))
    });
    setting.map_or(key, |setting| &setting.key)
}

/// Reads the value as if it were the only one, so that an error can name it and its source.
fn check_alone<S: Settings>(key: &str, entry: &Entry) -> Result<(), ConfigError> {
    let mut alone = Mapping::new();
    alone.insert(key.into(), entry.value.clone());
    match serde_json::from_value::<S>(Value::Object(alone)) {
        Ok(_) => Ok(()),
        Err(error) => Err(ConfigError::Value {
            key: key.to_string(),
            origin: entry.origin.clone(),
            message: error.to_string(),
        }),
    }
}

/// The known name that a misspelt one most likely means.
fn nearest<'a>(wrong: &str, keys: &'a [String]) -> Option<&'a str> {
    let scored = keys.iter().map(|key| (distance(wrong, key), key.as_str()));
    let (distance, key) = scored.min()?;
    // Two letters may always be wrong (swapped, for one); beyond a third it is another word.
    (distance <= (wrong.len() / 3).max(2)).then_some(key)
}

/// Levenshtein's edit distance.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(x != *y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}

/// The settings that differ from others.
pub fn differing<T: serde::Serialize>(settings: &T, from: &T) -> serde_json::Result<Mapping> {
    let Value::Object(mut settings) = serde_json::to_value(settings)? else {
        return Ok(Mapping::new());
    };
    if let Value::Object(from) = serde_json::to_value(from)? {
        settings.retain(|key, value| from.get(key) != Some(value));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests;
