//! Connections to scripted servers in memory.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use seams::{BoxedStream, Listener, Net, error_chain};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::timeout;

use super::*;

async fn connect(buffer_bytes: usize) -> (Connection, DuplexStream) {
    let (ours, theirs) = duplex(buffer_bytes);
    (Connection::open(Box::new(ours)).await.unwrap(), theirs)
}

/// Returns the head of the request.
async fn serve(stream: &mut DuplexStream, response: &str) -> String {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap().into());
    }
    // The client may stop reading.
    _ = stream.write_all(response.as_bytes()).await;
    request
}

async fn get(connection: &mut Connection) -> Result<Response<String>, String> {
    let response = connection.send(Request::default()).await;
    let (head, body) = response
        .map_err(|error| error_chain(&error.into_error()))?
        .into_parts();
    let mut body = body.collect();
    let body = tokio::select! {
        body = &mut body => body,
        () = connection => body.await,
    };
    let body = body.map_err(|error| error_chain(&error))?.to_bytes();
    Ok(Response::from_parts(
        head,
        String::from_utf8_lossy(&body).into(),
    ))
}

/// Reads a response that arrives in pieces of one size, before the server closes.
async fn read(response: &str, piece_bytes: usize) -> Result<Response<String>, String> {
    let (mut connection, mut server) = connect(piece_bytes).await;
    let client = async move { get(&mut connection).await };
    tokio::join!(client, async move { serve(&mut server, response).await }).0
}

#[tokio::test]
async fn responses_that_go_accepts_are_read() {
    for response in [
        "HTTP/1.1 200\nX: a b\n\nok",
        "HTTP/1.1   200  O\x01K\r\nX: a b\r\n\r\nok",
        "HTTP/2.0 200 OK\r\nX: a b\r\nTransfer-Encoding: chunked\r\n\r\n2 \r\nok\r\n0\r\nY: z\r\n\r\n",
        "HTTP/0.9 200 OK\r\nX: a b\r\n\r\nok",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\nX: a b\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nX: a \r\n\t b\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nX: a b\r\nContent-Length : 1\r\n c\r\nMy Name: d\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nX: a b\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok, and more",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103\r\nX: c\r\n\r\nHTTP/1.1  200\r\nX: a b\r\n\r\nok",
    ] {
        for piece_bytes in [1, 7, 4096] {
            let found = read(response, piece_bytes).await.expect(response);
            assert_eq!(found.status(), 200, "{response}");
            assert_eq!(found.headers()["x"], "a b", "{response}");
            assert_eq!(found.body(), "ok", "{response}");
        }
    }
}

#[tokio::test]
async fn responses_that_go_rejects_are_errors() {
    for (response, want) in [
        ("SSH-2.0-x\r\n", "malformed HTTP response \"SSH-2.0-x\""),
        ("HTTP/2 200\r\n\r\n", "malformed"),
        ("HTTP/1.1 2000\r\n\r\n", "malformed"),
        ("HTTP/1.1 200\r\n X: a\r\n\r\n", "malformed"),
        ("HTTP/1.1 200\r\nhello\r\n\r\n", "malformed"),
        ("HTTP/1.1 200\r\nX: a\rY: b\r\n\r\n", "invalid HTTP header"),
        ("HTTP/1.1 200\r\nX: a\r\n", "closed before"),
        ("HTTP/1.1 200\r\nContent-Length: 3\r\n\r\nok", "body"),
    ] {
        let error = read(response, 4096).await.expect_err(response);
        assert!(error.contains(want), "{response}: {error}");
    }
}

#[tokio::test]
async fn heads_may_be_large_but_are_bounded() {
    for (fields, is_accepted) in [
        ("X: a\r\n".repeat(6000), true),
        ("X: a\r\n".repeat(6001), false),
        (format!("X: {}\r\n", "a".repeat(1_000_000)), true),
        (format!("X : {}\r\n", "a".repeat(HEAD_BYTES_MAX)), false),
    ] {
        let found = read(&format!("HTTP/1.1 200 OK\r\n{fields}\r\n"), 4096).await;
        assert_eq!(found.is_ok(), is_accepted, "{} bytes", fields.len());
    }
}

#[tokio::test]
async fn a_response_may_precede_its_request() {
    let (mut connection, mut server) = connect(4096).await;
    server.write_all(b"HTTP/1.1 204\r\n\r\n").await.unwrap();
    assert_eq!(get(&mut connection).await.unwrap().status(), 204);
}

#[tokio::test]
async fn a_connection_is_reusable_until_the_server_closes_it() {
    let (mut connection, mut server) = connect(4096).await;
    for rest in [
        "Content-Length: 5\r\n\r\na\n b\n",
        "Transfer-Encoding: chunked\r\n\r\n5\r\na\n b\n\r\n0\r\n\r\n",
    ] {
        let response = format!("HTTP/1.1  200\r\n{rest}");
        let (found, _) = tokio::join!(get(&mut connection), serve(&mut server, &response));
        assert_eq!(found.unwrap().body(), "a\n b\n");
        assert!(connection.is_idle() && connection.is_reusable());
    }
    drop(server);
    assert!(!connection.is_reusable());
}

#[tokio::test]
async fn requests_are_written_as_by_go_and_upgrades_lose_no_bytes() {
    let (mut connection, mut server) = connect(4096).await;
    let request = Request::post("/")
        .header("upgrade", "x")
        .body(Body::default());
    let (response, request) = tokio::join!(
        connection.send(request.unwrap()),
        serve(&mut server, "HTTP/1.1 101\r\n\r\n a\n")
    );
    assert_eq!(
        request,
        "POST / HTTP/1.1\r\nUpgrade: x\r\nContent-Length: 0\r\n\r\n"
    );
    drop(server);
    let (upgraded, ()) = tokio::join!(hyper::upgrade::on(response.unwrap()), connection);
    let mut rest = String::new();
    TokioIo::new(upgraded.unwrap())
        .read_to_string(&mut rest)
        .await
        .unwrap();
    assert_eq!(rest, " a\n");
}

/// Every name has an address that drops packets, one that refuses, and one that works.
struct PartlyReachable;

#[async_trait::async_trait]
impl Net for PartlyReachable {
    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        match address {
            "192.0.2.2:80" => Err(io::ErrorKind::ConnectionRefused.into()),
            "192.0.2.3:80" => Ok(Box::new(duplex(1).0)),
            _ => std::future::pending().await,
        }
    }

    async fn resolve(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok((1..=3)
            .map(|last| IpAddr::from([192, 0, 2, last]))
            .collect())
    }

    async fn listen(&self, _: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[tokio::test(start_paused = true)]
async fn dead_addresses_of_a_name_are_skipped() {
    let dialed = timeout(Duration::from_secs(60), dial(&PartlyReachable, "a.test:80"));
    assert!(dialed.await.unwrap().is_ok());
}
