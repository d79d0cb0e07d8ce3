//! The command line. Every subcommand explains itself with examples, which a test parses.

mod archive;
mod backup;
mod config;
mod console;
mod dev_machine;
mod explain;
mod groups;
mod join;
mod keys;
mod kubeconfig;
mod region;
mod role;
mod setup;
mod support_bundle;
mod undo;
mod upgrade;
mod volume;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use deploy::config::{
    ApiServerConfig, CloudConfig, ControllerManagerConfig, NodeConfig, SchedulerConfig,
    ServerConfig, StandaloneStoreConfig,
};

pub(crate) use archive::{ArchiveArguments, ListArguments, S3Arguments};
pub(crate) use backup::{
    BackupArguments, BackupCommand, DEFAULT_MEMBER, FromKubeadmArguments, MigrateArguments,
    MigrateCommand, NewCluster, ReconnectArguments, RestoreArguments, SetAddressArguments,
};
pub(crate) use config::{ConfigArguments, ConfigCommand, NewValues, RolloutArguments};
pub(crate) use console::ConsoleArguments;
pub(crate) use dev_machine::{DevMachineArguments, MachineOperation};
pub(crate) use explain::ExplainArguments;
pub(crate) use groups::with_groups;
pub(crate) use join::{
    CertsArguments, CertsCommand, InitArguments, JoinArguments, MACHINE_DIR, MachineArguments,
    NetworkChecks, ResetArguments, SecretArguments, TokenArguments, TokenCommand,
};
pub(crate) use keys::{RotationCommand, SecretsArguments, SecretsCommand};
pub(crate) use kubeconfig::KubeconfigArguments;
pub(crate) use region::{RegionArguments, RegionCommand, TakeoverArguments};
pub(crate) use role::RoleArguments;
pub(crate) use setup::SetupArguments;
pub(crate) use support_bundle::SupportBundleArguments;
pub(crate) use undo::{GetArguments, ObjectFormat};
pub(crate) use upgrade::{UpgradeApplyArguments, UpgradeArguments, UpgradeCommand};
pub(crate) use volume::{VolumeArguments, VolumeCommand};

const HELP_WIDTH: usize = 100;

/// A highly available, Kubernetes-compatible cluster in one binary.
#[derive(Debug, Parser)]
#[command(
    name = "trireme",
    version = crate::embedded::version(),
    propagate_version = true,
    max_term_width = HELP_WIDTH,
    after_help = "\
Examples:
  trireme dev                          a cluster of 3 masters on this machine
  trireme store --config store.yaml    one member of a store
  trireme status                       the health of the cluster"
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run one member of the store
    ///
    /// Runs until SIGTERM or Ctrl-C. Flags override environment variables, which override the
    /// configuration file: the key `data-dir` is the variable TRIREME_DATA_DIR and the flag --data-dir.
    /// Durations look like 100ms, 5s, 1h30m or 7d, sizes like 512MiB or 16GiB.
    #[command(after_help = "\
Examples:
  trireme store --config /etc/trireme/store.yaml
  trireme store --insecure --data-dir /tmp/a
  trireme store --config /etc/trireme/store.yaml --join https://10.0.0.1:2380")]
    Store(RoleArguments<StandaloneStoreConfig>),
    /// Run a master: store member, API server, controllers and scheduler in one process
    ///
    /// Runs until SIGTERM or Ctrl-C. Takes the settings of `trireme store`, `trireme apiserver` and
    /// `trireme controller-manager`. The controllers and the scheduler are leader-elected across the
    /// masters.
    #[command(after_help = "\
Examples:
  trireme server --config /etc/trireme/server.yaml
  trireme server --config /etc/trireme/server.yaml --listen-api-url https://10.0.0.1:6443")]
    Server(RoleArguments<ServerConfig>),
    /// Run a standalone API server
    ///
    /// Any number of replicas can serve at once, backed by `trireme store` or etcd.
    #[command(after_help = "\
Examples:
  trireme apiserver --config /etc/trireme/apiserver.yaml
  trireme apiserver --config /etc/trireme/apiserver.yaml --etcd-servers https://10.0.0.1:2379,https://10.0.0.2:2379")]
    Apiserver(RoleArguments<ApiServerConfig>),
    /// Run a standalone controller manager
    ///
    /// Replicas elect a leader; the others stand by.
    #[command(after_help = "\
Examples:
  trireme controller-manager --kubeconfig /etc/trireme/controller-manager.kubeconfig
  trireme controller-manager --config /etc/trireme/controller-manager.yaml --controllers '*,-ttl'
  trireme controller-manager --kubeconfig k --servers https://10.0.0.1:6443,https://10.0.0.2:6443")]
    ControllerManager(RoleArguments<ControllerManagerConfig>),
    /// Run the cloud controllers: nodes, routes and load balancers
    ///
    /// The provider is `local` (bare metal: load balancer addresses come from pools) or an external
    /// process that implements the gRPC provider protocol.
    #[command(after_help = "\
Examples:
  trireme cloud-controller-manager --kubeconfig k --load-balancer-pools 192.0.2.0/24,198.51.100.10-198.51.100.20
  trireme cloud-controller-manager --kubeconfig k --cloud-provider grpc --cloud-provider-address 127.0.0.1:7000")]
    CloudControllerManager(RoleArguments<CloudConfig>),
    /// Run a standalone scheduler
    ///
    /// Replicas elect a leader; the others stand by.
    #[command(after_help = "\
Examples:
  trireme scheduler --kubeconfig /etc/trireme/scheduler.kubeconfig
  trireme scheduler --kubeconfig k --scheduler-config profiles.yaml")]
    Scheduler(RoleArguments<SchedulerConfig>),
    /// Run a node: kubelet, kube-proxy and cluster DNS in one process
    ///
    /// --container-runtime-endpoint selects a real node, which needs root. Containers keep running
    /// when the process stops.
    ///
    /// --hollow N runs hollow nodes instead, which report pods as running and run no containers;
    /// thousands fit in one process. Annotations control their pods: hollow.trireme.io/start-after,
    /// ready-after, run-for, stop-after (durations) and exit-code; and the nodes:
    /// hollow.trireme.io/failure (crash, not-ready or slow=TIME).
    #[command(after_help = "\
Examples:
  trireme node --kubeconfig node.kubeconfig --container-runtime-endpoint unix:///run/containerd/containerd.sock
  trireme node --hollow 3 --kubeconfig ~/.local/state/trireme/dev/kubeconfig
  trireme node --hollow 5000 --kubeconfig k --pod-start-after 500ms --pod-stop-after 1s
  trireme node --config /etc/trireme/node.yaml
  trireme node --announce-as $(hostname) --kubeconfig /etc/kubernetes/kubelet.conf")]
    Node(RoleArguments<NodeConfig>),
    /// Run a cluster on this machine
    ///
    /// Runs in the foreground until Ctrl-C or SIGTERM, and prints the line `ready` once all masters
    /// and nodes are ready. With --data DIR or --keep, the same command resumes the cluster; otherwise
    /// its data is removed when it stops. With --detach it runs in the background until `trireme dev down`.
    ///
    /// Writes DIR/kubeconfig for kubectl, DIR/etcdctl.env for etcdctl, and DIR/master-N/pid and
    /// DIR/node-N/pid. A killed process stays down until `trireme dev start`.
    ///
    /// Port P balances over the masters' APIs. Master N uses P+10*N for store clients, the next port
    /// for store peers, and the one after that for its API.
    Dev(Box<DevArguments>),
    /// Print a directory with etcd and kube-apiserver, for envtest and kwokctl
    ///
    /// Both are links to this binary, which then takes their flags. kubectl is linked from the PATH.
    #[command(after_help = "\
Examples:
  export KUBEBUILDER_ASSETS=$(trireme envtest)
  trireme envtest --dir bin/k8s/trireme")]
    Envtest {
        /// The directory; existing programs in it are never replaced [default: one in ~/.cache/trireme/envtest]
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// The Kubernetes minor that its kube-apiserver serves, such as 1.36 [default: the newest]
        #[arg(long, value_name = "VERSION")]
        emulated_version: Option<api::minor::Minor>,
    },
    /// Take over from a region that is lost, and fence its nodes
    Region(RegionArguments),
    /// List or erase the data that nodes keep of deleted volumes
    ///
    /// The directory of a deleted local-path volume stays on its node for as long as backup-history,
    /// so that `trireme backup restore` can reconnect it.
    #[command(after_help = "\
Examples:
  trireme volume list
  trireme volume erase pvc-6f1c0a52-3d0e-4b8a-9c57-0e2f4d7b91aa")]
    Volume(VolumeArguments),
    /// Hold the namespaces of a real node of `trireme dev`
    #[command(hide = true)]
    Holder {
        /// The node's holder.yaml
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// End the programs of a machine provider's call with their master
    #[command(hide = true)]
    ProviderWatchdog {
        /// The call's timeout in milliseconds
        millis: u64,
    },
    /// Set up this machine as the first master of a new cluster
    ///
    /// Writes the CAs, certificates, configuration and admin kubeconfig. It starts nothing without --start.
    Init(Box<InitArguments>),
    /// Join this machine to a cluster as a node or a master
    ///
    /// With a token it joins as a node; with a certificate key too, as a master. The cluster is
    /// verified by the token's signature and the pin of its CA. With the join secret of `init` instead, it
    /// waits until the cluster exists. Repeating the command changes nothing.
    Join(Box<JoinArguments>),
    /// Undo `init` or `join` on this machine
    ///
    /// A master leaves its cluster, and a node removes its pods. Then the service is stopped and the
    /// settings, keys and data are deleted. It prints the plan and asks first. Backups, images and the
    /// data of PersistentVolumes are kept.
    Reset(ResetArguments),
    /// Create, list and delete bootstrap tokens
    Token(TokenArguments),
    /// List and renew this machine's certificates; rotate the cluster's authorities
    Certs(CertsArguments),
    /// Write the administrator's kubeconfig, or a short-lived one for a user
    ///
    /// Run it on a master. It uses only that master's files, so it works while the cluster is down. A
    /// user has no rights until RBAC grants some.
    Kubeconfig(KubeconfigArguments),
    /// Encrypt Secrets at rest, and rotate their key
    ///
    /// Run it on any master. All masters take part without a restart, and continue if the command
    /// is interrupted.
    Secrets(SecretsArguments),
    /// Show, compare and change the settings of all masters
    ///
    /// Run it on any master. The masters restart one at a time, and continue if the command is
    /// interrupted.
    Config(ConfigArguments),
    /// List and change the members of the store
    ///
    /// MEMBER is a name or an ID as `trireme member list` shows them.
    Member(MemberArguments),
    /// Save, verify and restore backups, and import from etcd
    ///
    /// One file and the backup secret restore a whole control plane, also at new addresses. The
    /// revision is bumped past all earlier ones, so clients relist instead of resuming from lost history.
    Backup(BackupArguments),
    /// Move a cluster from kubeadm to Trireme, or back
    Migrate(MigrateArguments),
    /// Change the address of this master, which must be stopped
    SetAddress(SetAddressArguments),
    /// Point this node at masters that have new addresses
    Reconnect(ReconnectArguments),
    /// Recover a cluster that has permanently lost quorum
    ///
    /// Pass the data directories of all surviving members, which must be stopped. It prints each
    /// member's log position, then builds a new cluster from the newest log. The old files are moved
    /// aside, never deleted. The new cluster rejects old members that return.
    Recover(RecoverArguments),
    /// Upgrade the cluster to a new release
    ///
    /// `apply` installs a package on all machines while the cluster serves. Until the upgrade is
    /// finalized, they can return to the previous release.
    Upgrade(UpgradeArguments),
    /// Show the health of the cluster: quorum, masters, nodes and certificates
    ///
    /// Queries every component in parallel, with a timeout of a few seconds, and exits non-zero if the
    /// control plane is unhealthy. Store members are found through --endpoints, environment variables or --data, the
    /// rest through the kubeconfig. With none of these it shows your `trireme dev` cluster, or else the
    /// cluster that this machine is a master of.
    Status(StatusArguments),
    /// Explain why an object is pending, stuck or failing, or a connection is denied
    ///
    /// For a pod it also runs the scheduler's plugins against every node. It changes nothing and works
    /// with any cluster.
    Explain(ExplainArguments),
    /// Serve the web console on this machine
    ///
    /// Prints a link and runs until Ctrl-C or SIGTERM. The console acts with the credentials of the
    /// kubeconfig, for whoever has the link.
    Console(ConsoleArguments),
    /// Print the version of this binary
    Version,
    /// Write the manual pages
    #[command(after_help = "\
Examples:
  trireme man /usr/local/share/man/man1")]
    Man {
        /// The directory for the pages
        dir: PathBuf,
    },
    /// Collect logs, settings, status and objects into one archive, without secrets
    ///
    /// Works when the cluster is down: errors.txt in the archive names what could not be read.
    SupportBundle(SupportBundleArguments),
    /// Print a shell completion script
    #[command(after_help = "\
Examples:
  trireme completion bash > /etc/bash_completion.d/trireme
  trireme completion zsh > ~/.zfunc/_trireme
  trireme completion fish > ~/.config/fish/completions/trireme.fish")]
    Completion {
        /// The shell
        shell: Shell,
    },
}

/// How commands reach a cluster.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Client URLs of the store members, separated by commas [env: TRIREME_ENDPOINTS,
    /// ETCDCTL_ENDPOINTS] [default: the master on this machine, with its credentials; else
    /// https://127.0.0.1:2379]
    #[arg(long, global = true, value_name = "URL,...", value_delimiter = ',')]
    pub(crate) endpoints: Vec<String>,
    /// CA bundle that verifies the members [env: TRIREME_CACERT, ETCDCTL_CACERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,
    /// Client certificate [env: TRIREME_CERT, ETCDCTL_CERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate [env: TRIREME_KEY, ETCDCTL_KEY]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Directory of a local cluster (`trireme dev`); replaces the flags above
    #[arg(long, global = true, value_name = "DIR", conflicts_with_all = ["endpoints", "cacert", "cert", "key"])]
    pub(crate) data: Option<PathBuf>,
}

impl Connection {
    /// Whether nothing was said.
    pub(crate) fn is_empty(&self) -> bool {
        let files = [&self.cacert, &self.cert, &self.key, &self.data];
        self.endpoints.is_empty() && files.iter().all(|file| file.is_none())
    }
}

/// `trireme dev`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = false,
    // `make run ARGS="--nodes 3"` repeats a flag.
    args_override_self = true,
    after_help = "\
Examples:
  trireme dev
  trireme dev --nodes 2
  trireme dev --nodes 2 --images app.tar database.tar
  trireme dev --masters 3 --hollow 3
  trireme dev --keep --write-kubeconfig
  trireme dev --hollow 3 --manifests ./manifests
  trireme dev --hollow 1000 --node-set pod-start-after=1s
  trireme dev --detach --masters 1 --hollow 3 --pod-stop-after 0
  trireme dev load-image app.tar
  trireme dev down
  trireme dev --masters 5 --data /tmp/five --port-base 12000
  trireme dev --store-only --data /tmp/plain --insecure --set quota-backend-bytes=64MiB
  trireme dev start master-2 --data /tmp/five
  trireme dev status --data /tmp/five"
)]
pub(crate) struct DevArguments {
    #[command(subcommand)]
    pub(crate) request: Option<DevRequest>,
    /// The directory of the cluster [default: $XDG_STATE_HOME/trireme/dev, else ~/.local/state/trireme/dev]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Run in the background, and return once the cluster is ready
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// With --detach: stop the cluster and fail if it is not ready after this time [default: 10m]
    #[arg(long, value_name = "TIME", requires = "detach")]
    pub(crate) timeout: Option<deploy::config::GoDuration>,
    /// This process is the supervisor that --detach started
    #[arg(long, hide = true)]
    pub(crate) background: bool,
    /// Run the store alone, without API servers
    #[arg(long)]
    pub(crate) store_only: bool,
    /// The Kubernetes minor of a new cluster, such as 1.36; short for --set emulated-version=VERSION [default: the newest]
    #[arg(long, value_name = "VERSION", conflicts_with = "store_only")]
    pub(crate) emulated_version: Option<api::minor::Minor>,
    /// Number of masters [default: 3]
    #[arg(long, value_name = "N")]
    pub(crate) masters: Option<u16>,
    /// Number of real nodes, which run containers; needs root, containerd, runc, CNI plugins and
    /// nftables [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) nodes: Option<u16>,
    /// Serve Ingresses with Traefik on ports 80 and 443 of every real node; short for --set ingress=traefik
    #[arg(long, conflicts_with = "store_only")]
    pub(crate) ingress: bool,
    /// OCI or docker image archives to import into every real node
    #[arg(long, value_name = "FILE", num_args = 1..)]
    pub(crate) images: Vec<PathBuf>,
    /// Number of hollow nodes, which run no containers; up to 9 have a process each [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) hollow: Option<u32>,
    /// Let the masters create, delete and power off nodes, for node pools and fencing; new nodes are real with --nodes, else hollow
    #[arg(long, conflicts_with = "store_only")]
    pub(crate) machine_provider: bool,
    /// Time that a deleted pod on a hollow node takes to stop, such as 0 or 1s [default: its grace period]
    #[arg(long, value_name = "TIME")]
    pub(crate) pod_stop_after: Option<deploy::config::values::Span>,
    /// Regions, which masters and nodes take in turn
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub(crate) regions: Vec<String>,
    /// Round-trip times between the regions: one for all pairs, or one each for a-b, a-c, b-c and so on
    #[arg(long, value_name = "TIME,...", value_delimiter = ',')]
    pub(crate) rtt: Vec<deploy::config::values::Span>,
    /// Three regions at typical distances: metro (2, 5, 7 ms), continent (30, 70, 100 ms) or world (80, 150, 220 ms)
    #[arg(long, value_name = "PROFILE", conflicts_with = "rtt")]
    pub(crate) wan: Option<seams::Wan>,
    /// Delay each packet between regions by a further random time up to this; needs root
    #[arg(long, value_name = "TIME")]
    pub(crate) jitter: Option<deploy::config::values::Span>,
    /// Drop this share of the packets between regions, such as 1%; needs root
    #[arg(long, value_name = "PERCENT")]
    pub(crate) loss: Option<local::network::Loss>,
    /// Master N takes the ports from P+10*N on [default: 2369, so that master-1 has etcd's ports]
    #[arg(long, value_name = "P")]
    pub(crate) port_base: Option<u16>,
    /// Serve plain text on loopback instead of mTLS
    #[arg(long)]
    pub(crate) insecure: bool,
    /// A setting of every master, as `trireme server` names it; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) set: Vec<(String, String)>,
    /// A setting of every node, as `trireme node` names it; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) node_set: Vec<(String, String)>,
    /// Keep the data of a cluster without --data, from now on; the next `trireme dev` resumes it
    #[arg(long)]
    pub(crate) keep: bool,
    /// Keep the manifests of a directory (*.yaml, *.yml, *.json) applied, and delete objects whose
    /// manifest is removed. Errors are in the ConfigMap kube-system/trireme-manifests
    #[arg(long, value_name = "DIR")]
    pub(crate) manifests: Option<PathBuf>,
    /// Also serve the API at this address of the machine, as the endpoint of the Service kubernetes
    /// [default: the host's address on the bridge of real nodes, else none]
    #[arg(long, value_name = "IP")]
    pub(crate) advertise_address: Option<IpAddr>,
    /// Also serve the web console, and print its link
    #[arg(long, conflicts_with = "store_only")]
    pub(crate) console: bool,
    /// Once ready, merge the contexts trireme-dev, trireme-dev-master-1, … into a kubeconfig and make
    /// trireme-dev the current one [default file: KUBECONFIG, else ~/.kube/config]
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    pub(crate) write_kubeconfig: Option<Option<PathBuf>>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DevRequest {
    /// Start masters or nodes that are down
    Start {
        /// Such as master-2, node-1 or a region
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Stop masters or nodes gracefully; the containers of a real node keep running
    Stop {
        /// Such as master-2, node-1 or a region
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Kill masters or nodes with SIGKILL; they stay down
    Kill {
        /// Such as master-2, node-1 or a region
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Cut masters or nodes off, together, from the rest of the cluster; clients still reach them
    Partition {
        /// Such as master-2, node-1 or a region
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// End partitions
    Heal {
        /// Such as master-2, node-1 or a region [default: all]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// List the masters and nodes with their state
    Status,
    /// List, create, delete or power off nodes, as --machine-provider lets the masters do
    Machine(DevMachineArguments),
    /// Import image archives into every real node; a node that is off imports them when it starts
    LoadImage {
        /// Uncompressed OCI or docker archives, as `docker save` writes them; - is standard input
        #[arg(required = true, value_name = "FILE")]
        archives: Vec<PathBuf>,
    },
    /// Stop the cluster and wait until it is gone; succeeds if none runs
    Down {
        /// Also delete the data of a cluster that was started with --data or --keep
        #[arg(long)]
        delete_data: bool,
    },
}

/// `trireme member`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme member list
  trireme member add https://10.0.0.4:2380
  trireme member replace master-2 https://10.0.0.4:2380
  trireme member remove 8e9e05c52164694d
  trireme member move-leader master-1")]
pub(crate) struct MemberArguments {
    #[command(subcommand)]
    pub(crate) change: MemberCommand,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Add a member; then start it with `trireme store --join`
    Add {
        /// Peer URLs of the new member
        #[arg(required = true, value_name = "PEER-URL")]
        peer_urls: Vec<String>,
        /// Keep it a learner instead of promoting it once it has caught up
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member; rejected if the cluster would lose quorum
    Remove {
        /// Name or ID
        member: String,
    },
    /// Promote a learner that has caught up to a voter
    Promote {
        /// Name or ID
        member: String,
    },
    /// Replace a member: add the new one, wait until it is a voter, then remove the old one. Safe to
    /// repeat after an interruption
    Replace {
        /// Name or ID of the old member
        member: String,
        /// Peer URLs of the new member
        #[arg(required = true, value_name = "PEER-URL")]
        peer_urls: Vec<String>,
        /// Seconds to wait for the new member
        #[arg(long, value_name = "SECONDS", default_value_t = 600)]
        wait: u64,
    },
    /// Transfer leadership to a member
    MoveLeader {
        /// Name or ID
        member: String,
    },
}

/// `trireme recover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme recover /var/lib/trireme/store
  trireme recover /mnt/a/store /mnt/b/store --initial-cluster a=https://10.0.0.1:2380 --yes")]
pub(crate) struct RecoverArguments {
    /// Data directories of stopped members
    #[arg(required = true, value_name = "DIR")]
    pub(crate) dirs: Vec<PathBuf>,
    /// The directory of this machine's master, if one of the members is its own
    #[arg(long, value_name = "DIR", default_value = MACHINE_DIR)]
    pub(crate) dir: PathBuf,
    /// The members of the new cluster, the chosen one among them [default: the chosen one alone]
    #[arg(long, value_name = "NAME=URL,...")]
    pub(crate) initial_cluster: Option<String>,
    /// Distinguishes this recovery from others of the same members
    #[arg(long, value_name = "TOKEN", default_value = "recovery")]
    pub(crate) initial_cluster_token: String,
    /// Amount to add to the revision [default: the revision becomes the time in microseconds]
    #[arg(long, value_name = "N")]
    pub(crate) bump_revision: Option<i64>,
    /// Leave out the log from this entry on, because the members stop at it. It stays in the old files
    #[arg(long, value_name = "INDEX")]
    pub(crate) before_entry: Option<u64>,
    /// Print the members' log positions and the plan, and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
}

/// `trireme status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme status
  trireme status --data ~/.local/state/trireme/dev
  trireme status --dir /etc/trireme
  trireme status --endpoints https://10.0.0.1:2379 --cacert ca.crt --cert admin.crt --key admin.key -o json")]
pub(crate) struct StatusArguments {
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
    /// Exit non-zero on a warning too
    #[arg(long)]
    pub(crate) strict: bool,
    /// Admin kubeconfig [default: the local cluster's; KUBECONFIG if --endpoints is not set]
    #[arg(long, value_name = "FILE", help_heading = "Connection")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context [default: the current one]
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    pub(crate) context: Option<String>,
    /// Also show this machine's certificates in DIR/pki. On a master, this also selects its cluster
    /// unless another is named
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_string(), value.to_string()))
}

/// How a command answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns, for people.
    #[default]
    Table,
    /// One JSON document, for scripts.
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    /// The commands in a help text: lines that are indented by two and begin with the program.
    fn examples(help: &str) -> impl Iterator<Item = Vec<&str>> {
        let lines = help
            .lines()
            .filter_map(|line| line.strip_prefix("  trireme "));
        // What follows two spaces is a remark, what follows `>` is the shell's.
        lines
            .map(|line| {
                line.split("  ")
                    .next()
                    .unwrap()
                    .split(" > ")
                    .next()
                    .unwrap()
            })
            .map(|line| line.split_whitespace().collect())
    }

    fn check(command: &clap::Command, seen: &mut usize) {
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        for example in examples(&help) {
            let words = std::iter::once("trireme").chain(example.iter().copied());
            if let Err(error) = Cli::try_parse_from(words) {
                panic!("trireme {}: {error}", example.join(" "));
            }
            *seen += 1;
        }
        for inner in command.get_subcommands() {
            check(inner, seen);
        }
    }

    #[test]
    fn every_example_in_the_help_parses() {
        let mut seen = 0;
        check(&Cli::command(), &mut seen);
        assert!(seen > 20, "{seen}");
    }

    #[test]
    fn a_connection_may_stand_before_or_after_what_is_asked() {
        for line in [
            "member list --endpoints a,b --cacert c",
            "member --endpoints a,b --cacert c list",
        ] {
            let words = std::iter::once("trireme").chain(line.split(' '));
            match Cli::try_parse_from(words).unwrap().command {
                Command::Member(member) => assert_eq!(member.connection.endpoints, ["a", "b"]),
                other => panic!("{other:?}"),
            }
        }
        let both = ["trireme", "status", "--data", "x", "--endpoints", "a"];
        assert!(Cli::try_parse_from(both).is_err());
    }

    #[test]
    fn dev_takes_its_directory_before_or_after_the_request() {
        for line in [
            "dev start master-1 --data /x",
            "dev --data /x start master-1",
        ] {
            let words = std::iter::once("trireme").chain(line.split(' '));
            match Cli::try_parse_from(words).unwrap().command {
                Command::Dev(dev) => assert_eq!(dev.data.as_deref(), Some("/x".as_ref())),
                other => panic!("{other:?}"),
            }
        }
    }
}
