//! The settings of a real node. Names and defaults are the kubelet's and kube-proxy's where they
//! have the setting; `docs/reference/settings.md` has the table.

mod cpu_set;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Taint;
use tokio::sync::watch;

pub use self::cpu_set::{CpuSet, InvalidCpuSet};

/// The resources that `system_reserved` may name.
pub const RESERVABLE: [&str; 4] = ["cpu", "memory", "ephemeral-storage", "pid"];

/// The priority of `system-cluster-critical`.
pub const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// The default of [`Config::max_parallel_pulls`].
pub const DEFAULT_PULL_SLOTS: u32 = 12;
/// The default of [`Config::max_restart_backoff`].
pub const DEFAULT_MAX_BACKOFF: Duration = Duration::from_secs(300);

/// The transport of pod traffic between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodNetwork {
    /// Encapsulated in VXLAN.
    Vxlan,
    /// Direct routes; nodes must share a layer 2 network.
    Direct,
    /// Left to another CNI plugin.
    None,
}

/// The addresses of the machine that serve node ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodePortAddresses {
    /// The node's own.
    Primary,
    /// Those in these ranges.
    Within(Vec<IpNet>),
}

/// The size and timeouts of connection tracking. A timeout under a second leaves the kernel's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conntrack {
    /// Entries for each CPU; 0 leaves the size alone.
    pub max_per_core: u32,
    /// The least number of entries.
    pub min: u32,
    /// The timeout of established TCP connections.
    pub tcp_established: Duration,
    /// The timeout in `CLOSE_WAIT`.
    pub tcp_close_wait: Duration,
    /// The timeout of unanswered UDP flows.
    pub udp: Duration,
    /// The timeout of UDP streams.
    pub udp_stream: Duration,
}

/// The options of the static CPU policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StaticCpuOptions {
    /// Exclusive CPUs are whole physical cores.
    pub full_cores_only: bool,
    /// The shared pool excludes the reserved CPUs.
    pub strict_reservation: bool,
    /// A container's CPUs share a last-level cache where possible.
    pub align_by_cache: bool,
}

impl StaticCpuOptions {
    /// The options with their names in `cpu-manager-policy-options`.
    pub fn by_name(&mut self) -> [(&'static str, &mut bool); 3] {
        [
            ("full-pcpus-only", &mut self.full_cores_only),
            ("strict-cpu-reservation", &mut self.strict_reservation),
            ("prefer-align-cpus-by-uncorecache", &mut self.align_by_cache),
        ]
    }
}

/// The files of the image credential providers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CredentialProviderPaths {
    /// A `CredentialProviderConfig`, or a directory of them.
    pub config: PathBuf,
    /// The directory of the executables.
    pub bin_dir: PathBuf,
}

/// The cluster's keys, as far as a node follows their rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterKeys {
    /// PEM authorities of the kubelet API's client certificates.
    pub client_ca: Vec<u8>,
    /// Names the keys that sign certificates and tokens; empty before the first rotation. When it
    /// changes, the serving certificate and the pods' tokens are renewed.
    pub generation: String,
}

/// Passes rotated keys to a running agent. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct KeyUpdates(watch::Sender<Option<ClusterKeys>>);

impl KeyUpdates {
    /// Makes these the current keys.
    pub fn set(&self, keys: ClusterKeys) {
        self.0.send_if_modified(|current| {
            let is_new = current.as_ref() != Some(&keys);
            *current = Some(keys);
            is_new
        });
    }

    /// Completes at the first change after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        let (sender, mut receiver) = (self.0.clone(), self.0.subscribe());
        async move {
            // It cannot fail while a sender exists.
            _ = receiver.changed().await;
            drop(sender);
        }
    }
}

impl PartialEq for KeyUpdates {
    fn eq(&self, other: &Self) -> bool {
        let own = self.0.borrow().clone();
        own == *other.0.borrow()
    }
}

/// The settings of a real node.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// The name of the Node.
    pub name: String,
    /// The node's addresses, at most one per family, the primary first. Empty: the source address
    /// of the default route.
    pub node_ips: Vec<IpAddr>,
    /// Whether a cloud controller initializes the Node.
    pub external_cloud: bool,
    /// The provider ID at registration.
    pub provider_id: Option<String>,
    /// Additional labels of the Node.
    pub labels: BTreeMap<String, String>,
    /// Taints at registration.
    pub taints: Vec<Taint>,
    /// The interval of status reports when nothing changes.
    pub report_interval: Duration,
    /// The duration of the node's Lease, which is renewed four times as often.
    pub lease_duration: Duration,

    /// The CRI socket.
    pub runtime_socket: PathBuf,
    /// The time limit of ordinary CRI calls.
    pub runtime_timeout: Duration,
    /// Pod directories, volumes and records.
    pub root_dir: PathBuf,
    /// A tmpfs directory for state that must outlive the agent but never reach a disk.
    pub run_dir: PathBuf,
    /// The parent of the `pods` and `containers` log directories.
    pub log_dir: PathBuf,
    /// The directory of static pod manifests.
    pub static_pod_dir: Option<PathBuf>,
    /// The cgroup below which `kubepods` is created.
    pub cgroup_root: String,
    /// The node's pod capacity.
    pub max_pods: u32,
    /// The cap of `max_pods` for each CPU; none if 0.
    pub pods_per_core: u32,
    /// The most processes and threads of each pod.
    pub pod_max_pids: Option<i64>,
    /// Quantities by resource that are not allocatable to pods.
    pub system_reserved: BTreeMap<String, String>,
    /// Quantities that are added to `system_reserved`.
    pub kube_reserved: BTreeMap<String, String>,
    /// Whether CPU limits are enforced.
    pub cpu_cfs_quota: bool,
    /// Whether an OOM kill on cgroup v2 spares the container's other processes.
    pub single_process_oom_kill: bool,
    /// The CPUs of the system. Their number replaces the reserved CPU quantities.
    pub reserved_cpus: CpuSet,
    /// Selects the static CPU policy.
    pub static_cpus: Option<StaticCpuOptions>,
    /// The data directory of a master on this machine, which is then protected from the pods.
    pub master_data_dir: Option<PathBuf>,
    /// Hard eviction thresholds by signal, as quantities or percentages.
    pub eviction_hard: BTreeMap<String, String>,
    /// Soft eviction thresholds, in the same form.
    pub eviction_soft: BTreeMap<String, String>,
    /// How long each signal must stay below its soft threshold.
    pub eviction_soft_grace_periods: BTreeMap<String, Duration>,
    /// The cap of a pod's grace period in a soft eviction; none if negative.
    pub eviction_max_pod_grace_seconds: i32,
    /// The amounts beyond their thresholds to which eviction restores signals.
    pub eviction_minimum_reclaim: BTreeMap<String, String>,
    /// How long a pressure condition outlasts its cause.
    pub eviction_transition_period: Duration,
    /// The most image pulls at a time; at least 1.
    pub max_parallel_pulls: u32,
    /// The most images in the Node's status.
    pub status_max_images: Option<usize>,
    /// The disk usage in percent at which unused images are removed.
    pub image_gc_high_percent: u8,
    /// The disk usage in percent down to which they are removed.
    pub image_gc_low_percent: u8,
    /// The time after its arrival during which an image stays.
    pub image_min_age: Duration,
    /// The time after which an unused image is removed whatever the disk usage.
    pub image_max_age: Option<Duration>,
    /// The image credential providers.
    pub credential_providers: Option<CredentialProviderPaths>,
    /// The cap of the restart back-off.
    pub max_restart_backoff: Duration,
    /// The time that pods get at the machine's shutdown, by the lowest priority of their group.
    /// Empty: the shutdown is not delayed.
    pub shutdown_grace_periods: BTreeMap<i32, Duration>,
    /// Unsafe sysctls that pods may set; a trailing `*` matches a prefix.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether global kernel settings are only verified, and never written.
    pub protect_kernel_defaults: bool,
    /// Whether containers that name no seccomp profile get the runtime's default one.
    pub seccomp_default: bool,
    /// The size at which a container log is rotated.
    pub log_max_bytes: u64,
    /// The number of log files kept per container.
    pub log_max_files: u32,

    /// The address of the kubelet API.
    pub address: IpAddr,
    /// The port of the kubelet API.
    pub port: u16,
    /// Whether the kubelet API rejects TLS 1.2.
    pub requires_tls13: bool,
    /// Its TLS 1.2 cipher suites, by IANA name; empty allows all.
    pub cipher_suites: Vec<String>,
    /// The listener of the unauthenticated `/healthz`; none if its port is 0.
    pub healthz: SocketAddr,
    /// PEM authorities of the kubelet API's client certificates.
    pub client_ca: Vec<u8>,
    /// Replaces `client_ca` when the cluster's keys are rotated.
    pub key_updates: KeyUpdates,
    /// The release of this program, for the Node.
    pub release: &'static str,

    /// The pod network.
    pub pod_network: PodNetwork,
    /// The directory from which the runtime reads CNI configuration.
    pub cni_conf_dir: PathBuf,
    /// The ranges of all pod addresses. Empty: the union of the nodes' pod CIDRs.
    pub cluster_cidrs: Vec<IpNet>,
    /// Whether the agent opens reverse tunnels to the masters.
    pub tunnel: bool,
    /// Whether the agent adds accept rules for pods to host firewalls.
    pub edit_host_firewall: bool,
    /// Whether the agent implements Services.
    pub service_proxy: bool,
    /// The addresses of node ports and health check node ports.
    pub node_port_addresses: NodePortAddresses,
    /// Applied by the service proxy.
    pub conntrack: Conntrack,
    /// Whether Services avoid the endpoints on nodes that do not answer probes.
    pub dead_node_detection: bool,
    /// Whether the agent serves cluster DNS.
    pub dns: bool,
    /// The name servers of `ClusterFirst` pods. Empty: the addresses of the Service `kube-dns`.
    pub cluster_dns: Vec<IpAddr>,
    /// The DNS suffix of Services.
    pub cluster_domain: String,
    /// Name servers by domain, consulted instead of those of `resolv_conf`.
    pub dns_stub_domains: BTreeMap<String, Vec<IpAddr>>,
    /// The resolver configuration of the node.
    pub resolv_conf: PathBuf,
}

impl Config {
    /// The current keys.
    pub fn keys(&self) -> ClusterKeys {
        let updated = self.key_updates.0.borrow().clone();
        updated.unwrap_or_else(|| ClusterKeys {
            client_ca: self.client_ca.clone(),
            generation: String::new(),
        })
    }

    /// The defaults for a node of this name.
    pub fn new(name: &str) -> Self {
        let eviction_hard = [
            ("memory.available", "100Mi"),
            ("nodefs.available", "10%"),
            ("nodefs.inodesFree", "5%"),
            ("imagefs.available", "15%"),
            ("imagefs.inodesFree", "5%"),
        ];
        Self {
            name: name.into(),
            node_ips: Vec::new(),
            external_cloud: false,
            provider_id: None,
            labels: BTreeMap::new(),
            taints: Vec::new(),
            report_interval: Duration::from_secs(300),
            lease_duration: Duration::from_secs(40),
            runtime_socket: "/run/containerd/containerd.sock".into(),
            runtime_timeout: Duration::from_secs(120),
            root_dir: "/var/lib/kubelet".into(),
            run_dir: "/run/trireme-node".into(),
            log_dir: "/var/log".into(),
            static_pod_dir: None,
            cgroup_root: "/".into(),
            max_pods: 110,
            pods_per_core: 0,
            pod_max_pids: None,
            system_reserved: BTreeMap::new(),
            kube_reserved: BTreeMap::new(),
            cpu_cfs_quota: true,
            single_process_oom_kill: false,
            reserved_cpus: CpuSet::default(),
            static_cpus: None,
            master_data_dir: None,
            eviction_hard: eviction_hard.map(|(k, v)| (k.into(), v.into())).into(),
            eviction_soft: BTreeMap::new(),
            eviction_soft_grace_periods: BTreeMap::new(),
            eviction_max_pod_grace_seconds: 0,
            eviction_minimum_reclaim: BTreeMap::new(),
            eviction_transition_period: Duration::from_secs(300),
            max_parallel_pulls: DEFAULT_PULL_SLOTS,
            status_max_images: Some(50),
            image_gc_high_percent: 85,
            image_gc_low_percent: 80,
            image_min_age: Duration::from_secs(120),
            image_max_age: None,
            credential_providers: None,
            max_restart_backoff: DEFAULT_MAX_BACKOFF,
            shutdown_grace_periods: BTreeMap::new(),
            allowed_unsafe_sysctls: Vec::new(),
            protect_kernel_defaults: false,
            seccomp_default: false,
            log_max_bytes: 10 << 20,
            log_max_files: 5,
            address: Ipv4Addr::UNSPECIFIED.into(),
            port: 10250,
            requires_tls13: false,
            cipher_suites: Vec::new(),
            healthz: (Ipv4Addr::LOCALHOST, 10248).into(),
            client_ca: Vec::new(),
            key_updates: KeyUpdates::default(),
            release: env!("CARGO_PKG_VERSION"),
            pod_network: PodNetwork::Vxlan,
            cni_conf_dir: "/etc/cni/net.d".into(),
            cluster_cidrs: Vec::new(),
            tunnel: true,
            edit_host_firewall: true,
            service_proxy: true,
            node_port_addresses: NodePortAddresses::Within(Vec::new()),
            conntrack: Conntrack {
                max_per_core: 32_768,
                min: 131_072,
                tcp_established: Duration::from_secs(86_400),
                tcp_close_wait: Duration::from_secs(3_600),
                udp: Duration::ZERO,
                udp_stream: Duration::ZERO,
            },
            dead_node_detection: true,
            dns: true,
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".into(),
            dns_stub_domains: BTreeMap::new(),
            resolv_conf: "/etc/resolv.conf".into(),
        }
    }
}
