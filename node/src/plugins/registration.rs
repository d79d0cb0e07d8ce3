//! The registration protocol on one socket: `GetInfo`, the handler, `NotifyRegistrationStatus`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::EventType;
use node_base::context::Context;
use seams::Backoff;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::proto::registration_client::RegistrationClient;
use self::proto::{InfoRequest, RegistrationStatus};
use super::{Handler, Handlers, Plugin};
use crate::grpc::{self, CallError, bounded};

#[allow(
    dead_code,
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated from lib/grpc-socket/proto/"
)]
mod proto {
    tonic::include_proto!("pluginregistration");
}

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A socket exists shortly before it accepts connections, and forever after a crash.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

#[derive(Debug, PartialEq, thiserror::Error)]
enum RegisterError {
    #[error("GetInfo failed: {0}")]
    GetInfo(CallError),
    #[error("cannot register plugin {name:?}: {reason}")]
    Rejected { name: String, reason: String },
    #[error("NotifyRegistrationStatus failed: {0}")]
    Notify(CallError),
}

/// Registers the plugin at `socket`, with retries, and deregisters it once the socket is `gone`.
pub(super) async fn run(
    ctx: &Context,
    handlers: &Handlers,
    socket: &Path,
    gone: &CancellationToken,
) {
    let (mut backoff, mut reported) = (BACKOFF, None);
    loop {
        let mut offered = None;
        let attempt = register(handlers, socket, &mut offered);
        let outcome = gone.run_until_cancelled(attempt).await;
        if let Some((handler, plugin)) = offered {
            if outcome == Some(Ok(())) {
                tracing::info!(name = plugin.name, ?socket, "registered a plugin");
                gone.cancelled().await;
                tracing::info!(name = plugin.name, ?socket, "deregistering a plugin");
            }
            handler.deregister(&plugin).await;
        }
        let Some(Err(error)) = outcome else {
            return;
        };
        if reported.as_ref() != Some(&error) {
            tracing::warn!(?socket, %error, "plugin registration failed; retrying");
            if matches!(error, RegisterError::Rejected { .. }) {
                let reason = "FailedPluginRegistration";
                ctx.node_event(EventType::Warning, reason, error.to_string());
            }
            reported = Some(error);
        }
        let delay = sleep(backoff.next(&*ctx.seams.rng));
        gone.run_until_cancelled(delay).await;
    }
}

/// Sets `offered` before it calls a handler, so that a cancelled attempt can be undone.
async fn register(
    handlers: &Handlers,
    socket: &Path,
    offered: &mut Option<(Arc<dyn Handler>, Plugin)>,
) -> Result<(), RegisterError> {
    let mut client = RegistrationClient::new(grpc::connect(socket));
    let info = grpc::call(CALL_TIMEOUT, InfoRequest {}, |request| {
        client.get_info(request)
    });
    let info = info.await.map_err(RegisterError::GetInfo)?;
    let plugin = Plugin {
        name: bounded(&info.name),
        socket: socket.into(),
        endpoint: match info.endpoint.as_str() {
            "" => socket.into(),
            path => path.strip_prefix("unix://").unwrap_or(path).into(),
        },
        versions: info.supported_versions,
    };
    let handler = handlers.iter().find(|(kind, _)| *kind == info.r#type);
    let rejection = match handler {
        None => Some(format!("unknown plugin type {:?}", info.r#type)),
        Some(_) if !plugin.endpoint.is_absolute() => {
            Some(format!("endpoint {:?} is not absolute", info.endpoint))
        }
        Some((_, handler)) => {
            *offered = Some((handler.clone(), plugin.clone()));
            let result = handler.register(&plugin).await;
            result.err().map(|error| seams::error_chain(&*error))
        }
    };
    let rejection = rejection.map(|reason| bounded(&reason));
    let status = RegistrationStatus {
        plugin_registered: rejection.is_none(),
        error: rejection.clone().unwrap_or_default(),
    };
    let notified = grpc::call(CALL_TIMEOUT, status, |request| {
        client.notify_registration_status(request)
    })
    .await;
    let name = plugin.name;
    match rejection {
        Some(reason) => Err(RegisterError::Rejected { name, reason }),
        None => notified.map(drop).map_err(RegisterError::Notify),
    }
}
