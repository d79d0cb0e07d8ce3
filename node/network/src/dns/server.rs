//! Serves DNS over UDP and TCP on the addresses of `kube-dns`, and follows changes of them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use node_base::context::Context;
use node_base::network_health::Part;
use seams::{Duty, Evidence};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::address::LocalAddresses;
use super::conflict::{self, Conflict};
use super::connections::Connections;
use super::forward::max_in_flight;
use super::message::{self, MAX_DATAGRAM, Transport};
use super::resolver::Resolver;
use super::{PORT, copy};
use crate::network::watches::ClusterWatches;
use crate::network::{self, CHECK_INTERVAL, listener};

/// How long serving waits for the settings, without which private names would go upstream.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// For a TCP client to send its next request or accept a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Absorbs a burst of queries while the agent is busy; the kernel caps it at `rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;
pub(super) const DUTY: Duty = Duty::new(Part::Dns.code(), "serve cluster DNS");
const UPSTREAMS: Duty = Duty::new("dns-upstreams", "read the node's name servers")
    .remedy("check the file that resolv-conf names");

#[derive(Debug, thiserror::Error)]
enum ServeError {
    #[error(transparent)]
    Conflict(Conflict),
    #[error("configuring its address failed: {0}")]
    Address(#[from] io::Error),
    #[error("listening on port {PORT} of {0} failed: {1}")]
    Listen(IpAddr, io::Error),
}

pub(super) async fn run(
    ctx: Context,
    mut addresses: watch::Receiver<Vec<IpAddr>>,
    resolver: Arc<Resolver>,
    settings_loaded: Arc<Notify>,
    evidence: Evidence,
) {
    let mut local = LocalAddresses::default();
    let saved = copy::load::<Vec<IpAddr>>(&ctx, copy::ADDRESSES).await;
    local.adopt(&saved.unwrap_or_default());
    let _ = timeout(SETTINGS_TIMEOUT, settings_loaded.notified()).await;
    loop {
        let current = addresses.borrow_and_update().clone();
        local.adopt(&current);
        let serving = async {
            if current.is_empty() {
                // A cluster may have no Service `kube-dns`.
                ctx.informers.services().synced().await;
                report(&ctx, &evidence, &current, &Ok(()));
            } else {
                serve_all(&ctx, &mut local, &resolver, &current, &evidence).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            changed = addresses.changed() => if changed.is_err() {
                return;
            },
            () = serving => {}
        }
    }
}

/// Serves until dropped. Meanwhile it repairs the addresses and follows `resolv.conf`.
async fn serve_all(
    ctx: &Context,
    local: &mut LocalAddresses,
    resolver: &Resolver,
    own: &[IpAddr],
    evidence: &Evidence,
) {
    let (mut servers, mut unbound) = (FuturesUnordered::new(), own.to_vec());
    let (mut backoff, mut pause) = (network::backoff(), Duration::ZERO);
    let upstreams = ctx.tasks.declare(UPSTREAMS);
    loop {
        let refresh = async {
            sleep(pause).await;
            evidence.begin();
            upstreams.record(&resolver.forwarder.reload(ctx, own).await);
            claim(ctx, local, own).await
        };
        let mut result = tokio::select! {
            claimed = refresh => claimed,
            Some(()) = servers.next() => continue,
        };
        // Also after a failure, which may concern only the rules or the other address.
        unbound.retain(|&address| match bind(address) {
            Ok((udp, tcp)) => {
                tracing::info!(%address, "serving cluster DNS");
                servers.push(serve(udp, tcp, resolver));
                false
            }
            Err(error) => {
                if result.is_ok() {
                    result = Err(ServeError::Listen(address, error));
                }
                true
            }
        });
        report(ctx, evidence, own, &result);
        pause = CHECK_INTERVAL;
        match result {
            Ok(()) => backoff.reset(),
            Err(_) => pause = pause.min(backoff.next(&*ctx.seams.rng)),
        }
    }
}

/// A failure counts against the node only if its pods use this server.
fn report(ctx: &Context, evidence: &Evidence, own: &[IpAddr], result: &Result<(), ServeError>) {
    let configured = &ctx.config.cluster_dns;
    let is_used = configured.is_empty() || configured.iter().any(|it| own.contains(it));
    let result = if is_used { result.as_ref() } else { Ok(&()) };
    evidence.record(&result);
    ctx.network_health.report(Part::Dns, "serve", &result);
}

/// Makes the addresses local, except for those that conflict with a network of the machine.
async fn claim(
    ctx: &Context,
    local: &mut LocalAddresses,
    own: &[IpAddr],
) -> Result<(), ServeError> {
    let protected = ctx.protected.borrow().clone();
    let mut conflicts = conflict::find(own, &protected).await?;
    let mut usable = own.to_vec();
    usable.retain(|address| conflicts.iter().all(|it| it.address != *address));
    local.ensure(ctx, &usable).await?;
    conflicts
        .pop()
        .map(ServeError::Conflict)
        .map_or(Ok(()), Err)
}

fn bind(address: IpAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let udp = std::net::UdpSocket::bind((address, PORT))?;
    socket2::SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    udp.set_nonblocking(true)?;
    let tcp = std::net::TcpListener::bind((address, PORT))?;
    tcp.set_nonblocking(true)?;
    Ok((UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?))
}

async fn serve(udp: UdpSocket, tcp: TcpListener, resolver: &Resolver) {
    let clients = Connections::new(max_in_flight());
    let connections = listener::serve(&tcp, max_in_flight(), |stream| {
        // A connection always ends with an error: end of file, or the timeout.
        serve_connection(stream, resolver, &clients).map(drop)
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
                let response = resolver
                    .respond(&request, Transport::Udp, client.ip())
                    .await;
                // A response that cannot be sent at once is lost like any datagram.
                let _ = socket2::SockRef::from(socket).send_to(&response, &client.into());
            });
        }
    }
}

async fn serve_connection(
    stream: TcpStream,
    resolver: &Resolver,
    clients: &Connections,
) -> io::Result<()> {
    let client = stream.peer_addr()?.ip();
    tokio::select! {
        result = serve_requests(stream, resolver, client) => result,
        _ = clients.admit(client) => Err(io::ErrorKind::QuotaExceeded.into()),
    }
}

async fn serve_requests(
    mut stream: TcpStream,
    resolver: &Resolver,
    client: IpAddr,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let bytes = timeout(IDLE_TIMEOUT, message::read_frame(&mut stream)).await??;
        let request = message::parse_request(&bytes).ok_or(io::ErrorKind::InvalidData)?;
        let response = resolver.respond(&request, Transport::Tcp, client).await;
        timeout(IDLE_TIMEOUT, message::write_frame(&mut stream, &response)).await??;
    }
}
