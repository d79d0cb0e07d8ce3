//! The command line of `trireme config`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use deploy::config::values::Span;

use super::keys::Wait;
use super::{Format, MACHINE_DIR};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme config get                                    the shared settings of this master
  trireme config set event-ttl=2h                       change one on all masters
  trireme config set audit-policy-file=audit.yaml       the same, with a copy of the file
  trireme config unset event-ttl                        return to the default
  trireme config diff                                   how the masters differ
  trireme config validate                               check server.yaml after an edit")]
pub(crate) struct ConfigArguments {
    #[command(subcommand)]
    pub(crate) action: ConfigCommand,
    /// The master's directory
    #[arg(long, global = true, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Show the shared settings in this master's files, or the value of any one setting
    Get {
        /// The setting
        key: Option<String>,
        /// Include defaults and the settings of this machine
        #[arg(long, conflicts_with = "key")]
        all: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Change settings on all masters, one at a time, and roll back if one does not become ready
    #[command(arg_required_else_help = true)]
    Set {
        #[command(flatten)]
        values: NewValues,
        #[command(flatten)]
        rollout: RolloutArguments,
    },
    /// Return settings to their defaults on all masters, in the same way
    Unset {
        /// The settings
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        #[command(flatten)]
        rollout: RolloutArguments,
    },
    /// Show how the masters differ, or what `set` would change; exits with 1 if anything does
    Diff(NewValues),
    /// Check this master's settings and their files, with any new values; changes nothing
    Validate(NewValues),
}

#[derive(Debug, Args)]
pub(crate) struct NewValues {
    /// Settings, as `trireme server` names them; a file is a path on this machine
    #[arg(value_name = "KEY=VALUE", value_parser = super::key_value)]
    pub(crate) pairs: Vec<(String, String)>,
    /// A YAML file with settings; arguments override it
    #[arg(short, long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct RolloutArguments {
    /// Change a setting that existing Services, nodes, tokens or kubeconfigs depend on, or set a backup target or an audit log without trying it
    #[arg(long)]
    pub(crate) force: bool,
    /// Restart masters even if that loses the quorum until each is back, as with one of three off
    #[arg(long)]
    pub(crate) allow_downtime: bool,
    /// How long each master may take to become ready
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = seconds)]
    pub(crate) ready_timeout: u32,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

pub(super) fn seconds(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(text.parse::<Span>()?.0.as_secs()).ok();
    let seconds = seconds.filter(|seconds| (5..=3600).contains(seconds));
    seconds.ok_or_else(|| "expected a time from 5s to 1h".into())
}
