//! The output of containers, as the kubelet of their node has it.

use std::sync::Arc;

use api::status::{Qualified, Status};
use apiserver_access::outbound::backend::{Exchange, Peer, pieces, send};
use apiserver_access::outbound::status::describe_code;
use apiserver_protocol::body::Body;
use apiserver_protocol::error::Outcome;
use apiserver_protocol::respond::{self, Reply};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};

use super::messages::{self, pieces_of};
use super::node::Kubelet;
use super::options::LogOptions;
use super::remote::container;
use super::websocket::{self, Kind};
use super::{Inbound, Reserved, cutoff, object, unknown};
use crate::instance::Api;
use crate::registry::Call;

/// Of an error of the kubelet no more is read.
const ERROR_MAX: usize = 50_000;
const SUBPROTOCOLS: [&str; 3] = ["", "binary.k8s.io", BASE64];
const BASE64: &str = "base64.binary.k8s.io";

/// Answers a request for a log.
///
/// # Errors
///
/// Whatever stands against it.
pub async fn answer(api: &Arc<Api>, call: &Call<'_>, inbound: Inbound<'_>) -> Outcome<Reply> {
    let info = call.info;
    let options = LogOptions::read(call.query, &info.name)?;
    let pod = object(call, "pods", &info.namespace, &info.name).await?;
    let container = container(&pod, &options.container)?;
    let node = pod.root().text(&["spec", "nodeName"]);
    if node.is_empty() {
        let mut nothing = Response::new(Body::empty());
        *nothing.status_mut() = StatusCode::NO_CONTENT;
        return Ok(nothing);
    }
    let kubelet = Kubelet::find(call, node).await?;
    let path = format!(
        "/containerLogs/{}/{}/{container}",
        info.namespace, info.name
    );
    let mut location = kubelet.location(path, options.query());
    if options.trusts_any {
        location.tls = Some(Peer::AnyKubelet);
    }
    let location = Reserved::new(call, location)?;
    let failed = |error: String| unknown(format!("Get {:?}: {error}", location.url()));
    let stream = location.dial(api).await.map_err(failed)?;
    let mut request = Request::new(Empty::<Bytes>::new());
    location.mark(request.headers_mut());
    let exchange = send(stream, &location, request).await.map_err(failed)?;
    let Exchange { response, driver } = exchange;
    let (head, body) = response.into_parts();
    if head.status.is_redirection() && head.headers.contains_key(http::header::LOCATION) {
        return Err(failed("redirects forbidden".to_string()));
    }
    let body = pieces(body, driver);
    if !(200..=206).contains(&head.status.as_u16()) {
        let text = Limited::new(Body::pieces(body), ERROR_MAX).collect().await;
        let text = text.map(|text| text.to_bytes()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        return Err(refusal(head.status.as_u16(), &info.name, &text));
    }
    // A log that is followed would hold up the end of the server.
    let body = match options.follows() {
        true => Body::abortable(body, cutoff(api, inbound.retirements)),
        false => Body::pieces(body),
    };
    if websocket::is_requested(&inbound.headers) {
        return Ok(over_websocket(api, inbound, body));
    }
    Ok(respond_with(body))
}

fn respond_with(body: Body) -> Reply {
    let mut reply = respond::raw(200, "text/plain", Bytes::new());
    *reply.body_mut() = body;
    reply
}

/// Browsers may read logs from a WebSocket.
fn over_websocket(api: &Arc<Api>, inbound: Inbound<'_>, body: Body) -> Reply {
    let (reply, chosen) = websocket::accept(&inbound.headers, &SUBPROTOCOLS);
    let Some(chosen) = chosen else {
        return reply;
    };
    let is_text = chosen == BASE64;
    // The first message tells that the connection stands.
    let first = futures::stream::iter([Ok(Bytes::new())]);
    let messages = first.chain(pieces_of(body)).map(move |piece| {
        let piece = piece?;
        Ok(match is_text {
            true => (Kind::Text, STANDARD.encode(piece).into()),
            false => (Kind::Binary, piece),
        })
    });
    messages::tell(api, inbound.retirements, inbound.upgrade, messages);
    reply
}

/// The error for one of the kubelet.
fn refusal(code: u16, pod: &str, text: &str) -> Box<Status> {
    match code {
        500 => return Status::internal(text).into(),
        400 => return Status::bad_request(text).into(),
        _ => {}
    }
    let (reason, message) = describe_code(code, text);
    let of = Qualified {
        group: "",
        name: "pods/log",
    };
    let mut status = Status {
        code,
        reason,
        message: format!("{message} ( {of} {pod})"),
        ..Status::default()
    };
    status.details.kind = of.name.to_string();
    status.details.name = pod.to_string();
    Box::new(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_kubelets_become_errors_of_the_server() {
        let cases = [
            (500, "Internal error occurred: why"),
            (400, "why"),
            (
                404,
                "the server could not find the requested resource ( pods/log p)",
            ),
            (403, "why ( pods/log p)"),
            (
                502,
                "an error on the server (\"why\") has prevented the request from succeeding ( pods/log p)",
            ),
            (
                418,
                "the server responded with the status code 418 but did not return more information ( pods/log p)",
            ),
        ];
        for (code, want) in cases {
            let status = refusal(code, "p", "why");
            assert_eq!((status.code, &*status.message), (code, want));
        }
    }
}
