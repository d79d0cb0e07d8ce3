//! The flags of the controllers and the scheduler, in a master and by themselves, and of every process
//! that reaches the API from outside.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::store::given;
use super::upstream::{ComponentFlags, ControllerManagerFlags};

/// `trireme controller-manager`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme controller-manager --kubeconfig /etc/trireme/controller-manager.kubeconfig
  trireme controller-manager --config /etc/trireme/controller-manager.yaml --controllers '*,-ttl'
  trireme controller-manager --kubeconfig k --servers https://10.0.0.1:6443,https://10.0.0.2:6443")]
pub(crate) struct ControllerManagerArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    process: ProcessFlags,
    #[command(flatten)]
    controllers: ControllersFlags,
    #[command(flatten)]
    own: ControllerManagerFlags,
    #[command(flatten)]
    options: ComponentFlags,
    #[command(flatten)]
    election: ElectionFlags,
}

impl ControllerManagerArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        let own = [
            given(&self.process),
            given(&self.controllers),
            given(&self.own),
        ]
        .concat();
        [own, given(&self.options), given(&self.election)].concat()
    }
}

/// `trireme scheduler`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme scheduler --kubeconfig /etc/trireme/scheduler.kubeconfig
  trireme scheduler --kubeconfig k --scheduler-config profiles.yaml")]
pub(crate) struct SchedulerArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    process: ProcessFlags,
    #[command(flatten)]
    own: SchedulerFlags,
    #[command(flatten)]
    options: ComponentFlags,
    #[command(flatten)]
    election: ElectionFlags,
}

impl SchedulerArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        let own = [given(&self.process), given(&self.own), given(&self.options)].concat();
        [own, given(&self.election)].concat()
    }
}

/// `trireme cloud-controller-manager`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme cloud-controller-manager --kubeconfig k --load-balancer-pools 192.0.2.0/24,198.51.100.10-198.51.100.20
  trireme cloud-controller-manager --kubeconfig k --cloud-provider grpc --cloud-provider-address 127.0.0.1:7000")]
pub(crate) struct CloudArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    process: ProcessFlags,
    #[command(flatten)]
    own: CloudFlags,
    #[command(flatten)]
    election: ElectionFlags,
}

impl CloudArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        let own = [given(&self.process), given(&self.own)].concat();
        [own, given(&self.election)].concat()
    }
}

/// Of every process that reaches the API from outside.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ProcessFlags {
    /// The name of the process; unique in the cluster [default: the machine's name]
    #[arg(long, value_name = "NAME", help_heading = "Process")]
    name: Option<String>,
    /// Kubeconfig with the API server's address and credentials
    #[arg(long, value_name = "FILE", help_heading = "API")]
    kubeconfig: Option<String>,
    /// URLs of all API servers; overrides the kubeconfig's server
    #[arg(long, value_name = "URL,...", help_heading = "API")]
    servers: Vec<String>,
    /// URLs for health and metrics over plain HTTP, loopback only [default: none]
    #[arg(long, value_name = "URL,...", help_heading = "Observation")]
    listen_metrics_urls: Vec<String>,
    /// Log level or filter [default: info]
    #[arg(long, value_name = "LEVEL", help_heading = "Observation")]
    log_level: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT", help_heading = "Observation")]
    log_format: Option<String>,
    /// OTLP/gRPC endpoint for traces [default: none]
    #[arg(long, value_name = "URL", help_heading = "Observation")]
    otlp_endpoint: Option<String>,
    /// Worker threads of each async runtime; 0 follows the number of cores [default: 0]
    #[arg(long, value_name = "COUNT", help_heading = "Tuning")]
    worker_threads: Option<String>,
}

/// Of the controllers.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ControllersFlags {
    /// Controllers to run: NAME enables one, -NAME disables one, * enables the defaults [default: *]
    #[arg(
        long,
        value_name = "NAME,...",
        allow_hyphen_values = true,
        help_heading = "Controllers"
    )]
    controllers: Vec<String>,
    /// The name of the cluster [default: kubernetes]
    #[arg(long, value_name = "NAME", help_heading = "Controllers")]
    cluster_name: Option<String>,
    /// CA bundle published to pods as kube-root-ca.crt [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Controllers")]
    root_ca_file: Option<String>,
    /// CA certificate that signs CertificateSigningRequests [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Controllers")]
    cluster_signing_cert_file: Option<String>,
    /// Private key of that CA
    #[arg(long, value_name = "FILE", help_heading = "Controllers")]
    cluster_signing_key_file: Option<String>,
    /// Maximum lifetime of signed certificates [default: 8760h]
    #[arg(long, value_name = "TIME", help_heading = "Controllers")]
    cluster_signing_duration: Option<String>,
    /// Private key that signs service account token Secrets [default: on a master,
    /// service-account-key-file]
    #[arg(long, value_name = "FILE", help_heading = "Controllers")]
    service_account_private_key_file: Option<String>,
    /// Number of terminated pods kept before garbage collection; 0 keeps all [default: 12500]
    #[arg(long, value_name = "NUMBER", help_heading = "Controllers")]
    terminated_pod_gc_threshold: Option<String>,
    /// Allocate each node a podCIDR from cluster-cidr [default: false; true in a master]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Controllers")]
    allocate_node_cidrs: Option<String>,
    /// Pod ranges; those of one IP family are used in order [default: none; 10.244.0.0/16 in a master]
    #[arg(long, value_name = "CIDR,...", help_heading = "Controllers")]
    cluster_cidr: Vec<String>,
    /// Prefix length of a node's IPv4 podCIDR [default: 24]
    #[arg(long, value_name = "BITS", help_heading = "Controllers")]
    node_cidr_mask_size_ipv4: Option<String>,
    /// Prefix length of a node's IPv6 podCIDR [default: 64]
    #[arg(long, value_name = "BITS", help_heading = "Controllers")]
    node_cidr_mask_size_ipv6: Option<String>,
    /// Encrypt pod traffic between nodes with WireGuard: off, regions or all [default: the cluster's mode, at first off]
    #[arg(long, value_name = "MODE", help_heading = "Controllers")]
    pod_encryption: Option<String>,
    /// Time without a heartbeat after which a node is marked unreachable [default: 50s]
    #[arg(long, value_name = "TIME", help_heading = "Controllers")]
    node_monitor_grace_period: Option<String>,
    /// Keep mounted volumes attached to an unready node until it is tainted out-of-service [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Controllers")]
    disable_force_detach_on_timeout: Option<String>,
}

/// Of the scheduler.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SchedulerFlags {
    /// A KubeSchedulerConfiguration [default: upstream's defaults]
    #[arg(long, value_name = "FILE", help_heading = "Scheduler")]
    scheduler_config: Option<String>,
}

/// Of the controllers that know the place.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct CloudFlags {
    /// Controllers to run: NAME enables one, -NAME disables one, * enables the defaults [default: *]
    #[arg(
        long,
        value_name = "NAME,...",
        allow_hyphen_values = true,
        help_heading = "Controllers"
    )]
    controllers: Vec<String>,
    /// The name of the cluster [default: kubernetes]
    #[arg(long, value_name = "NAME", help_heading = "Controllers")]
    cluster_name: Option<String>,
    /// Pod network; if set, a cloud route is created for each node's podCIDR
    #[arg(long, value_name = "CIDR,...", help_heading = "Cloud")]
    cluster_cidr: Vec<String>,
    /// Cloud provider: local or grpc [default: local]
    #[arg(long, value_name = "PROVIDER", help_heading = "Cloud")]
    cloud_provider: Option<String>,
    /// With the local provider: address pools for Services of type LoadBalancer
    #[arg(long, value_name = "CIDR|FROM-TO,...", help_heading = "Cloud")]
    load_balancer_pools: Vec<String>,
    /// With the grpc provider: its address
    #[arg(long, value_name = "HOST:PORT", help_heading = "Cloud")]
    cloud_provider_address: Option<String>,
}

/// Of whatever is elected.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ElectionFlags {
    /// Acquire the leader lease before acting; a master always does [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Election")]
    leader_elect: Option<String>,
    /// How long candidates wait after the last renewal before taking the leader lease [default: 15s]
    #[arg(long, value_name = "TIME", help_heading = "Election")]
    leader_elect_lease_duration: Option<String>,
    /// How long a leader tries to renew its lease before it stops leading [default: 10s]
    #[arg(long, value_name = "TIME", help_heading = "Election")]
    leader_elect_renew_deadline: Option<String>,
    /// Interval between attempts to acquire or renew the leader lease [default: 2s]
    #[arg(long, value_name = "TIME", help_heading = "Election")]
    leader_elect_retry_period: Option<String>,
}

/// Of a master.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ControlPlaneFlags {
    /// Whether the controllers run [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Controllers")]
    enable_controllers: Option<String>,
    /// Whether the scheduler runs [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Scheduler")]
    enable_scheduler: Option<String>,
    /// A MachineProviderConfiguration, for fencing and node pools [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Fencing")]
    machine_provider_config: Option<String>,
    /// Power off silent nodes through the machine provider, so that their pods and volumes move [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Fencing")]
    fencing: Option<String>,
    /// The time since a node's last heartbeat after which it is powered off [default: 20s]
    #[arg(long, value_name = "TIME", help_heading = "Fencing")]
    fencing_delay: Option<String>,
    /// The limit of open and recently ended fences [default: 3]
    #[arg(long, value_name = "N", help_heading = "Fencing")]
    fencing_budget: Option<String>,
    /// Pause fencing if more nodes are silent at once [default: 1]
    #[arg(long, value_name = "N", help_heading = "Fencing")]
    fencing_max_silent: Option<String>,
    /// Directory of manifests to keep applied; the same on all masters [default: none]
    #[arg(long, value_name = "DIR", help_heading = "Manifests")]
    manifests_dir: Option<String>,
    /// The built-in ingress controller: traefik runs it, none deletes it, unmanaged does neither [default: unmanaged]
    #[arg(long, value_name = "NAME", help_heading = "Manifests")]
    ingress: Option<String>,
    /// The image of the built-in ingress controller [default: the Traefik version that this release pins]
    #[arg(long, value_name = "IMAGE", help_heading = "Manifests")]
    ingress_image: Option<String>,
    /// Address pools for Services of type LoadBalancer [default: none]
    #[arg(long, value_name = "CIDR|FROM-TO,...", help_heading = "Controllers")]
    load_balancer_pools: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    controllers: ControllersFlags,
    #[command(flatten)]
    #[serde(flatten)]
    scheduler: SchedulerFlags,
    #[command(flatten)]
    #[serde(flatten)]
    election: ElectionFlags,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use deploy::config::{
        self, CloudConfig, ControllerManagerConfig, NodeConfig, SchedulerConfig, ServerConfig,
    };

    use crate::cli::Cli;

    fn flags(subcommand: &str) -> Vec<String> {
        let command = Cli::command();
        let command = command.find_subcommand(subcommand).unwrap();
        let flags = command.get_arguments().filter_map(|one| one.get_long());
        let own = ["config", "help", "version"];
        let mut flags: Vec<String> = flags
            .filter(|flag| !own.contains(flag))
            .map(str::to_string)
            .collect();
        flags.sort();
        flags
    }

    #[test]
    fn every_setting_has_a_flag_and_is_documented() {
        let documented = include_str!("../../../docs/settings.md");
        for (subcommand, mut keys) in [
            ("server", config::keys::<ServerConfig>()),
            (
                "controller-manager",
                config::keys::<ControllerManagerConfig>(),
            ),
            ("cloud-controller-manager", config::keys::<CloudConfig>()),
            ("scheduler", config::keys::<SchedulerConfig>()),
            ("node", config::keys::<NodeConfig>()),
        ] {
            keys.sort();
            assert_eq!(flags(subcommand), keys, "{subcommand}");
            for key in keys {
                assert!(
                    documented.contains(&format!("`{key}`")),
                    "docs/settings.md lacks {key}"
                );
            }
        }
    }
}
