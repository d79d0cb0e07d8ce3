//! Keeps the Endpoints of Services with selectors, for those who do not read EndpointSlices yet.

pub mod plan;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Key, Packed, Queue, Recorder, Subscription, View, errors};
use k8s_openapi::api::core::v1::{Endpoints, Service};
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use seams::lock;

use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of, require_readable};
use crate::endpointslice::wake_by_pods;
use crate::note::{self, Note};
use crate::pace::Pace;
use crate::pod::Pod;
use crate::service_endpoints::trigger_time::TriggerTimes;
use crate::service_endpoints::{LEADER_ANNOTATION, is_selecting, selects, strings};

/// The name of this controller in labels.
pub const NAME: &str = "endpoint-controller";

/// The delay before changed Endpoints are checked, which keeps a fight with another writer slow.
const CHANGE_DELAY: Duration = Duration::from_secs(1);

/// The controller.
pub struct EndpointsController {
    context: Context,
    recorder: Recorder,
    services: Informer<Service>,
    pods: Informer<Pod>,
    endpoints: Informer<Packed<Endpoints>>,
    trigger_times: TriggerTimes,
    /// The versions that were written over, so that a cache that still shows one is known as stale.
    overwritten: Mutex<HashMap<Key, Option<String>>>,
    pace: Arc<Pace>,
    _subscriptions: [Subscription; 3],
}

#[async_trait]
impl Controller for EndpointsController {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let services = context.informers.of::<Service>();
        let pods = context.informers.of::<Pod>();
        let endpoints = context.informers.of::<Packed<Endpoints>>();
        let pace = Arc::new(Pace::default());
        let subscriptions = [
            services.wake(queue, |old, new| {
                new.or(old).map(|service| Key::of(&**service))
            }),
            wake_by_pods(&pods, services.clone(), pace.clone(), queue, |key| key),
            endpoints.on_later_change({
                let (queue, services) = (queue.clone(), services.clone());
                move |old, new| {
                    let Some(key) = old.map(|old| Key::of(&**old)) else {
                        return;
                    };
                    let service = services.get(&key.namespace, &key.name);
                    if new.is_none() {
                        queue.add(key);
                    } else if service.is_some_and(|service| is_selecting(&service)) {
                        queue.add_after(key, CHANGE_DELAY);
                    }
                }
            }),
        ];
        Self {
            recorder: context.recorder(NAME),
            context: context.clone(),
            services,
            pods,
            endpoints,
            trigger_times: TriggerTimes::default(),
            overwritten: Mutex::default(),
            pace,
            _subscriptions: subscriptions,
        }
    }

    /// The Services of those that are there at first may be gone. Later ones without a Service are
    /// somebody else's.
    async fn background(&self, queue: &Queue<Key>) {
        for found in self.endpoints.list() {
            let key = Key::of(&*found);
            let is_lock = strings(&found.metadata.annotations).contains_key(LEADER_ANNOTATION);
            if !is_lock && self.services.get(&key.namespace, &key.name).is_none() {
                queue.add(key);
            }
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        if let Some(pause) = self.pace.remaining(key) {
            return Ok(Again::Deferred(pause));
        }
        require_readable(&self.services, key)?;
        let api: Api<Endpoints> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let Some(service) = self.services.get(&key.namespace, &key.name) else {
            self.trigger_times.forget(key);
            self.overwritten().remove(key);
            if let Some(seen) = self.endpoints.get(&key.namespace, &key.name) {
                let this = DeleteParams::default().preconditions(seen.only_this());
                errors::if_unchanged(api.delete(&key.name, &this).await)?;
            }
            return Ok(Again::Done);
        };
        // Nodes learn their masters from these Endpoints, and an editor of `default` can give the Service a selector.
        if !is_selecting(&service) || *key == Key::new("default", "kubernetes") {
            return Ok(Again::Done);
        }
        let mut pods = self.pods.in_namespace(&key.namespace);
        pods.retain(|pod| selects(&service, strings(&pod.metadata.labels)));
        let trigger_time = self.trigger_times.next(key, &service, &pods);
        let current = self.endpoints.get(&key.namespace, &key.name);
        if let Some(current) = &current {
            let version = &current.metadata.resource_version;
            if self.overwritten().get(key) == Some(version) {
                return Err(Error::other(format!(
                    "endpoints informer cache is out of date for {key}"
                )));
            }
        }
        self.pace.record(key, pods.len());
        let current = current.map(|current| current.unpack());
        if let Some(wanted) = plan::plan(&service, &pods, current.as_ref(), trigger_time) {
            self.write(&api, key, current.as_ref(), &wanted).await?;
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.services)
    }
}

impl EndpointsController {
    fn overwritten(&self) -> std::sync::MutexGuard<'_, HashMap<Key, Option<String>>> {
        lock(&self.overwritten)
    }

    async fn write(
        &self,
        api: &Api<Endpoints>,
        key: &Key,
        current: Option<&Endpoints>,
        wanted: &Endpoints,
    ) -> Result<(), Error> {
        let params = PostParams::default();
        let (written, reason, what) = match current {
            Some(_) => {
                let written = api.replace(&key.name, &params, wanted).await;
                (
                    written,
                    "FailedToUpdateEndpoint",
                    "Failed to update endpoint",
                )
            }
            None => {
                let written = api.create(&params, wanted).await;
                (
                    written,
                    "FailedToCreateEndpoint",
                    "Failed to create endpoint for service",
                )
            }
        };
        match written {
            Ok(written) => {
                if let Some(current) = current
                    && written.meta().resource_version != current.metadata.resource_version
                {
                    let version = current.metadata.resource_version.clone();
                    self.overwritten().insert(key.clone(), version);
                }
                Ok(())
            }
            Err(error) if current.is_none() && errors::is_namespace_terminating(&error) => Ok(()),
            Err(error) => {
                let message = format!("{what} {key}: {}", errors::message(&error));
                note::tell(&self.recorder, wanted, [Note::warning(reason, message)]);
                Err(error.into())
            }
        }
    }
}
