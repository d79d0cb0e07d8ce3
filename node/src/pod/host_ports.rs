//! Host ports that would capture a path to the masters. Such a pod is rejected, or evicted if it runs already: `portmap`
//! keeps its rules until the sandbox stops.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use client::{EventType, Key, View};
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::pod_table::PodTable;
use node_base::ports::{Protocol, port_number};
use node_base::protected::Protected;
use node_base::spec::{PodExt, is_static};
use tokio::time::{Instant, sleep};

use super::admit::Rejection;
use super::config::port_mappings;
use super::record::Failure;
use super::workers::Workers;
use crate::runtime::cri;

/// The pod's own grace period would prolong the outage at will.
const GRACE: Duration = Duration::from_secs(2);
/// For pods that are adopted late or admitted while the paths change, and for lookups that keep failing.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A pod on the host's network gets no rules. A static pod is part of the machine's own configuration.
pub(super) fn check(pod: &Pod, protected: &Protected) -> Result<(), Rejection> {
    if pod.is_host_network() || is_static(pod) {
        return Ok(());
    }
    let captured = port_mappings(pod).into_iter().find_map(|mapping| {
        let address = (mapping.host_ip.parse::<IpAddr>()).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let target = SocketAddr::new(address.to_canonical(), port_number(mapping.host_port)?);
        let is_tcp = mapping.protocol == i32::from(cri::Protocol::Tcp);
        let is_capture = is_tcp && protected.has_socket(Protocol::Tcp, target)
            || protected.has_name_server(target);
        is_capture.then_some(target.port())
    });
    captured.map_or(Ok(()), |port| {
        Err(Rejection {
            reason: "ProtectedHostPort".into(),
            message: format!(
                "the cluster needs host port {port} of this node to reach its masters or the node; use another port"
            ),
        })
    })
}

/// Runs until it is dropped. It needs no API.
pub(super) async fn evict_captures(ctx: Context, table: PodTable, workers: Workers) {
    let mut protected = ctx.protected.subscribe();
    loop {
        let current = protected.borrow_and_update().confirmed(Instant::now());
        for entry in table.list() {
            if entry.is_active
                && !entry.is_evicted
                && let Err(Rejection { reason, message }) = check(&entry.pod, &current)
                && let Some(signals) = workers.signals(entry.pod.uid())
            {
                let pod = Key::of(&*entry.pod);
                tracing::warn!(%pod, cause = message, "evicting a pod");
                let subject = entry.pod.reference();
                (ctx.recorder).event(&subject, EventType::Warning, &reason, &*message);
                let failure = Failure {
                    reason: "Evicted".into(),
                    message: format!("Pod was evicted: {message}"),
                    is_disruption: false,
                };
                signals.evict(GRACE, failure);
            }
        }
        tokio::select! {
            Ok(()) = protected.changed() => {}
            () = sleep(ctx.seams.clock.until_tick(CHECK_INTERVAL)) => {}
        }
    }
}
