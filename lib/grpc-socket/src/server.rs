//! A gRPC server on a Unix socket.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use seams::Backoff;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::service::Routes;

use super::authority;

/// Further clients wait, so that one that leaks connections cannot use up the agent's descriptors.
const MAX_CONNECTIONS: usize = 256;
const ACCEPT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(5));

/// Binds a socket for the agent's user only, in place of one that an earlier process left.
#[allow(
    clippy::disallowed_methods,
    reason = "Unix sockets are never simulated"
)]
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Serves until it is dropped, which closes the connections. A panic fails only its own call.
pub async fn serve(listener: UnixListener, routes: Routes) {
    let (mut connections, mut backoff) = (JoinSet::new(), ACCEPT_BACKOFF);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, _)) => {
                backoff.reset();
                connections.spawn(serve_connection(stream, routes.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a gRPC connection");
                sleep(backoff.next_exact()).await;
            }
        }
    }
}

async fn serve_connection(stream: UnixStream, routes: Routes) {
    let (reader, writer) = stream.into_split();
    let stream = TokioIo::new(tokio::io::join(authority::rewrite(reader), writer));
    // The tasks of calls end with their connection.
    let connection = http2::Builder::new(TokioExecutor::new())
        .max_frame_size(authority::MAX_FRAME_BYTES as u32)
        .serve_connection(stream, TowerToHyperService::new(routes));
    if let Err(error) = connection.await {
        let error = seams::error_chain(&error);
        tracing::debug!(error, "a gRPC connection failed");
    }
}
