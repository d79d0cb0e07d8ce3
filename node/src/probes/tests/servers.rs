//! Servers on the loopback interface for probes to check. They end with the test's runtime.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use rustls_pki_types::PrivateKeyDer;
use seams::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tonic::transport::server::TcpIncoming;
use tonic_health::ServingStatus;

pub(super) async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Serves `/status?CODE`, `/redirect?LOCATION` and `/loop`, with TLS if `alpn` names a protocol.
/// Returns the port and the requests.
pub(super) async fn web(alpn: Option<&str>) -> (u16, mpsc::Receiver<http::request::Parts>) {
    let ((listener, port), acceptor) = (listen().await, alpn.map(acceptor));
    let (sender, requests) = mpsc::channel(100);
    let service = service_fn(move |request: Request<Incoming>| {
        let response = respond(request.uri());
        sender.try_send(request.into_parts().0).unwrap();
        async { Ok::<_, Infallible>(response) }
    });
    tokio::spawn(async move {
        loop {
            let mut stream: BoxedStream = Box::new(listener.accept().await.unwrap().0);
            if let Some(acceptor) = &acceptor {
                stream = Box::new(acceptor.accept(stream).await.unwrap());
            }
            let service = service.clone();
            tokio::spawn(async move {
                let builder = Builder::new(TokioExecutor::new());
                builder
                    .serve_connection(TokioIo::new(stream), service)
                    .await
            });
        }
    });
    (port, requests)
}

/// Sends these bytes over TLS in response to every request, and closes without `close_notify`.
pub(super) async fn raw(response: String) -> u16 {
    let ((listener, port), acceptor) = (listen().await, acceptor("http/1.1"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut request) = (acceptor.accept(stream).await.unwrap(), Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        }
    });
    port
}

fn respond(uri: &http::Uri) -> Response<Full<Bytes>> {
    let (response, query) = (Response::builder(), uri.query().unwrap_or_default());
    let response = match uri.path() {
        "/status" => response.status(query),
        "/redirect" => response.status(302).header("location", query),
        "/loop" => response.status(307).header("location", "loop"),
        "/large" => response.header("x", "a".repeat(40_000)),
        _ => response,
    };
    response.body("x".repeat(100_000).into()).unwrap()
}

fn acceptor(alpn: &str) -> TlsAcceptor {
    let issued = rcgen::generate_simple_self_signed(["other.example".into()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
    let provider = x509::crypto_provider();
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = vec![alpn.into()];
    Arc::new(config).into()
}

/// A health service in which the server is serving and the service `down` is not.
pub(super) async fn grpc() -> u16 {
    let (listener, port) = listen().await;
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter
        .set_service_status("down", ServingStatus::NotServing)
        .await;
    let server = tonic::transport::Server::builder();
    tokio::spawn(server.serve_with_incoming(service, TcpIncoming::from(listener)));
    port
}
