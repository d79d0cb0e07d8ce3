//! The flags of `trireme console`.

use std::path::PathBuf;

use clap::Args;

/// `trireme console`.
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Examples:
  trireme console
  trireme console --kubeconfig viewer.kubeconfig --port 8001
  trireme console --data /tmp/cluster")]
pub(crate) struct ConsoleArguments {
    /// Kubeconfig [default: that of --data, KUBECONFIG, ~/.kube/config, that of `trireme dev`]
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Port on 127.0.0.1 [default: any free one]
    #[arg(long, value_name = "N")]
    pub(crate) port: Option<u16>,
    /// Directory of a local cluster (`trireme dev`)
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Serve the application from this directory instead of the embedded one
    #[arg(long, value_name = "DIR", hide = true)]
    pub(crate) assets: Option<PathBuf>,
}
