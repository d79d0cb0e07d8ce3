//! Times the proxy's syncs, and the delay between a change of endpoints and its rules.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use client::{Informer, Key, Subscription};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use node_base::context::Context;
use node_base::metrics::{NETWORK_PROGRAMMING, PROXY_SYNCS, Timer};
use seams::lock;

use crate::network::Family;
use crate::network::views::{SliceView, parsed};
use crate::network::watches::ClusterWatches;

/// The oldest change of each EndpointSlice that is not yet in the rules.
type Triggers = BTreeMap<Key, (Family, Timestamp)>;

pub(super) struct Timing {
    ctx: Context,
    service_cidrs: Informer<ServiceCIDR>,
    pending: Arc<Mutex<Triggers>>,
    _subscription: Subscription,
}

impl Timing {
    /// Call it before the proxy subscribes, so that a change is known here when its sync starts.
    pub(super) fn new(ctx: &Context) -> Self {
        let pending = Arc::<Mutex<Triggers>>::default();
        let (noted, started) = (pending.clone(), ctx.now());
        let subscription = ctx.informers.slices().on_change(move |old, new| {
            let (old, new) = (old.map(Arc::as_ref), new.map(Arc::as_ref));
            note(&mut lock(&noted), old, new, started);
        });
        Self {
            ctx: ctx.clone(),
            service_cidrs: ctx.informers.of(),
            pending,
            _subscription: subscription,
        }
    }

    /// Runs a sync. It covers both families, and counts for each one that has a Service range.
    pub(super) async fn measure<T, E>(
        &self,
        sync: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let covered = lock(&self.pending).clone();
        let _timers = self.start_timers();
        let output = sync.await?;
        // The change was made on another machine, so only the wall clock relates to it.
        let now = self.ctx.now();
        for (key, (family, time)) in covered {
            lock(&self.pending).remove(&key);
            let seconds = now.duration_since(time).as_secs_f64().max(0.0);
            NETWORK_PROGRAMMING.of(&[label(family)]).observe(seconds);
        }
        Ok(output)
    }

    fn start_timers(&self) -> [Option<Timer>; 2] {
        let cidrs = self.service_cidrs.list();
        let cidrs = cidrs
            .iter()
            .filter_map(|one| one.spec.as_ref()?.cidrs.as_ref());
        let ranges: Vec<IpNet> = parsed(cidrs.flatten());
        Family::ALL.map(|family| {
            let is_used = ranges.iter().any(|range| family.has(range.addr()));
            is_used.then(|| Timer::start(&PROXY_SYNCS, &[label(family)]))
        })
    }
}

/// Changes from before the agent `started` would measure its downtime.
fn note(
    pending: &mut Triggers,
    old: Option<&SliceView>,
    new: Option<&SliceView>,
    started: Timestamp,
) {
    match (old, new) {
        (Some(deleted), None) => _ = pending.remove(&Key::of(deleted)),
        (_, Some(new)) if !new.is_headless && new.trigger != old.and_then(|old| old.trigger) => {
            if let Some(trigger) = new.trigger.filter(|(_, time)| *time > started) {
                pending.entry(Key::of(new)).or_insert(trigger);
            }
        }
        _ => {}
    }
}

fn label(family: Family) -> &'static str {
    match family {
        Family::V4 => "IPv4",
        Family::V6 => "IPv6",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_oldest_new_change_of_an_existing_slice_is_pending() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let slice = |second| -> SliceView {
            let time = at(second).to_string();
            let annotations = json!({ "endpoints.kubernetes.io/last-change-trigger-time": time });
            let metadata = json!({ "name": "a", "annotations": annotations });
            client::from_value(json!({ "metadata": metadata, "addressType": "IPv6" })).unwrap()
        };
        let mut pending = Triggers::new();
        for (old, new, expected) in [
            (None, Some(5), None),
            (Some(11), Some(11), None),
            (Some(11), Some(12), Some(12)),
            (Some(12), Some(13), Some(12)),
            (Some(13), None, None),
        ] {
            let (old, new) = (old.map(slice), new.map(slice));
            note(&mut pending, old.as_ref(), new.as_ref(), at(10));
            let expected = expected.map(|second| (Family::V6, at(second)));
            assert_eq!(pending.values().next().copied(), expected);
        }
    }
}
