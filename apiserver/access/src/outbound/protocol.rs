//! The choice between HTTP/1.1 and HTTP/2 in the TLS handshake (ALPN).
//!
//! Each handshake offers one protocol. Offered both, most servers choose HTTP/2, whose connections are not pooled.

use std::io;

use go_http::Connection;
use rustls::AlertDescription::NoApplicationProtocol;
use rustls_pki_types::ServerName;
use seams::net::BoxedStream;
use tokio_rustls::TlsConnector;

use super::error::SendError;

const HTTP2: &[u8] = b"h2";
/// The protocols in the order in which they are offered.
pub(super) const OFFERS: [&[u8]; 2] = [b"http/1.1", HTTP2];

/// Starts TLS and HTTP on a stream; `None` if the server rejects the offer. The caller sets the deadline.
pub(super) async fn negotiate(
    stream: BoxedStream,
    offer: &[u8],
    name: ServerName<'static>,
    tls: &TlsConnector,
) -> Result<Option<Connection>, SendError> {
    let handshake = Box::pin(tls.with_alpn(vec![offer.to_vec()]).connect(name, stream));
    let stream = match handshake.await {
        Ok(stream) => Box::new(stream),
        Err(error) if is_rejected_offer(&error) => return Ok(None),
        Err(error) => return Err(SendError::Tls(error)),
    };
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP2);
    Ok(Some(match is_http2 {
        true => Connection::open_http2(stream).await?,
        false => Connection::open(stream).await?,
    }))
}

fn is_rejected_offer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(
        cause,
        Some(rustls::Error::AlertReceived(NoApplicationProtocol))
    )
}
