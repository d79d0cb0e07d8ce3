//! The arguments of `trireme region`, and the flags `--region` and `--zone`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::MachineArguments;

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
        #[arg(value_parser = label_value)]
        name: String,
        /// Also if some of the nodes are still Ready
        #[arg(long)]
        force: bool,
        /// Have the masters power off the silent nodes, and taint each once it is off (needs the setting fencing)
        #[arg(long, conflicts_with = "force")]
        power_off: bool,
    },
    /// Remove the taints that `fence` has set, and withdraw its pending requests to power off
    Unfence {
        /// The value of the nodes' label topology.kubernetes.io/region
        #[arg(value_parser = label_value)]
        name: String,
    },
}

/// Parses the name of a region or zone.
pub(super) fn label_value(text: &str) -> Result<String, String> {
    match text.is_empty() || !api::name::label_value(text).is_empty() {
        true => Err(
            "use up to 63 letters, digits, '-', '_' and '.', with a letter or digit at each end"
                .into(),
        ),
        false => Ok(text.into()),
    }
}

impl MachineArguments {
    /// The settings that `--region` and `--zone` stand for.
    pub(crate) fn placement(&self) -> impl Iterator<Item = (String, String)> {
        let flags = [("region", &self.region), ("zone", &self.zone)].into_iter();
        flags.filter_map(|(key, value)| Some((key.to_string(), value.clone()?)))
    }
}
