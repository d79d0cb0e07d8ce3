//! The client of `GET /topology` and `GET /takeover`.

use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use tonic::Status;
use tower_service::Service;

use super::call::Retry;
use super::endpoint::Connection;
use super::{Login, RemoteStore};
use crate::error::Result;
use crate::member::Topology;
use crate::member::history::takeover::TakeoverStatus;

/// A member takes about 200 bytes.
const BODY_BYTES_MAX: usize = 1 << 20;

impl RemoteStore {
    /// The topology as one member sees it; `None` from etcd and from releases that report none.
    pub fn topology(&self) -> BoxFuture<'_, Result<Option<Topology>>> {
        Box::pin(async move {
            let call =
                |connection| async { get(connection, "topology").await.map(tonic::Response::new) };
            self.inner.call(Retry::Read, call).await
        })
    }

    /// What one member knows about takeovers; `None` from etcd and from releases without them.
    pub fn takeover_status(&self) -> BoxFuture<'_, Result<Option<TakeoverStatus>>> {
        Box::pin(async move {
            let call =
                |connection| async { get(connection, "takeover").await.map(tonic::Response::new) };
            self.inner.call(Retry::Read, call).await
        })
    }

    /// The paths of the damaged files that one member's repairs have kept.
    pub fn damaged_copies(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let call =
                |connection| async { get(connection, "topology").await.map(tonic::Response::new) };
            let repairs: Option<Repairs> = self.inner.call(Retry::Read, call).await?;
            Ok(repairs.unwrap_or_default().damaged_copies)
        })
    }
}

/// The part of the response beside the [`Topology`].
#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Repairs {
    damaged_copies: Vec<String>,
}

async fn get<T: serde::de::DeserializeOwned>(
    mut connection: Connection,
    path: &str,
) -> Result<Option<T>, Status> {
    let request = http::Request::get(format!("{}{path}", connection.origin()));
    let request = request.body(tonic::body::Body::empty());
    let request = request.map_err(|error| Status::internal(error.to_string()))?;
    let response = connection.call(request).await;
    let response = response.map_err(|error| Status::from_error(Box::new(error)))?;
    let is_rejected = response.status().is_client_error();
    let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect();
    let body = body.await.map_err(Status::from_error)?.to_bytes();
    if is_rejected {
        let error: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let status = Status::unauthenticated(error["message"].as_str().unwrap_or_default());
        if Login::is_asked_for(&status) {
            return Err(status);
        }
        return Ok(None);
    }
    let invalid = |error| Status::internal(format!("invalid response to /{path}: {error}"));
    serde_json::from_slice(&body).map(Some).map_err(invalid)
}
