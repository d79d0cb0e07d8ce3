//! The certificate that a server shows, whoever signed it and however old it is: for those who look after
//! certificates.

use std::io;
use std::sync::Arc;

use api::tls::{Verifier, client_config};
use rustls_pki_types::ServerName;
use seams::Net;
use tokio_rustls::TlsConnector;

/// Shakes hands with a server at `HOST:PORT` and hangs up; yields its certificate in DER. Nothing is
/// shown to it, so it may refuse, but only after it has shown its own. The caller brings the deadline.
///
/// # Errors
///
/// If it cannot be reached, or does not speak TLS.
pub async fn certificate(server: &str, net: &dyn Net) -> io::Result<Vec<u8>> {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
    let config = client_config(Verifier::any_certificate(), None).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    let stream = net.connect(server).await?;
    let stream = connector.connect(name, stream).await?;
    let shown = stream.get_ref().1.peer_certificates();
    let first = shown.and_then(|chain| chain.first());
    let first = first.ok_or_else(|| io::Error::other("the server presented no certificate"))?;
    Ok(first.to_vec())
}
