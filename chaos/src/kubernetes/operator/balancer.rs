//! A TCP load balancer on loopback, in the place of the Service `kubernetes` for a controller outside the cluster.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::kubernetes::endpoints::Endpoints;

const CONNECTIONS_MAX: usize = 256;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Balancer {
    listener: TcpListener,
}

impl Balancer {
    pub(super) async fn bind() -> Result<Balancer> {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.context("cannot listen on loopback")?;
        Ok(Balancer { listener })
    }

    pub(super) fn url(&self) -> Result<String> {
        Ok(format!("https://{}", self.listener.local_addr()?))
    }

    /// Forwards each connection to the next available server.
    pub(super) async fn serve(&self, endpoints: &Endpoints) -> Result<Infallible> {
        let (mut connections, mut turn) = (FuturesUnordered::new(), 0);
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    turn = (turn + 1) % endpoints.urls.len();
                    connections.push(forward(accepted?.0, endpoints, turn));
                }
                Some(()) = connections.next() => {}
            }
        }
    }
}

async fn forward(mut client: TcpStream, endpoints: &Endpoints, first: usize) {
    let urls = &endpoints.urls;
    for server in (first..urls.len()).chain(0..first) {
        let address = urls[server].trim_start_matches("https://");
        if endpoints.is_available(server, PROBE_TIMEOUT).await
            && let Ok(Ok(mut upstream)) = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await
        {
            // The client sees any error as a closed connection.
            let _ = (client.set_nodelay(true), upstream.set_nodelay(true));
            let _ = tokio::io::copy_bidirectional(&mut client, &mut upstream).await;
            return;
        }
    }
}
