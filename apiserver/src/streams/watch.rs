//! Watches over a WebSocket, as browsers open them: each event is a message.

use std::sync::Arc;

use apiserver_protocol::respond::Reply;
use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use hyper::upgrade::OnUpgrade;

use super::Retirements;
use super::messages::{self, pieces_of};
use super::websocket::{self, Kind};
use crate::instance::Api;

/// The answer to a watch as its client wants it.
pub fn answer(
    api: &Arc<Api>,
    headers: &HeaderMap,
    upgrade: OnUpgrade,
    retirements: &Retirements,
    watch: Reply,
) -> Reply {
    if watch.status() != StatusCode::OK || !websocket::is_requested(headers) {
        return watch;
    }
    // Credentials stand among the subprotocols; of the others any will do.
    let mut headers = headers.clone();
    api.authenticator.clear(&mut headers);
    let offered = websocket::offered(&headers).next().unwrap_or_default();
    let (reply, chosen) = websocket::accept(&headers, &[offered]);
    if chosen.is_none() {
        return reply;
    }
    let kind = match watch.headers().get(CONTENT_TYPE) {
        Some(json) if json == "application/json" => Kind::Text,
        _ => Kind::Binary,
    };
    let pieces = pieces_of(watch.into_body());
    let told = pieces.flat_map(move |piece| match piece {
        Ok(piece) => stream::iter(events(piece, kind))
            .map(move |event| Ok((kind, event)))
            .left_stream(),
        Err(error) => stream::iter([Err(error)]).right_stream(),
    });
    messages::tell(api, retirements, upgrade, told);
    reply
}

/// The events of a piece of a watch. Lines end them in text, their length precedes them else.
fn events(mut piece: Bytes, kind: Kind) -> Vec<Bytes> {
    let mut events = Vec::new();
    while !piece.is_empty() {
        let length = match kind {
            Kind::Text => {
                let end = piece.iter().position(|byte| *byte == b'\n');
                end.map_or(piece.len(), |end| end + 1)
            }
            Kind::Binary => piece.try_get_u32().unwrap_or_default() as usize,
        };
        events.push(piece.split_to(length.min(piece.len())));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_is_a_message() {
        let text = events(Bytes::from_static(b"{1}\n{2}\n"), Kind::Text);
        assert_eq!(text, [&b"{1}\n"[..], b"{2}\n"]);
        let binary = events(Bytes::from_static(b"\0\0\0\x01a\0\0\0\x02bc"), Kind::Binary);
        assert_eq!(binary, [&b"a"[..], b"bc"]);
    }
}
