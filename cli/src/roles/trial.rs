//! The isolation of a master that `backup restore --trial` set up.
//!
//! Its objects name the original's nodes, webhooks and aggregated APIs. Every component dials through the network
//! seam, so one that only listens keeps all of them away.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use seams::metrics::write_value;
use seams::{BoxedStream, Listener, Net, Seams};

/// The gauge that only a trial has.
pub(crate) const METRIC: &str = "trireme_trial";
/// For the log and for `status`.
pub(crate) const NOTICE: &str =
    "this cluster is a trial copy from a backup; it connects to no node, webhook or other server";

/// Replaces the network with one that opens no connections.
pub(super) fn isolate(seams: &mut Seams) {
    tracing::warn!("{NOTICE}");
    seams.net = Arc::new(ListenOnly(seams.net.clone()));
    client::metrics::metrics().add("trial", |out| {
        write_value(out, METRIC, "1 on a trial copy of a cluster", 1.0);
    });
}

struct ListenOnly(Arc<dyn Net>);

#[async_trait]
impl Net for ListenOnly {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        let message = format!("a trial cluster does not connect to {address}");
        Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.0.resolve(host).await
    }

    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.0.listen(address).await
    }
}
