//! The settings of what acts on objects: the controllers and the scheduler, within a master or as
//! processes of their own. Named as the flags of kube-controller-manager and kube-scheduler.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::values::{CloudProvider, Ingress, LogFormat, Span, Url, text, texts};
use super::{ComponentOptions, GoDuration, Problem, Settings, StoreConfig};

/// What is elected, and how fast.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ElectionConfig {
    /// Whether a standalone process waits for its Lease before it acts. Default: true.
    #[serde(with = "text")]
    pub leader_elect: bool,
    /// For so long after its last renewal others leave a leader's Lease alone. Default: 15 s.
    #[serde(with = "text")]
    pub leader_elect_lease_duration: Span,
    /// A leader that could not renew its Lease for so long leads no more. Default: 10 s.
    #[serde(with = "text")]
    pub leader_elect_renew_deadline: Span,
    /// Between renewals. Default: 2 s.
    #[serde(with = "text")]
    pub leader_elect_retry_period: Span,
}

impl Default for ElectionConfig {
    fn default() -> Self {
        Self {
            leader_elect: true,
            leader_elect_lease_duration: Span::from_millis(15_000),
            leader_elect_renew_deadline: Span::from_millis(10_000),
            leader_elect_retry_period: Span::from_millis(2_000),
        }
    }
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

/// The controllers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ControllersConfig {
    /// Which run: names, `-name` for not, `*` for all that are on by default. Default: `*`.
    #[serde(with = "texts")]
    pub controllers: Vec<String>,
    /// The name of the cluster. Default: `kubernetes`.
    #[serde(with = "text")]
    pub cluster_name: String,
    /// The authorities of API servers' certificates, which pods are told. Default: pods are told none.
    pub root_ca_file: Option<PathBuf>,
    /// The authority that signs certificates which are asked for. Default: nobody does.
    pub cluster_signing_cert_file: Option<PathBuf>,
    /// Its key.
    pub cluster_signing_key_file: Option<PathBuf>,
    /// The longest that its certificates live. Default: a year.
    #[serde(with = "text")]
    pub cluster_signing_duration: Span,
    /// The key that signs tokens of service accounts which are kept in secrets. Default: of a master,
    /// `service-account-key-file`; elsewhere nobody signs them.
    pub service_account_private_key_file: Option<PathBuf>,
    /// So many pods that have ended are kept; 0 keeps all. Default: 12500.
    #[serde(with = "text")]
    pub terminated_pod_gc_threshold: usize,
    /// Whether nodes are given blocks of `cluster-cidr` for their pods. Default: false; true in a master.
    #[serde(with = "text")]
    pub allocate_node_cidrs: bool,
    /// The pod ranges. Those of one IP family are used in order.
    #[serde(with = "texts")]
    pub cluster_cidr: Vec<String>,
    /// The length of the prefix of a node's block of IPv4. Default: 24.
    #[serde(with = "text")]
    pub node_cidr_mask_size_ipv4: u8,
    /// The same of IPv6. Default: 64.
    #[serde(with = "text")]
    pub node_cidr_mask_size_ipv6: u8,
    /// The pod traffic that nodes encrypt. Default: the cluster keeps its mode, which is `off` at first.
    pub pod_encryption: Option<client::pod_encryption::Mode>,
    /// A node without a heartbeat for this long is marked unreachable. Default: 50 s.
    #[serde(with = "text")]
    pub node_monitor_grace_period: GoDuration,
    /// Whether an unready node keeps its mounted volumes until it is tainted `out-of-service`. Default: false.
    #[serde(with = "text")]
    pub disable_force_detach_on_timeout: bool,
}

impl Default for ControllersConfig {
    fn default() -> Self {
        Self {
            controllers: vec!["*".into()],
            cluster_name: "kubernetes".into(),
            root_ca_file: None,
            cluster_signing_cert_file: None,
            cluster_signing_key_file: None,
            cluster_signing_duration: Span::from_millis(365 * 24 * 3_600_000),
            service_account_private_key_file: None,
            terminated_pod_gc_threshold: 12_500,
            allocate_node_cidrs: false,
            cluster_cidr: Vec::new(),
            node_cidr_mask_size_ipv4: 24,
            node_cidr_mask_size_ipv6: 64,
            pod_encryption: None,
            node_monitor_grace_period: GoDuration(Duration::from_secs(50)),
            disable_force_detach_on_timeout: false,
        }
    }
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

    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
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

/// What acts on objects in a master.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ControlPlaneConfig {
    /// Whether the controllers run. Default: true.
    #[serde(with = "text")]
    pub enable_controllers: bool,
    /// Whether the scheduler runs. Default: true.
    #[serde(with = "text")]
    pub enable_scheduler: bool,
    /// The controllers.
    #[serde(flatten)]
    pub controllers: ControllersConfig,
    /// A KubeSchedulerConfiguration. Default: upstream's defaults.
    pub scheduler_config: Option<PathBuf>,
    /// A directory of manifests that is kept applied. Default: none.
    pub manifests_dir: Option<PathBuf>,
    /// Addresses for Services of type LoadBalancer, as CIDRs or `FROM-TO`. Default: none.
    #[serde(with = "texts")]
    pub load_balancer_pools: Vec<String>,
    /// The built-in ingress controller. Default: unmanaged.
    #[serde(with = "text")]
    pub ingress: Ingress,
    /// Its image. Default: the one that this release pins.
    pub ingress_image: Option<String>,
    /// How all of them are elected.
    #[serde(flatten)]
    pub election: ElectionConfig,
}

impl Default for ControlPlaneConfig {
    fn default() -> Self {
        Self {
            enable_controllers: true,
            enable_scheduler: true,
            controllers: ControllersConfig::default(),
            scheduler_config: None,
            manifests_dir: None,
            ingress: Ingress::Unmanaged,
            ingress_image: None,
            load_balancer_pools: Vec::new(),
            election: ElectionConfig::default(),
        }
    }
}

impl ControlPlaneConfig {
    pub(super) fn problems(&self) -> Vec<Problem> {
        [self.controllers.problems(), self.election.problems()].concat()
    }
}

/// How a process of its own reaches the API and is looked at.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ProcessConfig {
    /// The name of the process; unique in the cluster. Default: the machine's name.
    pub name: Option<String>,
    /// The API and who asks, as kubectl reads it.
    pub kubeconfig: Option<PathBuf>,
    /// All API servers, in place of the one that the kubeconfig names.
    #[serde(with = "texts")]
    pub servers: Vec<Url>,
    /// Where `/healthz`, `/livez`, `/readyz` and `/metrics` are served in plain text; on loopback only.
    /// Default: nowhere.
    #[serde(with = "texts")]
    pub listen_metrics_urls: Vec<Url>,
    /// What is logged. Default: `info`.
    #[serde(with = "text")]
    pub log_level: String,
    /// How log lines look. Default: text.
    #[serde(with = "text")]
    pub log_format: LogFormat,
    /// Where traces are sent by OTLP over gRPC. Default: nowhere.
    pub otlp_endpoint: Option<String>,
    /// The worker threads of each async runtime. Default: 0, which follows the number of cores.
    #[serde(with = "super::values::small_number")]
    pub worker_threads: u8,
}

impl Default for ProcessConfig {
    fn default() -> Self {
        let store = StoreConfig::default();
        Self {
            name: None,
            kubeconfig: None,
            servers: Vec::new(),
            listen_metrics_urls: Vec::new(),
            log_level: store.log_level,
            log_format: store.log_format,
            otlp_endpoint: None,
            worker_threads: 0,
        }
    }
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

/// `trireme controller-manager`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct ControllerManagerConfig {
    /// The Service network, which no node's podCIDR may overlap.
    #[serde(with = "texts")]
    pub service_cluster_ip_range: Vec<String>,
    /// Each controller has its own service account, whatever this says.
    #[serde(with = "text")]
    pub use_service_account_credentials: bool,
    /// The HTTPS port, feature gates and verbosity.
    #[serde(flatten)]
    pub options: ComponentOptions,
    /// How it reaches the API and is looked at.
    #[serde(flatten)]
    pub process: ProcessConfig,
    /// The controllers.
    #[serde(flatten)]
    pub controllers: ControllersConfig,
    /// How it is elected.
    #[serde(flatten)]
    pub election: ElectionConfig,
}

impl Default for ControllerManagerConfig {
    fn default() -> Self {
        Self {
            service_cluster_ip_range: Vec::new(),
            use_service_account_credentials: true,
            options: ComponentOptions::default(),
            process: ProcessConfig::default(),
            controllers: ControllersConfig::default(),
            election: ElectionConfig::default(),
        }
    }
}

impl Settings for ControllerManagerConfig {
    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.options
            .common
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

/// `trireme scheduler`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct SchedulerConfig {
    /// The HTTPS port, feature gates and verbosity.
    #[serde(flatten)]
    pub options: ComponentOptions,
    /// How it reaches the API and is looked at.
    #[serde(flatten)]
    pub process: ProcessConfig,
    /// A KubeSchedulerConfiguration. Default: upstream's defaults.
    pub scheduler_config: Option<PathBuf>,
    /// How it is elected.
    #[serde(flatten)]
    pub election: ElectionConfig,
}

impl Settings for SchedulerConfig {
    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.options
            .common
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

/// `trireme cloud-controller-manager`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct CloudConfig {
    /// How it reaches the API and is looked at.
    #[serde(flatten)]
    pub process: ProcessConfig,
    /// Which controllers run: names, `-name` for not, `*` for all that are on by default. Default: `*`.
    #[serde(with = "texts")]
    pub controllers: Vec<String>,
    /// The name of the cluster. Default: `kubernetes`.
    #[serde(with = "text")]
    pub cluster_name: String,
    /// The network of pods, one block per family of addresses: nodes have routes to their parts of it.
    #[serde(with = "texts")]
    pub cluster_cidr: Vec<String>,
    /// Which place the cluster runs in: local or grpc. Default: local.
    #[serde(with = "text")]
    pub cloud_provider: CloudProvider,
    /// Of local: addresses for Services of type LoadBalancer, as blocks or `FROM-TO`.
    #[serde(with = "texts")]
    pub load_balancer_pools: Vec<String>,
    /// Of grpc: where the provider listens, as `HOST:PORT`.
    pub cloud_provider_address: Option<String>,
    /// How it is elected.
    #[serde(flatten)]
    pub election: ElectionConfig,
}

impl Default for CloudConfig {
    fn default() -> Self {
        let controllers = ControllersConfig::default();
        Self {
            process: ProcessConfig::default(),
            controllers: controllers.controllers,
            cluster_name: controllers.cluster_name,
            cluster_cidr: Vec::new(),
            cloud_provider: CloudProvider::Local,
            load_balancer_pools: Vec::new(),
            cloud_provider_address: None,
            election: ElectionConfig::default(),
        }
    }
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
