//! A plain HTTP server for unauthenticated health checks.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::{Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use node_base::context::Context;
use seams::{Duty, Evidence};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{listener, retry};

const CONNECTION_DEADLINE: Duration = Duration::from_secs(10);
const MAX_CONNECTIONS: usize = 64;
pub(crate) const DUTY: Duty = Duty::new("health-ports", "listen for health checks")
    .remedy("stop the other program that listens there, such as a kubelet or kube-proxy");

/// A response with this body.
pub fn text(status: StatusCode, body: &str) -> Response<String> {
    let mut response = Response::new(body.to_owned());
    *response.status_mut() = status;
    response
}

async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if address.is_ipv4() || !address.ip().is_unspecified() {
        return TcpListener::bind(address).await;
    }
    let Ok(socket) = Socket::new(Domain::IPV6, Type::STREAM.nonblocking(), None) else {
        // The kernel has no IPv6.
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    };
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(128)?;
    TcpListener::from_std(socket.into())
}

/// Answers one request per connection with what `respond` makes of its path.
pub fn start(
    ctx: &Context,
    address: SocketAddr,
    respond: impl Fn(&str) -> Response<String> + Send + Sync + 'static,
) {
    ctx.keep(DUTY.of(address), |evidence| {
        serve_where(ctx.clone(), address, |_| true, respond, evidence)
    });
}

/// Serves like [`start`], but closes a connection unless its local address `is_served`.
pub(crate) async fn serve_where(
    ctx: Context,
    address: SocketAddr,
    is_served: impl Fn(IpAddr) -> bool,
    respond: impl Fn(&str) -> Response<String>,
    evidence: Evidence,
) {
    let socket = retry(&ctx, &evidence, || bind(address)).await;
    let respond = &respond;
    let is_served = &is_served;
    listener::serve(&socket, MAX_CONNECTIONS, |stream| async move {
        let local = stream.local_addr().map(|local| local.ip().to_canonical());
        if !local.is_ok_and(is_served) {
            return;
        }
        let service = service_fn(|request| {
            std::future::ready(Ok::<_, Infallible>(respond(request.uri().path())))
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        // A client that fails or stalls harms only itself.
        let _ = timeout(CONNECTION_DEADLINE, connection).await;
    })
    .await;
}
