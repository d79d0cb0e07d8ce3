//! The gRPC health service: serving until the member stops, except while its data is wrong.

use futures::stream::{self, Stream, StreamExt};
use seams::Tasks;
use tokio::sync::watch::Receiver;
use tokio_stream::wrappers::WatchStream;
use tonic::Status;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::Scope;
use super::grpc::METHOD_NAMES;
use crate::error::{Error, Result};

pub(super) async fn check(
    scope: &Scope,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse> {
    if is_served(&request.service) {
        return Ok(response(serving(
            scope.member.is_quarantined() || scope.member.is_paused(),
        )));
    }
    Err(Error::UnknownService)
}

/// Tells the state now and whenever it changes, for the last time when the member stops.
pub(super) fn watch(
    request: HealthCheckRequest,
    quarantined: Receiver<bool>,
    tasks: &Tasks,
) -> impl Stream<Item = Result<HealthCheckResponse, Status>> + use<> {
    let known = is_served(&request.service);
    let status = move |now: ServingStatus| match known {
        true => Ok(response(now)),
        false => Ok(response(ServingStatus::ServiceUnknown)),
    };
    WatchStream::new(quarantined)
        .map(serving)
        .take_until(tasks.token().cancelled_owned())
        .chain(stream::iter([ServingStatus::NotServing]))
        .map(status)
}

fn serving(is_out: bool) -> ServingStatus {
    match is_out {
        true => ServingStatus::NotServing,
        false => ServingStatus::Serving,
    }
}

/// The empty name stands for the server as a whole.
fn is_served(service: &str) -> bool {
    service.is_empty() || METHOD_NAMES.iter().any(|name| name.service == service)
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status as i32,
    }
}
