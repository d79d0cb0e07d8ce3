//! The flags of `trireme support-bundle`.

use std::path::PathBuf;

use clap::Args;

/// `trireme support-bundle`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme support-bundle
  trireme support-bundle /tmp/incident.tar.gz --dir ~/.local/state/trireme/dev
  trireme support-bundle --kubeconfig admin.kubeconfig")]
pub(crate) struct SupportBundleArguments {
    /// The archive to create [default: trireme-support-TIME.tar.gz]
    pub(crate) file: Option<PathBuf>,
    /// Directory of this machine's master or node, or of a local cluster [default: /etc/trireme, else that of
    /// `trireme dev`]
    #[arg(long, visible_alias = "data", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Admin kubeconfig [default: the one in DIR, else as kubectl]
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
}
