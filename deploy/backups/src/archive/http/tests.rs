//! The transport against scripted servers on loopback.

use std::net::SocketAddr;

use http::Request;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

use super::super::{S3Options, Target};
use super::*;

const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Between the pieces of a slow transfer.
const PAUSE: Duration = Duration::from_millis(50);
const EMPTY: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
/// The header for `me:secret`.
const LOGIN: &str = "basic bwu6c2vjcmv0";

/// Its small buffer makes a slow reader slow the sender down, as a slow link does.
fn listen() -> (TcpListener, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(32 << 10).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket.listen(8).unwrap(), address)
}

/// The head of a request, in lower case.
async fn read_head(socket: &mut BufReader<impl AsyncRead + Unpin>) -> String {
    let mut head = String::new();
    while socket.read_line(&mut head).await.unwrap() > 2 {}
    head.to_lowercase()
}

async fn accept(listener: &TcpListener) -> (BufReader<TcpStream>, String) {
    let mut socket = BufReader::new(listener.accept().await.unwrap().0);
    let head = read_head(&mut socket).await;
    (socket, head)
}

fn transport(ca: Option<&str>, proxy: Option<Proxy>) -> Transport {
    let mut dialer = Dialer::new(ca, proxy).unwrap();
    dialer.stall_timeout = STALL_TIMEOUT;
    Transport::new(dialer, 1 << 10, None)
}

fn put(url: &str, bytes: usize) -> HttpRequest {
    Request::put(url).body(vec![0; bytes].into()).unwrap()
}

#[tokio::test]
async fn a_slow_transfer_does_not_time_out() {
    const PIECE: usize = 32 << 10;
    const PIECES: usize = 64;
    let (listener, address) = listen();
    let serving = async {
        let (mut socket, _) = accept(&listener).await;
        for _ in 0..PIECES {
            sleep(PAUSE).await;
            socket.read_exact(&mut vec![0; PIECE]).await.unwrap();
        }
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {PIECES}\r\n\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        for _ in 0..PIECES {
            sleep(PAUSE).await;
            socket.write_all(b"x").await.unwrap();
        }
    };
    let (transport, start) = (transport(None, None), Instant::now());
    let request = put(&format!("http://{address}"), PIECES * PIECE);
    let (response, ()) = tokio::join!(
        async { transport.exchange(request).await.unwrap() },
        serving
    );
    assert_eq!(response.body().len(), PIECES);
    assert!(start.elapsed() > 3 * STALL_TIMEOUT);
}

/// The kind of the failure of an upload to a server that sends these bytes and then nothing.
async fn failure(upload_bytes: usize, response: &[u8]) -> HttpErrorKind {
    let (listener, address) = listen();
    let serving = async {
        let (mut socket, _) = accept(&listener).await;
        socket.write_all(response).await.unwrap();
        socket
    };
    let transport = transport(None, None);
    let request = put(&format!("http://{address}"), upload_bytes);
    let (result, _socket) = tokio::join!(transport.exchange(request), serving);
    result.unwrap_err().kind()
}

#[tokio::test]
async fn a_stalled_transfer_times_out() {
    let half = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nx";
    let kinds = tokio::join!(failure(8 << 20, b""), failure(0, b""), failure(0, half));
    assert_eq!(<[_; 3]>::from(kinds), [HttpErrorKind::Timeout; 3]);
}

#[tokio::test]
async fn a_response_that_no_retry_corrects_is_final() {
    let huge = b"HTTP/1.1 200 OK\r\ncontent-length: 2000\r\n\r\n";
    for response in [b"SSH-2.0\r\n".to_vec(), [huge, &[0; 2000][..]].concat()] {
        assert_eq!(failure(0, &response).await, HttpErrorKind::Decode);
    }
}

#[tokio::test]
async fn a_command_outlasts_dropped_connections() {
    let (listener, address) = listen();
    let serving = async {
        for response in [&b""[..], &EMPTY[..20], b"", b"", EMPTY] {
            let (mut socket, _) = accept(&listener).await;
            socket.write_all(response).await.unwrap();
        }
    };
    let transport = Transport::new(Dialer::new(None, None).unwrap(), 1, Some(|_| {}));
    let request = put(&format!("http://{address}"), 0);
    let (response, ()) = tokio::join!(async { transport.call(request).await.unwrap() }, serving);
    assert_eq!(response.status(), 200);
}

#[tokio::test]
async fn a_master_repeats_a_dropped_delete() {
    let (listener, address) = listen();
    let serving = async {
        for response in [b"", EMPTY] {
            let (mut socket, _) = accept(&listener).await;
            socket.write_all(response).await.unwrap();
        }
    };
    let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
    let options = S3Options {
        endpoint: Some(format!("http://{address}")),
        environment: keys.map(|name| (name.into(), "test".into())).into(),
        ..S3Options::default()
    };
    let target = Target::open(&"s3://b".parse().unwrap(), &options).unwrap();
    let deleting = target.delete(std::iter::once("k".into()));
    tokio::join!(async { deleting.await.unwrap() }, serving);
}

#[tokio::test]
async fn tls_goes_through_a_tunnel_that_alone_has_the_login() {
    let pair = rcgen::generate_simple_self_signed(["s3.test".into()]).unwrap();
    let key = PrivateKeyDer::try_from(pair.signing_key.serialize_der()).unwrap();
    let tls = api::tls::server_builder(false, &[]).unwrap();
    let tls = tls.with_no_client_auth();
    let tls = tls.with_single_cert(vec![pair.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(tls.unwrap()));
    let (listener, address) = listen();
    let serving = async {
        let (mut socket, connect) = accept(&listener).await;
        socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut socket = BufReader::new(acceptor.accept(socket).await.unwrap());
        let request = read_head(&mut socket).await;
        socket.write_all(EMPTY).await.unwrap();
        (connect, request, socket)
    };
    let proxy = Proxy::new(&format!("http://{address}"), Some("me:secret"), None);
    let transport = transport(Some(&pair.cert.pem()), Some(proxy.unwrap()));
    let sending = transport.exchange(put("https://s3.test/b/k", 0));
    let (_, (connect, request, _)) = tokio::join!(async { sending.await.unwrap() }, serving);
    assert!(connect.starts_with("connect s3.test:443 ") && connect.contains(LOGIN));
    assert!(request.starts_with("put /b/k ") && !request.contains(LOGIN));
}

#[tokio::test]
async fn plain_http_goes_through_the_proxy_only_to_the_service() {
    let ((proxy, proxy_address), (metadata, metadata_address)) = (listen(), listen());
    let url = format!("http://{proxy_address}");
    let settings = Proxy::new(&url, Some("me:secret"), Some("http://S3.test:9000"));
    let transport = transport(None, Some(settings.unwrap()));
    for (listener, url, is_forwarded) in [
        (proxy, "http://s3.test:9000/b/k".to_string(), true),
        (metadata, format!("http://{metadata_address}/token"), false),
    ] {
        let serving = async {
            let (mut socket, head) = accept(&listener).await;
            socket.write_all(EMPTY).await.unwrap();
            head
        };
        let sending = transport.exchange(put(&url, 0));
        let (_, head) = tokio::join!(async { sending.await.unwrap() }, serving);
        assert_eq!(head.starts_with(&format!("put {url} ")), is_forwarded);
        assert_eq!(head.contains(LOGIN), is_forwarded);
    }
}

#[test]
fn an_error_page_does_not_quote_the_request() {
    let page = "<Error><Code>ExpiredToken</Code><Message>It has expired.</Message><Token-0>hunter2</Token-0></Error>";
    assert_eq!(summarize_error(page), "ExpiredToken: It has expired.");
    assert_eq!(summarize_error("use HTTPS\n"), "use HTTPS");
    assert_eq!(summarize_error(&"<p>hunter2</p>".repeat(20)), "");
}
