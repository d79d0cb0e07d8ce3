//! The flags of scheduled backups and the archive.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use services::archive::Point;

use super::Format;
use super::MACHINE_DIR;

/// `trireme backup list`.
#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    /// A directory or s3://BUCKET/PREFIX [default: this master's backup-target]
    pub(crate) target: Option<PathBuf>,
    /// The master's directory
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
    #[command(flatten)]
    pub(crate) s3: S3Arguments,
}

/// The flags of `trireme backup restore` for a backup target.
#[derive(Debug, Args)]
pub(crate) struct ArchiveArguments {
    /// The point to restore from a directory or s3://BUCKET/PREFIX, such as 2027-01-31T14:05:00Z [default: latest]
    #[arg(long, value_name = "TIME|REVISION")]
    pub(crate) at: Option<Point>,
    #[command(flatten)]
    pub(crate) s3: S3Arguments,
}

/// The S3 service. Credentials come from the `AWS_*` variables.
#[derive(Debug, Args)]
pub(crate) struct S3Arguments {
    /// URL of the S3 service; credentials come from AWS_* variables [default: AWS_ENDPOINT_URL, or Amazon's]
    #[arg(long, value_name = "URL", help_heading = "S3")]
    pub(crate) s3_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or us-east-1]
    #[arg(long, value_name = "REGION", help_heading = "S3")]
    pub(crate) s3_region: Option<String>,
    /// CA bundle that verifies the S3 service [default: the machine's]
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    pub(crate) s3_ca_file: Option<PathBuf>,
}

/// The settings of `trireme server`. All values are texts here: the configuration validates them.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct BackupFlags {
    /// A directory, s3://BUCKET/PREFIX or none [default: DATA-DIR-backups after `init` or `join`, otherwise none]
    #[arg(long, value_name = "TARGET", help_heading = "Backups")]
    backup_target: Option<String>,
    /// Time between backups [default: 12h]
    #[arg(long, value_name = "DURATION", help_heading = "Backups")]
    backup_interval: Option<String>,
    /// Number of backups to keep [default: 5]
    #[arg(long, value_name = "N", help_heading = "Backups")]
    backup_retention: Option<String>,
    /// How far back any point in time can be restored; 0 turns the continuous archive off [default: 24h]
    #[arg(long, value_name = "DURATION", help_heading = "Backups")]
    backup_history: Option<String>,
    /// Backup secret of a master that `init` or `join` did not set up
    #[arg(long, value_name = "FILE", help_heading = "Backups")]
    backup_secret_file: Option<String>,
    /// URL of the S3 service; credentials come from AWS_* variables [default: AWS_ENDPOINT_URL, or Amazon's]
    #[arg(long, value_name = "URL", help_heading = "Backups")]
    backup_s3_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or us-east-1]
    #[arg(long, value_name = "REGION", help_heading = "Backups")]
    backup_s3_region: Option<String>,
    /// CA bundle that verifies the S3 service [default: the machine's]
    #[arg(long, value_name = "FILE", help_heading = "Backups")]
    backup_s3_ca_file: Option<String>,
}
