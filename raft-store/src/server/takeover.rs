//! The gRPC method behind `trireme region takeover`. Its messages are JSON in a `BytesValue`.
//!
//! It needs the role `root`, as a member's removal does. There is no quorum, so the check uses this member's state, and a
//! password comes with the request instead of a login.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response, header};
use http_body_util::Either;
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::Status;

use super::credentials::Credentials;
use super::grpc::{self, Answer};
use super::{Inner, auth};
use crate::auth::{Caller, Need};
use crate::error::Error;
use crate::member::history::takeover::Plan;
use crate::rpc::status;

pub(crate) const PATH: &str = "/trireme.Takeover/Call";

/// A plan takes about 200 bytes for each voter.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// The body is read before the caller is known.
const READ_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Serialize, Deserialize)]
pub(crate) struct TakeoverRequest {
    pub(crate) step: Step,
    /// A user's name and password.
    pub(crate) login: Option<(String, String)>,
}

/// The member's method to call. The response is its return value.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Step {
    Topology,
    Plan,
    TakeOver { plan: Box<Plan>, force: bool },
}

pub(super) async fn answer(
    server: &Inner,
    request: Request<Incoming>,
    credentials: Credentials,
) -> Response<Answer> {
    match call(server, request, credentials).await {
        Ok(json) => {
            let mut response = Response::new(Answer::Message(Some(grpc::frame(&json))));
            let kind = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        }
        Err(status) => Answer::refusal(status),
    }
}

async fn call(
    server: &Inner,
    request: Request<Incoming>,
    credentials: Credentials,
) -> Result<Vec<u8>, Status> {
    // Browsers send this header with every request that has a body, also after DNS rebinding.
    if request.headers().contains_key(header::ORIGIN) {
        return Err(Status::permission_denied(
            "a browser cannot request a takeover",
        ));
    }
    let body = Either::Left(request.into_body());
    let read = grpc::read_message::<Vec<u8>>(body, REQUEST_BYTES_MAX, &server.metrics.grpc);
    let read = timeout(READ_TIMEOUT, read).await;
    let (json, _) = read.map_err(|_| Status::deadline_exceeded("the request is incomplete"))??;
    let request: TakeoverRequest = serde_json::from_slice(&json)
        .map_err(|error| Status::invalid_argument(format!("invalid takeover request: {error}")))?;
    let authorized = authorize(server, credentials, request.login).await;
    authorized.map_err(|error| status::status(&error))?;

    let member = server.member.clone();
    let response = match request.step {
        Step::Topology => serde_json::to_vec(&member.topology()),
        Step::Plan => serde_json::to_vec(&member.plan_takeover().await),
        Step::TakeOver { plan, force } => {
            // A client that disconnects must not stop it halfway.
            let attempt = async move { member.take_over(&plan, force).await };
            let outcome = server.tasks.spawn("takeover", attempt).await;
            serde_json::to_vec(&outcome.map_err(|_| status::status(&Error::Stopped))?)
        }
    };
    response.map_err(|error| Status::internal(error.to_string()))
}

async fn authorize(
    server: &Inner,
    credentials: Credentials,
    login: Option<(String, String)>,
) -> Result<(), Error> {
    let state = server.member.mvcc().auth();
    let member = match login.filter(|_| state.is_enabled()) {
        Some((user, password)) => {
            auth::verify_password(server, &state, &user, password).await?;
            server.member.for_caller(Some(Arc::new(Caller {
                user,
                token_revision: Some(state.record().revision),
                lacks_certificate: credentials.lacks_certificate(),
            })))
        }
        None => server.tokens.resolve(&server.member, credentials).await?,
    };
    Ok(member.check_access(Need::Root)?)
}
