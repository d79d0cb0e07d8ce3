//! The flags of scheduled backups and the archive.

use std::path::PathBuf;

use backups::archive::Point;
use clap::Args;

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
    /// Let the target supply a backup that is not authenticated, such as one of release 0.3.0
    #[arg(long)]
    pub(crate) allow_unauthenticated: bool,
    #[command(flatten)]
    pub(crate) s3: S3Arguments,
}

/// The S3 service.
#[derive(Debug, Clone, Args)]
pub(crate) struct S3Arguments {
    /// URL of the S3 service [default: AWS_ENDPOINT_URL, or Amazon's]
    #[arg(long, value_name = "URL", help_heading = "S3")]
    pub(crate) s3_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or us-east-1]
    #[arg(long, value_name = "REGION", help_heading = "S3")]
    pub(crate) s3_region: Option<String>,
    /// CA bundle that verifies the S3 service [default: the machine's]
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    pub(crate) s3_ca_file: Option<PathBuf>,
    /// File with the access key and the proxy's login [default: the AWS_* variables]
    #[arg(long, value_name = "FILE", help_heading = "S3")]
    pub(crate) s3_credentials_file: Option<PathBuf>,
    /// HTTP proxy for the S3 service, as http://HOST:PORT
    #[arg(long, value_name = "URL", help_heading = "S3")]
    pub(crate) s3_proxy: Option<String>,
}
