//! The flags of `trireme node`.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::control_plane::ProcessFlags;
use super::store::given;

/// `trireme node`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme node --kubeconfig node.kubeconfig --container-runtime-endpoint unix:///run/containerd/containerd.sock
  trireme node --hollow 3 --kubeconfig ~/.local/state/trireme/dev/kubeconfig
  trireme node --hollow 5000 --kubeconfig k --pod-start-after 500ms --pod-stop-after 1s
  trireme node --config /etc/trireme/node.yaml
  trireme node --announce-as $(hostname) --kubeconfig /etc/kubernetes/kubelet.conf")]
pub(crate) struct NodeArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    process: ProcessFlags,
    #[command(flatten)]
    own: NodeFlags,
    #[command(flatten)]
    agent: AgentFlags,
    #[command(flatten)]
    hollow: HollowFlags,
}

impl NodeArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        let kinds = [given(&self.agent), given(&self.hollow)].concat();
        [given(&self.process), given(&self.own), kinds].concat()
    }
}

/// The flags of both kinds of node. Values are text: the configuration parses and validates them.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct NodeFlags {
    /// The name of the node that the kubeconfig authenticates; without --container-runtime-endpoint
    /// it is a hollow node [default for a real node: the host name]
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    hostname_override: Option<String>,
    /// The node for which to announce load balancer addresses on this machine's networks; empty for
    /// none [default: the node's name]
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    announce_as: Option<String>,
    /// Further servers that no Service, host port or pod range may hide from this machine, such as
    /// the etcd-servers of an API server on it
    #[arg(long, value_name = "URL,...", help_heading = "Node")]
    protected_urls: Vec<String>,
    /// Additional labels of the Node
    #[arg(long, value_name = "KEY=VALUE,...", help_heading = "Node")]
    node_labels: Vec<String>,
    /// The label topology.kubernetes.io/region of the Node [default: none]
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    region: Option<String>,
    /// The label topology.kubernetes.io/zone of the Node [default: none]
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    zone: Option<String>,
    /// Taints at registration
    #[arg(long, value_name = "KEY=VALUE:EFFECT,...", help_heading = "Node")]
    register_with_taints: Vec<String>,
    /// The interval of status reports when nothing changes [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = "Node")]
    node_status_report_frequency: Option<String>,
    /// The duration of the node's Lease [default: 40s]
    #[arg(long, value_name = "TIME", help_heading = "Node")]
    node_lease_duration: Option<String>,
}

/// The flags of a real node.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct AgentFlags {
    /// The CRI socket, such as unix:///run/containerd/containerd.sock; selects a real node
    #[arg(long, value_name = "SOCKET", help_heading = "Real node")]
    container_runtime_endpoint: Option<String>,
    /// The node's addresses, at most one per family [default: the source address of the default route]
    #[arg(long, value_name = "IP,...", help_heading = "Real node")]
    node_ip: Vec<String>,
    /// Pod directories, volumes and records [default: /var/lib/kubelet]
    #[arg(long, value_name = "DIR", help_heading = "Real node")]
    root_dir: Option<String>,
    /// A tmpfs directory for cached Secrets, ConfigMaps and tokens [default: /run/trireme-node]
    #[arg(long, value_name = "DIR", help_heading = "Real node")]
    run_dir: Option<String>,
    /// The parent of the pods and containers log directories [default: /var/log]
    #[arg(long, value_name = "DIR", help_heading = "Real node")]
    log_dir: Option<String>,
    /// The directory of static pod manifests [default: none]
    #[arg(long, value_name = "DIR", help_heading = "Real node")]
    pod_manifest_path: Option<String>,
    /// The cgroup below which kubepods is created [default: /]
    #[arg(long, value_name = "CGROUP", help_heading = "Real node")]
    cgroup_root: Option<String>,
    /// The node's pod capacity [default: 110]
    #[arg(long, value_name = "N", help_heading = "Real node")]
    max_pods: Option<String>,
    /// The most processes and threads of each pod; -1 for no limit [default: -1]
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        help_heading = "Real node"
    )]
    pod_max_pids: Option<String>,
    /// Resources that are not allocatable to pods [default: none]
    #[arg(long, value_name = "RESOURCE=QUANTITY,...", help_heading = "Real node")]
    system_reserved: Vec<String>,
    /// The CPUs of the system, such as 0-1,8; they replace cpu in system-reserved [default: none]
    #[arg(long, value_name = "ID,...", help_heading = "Real node")]
    reserved_cpus: Vec<String>,
    /// none, or static: Guaranteed containers with whole CPUs get their own [default: none]
    #[arg(long, value_name = "POLICY", help_heading = "Real node")]
    cpu_manager_policy: Option<String>,
    /// Options of the static policy: full-pcpus-only, strict-cpu-reservation,
    /// prefer-align-cpus-by-uncorecache [default: none]
    #[arg(long, value_name = "NAME=BOOL,...", help_heading = "Real node")]
    cpu_manager_policy_options: Vec<String>,
    /// The data directory of a master on this machine, which the node then protects from its pods [default: none]
    #[arg(long, value_name = "DIR", help_heading = "Real node")]
    master_data_dir: Option<String>,
    /// Eviction thresholds; they replace all defaults [default: memory.available<100Mi,
    /// nodefs.available<10%, nodefs.inodesFree<5%, imagefs.available<15%, imagefs.inodesFree<5%]
    #[arg(long, value_name = "SIGNAL<AMOUNT,...", help_heading = "Real node")]
    eviction_hard: Vec<String>,
    /// Thresholds that evict only after a grace period [default: none]
    #[arg(long, value_name = "SIGNAL<AMOUNT,...", help_heading = "Real node")]
    eviction_soft: Vec<String>,
    /// How long each signal must stay below its soft threshold [default: none]
    #[arg(long, value_name = "SIGNAL=TIME,...", help_heading = "Real node")]
    eviction_soft_grace_period: Vec<String>,
    /// The cap in seconds of a pod's grace period in a soft eviction; no cap if negative [default: 0]
    #[arg(
        long,
        value_name = "SECONDS",
        allow_negative_numbers = true,
        help_heading = "Real node"
    )]
    eviction_max_pod_grace_period: Option<String>,
    /// The amounts beyond their thresholds to which eviction restores signals [default: none]
    #[arg(long, value_name = "SIGNAL=AMOUNT,...", help_heading = "Real node")]
    eviction_minimum_reclaim: Vec<String>,
    /// How long a pressure condition outlasts its cause [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = "Real node")]
    eviction_pressure_transition_period: Option<String>,
    /// The disk usage at which unused images are removed [default: 85]
    #[arg(long, value_name = "PERCENT", help_heading = "Real node")]
    image_gc_high_threshold: Option<String>,
    /// The disk usage down to which they are removed [default: 80]
    #[arg(long, value_name = "PERCENT", help_heading = "Real node")]
    image_gc_low_threshold: Option<String>,
    /// A CredentialProviderConfig, or a directory of them [default: none]
    #[arg(long, value_name = "PATH", help_heading = "Real node")]
    image_credential_provider_config: Option<String>,
    /// The directory of the credential providers' executables [default: none]
    #[arg(long, value_name = "DIR", help_heading = "Real node")]
    image_credential_provider_bin_dir: Option<String>,
    /// The cap of the container restart back-off [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = "Real node")]
    max_container_restart_period: Option<String>,
    /// The time that pods get to stop when the machine shuts down; 0 turns that off [default: 0]
    #[arg(long, value_name = "TIME", help_heading = "Real node")]
    shutdown_grace_period: Option<String>,
    /// The last part of it, which is for critical pods [default: 0]
    #[arg(long, value_name = "TIME", help_heading = "Real node")]
    shutdown_grace_period_critical_pods: Option<String>,
    /// Instead of those two, the time of each group of pods, by its lowest priority [default: none]
    #[arg(long, value_name = "PRIORITY=TIME,...", help_heading = "Real node")]
    shutdown_grace_period_by_pod_priority: Vec<String>,
    /// Unsafe sysctls that pods may set; a trailing * matches a prefix [default: none]
    #[arg(long, value_name = "NAME,...", help_heading = "Real node")]
    allowed_unsafe_sysctls: Vec<String>,
    /// Give containers that name no seccomp profile the runtime's default one [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Real node")]
    seccomp_default: Option<String>,
    /// The size at which a container log is rotated [default: 10MiB]
    #[arg(long, value_name = "SIZE", help_heading = "Real node")]
    container_log_max_size: Option<String>,
    /// The number of log files kept per container [default: 5]
    #[arg(long, value_name = "N", help_heading = "Real node")]
    container_log_max_files: Option<String>,
    /// The address of the kubelet API [default: 0.0.0.0]
    #[arg(long, value_name = "IP", help_heading = "Real node")]
    address: Option<String>,
    /// The port of the kubelet API [default: 10250]
    #[arg(long, value_name = "PORT", help_heading = "Real node")]
    port: Option<String>,
    /// The CA of the kubelet API's client certificates [default: the kubeconfig's CA]
    #[arg(long, value_name = "FILE", help_heading = "Real node")]
    client_ca_file: Option<String>,
    /// The transport between nodes: vxlan, direct, or none for another CNI plugin [default: vxlan]
    #[arg(long, value_name = "MODE", help_heading = "Network of a real node")]
    pod_network: Option<String>,
    /// The directory from which the runtime reads CNI configuration [default: /etc/cni/net.d]
    #[arg(long, value_name = "DIR", help_heading = "Network of a real node")]
    cni_conf_dir: Option<String>,
    /// The ranges of all pod addresses [default: the nodes' pod CIDRs]
    #[arg(long, value_name = "CIDR,...", help_heading = "Network of a real node")]
    cluster_cidr: Vec<String>,
    /// Open tunnels through which the masters reach the node and its pods [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Network of a real node")]
    tunnel: Option<String>,
    /// Add accept rules for pods to host firewalls [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Network of a real node")]
    edit_host_firewall: Option<String>,
    /// Implement Services, as kube-proxy does [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Network of a real node")]
    service_proxy: Option<String>,
    /// Keep Service traffic away from nodes that do not answer probes [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Network of a real node")]
    dead_node_detection: Option<String>,
    /// Serve cluster DNS [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Network of a real node")]
    dns: Option<String>,
    /// The name servers of pods [default: the addresses of the Service kube-dns]
    #[arg(long, value_name = "IP,...", help_heading = "Network of a real node")]
    cluster_dns: Vec<String>,
    /// The DNS suffix of Services [default: cluster.local]
    #[arg(long, value_name = "DOMAIN", help_heading = "Network of a real node")]
    cluster_domain: Option<String>,
    /// Name servers of single domains; repeat a domain for several [default: none]
    #[arg(
        long,
        value_name = "DOMAIN=IP,...",
        help_heading = "Network of a real node"
    )]
    dns_stub_domains: Vec<String>,
    /// The node's resolver configuration [default: /etc/resolv.conf]
    #[arg(long, value_name = "FILE", help_heading = "Network of a real node")]
    resolv_conf: Option<String>,
}

/// The flags of hollow nodes.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct HollowFlags {
    /// The number of hollow nodes
    #[arg(long, value_name = "N", help_heading = "Hollow nodes")]
    hollow: Option<String>,
    /// Nodes are named NAME-NUMBER [default: node]
    #[arg(long, value_name = "NAME", help_heading = "Hollow nodes")]
    node_prefix: Option<String>,
    /// The number of the first node [default: 1]
    #[arg(long, value_name = "N", help_heading = "Hollow nodes")]
    first_node: Option<String>,
    /// Impersonate the nodes over shared connections; if false, the kubeconfig authenticates the
    /// only node [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Hollow nodes")]
    impersonate: Option<String>,
    /// The capacity of each node [default: cpu=8,memory=32Gi,ephemeral-storage=100Gi,pods=110]
    #[arg(
        long,
        value_name = "RESOURCE=QUANTITY,...",
        help_heading = "Hollow nodes"
    )]
    node_capacity: Vec<String>,
    /// The range of node addresses [default: 198.18.0.0/15]
    #[arg(long, value_name = "CIDR", help_heading = "Hollow nodes")]
    node_cidr: Option<String>,
    /// The range of pod addresses, a /24 for each Node without a podCIDR [default: 10.128.0.0/9]
    #[arg(long, value_name = "CIDR", help_heading = "Hollow nodes")]
    pod_cidr: Option<String>,
    /// A simulated failure: none, crash, not-ready or slow=TIME [default: none]
    #[arg(long, value_name = "FAILURE", help_heading = "Hollow nodes")]
    failure: Option<String>,
    /// The time containers take to start [default: 0]
    #[arg(long, value_name = "TIME", help_heading = "Pods of hollow nodes")]
    pod_start_after: Option<String>,
    /// The time they then take to become ready [default: 0]
    #[arg(long, value_name = "TIME", help_heading = "Pods of hollow nodes")]
    pod_ready_after: Option<String>,
    /// The time they take to stop [default: their grace period]
    #[arg(long, value_name = "TIME", help_heading = "Pods of hollow nodes")]
    pod_stop_after: Option<String>,
    /// The run time of a Job's containers, unless their command implies one [default: 1s]
    #[arg(long, value_name = "TIME", help_heading = "Pods of hollow nodes")]
    job_run_time: Option<String>,
    /// Images that cannot be pulled [default: those of Kubernetes' own tests]
    #[arg(long, value_name = "REGEX", help_heading = "Pods of hollow nodes")]
    unpullable_images: Option<String>,
    /// Images whose containers exit by themselves, like those of Jobs [default: none]
    #[arg(long, value_name = "REGEX", help_heading = "Pods of hollow nodes")]
    short_lived_images: Option<String>,
    /// The number of concurrent API writes [default: 64]
    #[arg(long, value_name = "N", help_heading = "Pods of hollow nodes")]
    writers: Option<String>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use deploy::config::{NodeConfig, keys};

    use crate::cli::Cli;

    #[test]
    fn every_setting_has_a_flag_and_documentation() {
        let cli = Cli::command();
        let node = cli.find_subcommand("node").unwrap();
        let documented = include_str!("../../../docs/settings.md");
        for key in keys::<NodeConfig>() {
            let mut flags = node.get_arguments();
            assert!(flags.any(|flag| flag.get_long() == Some(&key)), "--{key}");
            let quoted = format!("`{key}`");
            assert!(documented.contains(&quoted), "docs/settings.md lacks {key}");
        }
    }
}
