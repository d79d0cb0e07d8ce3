//! The settings of what acts on objects: the controllers and the scheduler, within a master or as
//! processes of their own. Named as the flags of kube-controller-manager and kube-scheduler.

use std::path::PathBuf;

use super::declare::settings;
use super::values::{CloudProvider, Ingress, LogFormat, Span, Threads, Url};
use super::{ComponentOptions, GoDuration, Problem, Settings, TuningOptions, WorkerOptions};

settings! {
    /// What is elected, and how fast.
    pub struct ElectionConfig;

    section "Election" {
        /// With `false`, a standalone process acts without a Lease and without fencing: run only one. It has no effect
        /// on a master.
        pub leader_elect: bool = true;
        /// How long candidates wait after the last renewal. The Lease of a master that is known to be dead is taken at
        /// once.
        pub leader_elect_lease_duration: Span = "15s", unit: Millis(1_000, "40s");
        /// How long a leader tries to renew its Lease before it stops leading.
        pub leader_elect_renew_deadline: Span = "10s", unit: Millis(500, "10s");
        /// The interval between attempts to acquire or renew the Lease.
        pub leader_elect_retry_period: Span = "2s", unit: Millis(100, "2s");
    },
}

impl ElectionConfig {
    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.leader_elect_lease_duration <= self.leader_elect_renew_deadline {
            problems.push(Problem {
                key: "leader-elect-lease-duration",
                message: "must be longer than leader-elect-renew-deadline, so that the leader stops before \
             another takes over"
                    .into(),
            });
        }
        // client-go draws its retries from up to 1.2 times the period.
        if self.leader_elect_renew_deadline.0 <= self.leader_elect_retry_period.0.mul_f64(1.2) {
            problems.push(Problem {
                key: "leader-elect-renew-deadline",
                message: "must be longer than 1.2 times leader-elect-retry-period".into(),
            });
        }
        problems
    }
}

settings! {
    /// The controllers.
    pub struct ControllersConfig;

    section "Controllers" {
        /// The controllers to run: `NAME` enables one, `-NAME` disables one, `*` enables all but
        /// `selinux-warning-controller`. `*` includes `kube-dns-service-controller`, `pod-encryption-controller`,
        /// `node-addresses-lb-controller` and `local-path-provisioner` ([storage](../workloads/storage.md)) in
        /// `trireme server` only.
        pub controllers: Vec<String> = "*", syntax: SignedList, scope: SharedWithTrials;
        /// The name of the cluster.
        pub cluster_name: String = "kubernetes";
        /// The CA bundle published to pods as `kube-root-ca.crt`.
        pub root_ca_file: Option<PathBuf>, change: Change::BY_ROTATION;
        /// The CA that signs CertificateSigningRequests.
        pub cluster_signing_cert_file: Option<PathBuf>, change: Change::BY_ROTATION;
        /// The private key of that CA.
        pub cluster_signing_key_file: Option<PathBuf>, change: Change::BY_ROTATION;
        /// The maximum lifetime of the certificates that it signs.
        pub cluster_signing_duration: Span = "8760h", unit: Millis(600_000, "365d");
        /// The key that signs service account token Secrets.
        pub service_account_private_key_file: Option<PathBuf>, change: Change::BY_ROTATION,
            shown_default: "a master's `service-account-key-file`";
        /// The number of terminated pods kept before garbage collection; 0 keeps all.
        pub terminated_pod_gc_threshold: usize = 12_500, scope: SharedWithTrials;
        /// Whether nodes get a podCIDR from `cluster-cidr`.
        pub allocate_node_cidrs: bool = false, scope: SharedWithTrials, change: Change::KEEPS_POD_CIDRS,
            shown_default: "`false`; `true` in `trireme server`";
        /// The [pod ranges](../workloads/networking.md#adding-a-pod-range); those of one IP family are used in order.
        /// `trireme server` defaults to `10.244.0.0/16`, with `fd00:10:244::/56` for an IPv6 Service range: room for
        /// 256 nodes. Further nodes get the event `CIDRNotAvailable` and wait for a free block; hollow nodes use their
        /// own `pod-cidr` meanwhile.
        pub cluster_cidr: Vec<String>, value_name: "CIDR,...", scope: SharedWithTrials,
            shown_default: "none, except in `trireme server`";
        /// In a single-stack cluster, the prefix length of a node's podCIDR. Unless 0, it replaces the next two.
        pub node_cidr_mask_size: u8 = 0, value_name: "BITS", scope: SharedWithTrials, change: Change::KEEPS_POD_CIDRS;
        /// The prefix length of a node's IPv4 podCIDR.
        pub node_cidr_mask_size_ipv4: u8 = 24, value_name: "BITS", scope: SharedWithTrials,
            change: Change::KEEPS_POD_CIDRS;
        /// The prefix length of a node's IPv6 podCIDR.
        pub node_cidr_mask_size_ipv6: u8 = 64, value_name: "BITS", scope: SharedWithTrials,
            change: Change::KEEPS_POD_CIDRS;
        /// The pod traffic that nodes [encrypt](../workloads/pod-encryption.md) with WireGuard: `off`, `regions` or
        /// `all`.
        pub pod_encryption: Option<client::pod_encryption::Mode>, shown_default: "the cluster's mode, at first `off`";
        /// The time without a heartbeat after which a node is marked unreachable. Nodes send one every 10 s. It needs a
        /// unit.
        pub node_monitor_grace_period: GoDuration = "50s";
        /// By default a volume is detached from an unready node 6 minutes after its last pod was deleted, even if it is
        /// still mounted. With `true` that needs the taint `node.kubernetes.io/out-of-service`, or the deletion of the
        /// Node. With `fencing`, no timeout applies whatever this says.
        pub disable_force_detach_on_timeout: bool = false;
        /// How long nodes [keep the data](../workloads/storage.md#deletion) of a deleted `local-path` volume. `0` erases
        /// it at once. On a master it can only shorten `backup-history`.
        pub deleted_volume_retention: Option<Span>, unit: Millis(60_000, "1h"),
            shown_default: "a master's `backup-history`, otherwise `24h`";
    },
    include {
        /// Autoscalers, the eviction of failed nodes and the rate of requests.
        pub tuning: TuningOptions;
        /// The workers of each controller.
        pub workers: WorkerOptions;
    },
}

impl ControllersConfig {
    /// kubeadm passes empty paths where the CA is external.
    pub(super) fn resolve(&mut self) {
        for file in [
            &mut self.cluster_signing_cert_file,
            &mut self.cluster_signing_key_file,
        ] {
            file.take_if(|path| path.as_os_str().is_empty());
        }
    }

    /// The prefix length of a node's podCIDR in an IP family.
    pub fn node_mask_size(&self, is_ipv6: bool) -> u8 {
        match (self.node_cidr_mask_size, is_ipv6) {
            (0, true) => self.node_cidr_mask_size_ipv6,
            (0, false) => self.node_cidr_mask_size_ipv4,
            (bits, _) => bits,
        }
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = self.tuning.problems();
        let has_range = |separator| self.cluster_cidr.iter().any(|it| it.contains(separator));
        let sizes = |it: &Self| [it.node_cidr_mask_size_ipv4, it.node_cidr_mask_size_ipv6];
        let needs_two =
            (has_range('.') && has_range(':')) || sizes(self) != sizes(&Self::default());
        if self.node_cidr_mask_size > 0 && needs_two {
            problems.push(Problem {
                key: "node-cidr-mask-size",
                message: "it is not allowed with dual-stack clusters, nor beside node-cidr-mask-size-ipv4 or -ipv6".into(),
            });
        }
        if self.cluster_signing_cert_file.is_some() != self.cluster_signing_key_file.is_some() {
            problems.push(Problem {
                key: "cluster-signing-cert-file",
                message: "set both this and cluster-signing-key-file, or neither".into(),
            });
        }
        if self.node_monitor_grace_period.0.is_zero() {
            problems.push(Problem {
                key: "node-monitor-grace-period",
                message:
                    "must be several times the interval of node heartbeats, which is 10s by default"
                        .into(),
            });
        }
        if self.allocate_node_cidrs && self.cluster_cidr.is_empty() {
            problems.push(Problem {
                key: "cluster-cidr",
                message: "set it to the pod network: allocate-node-cidrs needs it".into(),
            });
        }
        problems
    }
}

settings! {
    /// What acts on objects in a master.
    pub struct ControlPlaneConfig;

    section "Master" {
        /// Whether the controllers run in this process.
        pub enable_controllers: bool = true, scope: Local;
        /// Whether the scheduler runs in this process.
        pub enable_scheduler: bool = true, scope: Local;
        /// A directory of manifests (`*.yaml`, `*.yml`, `*.json`) to keep applied. One elected master applies it, so
        /// keep it the same on all; see [manifests](../setup/machines.md#manifests).
        pub manifests_dir: Option<PathBuf>, is_reloaded: true, value_name: "DIR";
        /// [Addresses for Services of type LoadBalancer](../setup/machines.md#load-balancers-on-bare-metal), as
        /// `10.0.1.0/28` or `10.0.1.1-10.0.1.9`.
        pub load_balancer_pools: Vec<String>, value_name: "CIDR|FROM-TO,...";
        /// The [built-in ingress controller](../workloads/ingress.md). `traefik` runs it, `none` deletes it, and
        /// `unmanaged` does neither.
        pub ingress: Ingress = "unmanaged";
        /// The image of the built-in ingress controller.
        pub ingress_image: Option<String>, value_name: "IMAGE", shown_default: "the version that this release pins";
    },
    include {
        /// The controllers.
        pub controllers: ControllersConfig;
        /// How all of them are elected.
        pub election: ElectionConfig;
    },
    section "Scheduler" {
        /// A KubeSchedulerConfiguration (`kubescheduler.config.k8s.io/v1`). Its `leaderElection` durations override
        /// `leader-elect-…`.
        pub scheduler_config: Option<PathBuf>, shown_default: "upstream's defaults";
    },
}

impl ControlPlaneConfig {
    pub(super) fn problems(&self) -> Vec<Problem> {
        [self.controllers.problems(), self.election.problems()].concat()
    }
}

settings! {
    /// How a process of its own reaches the API and is looked at.
    pub struct ProcessConfig;

    section "Process" {
        /// The name of the process; unique in the cluster.
        pub name: Option<String>, shown_default: "the host name";
        /// The [kubeconfig](#kubeconfigs) with the API server's address and credentials.
        pub kubeconfig: Option<PathBuf>;
        /// URLs of all API servers. The client fails over within two seconds
        /// ([later in a large cluster](../design/scale.md#slack)), and discovers later masters unless the URL is a load
        /// balancer's.
        pub servers: Vec<Url>, shown_default: "the kubeconfig's";
        /// URLs that serve `/healthz`, `/livez`, `/readyz` and `/metrics` over plain HTTP; on loopback only.
        pub listen_metrics_urls: Vec<Url>;
        /// The log level or filter.
        pub log_level: String = "info", value_name: "LEVEL";
        /// `text` or `json`; to stderr.
        pub log_format: LogFormat = "text";
        /// The OTLP endpoint for [traces](../operate/tracing.md).
        pub otlp_endpoint: Option<String>, value_name: "URL";
        /// The worker threads of each async runtime; 0 follows the number of cores.
        pub worker_threads: Threads = 0;
    },
}

impl ProcessConfig {
    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if self.kubeconfig.is_none() {
            problems.push(Problem {
                key: "kubeconfig",
                message: "set it to a kubeconfig with the API server's address and credentials"
                    .into(),
            });
        }
        let far = |url: &&Url| url.secure || !url.is_loopback();
        if let Some(url) = self.listen_metrics_urls.iter().find(far) {
            problems.push(Problem {
                key: "listen-metrics-urls",
                message: format!(
                    "{url}: use http and a loopback address, such as http://127.0.0.1:10257"
                ),
            });
        }
        problems
    }
}

settings! {
    /// `trireme controller-manager`.
    pub struct ControllerManagerConfig;

    include {
        /// How it reaches the API and is looked at.
        pub process: ProcessConfig;
        /// The controllers.
        pub controllers: ControllersConfig;
        /// How it is elected.
        pub election: ElectionConfig;
        /// The HTTPS port, feature gates and verbosity.
        pub options: ComponentOptions;
    },
    section "Controllers" {
        /// For `trireme controller-manager`: the Service network, which no podCIDR overlaps.
        pub service_cluster_ip_range: Vec<String>, value_name: "CIDR,...";
        /// For `trireme controller-manager`. Each controller always has its own service account.
        pub use_service_account_credentials: bool = true;
    },
}

impl Settings for ControllerManagerConfig {
    const PROGRAMS: &'static [&'static str] = &["kube-controller-manager"];

    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.options
            .common
            .base
            .set_log_level(&mut self.process.log_level, is_given);
    }

    fn resolve(&mut self) {
        self.controllers.resolve();
    }

    fn problems(&self) -> Vec<Problem> {
        let own = [self.process.problems(), self.controllers.problems()].concat();
        [own, self.election.problems(), self.options.problems()].concat()
    }
}

settings! {
    /// `trireme scheduler`.
    pub struct SchedulerConfig;

    include {
        /// How it reaches the API and is looked at.
        pub process: ProcessConfig;
        /// How it is elected.
        pub election: ElectionConfig;
        /// The HTTPS port, feature gates and verbosity.
        pub options: ComponentOptions;
    },
    section "Scheduler" {
        /// A KubeSchedulerConfiguration (`kubescheduler.config.k8s.io/v1`). Its `leaderElection` durations override
        /// `leader-elect-…`.
        pub scheduler_config: Option<PathBuf>, shown_default: "upstream's defaults";
    },
}

impl Settings for SchedulerConfig {
    const PROGRAMS: &'static [&'static str] = &["kube-scheduler"];

    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.options
            .common
            .base
            .set_log_level(&mut self.process.log_level, is_given);
    }

    fn problems(&self) -> Vec<Problem> {
        [
            self.process.problems(),
            self.election.problems(),
            self.options.problems(),
        ]
        .concat()
    }
}

settings! {
    /// `trireme cloud-controller-manager`.
    pub struct CloudConfig;

    include {
        /// How it reaches the API and is looked at.
        pub process: ProcessConfig;
        /// How it is elected.
        pub election: ElectionConfig;
    },
    section "Cloud" {
        /// The controllers to run: `NAME` enables one, `-NAME` disables one, `*` enables the defaults.
        pub controllers: Vec<String> = "*", syntax: SignedList;
        /// The name of the cluster.
        pub cluster_name: String = "kubernetes";
        /// The pod network, one CIDR per IP family. If set, a cloud route is created for each node's podCIDR.
        pub cluster_cidr: Vec<String>, value_name: "CIDR,...";
        /// `local`: bare metal, with address pools for load balancers. `grpc`: an external provider.
        pub cloud_provider: CloudProvider = "local";
        /// For `local`: addresses for Services of type LoadBalancer, as `10.0.1.0/28` or `10.0.1.1-10.0.1.9`.
        pub load_balancer_pools: Vec<String>, value_name: "CIDR|FROM-TO,...";
        /// For `grpc`: the provider's `HOST:PORT`.
        pub cloud_provider_address: Option<String>, value_name: "HOST:PORT";
    },
}

impl Settings for CloudConfig {
    fn problems(&self) -> Vec<Problem> {
        let mut problems = [self.process.problems(), self.election.problems()].concat();
        if self.cloud_provider == CloudProvider::Grpc && self.cloud_provider_address.is_none() {
            problems.push(Problem {
                key: "cloud-provider-address",
                message: "set it to the HOST:PORT where the provider listens".into(),
            });
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ServerConfig, Sources, load};
    use super::*;

    #[test]
    fn a_manager_says_what_it_lacks_and_what_is_out_of_proportion() {
        let error = load::<ControllerManagerConfig>(&Sources::of_flags(&[
            ("leader-elect-lease-duration", "5s"),
            ("listen-metrics-urls", "http://10.0.0.1:1"),
        ]));
        let error = error.unwrap_err().to_string();
        for part in ["kubeconfig:", "leader-elect-lease-duration:", "loopback"] {
            assert!(error.contains(part), "{error}");
        }
        let config: ControllerManagerConfig = load(&Sources::of_flags(&[
            ("kubeconfig", "k"),
            ("controllers", "*,-ttl"),
        ]))
        .unwrap();
        assert_eq!(config.controllers.controllers, ["*", "-ttl"]);
    }

    #[test]
    fn a_master_runs_everything_unless_it_is_told_otherwise() {
        let config = ServerConfig::default().control_plane;
        assert!(config.enable_controllers && config.enable_scheduler);
    }
}
