//! TLS servers that close without `close_notify`, as Python's does. Go reads that as the end of the stream and rustls
//! as an error, which fails every response that has no length. HTTP still detects a truncated response that has one.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream on which an unexpected end is the end.
pub(super) struct LenientClose<S>(pub(super) S);

impl<S: AsyncRead + Unpin> AsyncRead for LenientClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.0).poll_read(cx, buffer)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for LenientClose<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use seams::{Disk as _, RealDisk, Seams};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use crate::outbound::{Client, Identity};
    use crate::tls::Tls;

    #[tokio::test]
    async fn a_response_may_end_without_close_notify() {
        let (dir, seams) = (tempfile::tempdir().unwrap(), Seams::real());
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_string()]).unwrap();
        let (path, ca) = (dir.path().join("pem"), issued.cert.pem());
        let pem = format!("{ca}{}", issued.signing_key.serialize_pem());
        RealDisk.write_atomic(&path, pem.as_bytes()).unwrap();
        let acceptor = Tls::load(&path, &path, &RealDisk).unwrap().acceptor();
        let mut listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let server = async {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = acceptor.accept(stream).await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream
                .write_all(b"HTTP/1.0 200 OK\r\n\r\n[1]")
                .await
                .unwrap();
            stream.flush().await.unwrap();
        };
        let identity = Identity {
            ca: ca.as_bytes(),
            ..Identity::default()
        };
        let client = Client::new(&identity, Duration::from_secs(60), &seams).unwrap();
        let ((), answer) = tokio::join!(server, client.get(&url));
        assert_eq!(answer.unwrap().to_string(), "[1]");
    }
}
