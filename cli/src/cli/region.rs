//! The arguments of `trireme region`, and the flags `--region` and `--zone`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Connection, MachineArguments};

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
    /// Continue with this site alone, after the other of two is lost
    ///
    /// Run it on a surviving master. With equal voters in both sites, nothing restarts and no
    /// acknowledged write is lost. It prints the plan and asks first. Only one site may take over.
    Takeover(Box<TakeoverArguments>),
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

/// `trireme region takeover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme region takeover --dry-run
  trireme region takeover
  trireme region takeover --data /tmp/dev --region a --yes")]
pub(crate) struct TakeoverArguments {
    /// The site that continues, if the endpoints of both respond
    #[arg(long, value_name = "NAME", value_parser = label_value)]
    pub(crate) region: Option<String>,
    /// Print the plan, and change nothing
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Go on although the arbiter does not confirm
    #[arg(long)]
    pub(crate) force: bool,
    /// If writes may be missing, restart this master as a new cluster, which the others rejoin
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
    /// The directory of this machine's master [default: /etc/trireme]
    #[arg(long, value_name = "DIR", conflicts_with_all = ["endpoints", "cacert", "cert", "key", "data"])]
    pub(crate) dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connection: Connection,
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
