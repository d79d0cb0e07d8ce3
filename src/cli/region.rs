//! The arguments of `trireme region`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `trireme region`.
#[derive(Debug, Args)]
pub(crate) struct RegionArguments {
    #[command(subcommand)]
    pub(crate) action: RegionCommand,
    /// The kubeconfig [default: KUBECONFIG, else ~/.kube/config, else that of `trireme dev` or of this master]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: the current one]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RegionCommand {
    /// Declare the nodes of a region powered off, so that their StatefulSet pods and volumes move
    ///
    /// Sets the taint node.kubernetes.io/out-of-service. Power the machines off first: a node that is
    /// only cut off keeps running its pods, and two pods could then write to one volume.
    Fence {
        /// The value of the nodes' label topology.kubernetes.io/region
        name: String,
        /// Also if some of the nodes are still Ready
        #[arg(long)]
        force: bool,
    },
    /// Remove the taints that `fence` has set
    Unfence {
        /// The value of the nodes' label topology.kubernetes.io/region
        name: String,
    },
}
