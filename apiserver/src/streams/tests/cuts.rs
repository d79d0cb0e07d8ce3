//! No stream that is cut ends as a complete one does.

use apiserver_protocol::body::RequestBody;
use tokio::io::{ReadHalf, WriteHalf, split};

use super::*;
use crate::streams::outcome::{LOST, V5};
use crate::streams::spdy::{Decoder, Encoder, Frame, data};
use crate::testing::PATIENCE;

const V4: &str = "v4.channel.k8s.io";
const V3: &str = "v3.channel.k8s.io";
const SHUTDOWN: &str = "the API server is shutting down";
const ERROR: u32 = 1;
const STDIN: u32 = 3;
const STDOUT: u32 = 5;

fn exec(fault: &str) -> String {
    format!("{PODS}/one/exec?command=spdy&{fault}&stdin=1&stdout=1")
}

#[track_caller]
fn assert_failure(status: &str, why: &str) {
    let status: serde_json::Value = serde_json::from_str(status).unwrap();
    assert_eq!(status["status"], "Failure");
    assert_eq!(status["message"], format!("Internal error occurred: {why}"));
}

/// A client of exec over SPDY.
struct Session {
    from: Decoder<ReadHalf<TokioIo<Upgraded>>>,
    to: WriteHalf<TokioIo<Upgraded>>,
    /// The contents of the error stream.
    errors: String,
}

impl Session {
    /// Returns after the first output.
    async fn open(world: &World, uri: &str, protocol: &str) -> Self {
        let headers = [SPDY, ("x-stream-protocol-version", protocol)];
        let (_, stream) = world.upgrade("POST", uri, &headers).await.unwrap();
        let (from, mut to) = split(stream);
        let mut encoder = Encoder::new().unwrap();
        for (id, name) in [(ERROR, "error"), (STDIN, "stdin"), (STDOUT, "stdout")] {
            let frame = encoder.open(id, &[("streamtype", name)]).unwrap();
            to.write_all(&frame).await.unwrap();
        }
        let mut session = Self {
            from: Decoder::new(from),
            to,
            errors: String::new(),
        };
        while session.next_data().await.unwrap().0 != STDOUT {}
        session
    }

    /// The stream of the next data, and whether it ends; `None` at the end of the connection.
    async fn next_data(&mut self) -> Option<(u32, bool)> {
        loop {
            let frame = timeout(PATIENCE, self.from.next()).await.unwrap();
            if let Frame::Data { id, data, is_last } = frame.unwrap()? {
                if id == ERROR {
                    self.errors.push_str(&String::from_utf8_lossy(&data));
                }
                return Some((id, is_last));
            }
        }
    }

    /// Reads the error stream to its end, as client-go does.
    async fn outcome(mut self) -> String {
        while self.next_data().await.is_some_and(|it| it != (ERROR, true)) {}
        self.errors
    }
}

#[tokio::test]
async fn a_spdy_session_without_a_status_fails() {
    let world = World::new().await;
    let through_proxy = "/api/v1/nodes/m/proxy/exec/n/one/c?command=spdy&command=cut&output=1";
    // The proxy passes on no query with an upgrade.
    let through_proxy = through_proxy.replace('?', "/");
    for uri in [
        exec("command=cut"),
        exec("command=torn&command=cut"),
        exec("command=silent"),
        through_proxy,
    ] {
        for protocol in [V4, V5] {
            let session = Session::open(&world, &uri, protocol).await;
            assert_failure(&session.outcome().await, LOST);
        }
    }
    let session = Session::open(&world, &exec("command=cut"), V3).await;
    assert_eq!(session.outcome().await, LOST);
    world.tasks.shutdown().await;
}

#[tokio::test]
async fn a_complete_spdy_session_keeps_its_outcome() {
    let world = World::new().await;
    let mut session = Session::open(&world, &exec("command=cat"), V4).await;
    // All that the client would have if the API server died now.
    assert_eq!(session.errors, " ");
    let end_of_input = data(STDIN, &[], true);
    session.to.write_all(&end_of_input).await.unwrap();
    assert_eq!(session.outcome().await, format!(" {}", spdy::EXIT));

    let session = Session::open(&world, &exec("command=silent&command=cut"), V3).await;
    assert_eq!(session.outcome().await, "");
    world.tasks.shutdown().await;
}

/// Skips the output of a translated session.
async fn status_message(stream: &mut TokioIo<Upgraded>) -> String {
    loop {
        if let [3, status @ ..] = &received(stream).await.unwrap()[..] {
            return String::from_utf8_lossy(status).into_owned();
        }
    }
}

#[tokio::test]
async fn a_websocket_session_without_a_status_fails() {
    for features in ["", r#""ExtendWebSocketsToKubelet""#] {
        let world = World::with_features(features).await;
        for fault in ["command=cut", "command=torn&command=cut", "command=silent"] {
            let upgraded = world.upgrade("GET", &exec(fault), &websocket(V5)).await;
            assert_failure(&status_message(&mut upgraded.unwrap().1).await, LOST);
        }
        world.tasks.shutdown().await;
    }
}

#[tokio::test]
async fn a_retirement_of_keys_ends_only_earlier_sessions() {
    let world = World::new().await;
    let earlier = Session::open(&world, &exec("command=cat"), V4).await;
    world.api.authenticator.end_sessions();
    let why = "the cluster has retired keys: connect again";
    assert_failure(&earlier.outcome().await, why);

    let mut later = Session::open(&world, &exec("command=cat"), V4).await;
    later.to.write_all(&data(STDIN, &[], true)).await.unwrap();
    assert_eq!(later.outcome().await, format!(" {}", spdy::EXIT));
    world.tasks.shutdown().await;
}

#[tokio::test]
async fn a_retirement_of_keys_ends_a_session_that_is_being_set_up() {
    let world = World::new().await;
    let peer = Peer {
        address: "192.0.2.1:5".parse().unwrap(),
        certificates: Vec::new(),
        user: Some(crate::registry::myself()),
        leave: tokio::sync::Notify::new(),
    };
    let request = Request::get(format!("{PODS}/one/log?follow=true"));
    let request = request.body(RequestBody::local(Full::<Bytes>::default()));
    let mut opening = Box::pin(handler::handle(&world.api, &peer, request.unwrap()));
    assert!(futures::poll!(&mut opening).is_pending());
    world.api.authenticator.end_sessions();
    let response = opening.await;
    assert_eq!(response.status(), 200);
    let log = tokio::time::timeout(PATIENCE, response.into_body().collect()).await;
    assert!(log.unwrap().is_err());
    world.tasks.shutdown().await;
}

#[tokio::test]
async fn sessions_fail_at_shutdown() {
    let world = World::new().await;
    let uri = exec("command=cat");
    let current = Session::open(&world, &uri, V4).await;
    let old = Session::open(&world, &uri, V3).await;
    let (_, mut translated) = world.upgrade("GET", &uri, &websocket(V5)).await.unwrap();
    received(&mut translated).await.unwrap();
    world.api.tasks.cancel();
    assert_failure(&current.outcome().await, SHUTDOWN);
    assert_eq!(old.outcome().await, SHUTDOWN);
    assert_failure(&status_message(&mut translated).await, SHUTDOWN);
    world.tasks.shutdown().await;
}

#[tokio::test]
async fn logs_and_proxied_bodies_that_break_off_are_incomplete() {
    let world = World::new().await;
    let log = format!("{PODS}/one/log?tailLines=13");
    for uri in [&log, &format!("{PODS}/one/proxy/file?tailLines=13")] {
        let request = Request::get(uri).body(Full::default()).unwrap();
        // The error may precede the head.
        if let Ok(response) = world.try_send(request).await {
            assert_eq!(response.status(), 200);
            assert!(response.into_body().collect().await.is_err(), "{uri}");
        }
    }
    let (_, mut stream) = world.upgrade("GET", &log, &WEBSOCKET).await.unwrap();
    let mut frames = Vec::new();
    stream.read_to_end(&mut frames).await.unwrap();
    assert_eq!(frames, b"\x82\x00\x82\x06first\n", "no close frame");
    world.tasks.shutdown().await;
}
