//! Frontends that would capture a path to the masters: they are left out, and their Service gets a warning.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, Key};
use k8s_openapi::api::core::v1::Service;
use kube::Resource;
use node_base::context::Context;
use node_base::ports::Protocol;
use node_base::protected::Protected;
use tokio::time::Instant;

use super::service::{Frontend, Kind, Translation};

/// Every node reports, so one tenant's Services must not multiply into a flood of events.
const MAX_EVENTS_PER_WINDOW: u32 = 10;
const EVENT_WINDOW: Duration = Duration::from_secs(600);

/// Reports each Service when its problem changes.
#[derive(Default)]
pub(super) struct Warnings {
    reported: HashMap<Key, String>,
    /// The start of the window, and the events in it.
    window: Option<(Instant, u32)>,
}

/// A cluster IP is no peer's address unless the Service range is misplaced. A name server may well be a Service, at an
/// address that the cluster gave it.
pub(super) fn is_capture(protected: &Protected, kind: Kind, frontend: Frontend) -> bool {
    let target = SocketAddr::new(frontend.address, frontend.port);
    let is_remote = || protected.has_remote_port(frontend.protocol, frontend.port);
    protected.has_socket(frontend.protocol, target)
        || match kind {
            Kind::ClusterDns | Kind::ClusterIp | Kind::NodePort => false,
            Kind::LoadBalancer => is_remote(),
            Kind::ExternalIp => is_remote() || protected.has_name_server(target),
        }
}

/// Removes the captures, and describes them.
pub(super) fn withhold(protected: &Protected, translation: &mut Translation) -> Option<String> {
    let mut withheld = Vec::new();
    translation.frontends.retain(|frontend, backend| {
        let is_capture = is_capture(protected, backend.kind, *frontend);
        withheld.extend(is_capture.then_some(SocketAddr::new(frontend.address, frontend.port)));
        !is_capture
    });
    // Its listener would take the port while the master restarts.
    let everywhere = |port| SocketAddr::from(([0, 0, 0, 0], port));
    let check = &mut translation.health_check;
    let taken = check.take_if(|(port, _)| protected.has_socket(Protocol::Tcp, everywhere(*port)));
    withheld.extend(taken.map(|(port, _)| everywhere(port)));
    let (first, rest) = withheld.split_first()?;
    let mut subject = match first.ip().is_unspecified() {
        true => format!("node port {}", first.port()),
        false => first.to_string(),
    };
    if !rest.is_empty() {
        subject += &format!(" (and {} more)", rest.len());
    }
    Some(format!(
        "Not proxying {subject}, which the cluster needs to reach its masters or nodes; use another address or port"
    ))
}

impl Warnings {
    pub(super) fn set(
        &mut self,
        ctx: &Context,
        key: &Key,
        problem: Option<(Arc<Service>, String)>,
    ) {
        let Some((service, message)) = problem else {
            self.reported.remove(key);
            return;
        };
        if self.reported.insert(key.clone(), message.clone()).as_ref() == Some(&message) {
            return;
        }
        tracing::warn!(service = %key, cause = message, "the Service is proxied in part");
        self.window.take_if(|it| it.0.elapsed() >= EVENT_WINDOW);
        let (_, count) = self.window.get_or_insert_with(|| (Instant::now(), 0));
        if *count < MAX_EVENTS_PER_WINDOW {
            *count += 1;
            let subject = service.object_ref(&());
            (ctx.recorder).event(&subject, EventType::Warning, "ProtectedAddress", message);
        }
    }
}
