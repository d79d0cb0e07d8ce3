//! TCP: connect and listen.
// The one place that may open sockets.
#![allow(
    clippy::disallowed_methods,
    reason = "the one place that may open sockets"
)]

mod accept;
mod round_trip;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use async_trait::async_trait;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

pub use self::accept::{accept, accepting};

/// A byte stream in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A stream of any transport.
pub type BoxedStream = Box<dyn Stream>;

/// A network.
#[async_trait]
pub trait Net: Send + Sync + 'static {
    /// Connects to `addr`, which is `host:port`. The caller brings the deadline.
    async fn connect(&self, addr: &str) -> io::Result<BoxedStream>;

    /// As [`Self::connect`], with the handshake's round-trip time if the kernel reports it. That excludes the delays of
    /// both processes.
    async fn connect_measured(&self, addr: &str) -> io::Result<(BoxedStream, Option<Duration>)> {
        Ok((self.connect(addr).await?, None))
    }

    /// The addresses of a host, which may be one itself. The caller brings the deadline.
    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>>;

    /// Listens on `addr`, which is `host:port`; port 0 picks a free one.
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>>;
}

/// A socket that accepts connections.
#[async_trait]
pub trait Listener: Send {
    /// Waits for the next connection; yields it with the address of the other side.
    async fn accept(&mut self) -> io::Result<(BoxedStream, SocketAddr)>;

    /// Where the listener is bound.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// The kernel's socket; `None` in a simulation.
    fn socket(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// A connection that was silent for so long is tried, at the same intervals, and after some tries without an answer it
/// ends: as Go does it by default, and so upstream. The other machine may be gone without a word.
const KEEPALIVE: Duration = Duration::from_secs(15);
const KEEPALIVE_TRIES: u32 = 9;
/// The kernel lowers it to `net.core.somaxconn`, which Go uses too. With tokio's 128, a burst of clients loses SYNs and
/// waits for their retransmission.
const BACKLOG: i32 = i32::MAX;

/// The machine's network. Streams have `TCP_NODELAY` on: every message here waits for an answer.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealNet;

#[async_trait]
impl Net for RealNet {
    async fn connect(&self, addr: &str) -> io::Result<BoxedStream> {
        prepared(TcpStream::connect(addr).await?)
    }

    async fn connect_measured(&self, addr: &str) -> io::Result<(BoxedStream, Option<Duration>)> {
        let stream = TcpStream::connect(addr).await?;
        let round_trip = round_trip::of(&stream);
        Ok((prepared(stream)?, round_trip))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let found = tokio::net::lookup_host((host, 0)).await?;
        Ok(found.map(|address| address.ip()).collect())
    }

    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let listener = TcpListener::bind(addr).await?;
        SockRef::from(&listener).listen(BACKLOG)?;
        Ok(Box::new(RealListener(listener)))
    }
}

fn prepared(stream: TcpStream) -> io::Result<BoxedStream> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE)
        .with_retries(KEEPALIVE_TRIES);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(Box::new(stream))
}

struct RealListener(TcpListener);

#[async_trait]
impl Listener for RealListener {
    async fn accept(&mut self) -> io::Result<(BoxedStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((prepared(stream)?, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn bytes_pass_in_both_directions() -> io::Result<()> {
        let mut listener = RealNet.listen("127.0.0.1:0").await?;
        let addr = listener.local_addr()?.to_string();
        let (client, accepted) = tokio::join!(RealNet.connect(&addr), listener.accept());
        let (mut client, (mut server, _)) = (client?, accepted?);
        client.write_all(b"ping").await?;
        let mut got = [0; 4];
        server.read_exact(&mut got).await?;
        server.write_all(&got).await?;
        client.read_exact(&mut got).await?;
        assert_eq!(&got, b"ping");
        Ok(())
    }

    #[tokio::test]
    async fn a_burst_of_connections_waits_in_the_backlog() -> io::Result<()> {
        let listener = RealNet.listen("127.0.0.1:0").await?;
        let addr = listener.local_addr()?.to_string();
        let burst = futures::future::try_join_all((0..400).map(|_| RealNet.connect(&addr)));
        let connected = tokio::time::timeout(Duration::from_secs(20), burst).await??;
        assert_eq!(connected.len(), 400);
        Ok(())
    }
}
