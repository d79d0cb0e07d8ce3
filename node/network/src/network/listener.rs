//! A TCP accept loop that owns its connections and bounds their number.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// The pause after a failed accept, which usually means that descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Serves until dropped. Connections beyond `limit` wait in the kernel's backlog.
pub(crate) async fn serve<F>(listener: &TcpListener, limit: usize, handle: impl Fn(TcpStream) -> F)
where
    F: Future<Output = ()>,
{
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(()) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < limit => match accepted {
                Ok((stream, _)) => connections.push(handle(stream)),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    sleep(ACCEPT_RETRY).await;
                }
            },
        }
    }
}
