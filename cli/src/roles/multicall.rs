//! The binary under the names `etcd` and `kube-apiserver`, as envtest and kwokctl run it.
//!
//! The flags are those of `trireme store` and `trireme apiserver`. `--version` has upstream's format, the last value
//! of a repeated flag wins, and `TRIREME_*` variables are ignored, since the environment is that of a test suite.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use apiserver_protocol::discovery::Build;
use clap::{Arg, ArgAction, Args, Command};
use deploy::config::{self, ApiServerConfig, Sources, StandaloneStoreConfig};
use raft_store::server::ETCD_VERSION;

use crate::base::output::{complain, say};
use crate::base::run::environment;
use crate::cli::RoleArguments;

pub(crate) const ETCD: &str = "etcd";
pub(crate) const KUBE_APISERVER: &str = "kube-apiserver";
/// A file beside `kube-apiserver` with the default of `--emulated-version`: a test suite chooses the flags itself.
pub(crate) const MINOR_FILE: &str = ".trireme-emulated-version";
const MINOR_FLAG: &str = "emulated-version";

/// Upstream uses every value of these, and we take one: a repetition must stay an error.
const UPSTREAM_LISTS: [&str; 2] = ["service-account-key-file", "admission-control"];

const WILDCARD: &str = "http://0.0.0.0:";
const LOOPBACK: &str = "http://127.0.0.1:";

type Flags = BTreeMap<String, Vec<String>>;

/// Runs the role that the program's name selects; `None` for any other name.
pub(crate) fn run() -> Option<Result<()>> {
    let program = std::env::args_os().next()?;
    match Path::new(&program).file_name()?.to_str()? {
        ETCD => Some(etcd()),
        KUBE_APISERVER => Some(kube_apiserver(program.as_ref())),
        _ => None,
    }
}

fn etcd() -> Result<()> {
    let Some(arguments) = parse::<RoleArguments<StandaloneStoreConfig>>(ETCD) else {
        say(&format!(
            "etcd Version: {ETCD_VERSION}\nTrireme: {}",
            crate::embedded::version()
        ));
        return Ok(());
    };
    let mut flags = etcd_variables(environment());
    flags.extend(arguments.flags);
    if arguments.config.is_none() {
        set_etcd_defaults(&mut flags);
    }
    if narrow_to_loopback(&mut flags) {
        complain(
            "warning: listening on 127.0.0.1 instead of 0.0.0.0: plain text is served on loopback only",
        );
    }
    super::store::run_from(&Sources {
        file: arguments.config,
        environment: Vec::new(),
        flags: flags.into_iter().collect(),
    })
}

fn kube_apiserver(program: &Path) -> Result<()> {
    let Some(mut arguments) = parse::<RoleArguments<ApiServerConfig>>(KUBE_APISERVER) else {
        say(&format!("Kubernetes {}", Build::default().git_version()));
        return Ok(());
    };
    if !arguments.flags.iter().any(|(key, _)| key == MINOR_FLAG) {
        let path = locate(program).with_file_name(MINOR_FILE);
        match seams::read_text(&path) {
            Ok(minor) => arguments.flags.push((MINOR_FLAG.into(), vec![minor])),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).context(format!("cannot read {}", path.display())),
        }
    }
    super::apiserver::run_from(&arguments.sources(Vec::new()))
}

/// The link that was run. A bare name was found through the PATH.
fn locate(program: &Path) -> PathBuf {
    let path = std::env::var_os("PATH").filter(|_| program.components().count() == 1);
    let mut files = path
        .iter()
        .flat_map(std::env::split_paths)
        .map(|dir| dir.join(program));
    files
        .find(|file| file.is_file())
        .unwrap_or_else(|| program.into())
}

/// Parses the command line; `None` for `--version`. Exits after printing help or a usage error.
fn parse<A: Args>(name: &'static str) -> Option<A> {
    let version = Arg::new("version")
        .long("version")
        .action(ArgAction::SetTrue);
    let matches = A::augment_args(Command::new(name))
        .about(format!("Trireme in place of {name}"))
        .after_help(None::<&str>)
        .mut_args(|flag| last_value_wins(flag).env(None::<&str>))
        .arg(version.help("Print the version"))
        .get_matches();
    (!matches.get_flag("version"))
        .then(|| A::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
}

fn last_value_wins(flag: Arg) -> Arg {
    let is_list = matches!(flag.get_action(), ArgAction::Append)
        || flag
            .get_long()
            .is_some_and(|name| UPSTREAM_LISTS.contains(&name));
    let id = flag.get_id().clone();
    if is_list {
        flag
    } else {
        flag.overrides_with(id)
    }
}

/// The settings in `ETCD_*` variables. Like etcd, it tolerates others, such as `ETCD_VERSION`.
fn etcd_variables(environment: Vec<(String, String)>) -> Flags {
    let keys = config::keys::<StandaloneStoreConfig>();
    let setting = |(name, value): (String, String)| {
        let key = name
            .strip_prefix("ETCD_")?
            .to_ascii_lowercase()
            .replace('_', "-");
        (keys.contains(&key) && !value.is_empty()).then(|| (key, vec![value]))
    };
    environment.into_iter().filter_map(setting).collect()
}

/// The default of `trireme store` is the data directory of an installed master, which a test must not open.
fn set_etcd_defaults(flags: &mut Flags) {
    let name = flags
        .get("name")
        .map_or_else(|| "default".to_string(), |name| name.concat());
    for (key, value) in [
        ("data-dir", format!("{name}.etcd")),
        ("listen-client-urls", format!("{LOOPBACK}2379")),
    ] {
        flags.entry(key.into()).or_insert_with(|| vec![value]);
    }
}

/// kwokctl has etcd listen on and advertise 0.0.0.0, and connects to 127.0.0.1. No other machine can use that
/// advertised address, so loopback is enough. Returns whether the URLs were changed.
fn narrow_to_loopback(flags: &mut Flags) -> bool {
    let advertised = flags
        .get("advertise-client-urls")
        .map(|urls| urls.join(","))
        .unwrap_or_default();
    if !advertised.split(',').all(|url| url.starts_with(WILDCARD)) {
        return false;
    }
    for value in flags.values_mut().flatten() {
        *value = value.replace(WILDCARD, LOOPBACK);
    }
    true
}
