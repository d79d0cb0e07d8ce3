//! The network of one member, which can be cut.

use std::io;
use std::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use seams::{BoxedStream, Listener, Net, RealNet, Seams, Tasks};
use tokio::io::{copy_bidirectional, duplex};

/// What is under way between both ends of a connection at most.
const BUFFER: usize = 64 << 10;

/// All connections of a member lead through it.
#[derive(Clone)]
pub(super) struct Cable(Tasks);

impl Cable {
    pub(super) fn new() -> Self {
        Self(Seams::real().tasks())
    }

    /// Ends all connections, and lets none begin. The member itself lives on, and nobody is told.
    pub(super) fn cut(&self) {
        self.0.cancel();
    }

    fn lead(&self, mut stream: BoxedStream) -> BoxedStream {
        let (near, mut far) = duplex(BUFFER);
        let owner = self.0.clone();
        self.0.spawn("cable", async move {
            tokio::select! {
                _ = copy_bidirectional(&mut stream, &mut far) => {}
                () = owner.cancelled() => {}
            }
        });
        Box::new(near)
    }
}

#[async_trait]
impl Net for Cable {
    async fn connect(&self, addr: &str) -> io::Result<BoxedStream> {
        if self.0.is_cancelled() {
            return Err(io::ErrorKind::NetworkUnreachable.into());
        }
        Ok(self.lead(RealNet.connect(addr).await?))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        RealNet.resolve(host).await
    }

    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        let socket = RealNet.listen(addr).await?;
        Ok(Box::new(Socket(socket, self.clone())))
    }
}

struct Socket(Box<dyn Listener>, Cable);

#[async_trait]
impl Listener for Socket {
    async fn accept(&mut self) -> io::Result<(BoxedStream, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((self.1.lead(stream), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
