//! Serves DNS over UDP and TCP on the addresses of `kube-dns`, and follows changes of them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::PORT;
use super::address::LocalAddresses;
use super::message::{self, MAX_DATAGRAM, Transport};
use super::resolver::Resolver;
use crate::context::Context;
use crate::network::{self, listener, retry};

/// The interval at which the address, its rules and `resolv.conf` are checked.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// For a TCP client to send its next request or accept a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONNECTIONS: usize = 256;
/// Absorbs a burst of queries while the agent is busy; the kernel caps it at `rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;

pub(super) async fn run(
    ctx: Context,
    mut addresses: watch::Receiver<Vec<IpAddr>>,
    resolver: Arc<Resolver>,
) {
    let mut local = LocalAddresses::default();
    loop {
        let current = addresses.borrow_and_update().clone();
        let serving = async {
            refresh(&ctx, &mut local, &resolver, &current).await;
            let servers = join_all(current.iter().map(|it| serve(&ctx, *it, &resolver)));
            let maintenance = async {
                loop {
                    sleep(REFRESH_INTERVAL).await;
                    refresh(&ctx, &mut local, &resolver, &current).await;
                }
            };
            tokio::join!(servers, maintenance)
        };
        tokio::select! {
            _ = serving, if !current.is_empty() => {}
            changed = addresses.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// Returns once the addresses are local.
async fn refresh(ctx: &Context, local: &mut LocalAddresses, resolver: &Resolver, own: &[IpAddr]) {
    if let Err(error) = resolver.forwarder.reload(own).await {
        let path = ctx.config.resolv_conf.display();
        tracing::warn!(%error, %path, "cannot read the node's name servers");
    }
    let mut backoff = network::backoff();
    while let Err(error) = local.ensure(ctx, own).await {
        tracing::warn!(%error, "cannot configure the cluster DNS address");
        sleep(backoff.next(&*ctx.seams.rng)).await;
    }
}

async fn serve(ctx: &Context, address: IpAddr, resolver: &Resolver) {
    let bind = || async move {
        let udp = UdpSocket::bind((address, PORT)).await?;
        socket2::SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        Ok((udp, TcpListener::bind((address, PORT)).await?))
    };
    let (udp, tcp) = retry(ctx, &format!("serve cluster DNS on {address}"), bind).await;
    tracing::info!(%address, "serving cluster DNS");
    let connections = listener::serve(&tcp, MAX_CONNECTIONS, |stream| {
        // A connection always ends with an error: end of file, or the timeout.
        serve_connection(stream, resolver).map(drop)
    });
    tokio::join!(serve_datagrams(&udp, resolver), connections);
}

async fn serve_datagrams(socket: &UdpSocket, resolver: &Resolver) {
    let mut buffer = vec![0; MAX_DATAGRAM.into()];
    // Responses come first, so only forwarded queries wait here, and the forwarder bounds those.
    let mut responses = FuturesUnordered::new();
    loop {
        let received = tokio::select! {
            biased;
            Some(()) = responses.next() => continue,
            received = socket.recv_from(&mut buffer) => received,
        };
        let Ok((length, client)) = received else {
            continue;
        };
        if let Some(request) = message::parse_request(&buffer[..length]) {
            responses.push(async move {
                let response = resolver.respond(&request, Transport::Udp).await;
                // A response that cannot be sent at once is lost like any datagram.
                let _ = socket2::SockRef::from(socket).send_to(&response, &client.into());
            });
        }
    }
}

async fn serve_connection(mut stream: TcpStream, resolver: &Resolver) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let bytes = timeout(IDLE_TIMEOUT, message::read_frame(&mut stream)).await??;
        let request = message::parse_request(&bytes).ok_or(io::ErrorKind::InvalidData)?;
        let response = resolver.respond(&request, Transport::Tcp).await;
        timeout(IDLE_TIMEOUT, message::write_frame(&mut stream, &response)).await??;
    }
}
