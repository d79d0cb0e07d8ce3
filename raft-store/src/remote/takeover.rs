//! The client of takeovers. These calls need the role `root`, and no quorum.

use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use serde::de::DeserializeOwned;
use tonic::client::Grpc;

use super::call::Retry;
use super::endpoint::Connection;
use super::{Login, RemoteStore};
use crate::codec::Codec;
use crate::error::{Error, Result};
use crate::member::Topology;
use crate::member::history::takeover::{Plan, TakeoverError};
use crate::server::takeover::{PATH, Step, TakeoverRequest};

impl RemoteStore {
    /// As [`topology`](Self::topology), which needs a quorum if the client has only a password.
    pub fn takeover_topology(&self) -> BoxFuture<'_, Result<Topology>> {
        Box::pin(async move { self.takeover_step(Retry::Read, Step::Topology).await })
    }

    /// Calls [`crate::member::Member::plan_takeover`]. Choose the member with [`at`](Self::at).
    pub fn plan_takeover(&self) -> BoxFuture<'_, Result<std::result::Result<Plan, TakeoverError>>> {
        Box::pin(async move { self.takeover_step(Retry::Read, Step::Plan).await })
    }

    /// Calls [`crate::member::Member::take_over`]. After a timeout or a lost connection, the outcome is unknown.
    pub fn take_over<'a>(
        &'a self,
        plan: &'a Plan,
        force: bool,
    ) -> BoxFuture<'a, Result<std::result::Result<(), TakeoverError>>> {
        Box::pin(async move {
            let plan = Box::new(plan.clone());
            self.takeover_step(Retry::Write, Step::TakeOver { plan, force })
                .await
        })
    }

    async fn takeover_step<T: DeserializeOwned>(&self, retry: Retry, step: Step) -> Result<T> {
        let invalid = |error: serde_json::Error| {
            Error::Internal(format!("invalid takeover message: {error}"))
        };
        let login = self.inner.login.as_ref().map(Login::name_and_password);
        let json = serde_json::to_vec(&TakeoverRequest { step, login }).map_err(invalid)?;
        let call = |connection: Connection| {
            let request = tonic::Request::new(json.clone());
            async move {
                let origin = connection.origin();
                // A connection is always ready.
                let mut grpc = Grpc::with_origin(connection, origin);
                let codec = Codec::<Vec<u8>, Vec<u8>>::default();
                grpc.unary(request, PathAndQuery::from_static(PATH), codec)
                    .await
            }
        };
        let response: Vec<u8> = self.inner.call(retry, call).await?;
        serde_json::from_slice(&response).map_err(invalid)
    }
}
