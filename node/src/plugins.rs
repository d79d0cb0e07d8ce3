//! Registration of node plugins: CSI drivers, DRA drivers and device plugins.
//!
//! A plugin announces itself with a socket in `plugins_registry/`. `watcher` finds the sockets, and
//! `registration` passes each plugin to the [`Handler`] of its type. Handlers keep their plugins in
//! [`Endpoints`]. `csi` is the handler of CSI drivers; calls for volumes and devices are made elsewhere.

mod csi;
mod endpoints;
mod registration;
#[cfg(test)]
mod tests;
mod watcher;

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use node_base::config::Config;
use node_base::context::Context;
use node_base::files;

use crate::selinux::Label;
pub(crate) use csi::{CsiDrivers, NotRegistered, proto as csi_proto};
pub(crate) use endpoints::{Endpoint, Endpoints};

/// The kubelet's mode: only root may register a plugin.
const DIRECTORY_MODE: u32 = 0o750;

/// A plugin's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plugin {
    /// The handler validates it.
    pub(crate) name: String,
    /// The registration socket, which identifies this instance.
    pub(crate) socket: PathBuf,
    /// The socket of the plugin's service.
    pub(crate) endpoint: PathBuf,
    pub(crate) versions: Vec<String>,
}

/// Why a handler does not accept a plugin. The plugin is told the text.
pub(crate) type Rejection = Box<dyn Error + Send + Sync>;

/// The consumer of one type of plugin. Calls for one registration socket never overlap.
#[async_trait]
pub(crate) trait Handler: Send + Sync {
    /// It is cancelled if the socket disappears, and retried with backoff after an error.
    async fn register(&self, plugin: &Plugin) -> Result<(), Rejection>;

    /// Follows every `register`, also one that failed or was cancelled.
    async fn deregister(&self, plugin: &Plugin);
}

/// Handlers with their plugin type, such as `CSIPlugin`.
type Handlers = Vec<(&'static str, Arc<dyn Handler>)>;

/// Creates the directories that the manifests of plugins require. Blocks. Idempotent.
pub(crate) fn create_directories(config: &Config) -> io::Result<()> {
    for directory in [
        config.plugins_dir(),
        config.plugins_registry_dir(),
        config.device_plugins_dir(),
    ] {
        files::create_dirs(&directory, DIRECTORY_MODE)?;
        Label::Containers.apply(&directory);
    }
    Ok(())
}

/// Registers plugins until the agent stops. Stopping deregisters none.
pub(crate) fn start(ctx: &Context, handlers: Handlers) {
    ctx.keep(watcher::DUTY, |evidence| {
        watcher::run(ctx.clone(), Arc::new(handlers), evidence)
    });
}
