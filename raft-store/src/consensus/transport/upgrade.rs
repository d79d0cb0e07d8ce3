//! The HTTP/1.1 upgrade that starts a connection of plain frames: for `appends`, or for `calls`.

use bytes::Bytes;
use futures::FutureExt;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use seams::BoxedStream;
use tonic::Status;

pub(crate) fn is_requested<B>(request: &Request<B>, protocol: HeaderValue) -> bool {
    request.headers().get(UPGRADE) == Some(&protocol)
}

/// Upgrades a fresh stream. Returns it with the headers of the response.
pub(in crate::consensus) async fn request(
    stream: BoxedStream,
    protocol: HeaderValue,
    headers: HeaderMap,
) -> Result<(TokioIo<Upgraded>, HeaderMap), Status> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(broken)?;
    let mut request = Request::new(Empty::<Bytes>::new());
    *request.headers_mut() = headers;
    name_protocol(request.headers_mut(), protocol);
    // A connection that is not upgraded ends with its sender.
    let asking = async move { sender.send_request(request).await };
    // Boxed, or else rustc does not see that it may change threads.
    let connection = connection.with_upgrades().boxed();
    let (response, _) = futures::join!(asking, connection);
    let mut response = response.map_err(broken)?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let told = Status::from_header_map(response.headers());
        return Err(told.unwrap_or_else(|| Status::unimplemented(response.status().to_string())));
    }
    let upgraded = hyper::upgrade::on(&mut response).await.map_err(broken)?;
    Ok((TokioIo::new(upgraded), response.into_parts().0.headers))
}

/// The response that accepts an upgrade.
pub(in crate::consensus) fn accept<B: Default>(protocol: HeaderValue) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    name_protocol(response.headers_mut(), protocol);
    response
}

fn name_protocol(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, protocol);
}

fn broken(error: hyper::Error) -> Status {
    Status::unavailable(error.to_string())
}
