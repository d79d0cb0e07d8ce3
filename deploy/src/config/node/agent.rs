//! The settings of a real node. Names are those of the kubelet and kube-proxy where they have the
//! setting.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;

use super::Label;
use crate::config::Problem;
use crate::config::declare::settings;
use crate::config::upstream::failed_checks;
use crate::config::upstream::tls::{self, CipherSuite, TlsVersion};
use crate::config::values::{ByteSize, PodNetwork, Span};

/// Linux's `PID_MAX_LIMIT`. It rejects a higher `pids.max`, so no pod would start.
const PIDS_MAX: i64 = 4 << 20;

settings! {
    /// The settings of a real node.
    pub struct AgentConfig;

    section "Real node" {
        /// The CRI socket, such as `unix:///run/containerd/containerd.sock`. It selects a real node.
        pub container_runtime_endpoint: Option<String>, value_name: "SOCKET";
        /// The time limit of calls to the runtime, except pulls and streams; 0 means the default.
        pub runtime_request_timeout: Span = "2m", unit: Millis(1_000, "2m");
        /// The node's addresses, at most one per family. The default
        /// [follows the machine](../workloads/networking.md#the-nodes-addresses).
        pub node_ip: Vec<IpAddr>, shown_default: "the source address of the default route";
        /// `external` leaves the Node's initialization and [addresses](../workloads/networking.md#the-nodes-addresses)
        /// to a cloud controller.
        pub cloud_provider: String, value_name: "PROVIDER";
        /// The Node's `providerID` at registration.
        pub provider_id: String, value_name: "ID";
        /// Pod directories, volumes and records.
        pub root_dir: PathBuf = "/var/lib/kubelet", value_name: "DIR";
        /// A tmpfs directory for cached Secrets, ConfigMaps, tokens and DNS data.
        pub run_dir: PathBuf = "/run/trireme-node", value_name: "DIR";
        /// The parent of the `pods` and `containers` log directories.
        pub log_dir: PathBuf = "/var/log", value_name: "DIR";
        /// The directory of static pod manifests.
        pub pod_manifest_path: Option<PathBuf>, value_name: "DIR";
        /// The cgroup below which `kubepods` is created.
        pub cgroup_root: String = "/", value_name: "CGROUP";
        /// The node's pod capacity.
        pub max_pods: u32 = 110;
        /// Lowers `max-pods` to this many for each CPU; 0 turns that off.
        pub pods_per_core: u32 = 0;
        /// The most processes and threads of [each pod](../workloads/node-resources.md#cgroups), up to 4194304; no
        /// limit if 0 or negative.
        pub pod_max_pids: Option<i64>,
            shown_default: "on nodes from `init` and `join`, half of the machine's PIDs; elsewhere no limit";
        /// Resources that are not allocatable to pods: `cpu=500m,memory=1Gi`.
        pub system_reserved: Vec<Label>, value_name: "RESOURCE=QUANTITY,...", unit: Quantities;
        /// Resources for the agent and the runtime, which are added to `system-reserved`.
        pub kube_reserved: Vec<Label>, value_name: "RESOURCE=QUANTITY,...", unit: Quantities;
        /// Whether CPU limits are enforced. A change applies to a container from its next start.
        pub cpu_cfs_quota: bool = true;
        /// On cgroup v2, an OOM kill ends one process instead of the whole container, as it always does on v1.
        pub single_process_oom_kill: bool = false;
        /// The IDs of the system's CPUs: `0-1,8`. Their number replaces `cpu` in `system-reserved` and `kube-reserved`.
        pub reserved_cpus: Vec<String>, value_name: "ID,...";
        /// `none`, or `static`, which gives Guaranteed containers with whole CPUs
        /// [exclusive CPUs](../workloads/node-resources.md#exclusive-cpus).
        pub cpu_manager_policy: String = "none", value_name: "POLICY";
        /// Options of the static policy, as `NAME=true`: `full-pcpus-only`, `strict-cpu-reservation`,
        /// `prefer-align-cpus-by-uncorecache`.
        pub cpu_manager_policy_options: Vec<Label>, value_name: "NAME=BOOL,...";
        /// The `data-dir` of a master on this machine, which the node then
        /// [protects](../workloads/node-resources.md#on-a-master), with defaults for `system-reserved`. `--node` sets
        /// it.
        pub master_data_dir: Option<PathBuf>, value_name: "DIR";
        /// Eviction thresholds; `pid.available` is a signal too. A value replaces the whole default.
        pub eviction_hard: Vec<String> = "memory.available<100Mi, nodefs.available<10%, nodefs.inodesFree<5%, \
            imagefs.available<15%, imagefs.inodesFree<5%",
            value_name: "SIGNAL<AMOUNT,...", unit: Quantities;
        /// [Soft thresholds](../workloads/node-resources.md#soft-thresholds), which evict only after a grace period:
        /// `memory.available<1Gi`.
        pub eviction_soft: Vec<String>, value_name: "SIGNAL<AMOUNT,...", unit: Quantities;
        /// How long each soft threshold must be crossed: `memory.available=1m30s`.
        pub eviction_soft_grace_period: Vec<Label>, value_name: "SIGNAL=TIME,...";
        /// The cap in seconds of a pod's grace period in a soft eviction; no cap if negative.
        pub eviction_max_pod_grace_period: i32 = 0, value_name: "SECONDS";
        /// The amounts beyond their thresholds to which eviction restores signals: `nodefs.available=1Gi`.
        pub eviction_minimum_reclaim: Vec<Label>, value_name: "SIGNAL=AMOUNT,...", unit: Quantities;
        /// How long a pressure condition outlasts its cause.
        pub eviction_pressure_transition_period: Span = "5m", unit: Millis(1_000, "1m");
        /// Whether images are pulled one at a time.
        pub serialize_image_pulls: bool = false;
        /// The most [pulls](../workloads/nodes.md#images) at a time. The bounds per namespace and registry apply too.
        pub max_parallel_image_pulls: Option<u16>, shown_default: "`12`";
        /// The most images in the Node's status; all if -1.
        pub node_status_max_images: i32 = 50;
        /// The disk usage in percent at which unused images are removed.
        pub image_gc_high_threshold: u8 = 85, value_name: "PERCENT";
        /// The disk usage in percent down to which they are removed.
        pub image_gc_low_threshold: u8 = 80, value_name: "PERCENT";
        /// The time after its arrival during which an image is not removed, even under disk pressure.
        pub minimum_image_ttl_duration: Span = "2m", unit: Millis(1_000, "2m");
        /// The time after which an unused image is removed whatever the disk usage; 0 turns that off. It counts from the
        /// agent's start at the earliest.
        pub image_maximum_gc_age: Span = 0, unit: Millis(1_000, "7d");
        /// The configuration file or directory of the
        /// [credential providers](../workloads/nodes.md#credential-providers).
        pub image_credential_provider_config: Option<PathBuf>, value_name: "PATH";
        /// The directory of the credential providers' executables.
        pub image_credential_provider_bin_dir: Option<PathBuf>, value_name: "DIR";
        /// The cap of the container restart back-off.
        pub max_container_restart_period: Span = "5m", unit: Millis(1_000, "1m");
        /// The time that pods get to stop when [the machine shuts down](../workloads/nodes.md#graceful-node-shutdown);
        /// 0 turns that off.
        pub shutdown_grace_period: Span = 0, unit: Millis(1_000, "30s");
        /// The last part of `shutdown-grace-period`, which is for critical pods.
        pub shutdown_grace_period_critical_pods: Span = 0, unit: Millis(1_000, "30s");
        /// Instead of those two, the time of each group of pods, by its lowest priority: `0=60s,100000=20s`.
        pub shutdown_grace_period_by_pod_priority: Vec<Label>, value_name: "PRIORITY=TIME,...";
        /// Unsafe sysctls that pods may set; a trailing `*` matches a prefix.
        pub allowed_unsafe_sysctls: Vec<String>;
        /// The agent does not start if [kernel settings](../setup/hosts.md#what-the-agent-changes) differ from the
        /// kubelet's, instead of changing them.
        pub protect_kernel_defaults: bool = false;
        /// Containers for which neither they nor their pod name a seccomp profile get `RuntimeDefault` instead of
        /// `Unconfined`, from their next start. Privileged containers stay unconfined.
        pub seccomp_default: bool = false;
        /// The size at which a container log is rotated.
        pub container_log_max_size: ByteSize = "10MiB", unit: Bytes(8 << 10, "10MiB");
        /// The number of log files kept per container.
        pub container_log_max_files: u32 = 5;
        /// The address of the [kubelet API](kubelet-api.md).
        pub address: IpAddr = "0.0.0.0";
        /// The port of the kubelet API.
        pub port: u16 = 10250, value_name: "PORT";
        /// The oldest TLS version of the kubelet API: `VersionTLS12` or `VersionTLS13`.
        pub tls_min_version: Option<TlsVersion>, shown_default: "`VersionTLS12`";
        /// Its TLS 1.2 cipher suites, by Go's names. Only those with `ECDHE_ECDSA` and GCM or ChaCha20 are ever offered.
        pub tls_cipher_suites: Vec<CipherSuite>, shown_default: "all";
        /// The address of the unauthenticated `/healthz`.
        pub healthz_bind_address: IpAddr = "127.0.0.1";
        /// Its port; 0 turns it off.
        pub healthz_port: u16 = 10248, value_name: "PORT";
        /// The CA of the kubelet API's client certificates.
        pub client_ca_file: Option<PathBuf>, shown_default: "the kubeconfig's CA";
    },
    section "Network of a real node" {
        /// The transport between nodes: `vxlan`, `direct`, or `none` for another CNI plugin.
        pub pod_network: PodNetwork = "vxlan";
        /// The directory from which the runtime reads CNI configuration.
        pub cni_conf_dir: PathBuf = "/etc/cni/net.d", value_name: "DIR";
        /// The ranges of all pod addresses.
        pub cluster_cidr: Vec<IpNet>, shown_default: "the nodes' pod CIDRs";
        /// Whether the node opens [tunnels](../workloads/networking.md#from-masters-to-nodes-and-pods) to the masters.
        /// Without them, masters need routes to the node and its pods.
        pub tunnel: bool = true;
        /// Whether the node adds accept rules for pods to [host firewalls](../workloads/networking.md#host-firewalls).
        pub edit_host_firewall: bool = true;
        /// Whether the node implements Services.
        pub service_proxy: bool = true;
        /// The ranges of the addresses that serve node ports, or `primary` for the Node's. A family without any is not
        /// restricted.
        pub nodeport_addresses: Vec<String>, value_name: "CIDR,...", shown_default: "all";
        /// The conntrack table grows to this many entries for each CPU, up to 1048576; 0 leaves its size alone.
        pub conntrack_max_per_core: u32 = 32768;
        /// The least size to which it grows, which may exceed that cap.
        pub conntrack_min: u32 = 131072;
        /// How long an idle TCP connection is tracked; 0 leaves the kernel's value.
        pub conntrack_tcp_timeout_established: Span = "24h", unit: Millis(60_000, "24h");
        /// How long a TCP connection in `CLOSE_WAIT` is tracked; 0 leaves the kernel's value.
        pub conntrack_tcp_timeout_close_wait: Span = "1h", unit: Millis(1_000, "1h");
        /// How long an unanswered UDP flow is tracked; 0 leaves the kernel's value.
        pub conntrack_udp_timeout: Span = 0, unit: Millis(1_000, "30s");
        /// How long an idle UDP stream is tracked; 0 leaves the kernel's value.
        pub conntrack_udp_timeout_stream: Span = 0, unit: Millis(1_000, "2m");
        /// Whether the node keeps Service traffic away from [dead nodes](../workloads/networking.md#dead-nodes), and
        /// resets connections to a silent master.
        pub dead_node_detection: bool = true;
        /// Whether the node serves cluster DNS.
        pub dns: bool = true;
        /// The name servers of `ClusterFirst` pods.
        pub cluster_dns: Vec<IpAddr>, shown_default: "the addresses of the Service `kube-dns`";
        /// The DNS suffix of Services.
        pub cluster_domain: String = "cluster.local", value_name: "DOMAIN";
        /// Name servers of single domains: `corp.example=10.0.0.2,corp.example=10.0.0.3`. For all nodes, use the
        /// [ConfigMap](../workloads/networking.md#stub-domains-hosts-and-aliases).
        pub dns_stub_domains: Vec<Label>, value_name: "DOMAIN=IP,...";
        /// The node's resolver configuration; none if empty.
        pub resolv_conf: PathBuf = "/etc/resolv.conf";
    },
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

    /// Whether the kubelet API rejects TLS 1.2.
    pub fn requires_tls13(&self) -> bool {
        self.tls_min_version == Some(TlsVersion::Tls13)
    }

    /// The values that are accepted but have no effect.
    pub fn notices(&self) -> Vec<String> {
        tls::notices(self.tls_min_version, &self.tls_cipher_suites)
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
                self.pod_max_pids.is_none_or(|limit| limit <= PIDS_MAX),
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
                "image-maximum-gc-age",
                self.image_maximum_gc_age.0.is_zero()
                    || self.image_maximum_gc_age > self.minimum_image_ttl_duration,
                "use 0, or more than minimum-image-ttl-duration",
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
            (
                "cloud-provider",
                matches!(self.cloud_provider.as_str(), "" | "external"),
                "use external, and run the cloud's controller manager",
            ),
            (
                "max-parallel-image-pulls",
                self.max_parallel_image_pulls != Some(0),
                "use 1 or more",
            ),
            (
                "serialize-image-pulls",
                !self.serialize_image_pulls || self.max_parallel_image_pulls.unwrap_or(1) <= 1,
                "set either this or max-parallel-image-pulls",
            ),
            (
                "node-status-max-images",
                self.node_status_max_images >= -1,
                "use 0 or more, or -1 for all",
            ),
            ("port", self.port > 0, "use a port from 1 to 65535"),
            (
                "healthz-port",
                self.healthz_port != self.port,
                "use 0, or another port than the kubelet API's",
            ),
        ];
        failed_checks(checks)
    }
}
