//! Faults that can affect all API servers at once, and still leave most requests working. They fail readiness only
//! while another server is healthier; otherwise a load balancer would turn them into a total outage.

use std::sync::atomic::Ordering;
use std::time::Duration;

use seams::lock;
use tokio::time::Instant;

use super::checks::{self, STORE_TIMEOUT, State};
use crate::instance::Api;
use crate::instance::peers::{self, BLOCKED_PORT, Faults, SLOW_STORE};

/// Bounds the size of the Lease's annotation.
const KEYS_MAX: usize = 16;

/// The faults to publish in this server's Lease, whose last renewal took `latency`.
pub(crate) fn reported_faults(api: &Api, latency: Duration) -> Faults {
    let mut faults = local_faults(api);
    for (fault, is_present) in [
        // With a margin, so that it is published before the store's check fails.
        (SLOW_STORE, latency > STORE_TIMEOUT / 2),
        ("stopping", api.is_leaving()),
        (BLOCKED_PORT, api.is_port_blocked.load(Ordering::Relaxed)),
    ] {
        faults.extend(is_present.then(|| fault.to_string()));
    }
    faults
}

/// Whether the bootstrap has finished, or the server is in service without it.
pub fn has_started(api: &Api) -> bool {
    api.is_bootstrapped.load(Ordering::Acquire)
        || are_tolerated(api, [State::Bootstrapped].into_iter())
}

/// Whether the server stays in service although the checks of these states fail.
pub(super) fn are_tolerated(api: &Api, failing: impl Iterator<Item = State>) -> bool {
    let mut faults = local_faults(api);
    for state in failing {
        match state {
            State::Keys | State::Plugins | State::Tasks | State::Task(_) | State::Clock => {}
            State::Bootstrapped if api.is_bootstrap_stuck.load(Ordering::Relaxed) => {}
            State::Store if !api.storage.quorum.scope().is_cancelled() => {
                faults.insert(SLOW_STORE.to_string());
            }
            _ => return false,
        }
    }
    let (leases, now) = (peers::leases(api.objects()), Instant::now());
    let is_member_healthy = api.member.get().is_some_and(|member| member.is_healthy());
    let mut peers = lock(&api.peers);
    peers.observe(&leases, now);
    (!faults.contains(SLOW_STORE) || peers.is_store_slow(&api.name, is_member_healthy, now))
        && peers.should_serve(&api.name, &faults, now)
}

fn local_faults(api: &Api) -> Faults {
    let keys = checks::undecryptable(api).into_keys().take(KEYS_MAX);
    let mut faults: Faults = keys
        .map(|(key, _)| format!("cannot decrypt with {key}"))
        .collect();
    faults.extend(checks::crashing_tasks(api).map(|task| format!("crash loop in {task}")));
    let plugin = api.encrypted.as_ref().and_then(|one| one.complaint());
    faults.extend(plugin.map(|_| "unhealthy KMS plugin".to_string()));
    faults.extend(checks::clock(api).err().map(|_| "wrong clock".to_string()));
    let is_starting =
        !api.is_bootstrapped.load(Ordering::Relaxed) || api.storage.cache.applied() == 0;
    faults.extend(is_starting.then(|| "starting".to_string()));
    faults
}
