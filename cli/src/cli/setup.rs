//! The flags that `trireme init` and `trireme join` share for the machine's node and for starting its services.

use std::path::PathBuf;

use clap::Args;
use deploy::config::Label;
use deploy::config::values::Span;

/// The node of this machine, and whether to start the services.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Node")]
pub(crate) struct SetupArguments {
    /// Also run pods on this master, and reserve CPU, memory and disk space for the master
    #[arg(long)]
    pub(crate) node: bool,
    /// Labels of the Node
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    pub(crate) node_labels: Vec<Label>,
    /// Taints that the Node registers with
    #[arg(
        long,
        alias = "register-with-taints",
        value_name = "KEY=VALUE:EFFECT,...",
        value_delimiter = ','
    )]
    pub(crate) node_taints: Vec<String>,
    /// A setting of the node, as `trireme node` names it; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::key_value)]
    pub(crate) node_set: Vec<(String, String)>,
    /// A YAML file with settings of `trireme node`; --node-set overrides it
    #[arg(long, value_name = "FILE")]
    pub(crate) node_config: Option<PathBuf>,
    /// The CRI socket of the node; the command fails if the machine cannot run pods [default: that of a
    /// running containerd or CRI-O]
    #[arg(long, value_name = "SOCKET")]
    pub(crate) container_runtime_endpoint: Option<String>,
    /// Make the node hollow: it reports pods as running and runs no containers
    #[arg(long, conflicts_with = "container_runtime_endpoint")]
    pub(crate) hollow: bool,
    /// Enable and start the systemd units, and wait until this machine is ready
    #[arg(long, help_heading = "Start")]
    pub(crate) start: bool,
    /// How long --start waits
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = super::keys::timeout, requires = "start", help_heading = "Start")]
    pub(crate) start_timeout: Span,
}
