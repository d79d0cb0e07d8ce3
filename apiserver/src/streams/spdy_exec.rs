//! Relays exec and attach over SPDY, so that a session that is cut fails.
//!
//! client-go reads the end of the connection as the end of every stream, and an empty error stream as success. The relay
//! therefore passes whole frames, and writes to the error stream if the backend does not.

use std::io;
use std::sync::Mutex;

use apiserver_access::outbound::backend::IDLE;
use apiserver_protocol::body::StreamError;
use http::HeaderMap;
use http::header::UPGRADE;
use seams::{Stream, lock};
use tokio::io::{AsyncRead, split};
use tokio::time::sleep;

use super::outbox::{Outbox, converse, outbox};
use super::outcome::{LOST, Outcome, PROTOCOLS, TIMED_OUT, has_status, last_words};
use super::pipe::{Activity, GOODBYE, LINGER};
use super::spdy::{self, Decoder, Frame, ping_until};
use super::tunnel::{PROTOCOL, SPDY};

/// Precedes the Status on the error stream. JSON allows it there, but alone it is malformed, so the client fails even if
/// this server dies.
const STATUS_PREFIX: &[u8] = b" ";

/// The protocol of exec and attach that a backend's response has chosen, if it upgrades to SPDY.
pub(super) fn protocol(response: &HeaderMap) -> Option<&'static str> {
    let upgrade = response.get(UPGRADE)?.as_bytes();
    let is_spdy = upgrade.eq_ignore_ascii_case(SPDY.as_bytes());
    let chosen = response.get(PROTOCOL).filter(|_| is_spdy)?;
    PROTOCOLS.into_iter().find(|known| chosen == known)
}

/// Runs a session to its end, or until `abort`.
pub(super) async fn relay(
    client: impl Stream,
    backend: impl Stream,
    protocol: &str,
    abort: impl Future<Output = StreamError>,
) {
    let (from_backend, to_backend) = split(backend);
    let (to_backend, moving) = outbox(to_backend);
    let session = Session {
        to_backend,
        errors: Mutex::new(ErrorStream::new(protocol)),
        ping: Mutex::new(None),
        activity: Activity::within(IDLE),
    };
    converse(session.run(client, from_backend, abort), moving).await;
}

/// What both directions share.
struct Session {
    to_backend: Outbox,
    errors: Mutex<ErrorStream>,
    /// The client's latest ping, until [`ping_until`] lets it pass.
    ping: Mutex<Option<Vec<u8>>>,
    activity: Activity,
}

impl Session {
    async fn run(
        self,
        client: impl Stream,
        from_backend: impl AsyncRead + Unpin,
        abort: impl Future<Output = StreamError>,
    ) {
        let (from_client, to_client) = split(client);
        let (out, moving) = outbox(to_client);
        let session = &self;
        let talking = async move {
            let why = tokio::select! {
                _ = session.outward(from_backend, &out) => LOST.to_string(),
                () = session.activity.idle() => TIMED_OUT.to_string(),
                error = abort => error.to_string(),
            };
            let report = lock(&session.errors).fail(&why);
            let _ = out.send(report).await;
        };
        let delivered = async {
            let _ = tokio::join!(talking, moving);
            sleep(LINGER).await;
        };
        let stalled = async {
            session.activity.idle().await;
            sleep(GOODBYE).await;
        };
        tokio::select! {
            () = session.inward(from_client) => {}
            () = delivered => {}
            () = stalled => {}
        }
    }

    /// Passes the backend's frames on until either connection ends. An incomplete frame is dropped.
    async fn outward(&self, from: impl AsyncRead + Unpin, out: &Outbox) -> io::Result<()> {
        let mut decoder = Decoder::new(from);
        let pass_ping = || {
            if let Some(ping) = lock(&self.ping).take() {
                self.to_backend.urgent(ping);
            }
        };
        while let Some((frame, bytes)) = ping_until(decoder.next_with_bytes(), pass_ping).await? {
            self.activity.touch();
            let bytes = lock(&self.errors).pass_outward(&frame, bytes);
            out.send(bytes).await?;
        }
        Ok(())
    }

    /// Passes the client's frames on until it leaves.
    async fn inward(&self, from: impl AsyncRead + Unpin) {
        let mut decoder = Decoder::new(from);
        while let Ok(Some((frame, bytes))) = decoder.next_with_bytes().await {
            self.activity.touch();
            lock(&self.errors).observe_inward(&frame);
            // A ping with an even ID is the response to one of the backend.
            if matches!(frame, Frame::Ping(id) if !id.is_multiple_of(2)) {
                *lock(&self.ping) = Some(bytes);
                continue;
            }
            // A backend that takes no more input may have sent output and a status.
            let _ = self.to_backend.send(bytes).await;
        }
    }
}

/// What the client has been sent on its error stream.
struct ErrorStream {
    has_status: bool,
    state: State,
}

/// With the stream's ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Unopened,
    Opened(u32),
    /// From now on the client takes data.
    Accepted(u32),
    Reported,
}

impl ErrorStream {
    fn new(protocol: &str) -> Self {
        Self {
            has_status: has_status(protocol),
            state: State::Unopened,
        }
    }

    fn observe_inward(&mut self, frame: &Frame) {
        let is_error = |(name, value): &(String, String)| {
            name.eq_ignore_ascii_case("streamtype") && value == "error"
        };
        if let (State::Unopened, Frame::Open { id, headers, .. }) = (self.state, frame)
            && headers.iter().any(is_error)
        {
            self.state = State::Opened(*id);
        }
    }

    /// What the client is sent for a frame of the backend.
    fn pass_outward(&mut self, frame: &Frame, mut bytes: Vec<u8>) -> Vec<u8> {
        match *frame {
            Frame::Reply { id, .. } if self.state == State::Opened(id) => {
                self.state = State::Accepted(id);
                if self.has_status {
                    bytes.extend(spdy::data(id, STATUS_PREFIX, false));
                }
            }
            Frame::Data { id, ref data, .. }
                if self.state == State::Accepted(id) && !data.is_empty() =>
            {
                self.state = State::Reported;
            }
            Frame::Data {
                id, is_last: true, ..
            }
            | Frame::Reset { id }
                if self.state == State::Accepted(id) =>
            {
                // In a protocol without a Status, this is how the backend reports success.
                if self.has_status {
                    bytes = [self.fail(LOST), bytes].concat();
                }
                self.state = State::Reported;
            }
            _ => {}
        }
        bytes
    }

    /// The frame that reports a failure. It is empty if the client knows the outcome, or still waits for the stream and
    /// will fail by itself.
    fn fail(&self, why: &str) -> Vec<u8> {
        let State::Accepted(id) = self.state else {
            return Vec::new();
        };
        let text = if self.has_status {
            last_words(&Outcome::Failure(why.into())).to_string()
        } else {
            why.to_string()
        };
        spdy::data(id, text.as_bytes(), false)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::super::outcome::V5;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_ping_waits_until_the_backend_has_delivered_its_output() {
        let output = spdy::data(3, &[7; 100], false).repeat(100);
        let (mut client, client_end) = duplex(64);
        let (mut backend, backend_end) = duplex(output.len());
        backend.write_all(&output).await.unwrap();
        client.write_all(&spdy::ping(1)).await.unwrap();
        let exchange = async move {
            let mut from_relay = Decoder::new(backend);
            let patience = Duration::from_secs(600);
            assert!(timeout(patience, from_relay.next()).await.is_err());
            let mut received = vec![0; output.len()];
            client.read_exact(&mut received).await.unwrap();
            assert_eq!(received, output);
            assert_eq!(from_relay.next().await.unwrap(), Some(Frame::Ping(1)));
            drop(client);
            assert_eq!(from_relay.next().await.unwrap(), None);
        };
        tokio::join!(exchange, relay(client_end, backend_end, V5, pending()));
    }
}
