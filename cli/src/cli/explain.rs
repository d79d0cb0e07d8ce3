//! The flags of `trireme explain`.

use std::path::PathBuf;

use clap::Args;

use super::Format;

/// `trireme explain`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "\
Examples:
  trireme explain pod web-0 -n shop          why it is pending or not ready
  trireme explain deployment/web -o json     why its rollout is stuck
  trireme explain rollout deployment/web     where the time of its latest rollout went
  trireme explain pvc data                   why it is not bound; also job, cronjob, hpa, service, pdb, node
  trireme explain namespace shop             why it is still Terminating
  trireme explain widgets.example.com blue   the same for any object
  trireme explain connection web-0 db-0:80   which NetworkPolicy allows or denies it
  trireme explain connection shop/web-0 data/service/db:5432
  trireme explain connection web-0 192.0.2.7:123/udp
  trireme explain connection web-0 dns
  trireme explain pod web-0 --kubeconfig k --scheduler-config profiles.yaml"
)]
pub(crate) struct ExplainArguments {
    /// The resource type, as kubectl names it, TYPE/NAME, `rollout` or `connection`
    #[arg(value_name = "TYPE")]
    pub(crate) resource: String,
    /// The object's name, a rollout's TYPE/NAME, or a connection's source: POD, NAMESPACE/POD, node/NAME or an address
    pub(crate) name: Option<String>,
    /// A connection's destination: the same, service/NAME or dns; the port may end in /udp or /sctp
    #[arg(value_name = "TO:PORT")]
    pub(crate) to: Option<String>,
    /// Its namespace [default: the context's, else default]
    #[arg(short, long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
    /// Kubeconfig [default: KUBECONFIG, ~/.kube/config, that of `trireme dev`]
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// For a pod: the KubeSchedulerConfiguration of the scheduler [default: upstream's defaults]
    #[arg(long, value_name = "FILE")]
    pub(crate) scheduler_config: Option<PathBuf>,
}
