//! The flags of `trireme backup get` and of `trireme backup restore --namespace`.

use std::path::PathBuf;

use backups::archive::Point;
use clap::{Args, ValueEnum};

use super::{MACHINE_DIR, S3Arguments};

/// `trireme backup get`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "\
Examples:
  trireme backup get all -n shop --at 2027-01-31T14:05:00Z
  trireme backup get secret/db -n shop --at 2027-01-31T14:05:00Z -o yaml
  trireme backup get deploy,svc -A --from monday.backup --secret-file backup.secret"
)]
pub(crate) struct GetArguments {
    /// TYPE[,TYPE...] and optionally names, or TYPE/NAME, as in `kubectl get`
    #[arg(value_name = "TYPE|NAME", required = true)]
    pub(crate) words: Vec<String>,
    /// The point to read from a backup target, such as 2027-01-31T14:05:00Z [default: latest]
    #[arg(long, value_name = "TIME|REVISION")]
    pub(crate) at: Option<Point>,
    /// Let the target supply a backup that is not authenticated, such as one of release 0.3.0
    #[arg(long)]
    pub(crate) allow_unauthenticated: bool,
    /// The namespace of the objects
    #[arg(short, long, value_name = "NAME", default_value = "default", value_parser = namespace)]
    pub(crate) namespace: String,
    /// List the objects of all namespaces
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    /// A label selector, such as app=web
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub(crate) selector: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: ObjectFormat,
    /// Keep managedFields in YAML and JSON
    #[arg(long)]
    pub(crate) show_managed_fields: bool,
    /// A backup file, a directory or s3://BUCKET/PREFIX [default: this master's backup-target]
    #[arg(long, value_name = "SOURCE")]
    pub(crate) from: Option<PathBuf>,
    /// A file with the backup secret [default: this master's]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// For a backup without keys: the EncryptionConfiguration of its cluster [default: this master's]
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,
    /// The master's directory
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) s3: S3Arguments,
}

/// How objects are printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ObjectFormat {
    #[default]
    Table,
    Wide,
    Yaml,
    Json,
    Name,
}

/// The flags of `trireme backup restore` for one namespace.
#[derive(Debug, Args)]
#[command(next_help_heading = "One namespace")]
#[group(requires = "namespace", conflicts_with_all = [
    "address", "data_dir", "name", "authorities", "names", "control_plane", "set", "initial_cluster", "bump_revision",
    "trial", "in_place", "unset", "force",
])]
pub(crate) struct UndoArguments {
    /// Restore only this namespace, into the running cluster: this master's, or that of --kubeconfig
    #[arg(short, long, value_name = "NAME", value_parser = namespace)]
    pub(crate) namespace: Option<String>,
    /// Print the plan and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Also replace the objects that exist and differ from the backup
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Types or objects to leave out, such as jobs,secret/old
    #[arg(long, value_name = "TYPE[/NAME],...", value_delimiter = ',')]
    pub(crate) exclude: Vec<String>,
    /// Accept a backup of another cluster
    #[arg(long)]
    pub(crate) other_cluster: bool,
    /// Kubeconfig context [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// For a backup without keys: the EncryptionConfiguration of its cluster [default: this master's]
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,
}

fn namespace(text: &str) -> Result<String, String> {
    match api::name::dns_1123_label(text).pop() {
        Some(why) => Err(why),
        None => Ok(text.to_string()),
    }
}
