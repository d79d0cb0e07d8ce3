//! Fixtures of the unit tests: parsed objects, and an API without a server.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use client::transport::{Transport, transport};
use futures::{StreamExt, stream};
use http::{Method, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use k8s_openapi::api::core::v1::Service;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::views::SliceView;
use crate::support::{service_json, slice_json};

pub(crate) fn service(name: &str, spec: Value) -> Service {
    client::from_value(service_json(name, spec)).unwrap()
}

pub(crate) fn slice(service: &str, endpoints: &[Value]) -> Arc<SliceView> {
    Arc::new(client::from_value(slice_json(service, endpoints)).unwrap())
}

/// Objects with their resource's name. An object's version is its position, from 1.
type Created = Vec<(String, Value)>;

/// An API that only creates objects, and streams all of a resource to its informers.
pub(crate) fn append_only_api() -> Transport {
    let created = watch::Sender::<Created>::default();
    transport(tower::service_fn(move |request: Request<Body>| {
        let created = created.clone();
        async move {
            let (head, body) = request.into_parts();
            let resource = head.uri.path().rsplit('/').next().unwrap().to_owned();
            let is_stream = head
                .uri
                .query()
                .is_some_and(|it| it.contains("sendInitialEvents"));
            let (status, lines) = if head.method == Method::POST {
                let object = client::from_slice(&body.collect().await.unwrap().to_bytes());
                created.send_modify(|all| all.push((resource, object.unwrap())));
                (StatusCode::CREATED, stream::iter([json!({})]).boxed())
            } else if is_stream {
                (
                    StatusCode::OK,
                    events(resource, created.subscribe()).boxed(),
                )
            } else {
                let status = json!({ "status": "Failure", "reason": "NotFound", "code": 404 });
                (StatusCode::NOT_FOUND, stream::iter([status]).boxed())
            };
            let frames = lines
                .map(|line| Ok::<_, Infallible>(Frame::data(Bytes::from(format!("{line}\n")))));
            Response::builder()
                .status(status)
                .body(StreamBody::new(frames))
        }
    }))
}

/// The objects of a resource as they are created. Each batch ends with a bookmark.
fn events(
    resource: String,
    mut created: watch::Receiver<Created>,
) -> impl futures::Stream<Item = Value> {
    created.mark_changed();
    let batches = stream::unfold(
        (resource, created, 0),
        |(resource, mut created, sent)| async move {
            created.changed().await.ok()?;
            let all = created.borrow_and_update().clone();
            let (count, mut batch) = (all.len(), Vec::new());
            for (index, (kind, mut object)) in all.into_iter().enumerate().skip(sent) {
                if kind == resource {
                    object["metadata"]["resourceVersion"] = (index + 1).to_string().into();
                    batch.push(json!({ "type": "ADDED", "object": object }));
                }
            }
            let end = json!({ "k8s.io/initial-events-end": "true" });
            let metadata = json!({ "resourceVersion": count.to_string(), "annotations": end });
            batch.push(json!({ "type": "BOOKMARK", "object": { "metadata": metadata } }));
            Some((stream::iter(batch), (resource, created, count)))
        },
    );
    batches.flatten()
}
