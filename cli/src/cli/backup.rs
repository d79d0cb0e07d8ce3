//! The flags of `trireme backup`, `trireme migrate`, `trireme set-address` and `trireme reconnect`, and the
//! names in a master's certificate.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use deploy::config::values::Url;

use super::Format;
use super::archive::S3Arguments;
use super::keys::Wait;
use super::{ArchiveArguments, Connection, ListArguments, MACHINE_DIR, MachineArguments};

/// `trireme backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme backup secret
  trireme backup save /backups/monday.backup
  trireme backup save s3://backups/monday.backup
  trireme backup verify /backups/monday.backup
  trireme backup restore /backups/monday.backup --secret-file backup.secret --address 10.0.1.1
  trireme backup restore /backups/monday.backup --secret-file backup.secret --trial --dir trial --data-dir trial-data
  trireme backup restore --in-place --at 2027-01-31T14:05:00Z
  trireme backup confirm
  trireme backup list
  trireme backup get deployment web -n shop --at 2027-01-31T14:05:00Z -o yaml
  trireme backup restore --namespace shop --at 2027-01-31T14:05:00Z
  trireme backup restore /mnt/backups --at 2027-01-31T14:05:00Z --secret-file backup.secret --address 10.0.1.1
  trireme backup restore /backups/monday.backup --name a --data-dir /var/lib/trireme/store --initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
  trireme backup import /backups/etcd.snapshot --name a --data-dir /var/lib/trireme/store --initial-cluster a=https://10.0.0.1:2380")]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    pub(crate) action: BackupCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Print the secret that a restore of this cluster's backups needs
    Secret {
        /// The directory of this master
        #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
        dir: PathBuf,
        /// Replace the secret on all masters instead; earlier backups stay restorable
        #[arg(long)]
        rotate: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Save a running cluster to a file, and verify it. On a master the file includes the cluster's
    /// keys and settings, sealed with the backup secret
    Save {
        /// The file to write, or s3://BUCKET/KEY
        file: PathBuf,
        /// The directory of the master whose keys are included [default: /etc/trireme, if its master
        /// is a member of the cluster]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        #[command(flatten)]
        connection: Connection,
        #[command(flatten)]
        s3: S3Arguments,
    },
    /// List the scheduled backups in a target, and the ranges that can be restored
    List(ListArguments),
    /// Print objects as they were in a backup, or at a point in time
    Get(Box<super::GetArguments>),
    /// Check that a backup is complete and undamaged
    Verify {
        /// A backup file, or s3://BUCKET/KEY
        file: PathBuf,
        /// Also authenticate the backup with the secret in this file, and check that the secret opens its keys
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        #[command(flatten)]
        s3: S3Arguments,
    },
    /// Show a backup's revision, size and origin
    Status {
        /// A backup file, or s3://BUCKET/KEY
        file: PathBuf,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
        #[command(flatten)]
        s3: S3Arguments,
    },
    /// Restore a backup in place, on trial, as the first master of a cluster, or as a store member's data
    ///
    /// With --address it sets up this machine as `trireme init` does, with the backup's data, keys
    /// and settings; the other masters then join. With --data-dir alone it creates only that, for the member
    /// --name (default: `default`).
    Restore(Box<RestoreArguments>),
    /// Let a restored or recovered cluster run Jobs, erase volumes and power off machines on the restored state
    Confirm {
        /// The directory of this master
        #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
        dir: PathBuf,
        /// Also stop expecting the members that have not followed a restore in place
        #[arg(long)]
        forget_missing: bool,
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
    /// Create a new cluster member's data directory from an etcd database
    Import {
        /// A file from `etcdctl snapshot save`, or member/snap/db of a stopped etcd
        file: PathBuf,
        /// The name of this member
        #[arg(long, default_value = DEFAULT_MEMBER)]
        name: String,
        /// The data directory to create; it must be empty
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        #[command(flatten)]
        cluster: NewCluster,
    },
}

/// The name of a store member that is given none.
pub(crate) const DEFAULT_MEMBER: &str = "default";

/// `trireme backup restore`.
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("result").args(["address", "data_dir", "trial", "in_place", "namespace"]).multiple(true).required(true)),
    group(ArgGroup::new("destination").args(["address", "trial", "namespace"]).multiple(true)),
    group(
        ArgGroup::new("of_a_master")
            .args(["authorities", "names", "control_plane", "set", "unset", "kubeconfig"])
            .multiple(true)
            .requires("destination")
    ),
    mut_arg("initial_cluster", |argument| argument.conflicts_with_all(["address", "trial"]))
)]
pub(crate) struct RestoreArguments {
    /// A backup file, or a backup target: a directory or s3://BUCKET/PREFIX [default with --in-place or
    /// --namespace: this master's backup-target]
    #[arg(required_unless_present_any = ["in_place", "namespace"])]
    pub(crate) file: Option<PathBuf>,
    /// Set up an isolated copy with new credentials, which can run beside the original; --address defaults to 127.0.0.1
    #[arg(long, conflicts_with_all = ["control_plane", "force"])]
    pub(crate) trial: bool,
    /// Replace the data of this master's cluster; the other masters follow, and each keeps its old data
    #[arg(long, conflicts_with_all = [
        "trial", "address", "data_dir", "name", "region", "zone", "api_port", "client_port", "peer_port",
        "authorities", "names", "control_plane", "set", "unset", "kubeconfig",
        "initial_cluster", "initial_cluster_token", "bump_revision",
    ])]
    pub(crate) in_place: bool,
    /// With --in-place and a backup from before `upgrade finalize`: leave the upgrade unfinalized, so that the earlier release can return
    #[arg(long, requires = "in_place")]
    pub(crate) for_rollback: bool,
    /// Also bring back the bindings, subjects, rules and store users that were removed after the backup
    #[arg(long, conflicts_with = "trial")]
    pub(crate) regrant: bool,
    /// Settings of the backup to leave out, also `control-plane` and `names`
    #[arg(long, value_name = "KEY,...", value_delimiter = ',')]
    pub(crate) unset: Vec<String>,
    /// Restore although the original's addresses are in use; with --in-place, although the backup is of another
    /// cluster or has objects that cannot be decrypted, or this master's data is unreadable
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) archive: ArchiveArguments,
    /// A file with the secret that `trireme backup secret` printed; /dev/stdin reads it from a pipe
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// For a backup without keys: a copy of a former master's pki directory
    #[arg(long, value_name = "DIR", conflicts_with = "secret_file")]
    pub(crate) authorities: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) machine: MachineArguments,
    #[command(flatten)]
    pub(crate) cluster: NewCluster,
    #[command(flatten)]
    pub(crate) undo: super::undo::UndoArguments,
}

/// The store that a restore creates.
#[derive(Debug, Args)]
#[command(next_help_heading = "The new cluster")]
pub(crate) struct NewCluster {
    /// All members of a new standalone store [default: only this one, at https://127.0.0.1:2380]
    #[arg(long, value_name = "NAME=URL,...")]
    pub(crate) initial_cluster: Option<String>,
    /// Distinguishes clusters restored from the same file with the same members
    #[arg(long, value_name = "TOKEN", default_value = "trireme")]
    pub(crate) initial_cluster_token: String,
    /// Amount to add to the revision [default: the revision becomes the time in microseconds]
    #[arg(long, value_name = "N")]
    pub(crate) bump_revision: Option<i64>,
}

impl Default for NewCluster {
    fn default() -> NewCluster {
        NewCluster {
            initial_cluster: None,
            initial_cluster_token: "trireme".into(),
            bump_revision: None,
        }
    }
}

/// `trireme migrate`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme migrate from-kubeadm etcd.snapshot --address 10.0.0.1
  trireme migrate from-kubeadm etcd.snapshot --address 10.0.1.1 --kubernetes-dir copy/kubernetes
  trireme migrate to-kubeadm export")]
pub(crate) struct MigrateArguments {
    #[command(subcommand)]
    pub(crate) direction: MigrateCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MigrateCommand {
    /// Set up this machine as the first master, with a kubeadm cluster's data, keys and settings
    ///
    /// It changes none of kubeadm's files and starts nothing.
    FromKubeadm(Box<FromKubeadmArguments>),
    /// On a running master: write a snapshot, a pki directory and a configuration for kubeadm
    ToKubeadm {
        /// The directory to create; it will hold unencrypted keys
        #[arg(value_name = "DIR")]
        target: PathBuf,
        /// The directory of this master
        #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
        dir: PathBuf,
    },
}

/// `trireme migrate from-kubeadm`.
#[derive(Debug, Args)]
pub(crate) struct FromKubeadmArguments {
    /// A file from `etcdctl snapshot save`, or member/snap/db of a stopped etcd
    pub(crate) snapshot: PathBuf,
    /// kubeadm's directory, or a copy, with pki/ and optionally manifests/
    #[arg(long, value_name = "DIR", default_value = "/etc/kubernetes")]
    pub(crate) kubernetes_dir: PathBuf,
    /// Flags of kubeadm's control plane to leave out
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) skip_flags: Vec<String>,
    #[command(flatten)]
    pub(crate) machine: MachineArguments,
}

/// `trireme set-address`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme set-address 10.0.0.9")]
pub(crate) struct SetAddressArguments {
    /// The address or host name at which other machines reach this one from now on
    pub(crate) address: String,
    /// The directory of this master
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
}

/// `trireme reconnect`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme reconnect https://10.0.1.1:6443")]
pub(crate) struct ReconnectArguments {
    /// The API URL of any master, or of their load balancer
    #[arg(value_name = "URL")]
    pub(crate) server: Url,
    /// The node's kubeconfig; a stock kubelet's works too
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/trireme/node.kubeconfig"
    )]
    pub(crate) kubeconfig: PathBuf,
}
