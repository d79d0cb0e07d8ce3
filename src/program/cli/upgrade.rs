//! The flags of `trireme upgrade`.

use clap::{Args, Subcommand};

use super::Connection;
use super::Format;

/// `trireme upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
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
    /// Show the cluster's format level and each member's release
    Status {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Allow this release's formats; there is no rollback afterwards
    ///
    /// Rejected while a member is unreachable or runs an older release. Safe to repeat after an
    /// interruption.
    Finalize,
}
