//! The arguments of `trireme volume`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `trireme volume`.
#[derive(Debug, Args)]
pub(crate) struct VolumeArguments {
    #[command(subcommand)]
    pub(crate) action: VolumeCommand,
    /// The kubeconfig [default: KUBECONFIG, else ~/.kube/config, else that of `trireme dev` or of this master]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: the current one]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List the deleted volumes whose data the nodes still keep
    List,
    /// Erase the data of deleted volumes now
    ///
    /// No restore brings it back. The command waits for the nodes; one that is off erases the data when it returns.
    Erase {
        /// The names of the volumes, from `trireme volume list`
        #[arg(required = true, value_name = "VOLUME")]
        names: Vec<String>,
        /// The node that has them, if it keeps more volumes than it lists
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// Do not prompt for confirmation
        #[arg(long)]
        yes: bool,
    },
}
