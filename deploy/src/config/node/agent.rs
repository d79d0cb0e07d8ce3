//! The settings of a real node. Names are those of the kubelet and kube-proxy where they have the
//! setting.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Label;
use crate::config::Problem;
use crate::config::values::{ByteSize, PodNetwork, Span, text, texts};

/// Linux's `PID_MAX_LIMIT`. It rejects a higher `pids.max`, so no pod would start.
const PIDS_MAX: i64 = 4 << 20;

/// The settings of a real node; `docs/settings.md` has the table of defaults.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct AgentConfig {
    /// The CRI socket, as `unix:///PATH` or `/PATH`. Setting it selects a real node.
    pub container_runtime_endpoint: Option<String>,
    /// The node's addresses, at most one per family. Empty: the source address of the default route.
    #[serde(with = "texts")]
    pub node_ip: Vec<IpAddr>,
    /// Pod directories, volumes and records.
    pub root_dir: PathBuf,
    /// A tmpfs directory for state that outlives the agent but must not reach a disk.
    pub run_dir: PathBuf,
    /// The parent of the `pods` and `containers` log directories.
    pub log_dir: PathBuf,
    /// The directory of static pod manifests.
    pub pod_manifest_path: Option<PathBuf>,
    /// The cgroup below which `kubepods` is created.
    #[serde(with = "text")]
    pub cgroup_root: String,
    /// The node's pod capacity.
    #[serde(with = "text")]
    pub max_pods: u32,
    /// The most processes and threads of each pod; no limit unless positive.
    #[serde(with = "text")]
    pub pod_max_pids: i64,
    /// Resources that are not allocatable to pods, as `RESOURCE=QUANTITY`.
    #[serde(with = "texts")]
    pub system_reserved: Vec<Label>,
    /// The CPUs of the system, as IDs and ranges.
    #[serde(with = "texts")]
    pub reserved_cpus: Vec<String>,
    /// `none`, or `static` for exclusive CPUs.
    #[serde(with = "text")]
    pub cpu_manager_policy: String,
    /// The options of the static policy, as `NAME=BOOL`.
    #[serde(with = "texts")]
    pub cpu_manager_policy_options: Vec<Label>,
    /// The data directory of a master on this machine, which the node then protects from its pods.
    pub master_data_dir: Option<PathBuf>,
    /// Hard eviction thresholds, as `SIGNAL<QUANTITY` or `SIGNAL<PERCENT%`.
    #[serde(with = "texts")]
    pub eviction_hard: Vec<String>,
    /// Thresholds that evict only after a grace period.
    #[serde(with = "texts")]
    pub eviction_soft: Vec<String>,
    /// How long each signal must stay below its soft threshold.
    #[serde(with = "texts")]
    pub eviction_soft_grace_period: Vec<Label>,
    /// The cap in seconds of a pod's grace period in a soft eviction; no cap if negative.
    #[serde(with = "text")]
    pub eviction_max_pod_grace_period: i32,
    /// The amounts beyond their thresholds to which eviction restores signals.
    #[serde(with = "texts")]
    pub eviction_minimum_reclaim: Vec<Label>,
    /// How long a pressure condition outlasts its cause.
    #[serde(with = "text")]
    pub eviction_pressure_transition_period: Span,
    /// The disk usage in percent at which unused images are removed.
    #[serde(with = "text")]
    pub image_gc_high_threshold: u8,
    /// The disk usage in percent down to which they are removed.
    #[serde(with = "text")]
    pub image_gc_low_threshold: u8,
    /// A `CredentialProviderConfig`, or a directory of them.
    pub image_credential_provider_config: Option<PathBuf>,
    /// The directory of the credential providers' executables.
    pub image_credential_provider_bin_dir: Option<PathBuf>,
    /// The cap of the restart back-off.
    #[serde(with = "text")]
    pub max_container_restart_period: Span,
    /// The time that pods get to stop when the machine shuts down; 0 turns that off.
    #[serde(with = "text")]
    pub shutdown_grace_period: Span,
    /// The last part of it, which is for critical pods.
    #[serde(with = "text")]
    pub shutdown_grace_period_critical_pods: Span,
    /// Instead of those two, the time of each group of pods, as `PRIORITY=TIME`.
    #[serde(with = "texts")]
    pub shutdown_grace_period_by_pod_priority: Vec<Label>,
    /// Unsafe sysctls that pods may set; a trailing `*` matches a prefix.
    #[serde(with = "texts")]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether containers that name no seccomp profile get the runtime's default one.
    #[serde(with = "text")]
    pub seccomp_default: bool,
    /// The size at which a container log is rotated.
    #[serde(with = "text")]
    pub container_log_max_size: ByteSize,
    /// The number of log files kept per container.
    #[serde(with = "text")]
    pub container_log_max_files: u32,
    /// The address of the kubelet API.
    #[serde(with = "text")]
    pub address: IpAddr,
    /// The port of the kubelet API.
    #[serde(with = "text")]
    pub port: u16,
    /// The authorities of the kubelet API's client certificates. Default: those of the kubeconfig.
    pub client_ca_file: Option<PathBuf>,
    /// The transport of pod traffic between nodes.
    #[serde(with = "text")]
    pub pod_network: PodNetwork,
    /// The directory from which the runtime reads CNI configuration.
    pub cni_conf_dir: PathBuf,
    /// The ranges of all pod addresses. Empty: the union of the nodes' pod CIDRs.
    #[serde(with = "texts")]
    pub cluster_cidr: Vec<IpNet>,
    /// Whether the agent opens reverse tunnels to the masters.
    #[serde(with = "text")]
    pub tunnel: bool,
    /// Whether the agent adds accept rules for pods to host firewalls.
    #[serde(with = "text")]
    pub edit_host_firewall: bool,
    /// Whether the agent implements Services.
    #[serde(with = "text")]
    pub service_proxy: bool,
    /// Whether Services avoid the endpoints on nodes that do not answer probes.
    #[serde(with = "text")]
    pub dead_node_detection: bool,
    /// Whether the agent serves cluster DNS.
    #[serde(with = "text")]
    pub dns: bool,
    /// The name servers of `ClusterFirst` pods. Empty: the addresses of the Service `kube-dns`.
    #[serde(with = "texts")]
    pub cluster_dns: Vec<IpAddr>,
    /// The DNS suffix of Services.
    #[serde(with = "text")]
    pub cluster_domain: String,
    /// Name servers of single domains, as `DOMAIN=IP`; a domain may be repeated.
    #[serde(with = "texts")]
    pub dns_stub_domains: Vec<Label>,
    /// The resolver configuration of the node.
    pub resolv_conf: PathBuf,
}

impl Default for AgentConfig {
    fn default() -> Self {
        let eviction_hard = [
            "memory.available<100Mi",
            "nodefs.available<10%",
            "nodefs.inodesFree<5%",
            "imagefs.available<15%",
            "imagefs.inodesFree<5%",
        ];
        Self {
            container_runtime_endpoint: None,
            node_ip: Vec::new(),
            root_dir: "/var/lib/kubelet".into(),
            run_dir: "/run/trireme-node".into(),
            log_dir: "/var/log".into(),
            pod_manifest_path: None,
            cgroup_root: "/".into(),
            max_pods: 110,
            pod_max_pids: -1,
            system_reserved: Vec::new(),
            reserved_cpus: Vec::new(),
            cpu_manager_policy: "none".into(),
            cpu_manager_policy_options: Vec::new(),
            master_data_dir: None,
            eviction_hard: eviction_hard.map(String::from).into(),
            eviction_soft: Vec::new(),
            eviction_soft_grace_period: Vec::new(),
            eviction_max_pod_grace_period: 0,
            eviction_minimum_reclaim: Vec::new(),
            eviction_pressure_transition_period: Span::from_millis(300_000),
            image_gc_high_threshold: 85,
            image_gc_low_threshold: 80,
            image_credential_provider_config: None,
            image_credential_provider_bin_dir: None,
            max_container_restart_period: Span::from_millis(300_000),
            shutdown_grace_period: Span::from_millis(0),
            shutdown_grace_period_critical_pods: Span::from_millis(0),
            shutdown_grace_period_by_pod_priority: Vec::new(),
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            container_log_max_size: ByteSize::mib(10),
            container_log_max_files: 5,
            address: Ipv4Addr::UNSPECIFIED.into(),
            port: 10250,
            client_ca_file: None,
            pod_network: PodNetwork::Vxlan,
            cni_conf_dir: "/etc/cni/net.d".into(),
            cluster_cidr: Vec::new(),
            tunnel: true,
            edit_host_firewall: true,
            service_proxy: true,
            dead_node_detection: true,
            dns: true,
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".into(),
            dns_stub_domains: Vec::new(),
            resolv_conf: "/etc/resolv.conf".into(),
        }
    }
}

/// The path of the socket that a CRI endpoint names.
pub fn runtime_socket(endpoint: &str) -> PathBuf {
    endpoint.strip_prefix("unix://").unwrap_or(endpoint).into()
}

impl AgentConfig {
    /// The path of the CRI socket; `None` unless the node is a real one.
    pub fn runtime_socket(&self) -> Option<PathBuf> {
        let endpoint = self.container_runtime_endpoint.as_deref();
        endpoint.map(runtime_socket)
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        let ipv4_count = self.node_ip.iter().filter(|ip| ip.is_ipv4()).count();
        let absolute = "use an absolute path: the container runtime opens it too";
        let checks = [
            (
                "container-runtime-endpoint",
                self.runtime_socket().is_none_or(|path| path.is_absolute()),
                "name a Unix socket, such as unix:///run/containerd/containerd.sock",
            ),
            (
                "node-ip",
                ipv4_count <= 1 && self.node_ip.len() - ipv4_count <= 1,
                "give at most one IPv4 and one IPv6 address",
            ),
            ("root-dir", self.root_dir.is_absolute(), absolute),
            ("run-dir", self.run_dir.is_absolute(), absolute),
            ("log-dir", self.log_dir.is_absolute(), absolute),
            (
                "master-data-dir",
                self.master_data_dir.iter().all(|dir| dir.is_absolute()),
                "use an absolute path",
            ),
            (
                "cgroup-root",
                self.cgroup_root.starts_with('/'),
                "use a cgroup path that starts with /",
            ),
            (
                "pod-max-pids",
                self.pod_max_pids <= PIDS_MAX,
                "use at most 4194304, or -1 for no limit",
            ),
            (
                "cpu-manager-policy",
                matches!(self.cpu_manager_policy.as_str(), "none" | "static"),
                "use none or static",
            ),
            (
                "cpu-manager-policy-options",
                self.cpu_manager_policy_options.is_empty() || self.cpu_manager_policy != "none",
                "they need cpu-manager-policy static",
            ),
            (
                "image-gc-high-threshold",
                self.image_gc_high_threshold <= 100,
                "use a percentage from 0 to 100",
            ),
            (
                "image-gc-low-threshold",
                self.image_gc_low_threshold < self.image_gc_high_threshold,
                "use less than image-gc-high-threshold",
            ),
            (
                "max-container-restart-period",
                self.max_container_restart_period >= Span::from_millis(1_000),
                "use 1s or more",
            ),
            (
                "shutdown-grace-period",
                self.shutdown_grace_period.0.is_zero()
                    || self.shutdown_grace_period >= Span::from_millis(1_000),
                "use 0, or 1s or more",
            ),
            (
                "shutdown-grace-period-critical-pods",
                self.shutdown_grace_period_critical_pods <= self.shutdown_grace_period,
                "use at most shutdown-grace-period, of which it is a part",
            ),
            (
                "shutdown-grace-period-by-pod-priority",
                self.shutdown_grace_period_by_pod_priority.is_empty()
                    || self.shutdown_grace_period.0.is_zero(),
                "set either this or shutdown-grace-period",
            ),
            (
                "container-log-max-size",
                self.container_log_max_size.0 > 0,
                "use more than 0",
            ),
            (
                "container-log-max-files",
                self.container_log_max_files >= 2,
                "use 2 or more: rotation keeps the previous file",
            ),
            ("port", self.port > 0, "use a port from 1 to 65535"),
        ];
        let failed = checks.into_iter().filter(|(_, holds, _)| !holds);
        let problem = |(key, _, message): (_, _, &str)| Problem {
            key,
            message: message.into(),
        };
        failed.map(problem).collect()
    }
}
