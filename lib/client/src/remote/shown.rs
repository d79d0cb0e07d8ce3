//! The certificate that a server shows, whoever signed it and however old it is: for those who look after
//! certificates.

use std::io;
use std::sync::Arc;

use api::tls::{Verifier, client_config};
use rustls_pki_types::ServerName;
use seams::Net;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, ClientConnection};

/// Completes a TLS handshake with an API server at `HOST:PORT`, without a client certificate, and returns the
/// server's certificate in DER. The caller sets the deadline.
///
/// # Errors
///
/// If it cannot be reached, or does not speak TLS.
pub async fn certificate(server: &str, net: &dyn Net) -> io::Result<Vec<u8>> {
    let (config, name) = anonymous(server)?;
    let stream = net.connect(server).await?;
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    leaf(stream.get_ref().1)
}

/// Like [`certificate`], for a store member, which logs a warning for a client without a certificate. The connection
/// is closed once the member has proved that it has the key, before the client's last flight of TLS 1.3.
///
/// # Errors
///
/// If it cannot be reached, or does not speak TLS.
pub async fn member_certificate(server: &str, net: &dyn Net) -> io::Result<Vec<u8>> {
    let (config, name) = anonymous(server)?;
    let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
    let mut stream = net.connect(server).await?;
    let mut buffer = vec![0; 4096];
    while tls.is_handshaking() {
        let mut flight = Vec::new();
        while tls.wants_write() {
            tls.write_tls(&mut flight)?;
        }
        stream.write_all(&flight).await?;
        stream.flush().await?;
        let length = stream.read(&mut buffer).await?;
        let mut received = &buffer[..length];
        loop {
            if tls.read_tls(&mut received)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            tls.process_new_packets().map_err(io::Error::other)?;
            if received.is_empty() {
                break;
            }
        }
    }
    leaf(&tls)
}

fn anonymous(server: &str) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
    let config = client_config(Verifier::any_certificate(), None).map_err(io::Error::other)?;
    Ok((Arc::new(config), name))
}

fn leaf(tls: &ClientConnection) -> io::Result<Vec<u8>> {
    let first = tls.peer_certificates().and_then(|chain| chain.first());
    let first = first.ok_or_else(|| io::Error::other("the server presented no certificate"))?;
    Ok(first.to_vec())
}
