//! The flags of `trireme upgrade`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Connection, Format, MACHINE_DIR};

/// `trireme upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme upgrade apply trireme_0.3.0_amd64.deb
  trireme upgrade status
  trireme upgrade finalize")]
pub(crate) struct UpgradeArguments {
    #[command(subcommand)]
    pub(crate) command: UpgradeCommand,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Install a package on all machines; run it as root on a master
    ///
    /// Verifies the file and takes a backup; with the setting upgrade-public-keys, it needs SHA256SUMS and
    /// SHA256SUMS.minisig beside the file. Then masters upgrade one at a time, and nodes in batches;
    /// containers keep running. A machine that does not become ready rolls back and stops the upgrade.
    /// The upgrade continues if this command is interrupted: run it again to follow it.
    Apply(UpgradeApplyArguments),
    /// Stop the upgrade; machines that are installing finish or roll back first
    Abort,
    /// Show the format level, the Kubernetes minor, each member's release, and the progress of the last upgrade
    Status {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Switch to this release's Kubernetes minor and formats; there is no rollback afterwards
    ///
    /// Labels the namespaces whose pods Pod Security would reject, and then enforces it. Rejected
    /// while a member is unreachable, or a member or an API server runs an older release. With
    /// emulated-version, the cluster keeps its minor. Safe to repeat after an interruption.
    Finalize {
        /// An API server whose version is unknown here, and which you have checked yourself
        #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
        ignore_api_server: Vec<String>,
    },
    /// Describe this program to the release that installs it
    #[command(hide = true)]
    Describe,
    /// Run the installation in this machine's journal
    #[command(hide = true)]
    Install,
}

#[derive(Debug, Args)]
pub(crate) struct UpgradeApplyArguments {
    /// The .deb, .rpm or .tar.gz of `make package`
    pub(crate) package: PathBuf,
    /// The package's checksum [default: from the SHA256SUMS beside it]
    #[arg(long, value_name = "HEX")]
    pub(crate) sha256: Option<String>,
    /// The most nodes at once [default: a tenth of them, up to 100]
    #[arg(long, value_name = "COUNT")]
    pub(crate) batch: Option<NonZeroUsize>,
    /// How long each machine may take to become ready before it rolls back
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = ready_timeout)]
    pub(crate) ready_timeout: u32,
    /// Go on without machines that cannot take part, as long as the quorum is safe
    #[arg(long)]
    pub(crate) skip_unavailable: bool,
    /// Install on the nodes before the masters, to return to an earlier release
    #[arg(long)]
    pub(crate) nodes_first: bool,
    /// Where the backup is saved
    #[arg(long, value_name = "DIR", default_value = "/var/backups/trireme")]
    pub(crate) backup_dir: PathBuf,
    /// The master's directory
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
}

/// A healthy node needs the time to renew its Lease.
fn ready_timeout(text: &str) -> Result<u32, String> {
    let seconds = super::config::seconds(text)
        .ok()
        .filter(|seconds| *seconds >= 30);
    seconds.ok_or_else(|| "expected a time from 30s to 1h".into())
}
