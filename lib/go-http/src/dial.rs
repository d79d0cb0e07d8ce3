//! Connects to a name with several addresses, as in Happy Eyeballs: one that drops packets does not use up the deadline.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use seams::{BoxedStream, Net};
use tokio::time::timeout;

/// The lead of each address over the next, as Go's between address families.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// Connects to `host:port`. The caller sets the deadline.
///
/// # Errors
///
/// If the name has no address, or all fail.
pub async fn dial(net: &dyn Net, address: &str) -> io::Result<BoxedStream> {
    let Some((host, port)) = name_and_port(address) else {
        return net.connect(address).await;
    };
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "no such host");
    for ip in net.resolve(host).await? {
        attempts.push(connect(net, ip, port));
        match timeout(FALLBACK_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) | Err(_) => {}
        }
    }
    while let Some(result) = attempts.next().await {
        match result {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// `None` if the host is an IP address.
fn name_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let is_name = address.parse::<SocketAddr>().is_err();
    is_name.then_some((host, port.parse().ok()?))
}

async fn connect(net: &dyn Net, ip: IpAddr, port: u16) -> io::Result<BoxedStream> {
    net.connect(&SocketAddr::new(ip, port).to_string()).await
}
