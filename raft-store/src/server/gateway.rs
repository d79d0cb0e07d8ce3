//! etcd's JSON gateway: `POST /v3/kv/range` and the like, for clients that speak no gRPC.
//!
//! A request is the gRPC call that it stands for, with its messages in protobuf's JSON, and so is its answer.
//! Whatever serves gRPC serves these clients; here is only the translation.

use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use http::uri::Uri;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::{Body, Frame, Incoming};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use serde_json::json;
use tonic::{Code, Status};

use super::Inner;
use super::credentials::Credentials;
use super::grpc::{self, Answer, Asked, METHOD_NAMES, Method, PREFIX_BYTES};
use crate::codec::copying;

const JSON: &str = "application/json";

/// What protobuf's own library and etcd make of JSON: names as in the definitions, what is unknown passed over.
const READING: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// The definitions of all messages, once somebody asks in JSON.
static DEFINITIONS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let compiled = crate::pb::DEFINITIONS;
    DescriptorPool::decode(compiled).unwrap_or_default()
});

/// Paths below `/v3/`, and the calls behind them.
const CALLS: &[(&str, Method)] = &[
    ("kv/range", Method::Range),
    ("kv/put", Method::Put),
    ("kv/deleterange", Method::DeleteRange),
    ("kv/txn", Method::Txn),
    ("kv/compaction", Method::Compact),
    ("watch", Method::Watch),
    ("lease/grant", Method::LeaseGrant),
    ("lease/revoke", Method::LeaseRevoke),
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("lease/leases", Method::LeaseLeases),
    ("kv/lease/leases", Method::LeaseLeases),
    ("cluster/member/add", Method::MemberAdd),
    ("cluster/member/remove", Method::MemberRemove),
    ("cluster/member/update", Method::MemberUpdate),
    ("cluster/member/list", Method::MemberList),
    ("cluster/member/promote", Method::MemberPromote),
    ("maintenance/alarm", Method::Alarm),
    ("maintenance/status", Method::Status),
    ("maintenance/defragment", Method::Defragment),
    ("maintenance/hash", Method::Hash),
    ("maintenance/hashkv", Method::HashKv),
    ("maintenance/snapshot", Method::Snapshot),
    ("maintenance/transfer-leadership", Method::MoveLeader),
    ("maintenance/downgrade", Method::Downgrade),
    ("auth/status", Method::AuthStatus),
    ("auth/authenticate", Method::Authenticate),
    ("auth/enable", Method::AuthEnable),
    ("auth/disable", Method::AuthDisable),
    ("auth/user/add", Method::UserAdd),
    ("auth/user/get", Method::UserGet),
    ("auth/user/list", Method::UserList),
    ("auth/user/delete", Method::UserDelete),
    ("auth/user/changepw", Method::UserChangePassword),
    ("auth/user/grant", Method::UserGrantRole),
    ("auth/user/revoke", Method::UserRevokeRole),
    ("auth/role/add", Method::RoleAdd),
    ("auth/role/get", Method::RoleGet),
    ("auth/role/list", Method::RoleList),
    ("auth/role/delete", Method::RoleDelete),
    ("auth/role/grant", Method::RoleGrantPermission),
    ("auth/role/revoke", Method::RoleRevokePermission),
    ("lock/lock", Method::Lock),
    ("lock/unlock", Method::Unlock),
    ("election/campaign", Method::Campaign),
    ("election/proclaim", Method::Proclaim),
    ("election/leader", Method::Leader),
    ("election/observe", Method::Observe),
    ("election/resign", Method::Resign),
];

/// What a path names below the gateway's own, whose older name etcd serves as well.
pub(super) fn name_of(path: &str) -> Option<&str> {
    let path = path.strip_prefix("/v3")?;
    path.strip_prefix("beta").unwrap_or(path).strip_prefix('/')
}

/// The call behind a path.
pub(super) fn method_of(path: &str) -> Option<Method> {
    let name = name_of(path)?;
    let call = CALLS.iter().find(|(known, _)| *known == name);
    call.map(|(_, method)| *method)
}

/// Answers a request in JSON.
pub(super) async fn answer(
    server: &Arc<Inner>,
    method: Method,
    request: Request<Incoming>,
    credentials: Credentials,
) -> Response<Answer> {
    if request.method() != http::Method::POST {
        return refusal(&Status::unimplemented("Method Not Allowed"));
    }
    match call(server, method, request, credentials).await {
        Ok(told) => {
            let mut response = Response::new(Answer::Json(Box::new(told)));
            let json = HeaderValue::from_static(JSON);
            response.headers_mut().insert(header::CONTENT_TYPE, json);
            response
        }
        Err(status) => refusal(&status),
    }
}

async fn call(
    server: &Arc<Inner>,
    method: Method,
    request: Request<Incoming>,
    credentials: Credentials,
) -> Result<Told, Status> {
    let definition = definition_of(method).ok_or_else(|| Status::internal("no definition"))?;
    let request = translate(server, &definition, request).await?;
    let answer = server.clone().serve(method, request, credentials).await;
    // One that failed at once has its status in the headers.
    let failed = Status::from_header_map(answer.headers());
    match failed.filter(|status| status.code() != Code::Ok) {
        Some(status) => Err(status),
        None => Ok(Told {
            answer: answer.into_body(),
            message: definition.output(),
            streams: definition.is_server_streaming(),
            rest: BytesMut::new(),
        }),
    }
}

fn definition_of(method: Method) -> Option<MethodDescriptor> {
    let name = &METHOD_NAMES[method as usize];
    let service = DEFINITIONS.get_service_by_name(name.service)?;
    service.methods().find(|found| found.name() == name.method)
}

/// The gRPC call that a request stands for. All messages of a stream are read before it begins.
async fn translate(
    server: &Inner,
    definition: &MethodDescriptor,
    request: Request<Incoming>,
) -> Result<Request<Asked>, Status> {
    let (mut head, body) = request.into_parts();
    // In JSON, keys and values are a third longer.
    let max = grpc::max_message_bytes(server.max_request_bytes) / 3 * 4;
    let json = Limited::new(body, max).collect().await;
    let json = json.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let frames = frames(&json.to_bytes(), &definition.input())?;
    let path = format!(
        "/{}/{}",
        definition.parent_service().full_name(),
        definition.name()
    );
    head.uri = Uri::try_from(path).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Request::from_parts(head, Either::Right(Full::new(frames))))
}

/// Messages in JSON, one after the other, as gRPC frames them. Nothing at all is an empty message.
fn frames(json: &[u8], message: &MessageDescriptor) -> Result<Bytes, Status> {
    let mut values = serde_json::Deserializer::from_slice(json);
    let mut frames = BytesMut::new();
    while values.end().is_err() {
        let read = DynamicMessage::deserialize_with_options(message.clone(), &mut values, &READING);
        let read = read.map_err(|error| Status::invalid_argument(error.to_string()))?;
        frames.extend_from_slice(&grpc::frame(&read));
    }
    if frames.is_empty() {
        frames.extend_from_slice(&grpc::frame(&DynamicMessage::new(message.clone())));
    }
    Ok(frames.freeze())
}

/// Converting a message to JSON costs about as much as so many copies.
const JSON_COST: usize = 16;

/// The body of a call's answer, told in JSON.
pub(super) struct Told {
    answer: Answer,
    message: MessageDescriptor,
    /// What a stream tells is wrapped: it may end with an error.
    streams: bool,
    /// What is not told yet of the frames that came.
    rest: BytesMut,
}

impl Told {
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // The pieces of a long list are all gathered in one poll.
        let bytes = match &self.answer {
            Answer::Listing(listing) => listing.len(),
            _ => 0,
        };
        copying(bytes, || self.poll_json(cx))
    }

    fn poll_json(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(message) = self.next_message() {
                let json = copying(message.len() * JSON_COST, || self.tell(message));
                return Poll::Ready(Some(json.map(Frame::data)));
            }
            let frame = match ready!(Pin::new(&mut self.answer).poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            match frame.into_data() {
                Ok(data) => copying(data.len(), || self.rest.extend_from_slice(&data)),
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    let status = Status::from_header_map(&trailers);
                    if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
                        let words = last_words(&status).into();
                        return Poll::Ready(Some(Ok(Frame::data(words))));
                    }
                }
            }
        }
    }

    /// The next message, once it is there as a whole.
    fn next_message(&mut self) -> Option<Bytes> {
        let len = self.rest.get(1..PREFIX_BYTES)?.get_u32() as usize;
        if self.rest.len() < PREFIX_BYTES + len {
            return None;
        }
        self.rest.advance(PREFIX_BYTES);
        Some(self.rest.split_to(len).freeze())
    }

    fn tell(&self, message: Bytes) -> Result<Bytes, Status> {
        let broken = |error: &dyn std::fmt::Display| Status::internal(error.to_string());
        let message = DynamicMessage::decode(self.message.clone(), message);
        let message = message.map_err(|error| broken(&error))?;
        let (before, after) = match self.streams {
            true => ("{\"result\":", "}\n"),
            false => ("", ""),
        };
        let mut json = before.as_bytes().to_vec();
        message
            .serialize_with_options(&mut serde_json::Serializer::new(&mut json), &WRITING)
            .map_err(|error| broken(&error))?;
        json.extend_from_slice(after.as_bytes());
        Ok(json.into())
    }
}

/// The answer to a request that failed, with what etcd says up to 3.5 and since.
pub(super) fn refusal(status: &Status) -> Response<Answer> {
    let (code, message) = (status.code() as i32, status.message());
    let text = json!({ "error": message, "message": message, "code": code, "details": [] });
    Answer::text(http_status(status.code()), JSON, text.to_string())
}

/// The last line of a stream that failed, likewise.
fn last_words(status: &Status) -> String {
    let (code, message) = (status.code() as i32, status.message());
    let http = http_status(status.code());
    let error = json!({
        "code": code, "message": message, "details": [],
        "grpc_code": code, "http_code": http.as_u16(), "http_status": http.canonical_reason(),
    });
    format!("{}\n", json!({ "error": error }))
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_has_a_definition() {
        for (name, method) in CALLS {
            assert!(definition_of(*method).is_some(), "{name}");
        }
        assert_eq!(method_of("/v3/kv/range"), Some(Method::Range));
        assert_eq!(method_of("/v3beta/kv/range"), Some(Method::Range));
        assert!(method_of("/v3/kv/nothing").is_none() && method_of("/kv/range").is_none());
    }

    #[test]
    fn messages_are_framed_one_by_one() {
        let message = definition_of(Method::Range).unwrap().input();
        let frames = |json: &str| frames(json.as_bytes(), &message);
        // Key 1 is `a`, limit 3 is 2.
        let one = [0, 0, 0, 0, 5, 0x0a, 1, b'a', 0x18, 2];
        let json = r#"{"key":"YQ==","limit":"2","unknown":null}"#;
        assert_eq!(frames(json).unwrap(), one[..]);
        let two = frames(&format!("{json}\n{json} ")).unwrap();
        assert_eq!(two, [one, one].concat());
        assert_eq!(frames("").unwrap(), [0_u8; PREFIX_BYTES][..]);
        assert!(frames("{\"key\"").is_err() && frames("[]").is_err());
    }
}
