//! Tunnels a WebSocket of the page to the API server, for exec.

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::{
    CONNECTION, CONTENT_TYPE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE, USER_AGENT,
};
use http::{HeaderValue, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;

use super::guard::{self, TOKEN_PROTOCOL};
use super::proxy::{Failure, only};
use super::{AGENT, Shared};

pub(super) async fn tunnel(
    shared: &Shared,
    uri: Uri,
    mut request: Request,
) -> Result<Response, Failure> {
    let names = [
        CONNECTION,
        UPGRADE,
        SEC_WEBSOCKET_KEY,
        SEC_WEBSOCKET_VERSION,
    ];
    let mut headers = only(request.headers(), &names);
    let protocols: Vec<&str> = guard::items(request.headers(), SEC_WEBSOCKET_PROTOCOL, ',')
        .filter(|protocol| !protocol.starts_with(TOKEN_PROTOCOL))
        .collect();
    let protocols = protocols.join(", ").parse();
    let protocols = protocols.map_err(Failure::bad_request)?;
    headers.insert(SEC_WEBSOCKET_PROTOCOL, protocols);
    headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
    let response = shared.remote.upgrade(uri, headers).await;
    let response = response.map_err(Failure::disconnected)?;
    let status = response.status();
    if status != StatusCode::SWITCHING_PROTOCOLS {
        let headers = only(response.headers(), &[CONTENT_TYPE]);
        return Ok((status, headers, Body::new(response.into_body())).into_response());
    }
    let names = [
        CONNECTION,
        UPGRADE,
        SEC_WEBSOCKET_ACCEPT,
        SEC_WEBSOCKET_PROTOCOL,
    ];
    let headers = only(response.headers(), &names);
    let (page, server) = (
        hyper::upgrade::on(&mut request),
        hyper::upgrade::on(response),
    );
    let copied = async move {
        let (page, server) = tokio::try_join!(page, server)?;
        copy_bidirectional(&mut TokioIo::new(page), &mut TokioIo::new(server)).await?;
        anyhow::Ok(())
    };
    // The page sees its socket close, whatever the reason.
    let copied = shared.tasks.token().run_until_cancelled_owned(copied);
    shared.tasks.spawn("terminal", copied);
    Ok((status, headers).into_response())
}
