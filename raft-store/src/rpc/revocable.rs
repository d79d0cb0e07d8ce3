//! Ends a connection once the CA of its client certificate is no longer trusted. TLS verifies only at the
//! handshake, and connections to the store last for as long as their client likes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::{CertificateDer, UnixTime};
use seams::BoxedStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The verifier of one version of a server's files.
pub(crate) struct Clients {
    pub(crate) verifier: Arc<dyn ClientCertVerifier>,
    /// The same files, for a handshake in which the client certificate is optional.
    pub(crate) waiving: Arc<rustls::ServerConfig>,
}

/// A stream whose reads and writes fail after its client certificate has lost trust.
pub(crate) struct Revocable {
    pub(crate) stream: BoxedStream,
    pub(crate) leaf: CertificateDer<'static>,
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
    /// The chain is verified as of the handshake, so that its expiry ends no connection.
    pub(crate) accepted: UnixTime,
    pub(crate) current: Arc<ArcSwap<Clients>>,
    /// The verifier that accepted the chain last.
    pub(crate) verified_by: Arc<Clients>,
}

impl Revocable {
    fn check(&mut self) -> io::Result<()> {
        let current = self.current.load();
        if !Arc::ptr_eq(&current, &self.verified_by) {
            let verified =
                current
                    .verifier
                    .verify_client_cert(&self.leaf, &self.intermediates, self.accepted);
            verified.map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error))?;
            self.verified_by = Arc::clone(&current);
        }
        Ok(())
    }
}

impl AsyncRead for Revocable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
