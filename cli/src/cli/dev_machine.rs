//! `trireme dev machine`: the programs of a local cluster's machine provider. A master passes values as variables.

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct DevMachineArguments {
    #[command(subcommand)]
    pub(crate) operation: MachineOperation,
    /// Fail if a call has had a higher epoch
    #[arg(long, global = true, env = "LEADER_EPOCH", value_name = "N")]
    pub(crate) epoch: Option<i64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MachineOperation {
    /// Print the names of the machines
    List,
    /// Create a node, unless one has the name
    Create {
        #[command(flatten)]
        machine: MachineName,
        /// Its region
        #[arg(long, env = "MACHINE_REGION", value_name = "NAME")]
        region: Option<String>,
        /// Its zone
        #[arg(long, env = "MACHINE_ZONE", value_name = "NAME")]
        zone: Option<String>,
        /// Its labels
        #[arg(long, env = "MACHINE_LABELS", value_name = "KEY=VALUE,...")]
        labels: Option<String>,
        /// Its taints
        #[arg(long, env = "MACHINE_TAINTS", value_name = "KEY=VALUE:EFFECT,...")]
        taints: Option<String>,
    },
    /// Delete a created machine and its files
    Delete(MachineName),
    /// Kill a node with its containers
    PowerOff(MachineName),
    /// Print on or off
    PowerState(MachineName),
}

#[derive(Debug, Args)]
pub(crate) struct MachineName {
    /// The name of its Node
    #[arg(env = "MACHINE_NAME")]
    pub(crate) name: String,
}
