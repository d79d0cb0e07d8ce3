//! Keeps the EndpointSlices of Services with selectors: who answers for a Service, where, and for
//! which zone.

pub mod plan;
pub mod topology;
pub mod traffic;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Index, Informer, Key, Packed, Queue, Recorder, Subscription, View, errors};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use seams::lock;

use self::plan::{Hinted, Observed, Plan};
use self::topology::Zones;
use crate::context::Context;
use crate::controller::{Again, Controller, Error, WorkKey, keys_of};
use crate::node::{Node, ZONE_LABEL};
use crate::note::{self, Note};
use crate::pace::Pace;
use crate::pod::Pod;
use crate::service_endpoints::slice_tracker::SliceTracker;
use crate::service_endpoints::trigger_time::TriggerTimes;
use crate::service_endpoints::{
    PodChange, is_managed_by, is_selecting, is_withdrawal, selects, service_of, strings,
};
use crate::taint_eviction::pods_on_nodes;

/// The name of this controller in labels.
pub const NAME: &str = "endpointslice-controller.k8s.io";

/// The most endpoints of one slice.
const ENDPOINTS_MAX: usize = 100;
/// How long to wait after someone else changed a slice: more changes may follow.
const SLICE_CHANGE_DELAY: Duration = Duration::from_secs(1);

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// How CPUs are spread over zones.
    Zones,
    /// A Service.
    Service(Key),
}

/// The controller.
pub struct EndpointSlices {
    context: Context,
    recorder: Recorder,
    queue: Queue<Wake>,
    services: Informer<Service>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    slices: Informer<Packed<EndpointSlice>>,
    by_service: Index<Packed<EndpointSlice>>,
    tracker: Arc<SliceTracker>,
    trigger_times: TriggerTimes,
    hinted: Mutex<HashMap<Key, Hinted>>,
    /// None before they were looked at.
    zones: Mutex<Option<Option<Arc<Zones>>>>,
    pace: Arc<Pace>,
    _subscriptions: [Subscription; 5],
}

#[async_trait]
impl Controller for EndpointSlices {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let services = context.informers.of::<Service>();
        let pods = context.informers.of::<Pod>();
        let nodes = context.informers.of::<Node>();
        let slices = context.informers.of::<Packed<EndpointSlice>>();
        let tracker = Arc::new(SliceTracker::default());
        let pace = Arc::new(Pace::default());
        let subscriptions = [
            services.wake(queue, |old, new| {
                let service = new.or(old);
                service.map(|service| Wake::Service(Key::of(&**service)))
            }),
            wake_by_pods(&pods, services.clone(), pace.clone(), queue, Wake::Service),
            nodes.wake(queue, |old, new| {
                let tells =
                    |node: &Arc<Node>| (node.is_ready(), node.label(ZONE_LABEL).map(str::to_owned));
                (old.map(tells) != new.map(tells)).then_some(Wake::Zones)
            }),
            // Endpoints carry their node's zone.
            nodes.on_later_change({
                let queue = queue.clone();
                let (services, on_node) = (services.clone(), pods_on_nodes(&pods));
                move |old, new| {
                    let zone = |node: &Arc<Node>| node.label(ZONE_LABEL).map(str::to_owned);
                    let moved = new.or(old).filter(|_| old.map(zone) != new.map(zone));
                    let pods = moved.map_or_else(Vec::new, |node| on_node.get(node.name()));
                    let concerned = pods
                        .iter()
                        .flat_map(|pod| services_of_pod(&services, None, Some(pod)));
                    concerned.for_each(|key| queue.add(Wake::Service(key)));
                }
            }),
            slices.enqueue(queue, {
                let tracker = tracker.clone();
                move |queue, old, new| {
                    for key in services_of_slice(&tracker, NAME, old, new) {
                        queue.add_after(Wake::Service(key), SLICE_CHANGE_DELAY);
                    }
                }
            }),
        ];
        Self {
            recorder: context.recorder("endpoint-slice-controller"),
            context: context.clone(),
            queue: queue.clone(),
            services,
            pods,
            nodes,
            by_service: slices_by_service(&slices),
            slices,
            tracker,
            trigger_times: TriggerTimes::default(),
            hinted: Mutex::default(),
            zones: Mutex::default(),
            pace,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Zones => self.sync_zones(),
            Wake::Service(key) => match self.pace.remaining(key) {
                Some(pause) => return Ok(Again::Deferred(pause)),
                None => self.sync_service(key).await?,
            },
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Wake> {
        keys_of(&self.services)
            .into_iter()
            .map(Wake::Service)
            .collect()
    }
}

/// Enqueues the Services of changed pods. The removal of an endpoint is neither batched nor queued behind other work,
/// since its pod may already be stopping.
pub(crate) fn wake_by_pods<K: WorkKey>(
    pods: &Informer<Pod>,
    services: Informer<Service>,
    pace: Arc<Pace>,
    queue: &Queue<K>,
    wake: fn(Key) -> K,
) -> Subscription {
    pods.enqueue(queue, move |queue, old, new| {
        let is_urgent = is_withdrawal(old.map(|pod| &**pod), new.map(|pod| &**pod));
        for key in services_of_pod(&services, old, new) {
            if is_urgent {
                pace.expedite(&key);
                queue.expedite(wake(key));
            } else {
                queue.add(wake(key));
            }
        }
    })
}

/// The Services that a change of a pod concerns.
fn services_of_pod(
    services: &Informer<Service>,
    old: Option<&Arc<Pod>>,
    new: Option<&Arc<Pod>>,
) -> Vec<Key> {
    let (old, new) = (old.map(|pod| &**pod), new.map(|pod| &**pod));
    let change = PodChange::between(old, new);
    let Some(pod) = new.or(old).filter(|_| change != PodChange::Nothing) else {
        return Vec::new();
    };
    let services = services.in_namespace(pod.namespace());
    let concerned = services
        .iter()
        .filter(|service| change.concerns(service, old, new));
    concerned.map(|service| Key::of(&**service)).collect()
}

/// The Services whose slices of a controller someone else changed.
pub(crate) fn services_of_slice(
    tracker: &SliceTracker,
    controller: &str,
    old: Option<&Arc<Packed<EndpointSlice>>>,
    new: Option<&Arc<Packed<EndpointSlice>>>,
) -> Vec<Key> {
    let is_ours = |slice: &Packed<EndpointSlice>| is_managed_by(slice, controller);
    let keys = match (old.map(Arc::as_ref), new.map(Arc::as_ref)) {
        (Some(old), Some(new)) if service_of(old) != service_of(new) => {
            vec![service_of(old), service_of(new)]
        }
        (Some(old), Some(new)) if is_ours(old) != is_ours(new) => vec![service_of(new)],
        (_, Some(new)) if is_ours(new) && tracker.is_news(new) => vec![service_of(new)],
        (Some(old), None) if is_ours(old) && tracker.gone(old) => vec![service_of(old)],
        _ => Vec::new(),
    };
    keys.into_iter().flatten().collect()
}

/// Indexes slices by the key of their Service.
pub(crate) fn slices_by_service(
    slices: &Informer<Packed<EndpointSlice>>,
) -> Index<Packed<EndpointSlice>> {
    slices.index("service", |slice| {
        service_of(slice).iter().map(Key::to_string).collect()
    })
}

/// The slices that a controller manages for a Service, those aside that are going.
pub(crate) fn slices_of(
    slices: &Index<Packed<EndpointSlice>>,
    service: &Key,
    controller: &str,
) -> Vec<Arc<EndpointSlice>> {
    let mut found = slices.get(&service.to_string());
    found.retain(|slice| is_managed_by(&**slice, controller) && !slice.is_deleted());
    found.iter().map(|slice| Arc::new(slice.unpack())).collect()
}

/// Writes slices and takes note of what was written.
pub(crate) async fn write_slices(
    api: &Api<EndpointSlice>,
    tracker: &SliceTracker,
    create: &[EndpointSlice],
    update: &[EndpointSlice],
    delete: &[Arc<EndpointSlice>],
) -> Result<(), kube::Error> {
    for slice in create {
        match api.create(&PostParams::default(), slice).await {
            Ok(written) => tracker.written(&written),
            Err(error) if errors::is_namespace_terminating(&error) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
    for slice in update {
        let written = api
            .replace(View::name(slice), &PostParams::default(), slice)
            .await?;
        tracker.written(&written);
    }
    for slice in delete {
        let (name, params) = (View::name(&**slice), DeleteParams::default());
        errors::if_found(api.delete(name, &params).await)?;
        tracker.deleting(&**slice);
    }
    Ok(())
}

impl EndpointSlices {
    /// Looks at the zones anew, and wakes the Services whose hints are no longer fair.
    fn sync_zones(&self) {
        let zones = self.look_at_zones();
        let mut known = lock(&self.zones);
        *known = Some(zones.clone());
        drop(known);
        let hinted = lock(&self.hinted);
        for (key, hinted) in hinted.iter() {
            let mut counts = hinted.counts.values();
            if counts.any(|counts| topology::is_overloaded(counts, zones.as_deref())) {
                self.queue.add(Wake::Service(key.clone()));
            }
        }
    }

    fn look_at_zones(&self) -> Option<Arc<Zones>> {
        let nodes = self.nodes.list();
        Zones::of(nodes.iter().map(|node| &**node)).map(Arc::new)
    }

    fn zones(&self) -> Option<Arc<Zones>> {
        let mut known = lock(&self.zones);
        known.get_or_insert_with(|| self.look_at_zones()).clone()
    }

    async fn sync_service(&self, key: &Key) -> Result<(), Error> {
        let Some(service) = self.services.get(&key.namespace, &key.name) else {
            self.trigger_times.forget(key);
            self.tracker.forget(key);
            lock(&self.hinted).remove(key);
            return Ok(());
        };
        if !is_selecting(&service) {
            return Ok(());
        }
        let mut pods = self.pods.in_namespace(&key.namespace);
        pods.retain(|pod| selects(&service, strings(&pod.metadata.labels)));
        let revision = self.slices.revision();
        let slices = slices_of(&self.by_service, key, NAME);
        if self
            .tracker
            .is_stale(key, revision, slices.iter().map(|slice| &**slice))
        {
            return Err(Error::other("EndpointSlice informer cache is out of date"));
        }
        self.pace.record(key, pods.len());
        let trigger_time = self.trigger_times.next(key, &service, &pods);
        let plan = self.plan(&service, &pods, &slices, trigger_time, key);
        self.apply(key, &service, plan).await
    }

    fn plan(
        &self,
        service: &Service,
        pods: &[Arc<Pod>],
        slices: &[Arc<EndpointSlice>],
        trigger_time: Option<Timestamp>,
        key: &Key,
    ) -> Plan {
        let zones = self.zones();
        let hinted = {
            let hinted = lock(&self.hinted);
            hinted.get(key).cloned().unwrap_or_default()
        };
        let seen = Observed {
            service,
            pods,
            slices,
            node: &|name| self.nodes.get("", name),
            zones: zones.as_deref(),
            endpoints_max: ENDPOINTS_MAX,
            trigger_time,
        };
        plan::plan(&seen, hinted)
    }

    async fn apply(&self, key: &Key, service: &Service, plan: Plan) -> Result<(), Error> {
        {
            let mut hinted = lock(&self.hinted);
            if plan.hinted == Hinted::default() {
                hinted.remove(key);
            } else {
                hinted.insert(key.clone(), plan.hinted);
            }
        }
        let api = Api::namespaced(self.context.client.clone(), &key.namespace);
        let written = write_slices(
            &api,
            &self.tracker,
            &plan.create,
            &plan.update,
            &plan.delete,
        )
        .await;
        let problem = match &written {
            Err(error) => Some(errors::message(error)),
            Ok(()) if !plan.problems.is_empty() => Some(plan.problems.join(", ")),
            Ok(()) => None,
        };
        if let Some(problem) = problem {
            let message = format!("Error updating Endpoint Slices for Service {key}: {problem}");
            let note = Note::warning("FailedToUpdateEndpointSlices", message);
            note::tell(&self.recorder, service, [note]);
            written?;
            return Err(Error::Other(problem));
        }
        note::tell(&self.recorder, service, &plan.notes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
