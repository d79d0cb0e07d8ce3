//! The verbs over a whole server: every kind lives and dies, reads are as fresh as they say, and nobody
//! reaches more than they may.

mod applies;
mod around;
mod certificates;
mod counted;
mod crud;
mod encodings;
mod every_kind;
mod fences;
mod fixtures;
mod garbage;
mod kinds;
mod large;
mod limits;
mod maximal;
mod methods;
mod minors;
mod mistakes;
mod policy_streams;
mod quantities;
mod reach;
mod reads;
mod scales;
mod since_1_37;
mod smallest;
mod staleness;
mod unreadable;
mod updates;
mod versions;
mod wrong_fields;

use apiserver_protocol::body::StreamError;
use apiserver_protocol::user::User;
use bytes::Bytes;
use http::Response;
use http::request::Builder;
use http_body_util::BodyExt;
use tokio::time::timeout;
use tower::Service;

use crate::testing::{PATIENCE, Server};
use crate::tracking::Tracked;

/// A request through the whole chain of filters.
async fn call(server: &Server, user: User, request: Builder, body: &str) -> Response<Tracked> {
    let request = request.body(body.to_string()).unwrap();
    let Ok(answer) = server.service(user).call(request).await;
    answer
}

/// All of a body, which has to end.
async fn whole(body: impl http_body::Body<Data = Bytes, Error = StreamError>) -> Bytes {
    let collected = timeout(PATIENCE, body.collect()).await;
    collected.unwrap().unwrap().to_bytes()
}
