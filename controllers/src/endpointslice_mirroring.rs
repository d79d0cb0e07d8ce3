//! Mirrors Endpoints that someone made by hand for a Service without a selector to EndpointSlices,
//! which is what proxies read.

pub mod plan;

use std::sync::Arc;

use async_trait::async_trait;
use client::{Index, Informer, Key, Packed, Queue, Recorder, Subscription, errors};
use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;

use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of, require_readable};
use crate::endpointslice::{services_of_slice, slices_by_service, slices_of, write_slices};
use crate::note;
use crate::service_endpoints::slice_tracker::SliceTracker;
use crate::service_endpoints::spec_of;

/// The name of this controller in labels.
pub const NAME: &str = "endpointslicemirroring-controller.k8s.io";

/// The most addresses of one subset that are mirrored.
const ADDRESSES_MAX: usize = 1000;

/// The controller.
pub struct Mirroring {
    context: Context,
    recorder: Recorder,
    services: Informer<Service>,
    endpoints: Informer<Packed<Endpoints>>,
    slices: Informer<Packed<EndpointSlice>>,
    by_service: Index<Packed<EndpointSlice>>,
    tracker: Arc<SliceTracker>,
    _subscriptions: [Subscription; 3],
}

#[async_trait]
impl Controller for Mirroring {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let services = context.informers.of::<Service>();
        let endpoints = context.informers.of::<Packed<Endpoints>>();
        let slices = context.informers.of::<Packed<EndpointSlice>>();
        let tracker = Arc::new(SliceTracker::default());
        let subscriptions = [
            services.wake(queue, |old, new| {
                let selects = |service: &Arc<Service>| spec_of(service).selector.is_some();
                let (before, after) = (old.map(selects), new.map(selects));
                let is_concerned = before != after && [before, after].contains(&Some(false));
                let service = new.or(old).filter(|_| is_concerned);
                service.map(|service| Key::of(&**service))
            }),
            endpoints.wake(queue, |old, new| {
                let mut either = old.into_iter().chain(new);
                let is_concerned = either.any(|endpoints| plan::wants_mirror(&**endpoints));
                let endpoints = new.or(old).filter(|_| is_concerned);
                endpoints.map(|endpoints| Key::of(&**endpoints))
            }),
            slices.wake(queue, {
                let tracker = tracker.clone();
                move |old, new| services_of_slice(&tracker, NAME, old, new)
            }),
        ];
        Self {
            recorder: context.recorder("endpoint-slice-mirroring-controller"),
            context: context.clone(),
            services,
            endpoints,
            by_service: slices_by_service(&slices),
            slices,
            tracker,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        require_readable(&self.services, key)?;
        require_readable(&self.endpoints, key)?;
        let api = Api::namespaced(self.context.client.clone(), &key.namespace);
        let endpoints = self.endpoints.get(&key.namespace, &key.name);
        let service = self.services.get(&key.namespace, &key.name);
        let revision = self.slices.revision();
        let slices = slices_of(&self.by_service, key, NAME);
        let is_by_hand = service.is_some_and(|service| spec_of(&service).selector.is_none());
        let Some(endpoints) = endpoints.filter(|e| is_by_hand && plan::wants_mirror(&**e)) else {
            self.tracker.forget(key);
            write_slices(&api, &self.tracker, &[], &[], &slices).await?;
            return Ok(Again::Done);
        };
        if self
            .tracker
            .is_stale(key, revision, slices.iter().map(|slice| &**slice))
        {
            return Err(Error::other("EndpointSlice informer cache is out of date"));
        }
        let plan = plan::plan(&endpoints.unpack(), &slices, ADDRESSES_MAX);
        note::tell(&self.recorder, &*endpoints, &plan.notes);
        plan.kept
            .iter()
            .for_each(|slice| self.tracker.written(&**slice));
        let written = write_slices(
            &api,
            &self.tracker,
            &plan.create,
            &plan.update,
            &plan.delete,
        )
        .await;
        if let Err(error) = &written {
            tracing::debug!(%key, error = errors::message(error), "cannot mirror Endpoints to EndpointSlices");
        }
        written?;
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.endpoints)
    }
}
