//! Exec and attach for clients with WebSockets and kubelets without: every channel of the client is a
//! stream of SPDY, and what the kubelet says at the end is told on the client's error channel.

mod input;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::doc::Doc;
use apiserver_access::outbound::backend::IDLE;
use apiserver_access::outbound::backend::{Exchange, pieces, send};
use apiserver_protocol::body::Body;
use apiserver_protocol::respond::Reply;
use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, UPGRADE};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, split};
use tokio::time::timeout;

use self::input::Input;
use super::outbox::{Outbox, converse, outbox};
use super::outcome::{LOST, Outcome, PROTOCOLS, TIMED_OUT, V5, judge, last_words};
use super::pipe::Activity;
use super::spdy::{self, Decoder, Encoder, Frame};
use super::tunnel::{PROTOCOL, SPDY};
use super::websocket::{self, Kind, Reader, Writer};
use super::{Inbound, Reserved, Retirements, cutoff, options};
use crate::instance::Api;

/// Channels of the client.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// How long the kubelet may take to accept a stream.
const OPENING: Duration = Duration::from_secs(30);
/// What the kubelet says at the end is a Status.
const ERROR_MAX: usize = 64 << 10;

/// Whether a client speaks what has to be translated.
pub fn is_requested(headers: &HeaderMap) -> bool {
    websocket::is_requested(headers) && websocket::offered(headers).any(|name| name == V5)
}

/// Accepts a client's WebSocket and connects it with the kubelet.
pub fn answer(api: &Arc<Api>, inbound: Inbound<'_>, location: Reserved, options: &Doc) -> Reply {
    let (reply, chosen) = websocket::accept(&inbound.headers, &[V5]);
    if chosen.is_none() {
        return reply;
    }
    let streams = Streams::wanted(options);
    let (upgrade, server) = (inbound.upgrade, api.clone());
    let retirements = inbound.retirements.clone();
    super::spawn(api, inbound.retirements, "translation", async move {
        run(&server, &retirements, upgrade, &location, streams).await;
    });
    reply
}

/// Which streams there are, and their numbers in SPDY.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Streams(Vec<(u8, &'static str)>);

impl Streams {
    /// The order is that of the kubelet's own clients.
    fn wanted(options: &Doc) -> Self {
        let flag = |key| options::flag(options, key);
        let is_tty = flag("tty");
        let all = [
            (true, ERROR, "error"),
            (flag("stdin"), STDIN, "stdin"),
            (flag("stdout"), STDOUT, "stdout"),
            (flag("stderr") && !is_tty, STDERR, "stderr"),
            (is_tty, RESIZE, "resize"),
        ];
        let wanted = all.into_iter().filter(|(is_wanted, ..)| *is_wanted);
        Self(wanted.map(|(_, channel, name)| (channel, name)).collect())
    }

    /// The number of a channel's stream: clients have the odd ones.
    fn id(&self, channel: u8) -> Option<u32> {
        let at = self.0.iter().position(|(known, _)| *known == channel)?;
        Some(Self::number(at))
    }

    fn number(at: usize) -> u32 {
        2 * at as u32 + 1
    }

    fn channel(&self, id: u32) -> Option<u8> {
        let found = (0..).zip(&self.0).find(|(at, _)| Self::number(*at) == id);
        found.map(|(_, (channel, _))| *channel)
    }

    /// What the kubelet writes to, without the errors.
    fn outputs(&self) -> impl Iterator<Item = u8> {
        let channels = self.0.iter().map(|(channel, _)| *channel);
        channels.filter(|channel| matches!(*channel, STDOUT | STDERR))
    }
}

async fn run(
    api: &Api,
    retirements: &Retirements,
    upgrade: OnUpgrade,
    location: &Reserved,
    streams: Streams,
) {
    let Ok(Ok(client)) = timeout(OPENING, upgrade).await else {
        return;
    };
    let (from, to) = split(TokioIo::new(client));
    let (mut reader, writer, moving) = websocket::open(from, to);
    let talking = async move {
        // The first message tells that the connection stands.
        let first = streams.outputs().next().unwrap_or(ERROR);
        if writer.send(Kind::Binary, &[&[first]]).await.is_err() {
            return;
        }
        let outcome = tokio::select! {
            outcome = execute(api, location, &streams, &mut reader, &writer) => outcome,
            error = cutoff(api, retirements) => Outcome::Failure(error.to_string()),
        };
        let status = last_words(&outcome).to_string();
        let message: [&[u8]; 2] = [&[ERROR], status.as_bytes()];
        if let Ok(Ok(())) = timeout(IDLE, writer.send(Kind::Binary, &message)).await {
            websocket::close(reader, writer).await;
        }
    };
    converse(talking, moving).await;
}

/// Lets the kubelet do it.
async fn execute<R: AsyncRead + Unpin>(
    api: &Api,
    location: &Reserved,
    streams: &Streams,
    reader: &mut Reader<R>,
    writer: &Writer,
) -> Outcome {
    let (kubelet, protocol) = match connect(api, location).await {
        Ok(connected) => connected,
        Err(why) => return Outcome::Failure(why),
    };
    let (from, to) = split(kubelet);
    let (out, moving) = outbox(to);
    let talking = async move {
        let mut decoder = Decoder::new(from);
        if let Err(error) = open(streams, &mut decoder, &out).await {
            return Outcome::Failure(error.to_string());
        }
        let activity = Activity::within(IDLE);
        let said = tokio::select! {
            said = outward(streams, &mut decoder, &out, writer, &activity) => said.ok(),
            () = inward(streams, reader, &out, &activity) => None,
            () = activity.idle() => return Outcome::Failure(TIMED_OUT.into()),
        };
        match said {
            Some(said) => judge(&protocol, &said),
            None => Outcome::Failure(LOST.into()),
        }
    };
    converse(talking, moving).await
}

/// A connection to the kubelet, and what is spoken on it.
async fn connect(api: &Api, location: &Reserved) -> Result<(TokioIo<Upgraded>, String), String> {
    let failed = |why: String| format!("error sending request: Post {:?}: {why}", location.url());
    let stream = location.dial(api).await.map_err(failed)?;
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.method_mut() = Method::POST;
    let headers = request.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, SPDY);
    for protocol in PROTOCOLS {
        headers.append(PROTOCOL, HeaderValue::from_static(protocol));
    }
    location.mark(request.headers_mut());
    let exchange = send(stream, location, request).await.map_err(failed)?;
    let Exchange { response, driver } = exchange;
    if response.status().is_redirection() {
        return Err(failed("redirect not allowed".to_string()));
    }
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let body = Body::pieces(pieces(response.into_body(), driver));
        let body = Limited::new(body, ERROR_MAX).collect().await;
        let text = body.map(|body| body.to_bytes()).unwrap_or_default();
        let why = upgrade_error(&String::from_utf8_lossy(&text));
        return Err(format!("unable to upgrade connection: {why}"));
    }
    let protocol = response.headers().get(&PROTOCOL);
    let protocol = protocol.and_then(|value| value.to_str().ok());
    let protocol = protocol.unwrap_or_default().to_string();
    let upgraded = async { tokio::join!(hyper::upgrade::on(response), driver).0 };
    match timeout(OPENING, upgraded).await {
        Ok(Ok(upgraded)) => Ok((TokioIo::new(upgraded), protocol)),
        _ => Err(failed("the connection broke".to_string())),
    }
}

/// The message of an error in JSON, or all of it.
fn upgrade_error(text: &str) -> String {
    let doc = api::codec::json::parse(text.as_bytes().to_vec()).unwrap_or_default();
    let found = ["message", "error"].map(|key| doc.root().text(&[key]).trim());
    let found = found.into_iter().chain([text.trim()]);
    let mut found = found.filter(|text| !text.is_empty());
    found.next().unwrap_or("empty server response").to_string()
}

/// Opens all streams, one after the other: kubelets drop what comes before they have accepted.
async fn open<R>(streams: &Streams, decoder: &mut Decoder<R>, out: &Outbox) -> io::Result<()>
where
    R: AsyncRead + Unpin,
{
    let mut encoder = Encoder::new()?;
    for (at, (_, name)) in streams.0.iter().enumerate() {
        let id = Streams::number(at);
        out.send(encoder.open(id, &[("streamtype", name)])?).await?;
        let accepted = async {
            loop {
                match decoder.next().await? {
                    Some(Frame::Reply { id: accepted, .. }) if accepted == id => return Ok(()),
                    Some(Frame::Reset { id: refused }) if refused == id => {
                        return Err(io::Error::other("Stream reset"));
                    }
                    Some(Frame::Ping(id)) => answer_ping(id, out),
                    Some(_) => {}
                    None => return Err(io::ErrorKind::UnexpectedEof.into()),
                }
            }
        };
        let accepted = timeout(OPENING, accepted).await;
        accepted.map_err(|_| io::Error::other("Timeout occurred"))??;
    }
    Ok(())
}

/// The kubelet's own pings are even.
fn answer_ping(id: u32, out: &Outbox) {
    if id.is_multiple_of(2) {
        out.urgent(spdy::ping(id));
    }
}

/// Passes output to the client until all of it is out; what the kubelet says at the end comes back.
async fn outward<R: AsyncRead + Unpin>(
    streams: &Streams,
    decoder: &mut Decoder<R>,
    out: &Outbox,
    writer: &Writer,
    activity: &Activity,
) -> io::Result<Vec<u8>> {
    let mut said = Vec::new();
    let mut awaited: Vec<u8> = streams.outputs().chain([ERROR]).collect();
    while !awaited.is_empty() {
        let next = spdy::ping_until(decoder.next(), || out.urgent(spdy::ping(1)));
        let Ok(Some(frame)) = next.await else {
            // The status follows the output, so with it nothing is missing.
            if said.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            break;
        };
        activity.touch();
        let ended = match frame {
            Frame::Data { id, data, is_last } => {
                let channel = streams.channel(id);
                match channel {
                    Some(ERROR) if said.len() < ERROR_MAX => said.extend_from_slice(&data),
                    Some(channel @ (STDOUT | STDERR)) if !data.is_empty() => {
                        writer.send(Kind::Binary, &[&[channel], &data]).await?;
                    }
                    _ => {}
                }
                channel.filter(|_| is_last)
            }
            Frame::Reply { id, is_last: true } | Frame::Reset { id } => streams.channel(id),
            Frame::Ping(id) => {
                answer_ping(id, out);
                None
            }
            _ => None,
        };
        if let (Some(STDIN), Some(id)) = (ended, streams.id(STDIN)) {
            // Nobody reads it any more: the kubelet waits for its end.
            out.urgent(spdy::data(id, &[], true));
        }
        awaited.retain(|channel| Some(*channel) != ended);
    }
    Ok(said)
}

/// Passes input to the kubelet until the client leaves.
async fn inward<R: AsyncRead + Unpin>(
    streams: &Streams,
    reader: &mut Reader<R>,
    out: &Outbox,
    activity: &Activity,
) {
    let mut input = Input::default();
    while let Ok(Some(piece)) = reader.next().await {
        activity.touch();
        let Ok(order) = input.read(piece) else {
            return;
        };
        let Some((channel, data, is_last)) = order else {
            continue;
        };
        let id = match channel {
            STDIN | RESIZE => streams.id(channel),
            _ => None,
        };
        if let Some(id) = id.filter(|_| !input.has_ended(channel)) {
            // A kubelet that takes no more input may have sent output and a status.
            let _ = out.send(spdy::data(id, &data, is_last)).await;
            if is_last {
                input.ended.push(channel);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_upgrades_are_read() {
        assert_eq!(upgrade_error(r#"{"message":" a "}"#), "a");
        assert_eq!(upgrade_error(r#"{"error":"b"}"#), "b");
        assert_eq!(upgrade_error("c\n"), "c");
        assert_eq!(upgrade_error(""), "empty server response");
    }
}
