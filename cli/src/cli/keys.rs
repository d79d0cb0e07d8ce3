//! The command lines of `trireme secrets` and of the rotation in `trireme certs`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use deploy::config::BareNumber;
use deploy::config::values::Span;

use super::Format;
use super::MACHINE_DIR;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme secrets status    the keys, and how many Secrets each encrypts
  trireme secrets enable    start to encrypt, in a cluster that does not
  trireme secrets rotate    encrypt all Secrets with a new key
  trireme secrets retire    delete the previous keys")]
pub(crate) struct SecretsArguments {
    #[command(subcommand)]
    pub(crate) action: SecretsCommand,
    /// The master's directory
    #[arg(long, global = true, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SecretsCommand {
    /// Show the keys, the number of Secrets under each, and the progress of a rotation
    Status {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Create a key and encrypt all Secrets with it
    Enable(Wait),
    /// Encrypt all Secrets with a new key; the previous keys can still decrypt
    Rotate(Wait),
    /// Delete the previous keys from all masters
    Retire(Wait),
}

#[derive(Debug, Subcommand)]
pub(crate) enum RotationCommand {
    /// Show the progress of a rotation, and who still depends on the previous authorities
    Status {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Create new CAs and a new service account key for all masters; the previous ones stay trusted
    Rotate {
        /// Replace the backup secret first, so that a removed master cannot read the new keys in backups
        #[arg(long)]
        backup_secret: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// End the trust in the previous CAs and service account keys
    Retire {
        /// Retire them even if nodes or clients are locked out
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: Wait,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// How long to wait for the masters; they continue after the command ends
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = timeout)]
    pub(crate) timeout: Span,
}

pub(super) fn timeout(text: &str) -> Result<Span, String> {
    BareNumber::Millis(2_000, "30m").check(text)?;
    text.parse()
}
