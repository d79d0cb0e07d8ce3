//! Serves a `kubelet.sock`. Most pods do not need one, so a failure does not stop the agent.

use std::path::Path;
use std::time::Duration;

use node_base::files;
use seams::{Backoff, Duty, Evidence};
use tokio::time::sleep;
use tonic::service::Routes;

use crate::grpc;

pub(super) const DUTY: Duty = Duty::new("device-sockets", "listen on kubelet.sock")
    .remedy("check that root-dir is writable and has free space");

/// Never returns.
pub(super) async fn serve(directory: &Path, routes: Routes, evidence: Evidence) {
    let (path, mut backoff) = (directory.join("kubelet.sock"), backoff());
    let listener = loop {
        match files::create_dirs(directory, 0o750).and_then(|()| grpc::listen(&path)) {
            Ok(listener) => break listener,
            Err(error) => evidence.failed(error),
        }
        sleep(backoff.next_exact()).await;
    };
    evidence.succeeded();
    grpc::serve(listener, routes).await;
}

/// For steps that fail while the disk is full.
pub(super) fn backoff() -> Backoff {
    Backoff::new(Duration::from_secs(1), Duration::from_secs(60))
}
