//! Relays exec and attach over SPDY, so that a session that is cut fails.
//!
//! client-go reads the end of the connection as the end of every stream, and an empty error stream as success. The relay
//! therefore passes whole frames, and writes to the error stream if the backend does not.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use http::HeaderMap;
use http::header::UPGRADE;
use seams::{Stream, lock};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, split};
use tokio::time::{sleep, timeout};

use super::outbox::{Outbox, outbox};
use super::outcome::{LOST, Outcome, PROTOCOLS, TIMED_OUT, has_status, last_words};
use super::pipe::{Activity, GOODBYE};
use super::spdy::{self, Decoder, Frame};
use super::tunnel::{PROTOCOL, SPDY};
use crate::body::StreamError;
use crate::outbound::backend::IDLE;

/// Precedes the Status on the error stream. JSON allows it there, but alone it is malformed, so the client fails even if
/// this server dies.
const STATUS_PREFIX: &[u8] = b" ";
/// How long the client may take to close its end. Its pings would reset a closed socket, and discard unread output.
const LINGER: Duration = Duration::from_secs(30);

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
    let (from_client, to_client) = split(client);
    let (from_backend, to_backend) = split(backend);
    let (out, moving) = outbox(to_client);
    let errors = &Mutex::new(ErrorStream::new(protocol));
    let activity = &Activity::within(IDLE);
    let talking = async move {
        let why = tokio::select! {
            _ = outward(from_backend, &out, errors, activity) => LOST.to_string(),
            () = activity.idle() => TIMED_OUT.to_string(),
            error = abort => error.to_string(),
        };
        let report = lock(errors).fail(&why);
        let _ = out.send(report).await;
    };
    let delivered = async {
        let _ = tokio::join!(talking, moving);
        sleep(LINGER).await;
    };
    let stalled = async {
        activity.idle().await;
        sleep(GOODBYE).await;
    };
    tokio::select! {
        () = inward(from_client, to_backend, errors, activity) => {}
        () = delivered => {}
        () = stalled => {}
    }
}

/// Passes the backend's frames on until either connection ends. An incomplete frame is dropped.
async fn outward(
    from: impl AsyncRead + Unpin,
    out: &Outbox,
    errors: &Mutex<ErrorStream>,
    activity: &Activity,
) -> io::Result<()> {
    let mut decoder = Decoder::new(from);
    while let Some((frame, bytes)) = decoder.next_with_bytes().await? {
        activity.touch();
        let bytes = lock(errors).pass_outward(&frame, bytes);
        out.send(bytes).await?;
    }
    Ok(())
}

/// Passes the client's frames on until it leaves.
async fn inward(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    errors: &Mutex<ErrorStream>,
    activity: &Activity,
) {
    let mut decoder = Decoder::new(from);
    while let Ok(Some((frame, bytes))) = decoder.next_with_bytes().await {
        activity.touch();
        lock(errors).observe_inward(&frame);
        // A backend that takes no more input may have sent output and a status.
        if to.write_all(&bytes).await.is_ok() {
            let _ = to.flush().await;
        }
    }
    let _ = timeout(GOODBYE, to.shutdown()).await;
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
