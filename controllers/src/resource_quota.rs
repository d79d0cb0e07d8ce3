//! Resource quotas: what they say to be used is counted again when something is gone.
//!
//! What is new is counted by the API server, in the transaction that writes it. Therefore a recount
//! reads the quota first and the objects after it, and is written only onto the quota as it was read:
//! if something came in between, it is counted again. Concurrent charges reach the status a moment later. The API
//! server adds those that are pending when the status is written, so a recount is sent even if it changes nothing.
//!
//! - [`plan`]: what a quota is to say

mod plan;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::at::At;
use api::doc::Doc;
use api::quota::Kind;
use api::values::time::Moment;
use async_trait::async_trait;
use client::discovery::{Discovery, Resource};
use client::{Informer, Key, Queue, Subscription, View, errors};
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams};
use kube::core::{DynamicObject, ObjectList, PartialObjectMeta, Request};
use seams::lock;
use serde_json::json;
use tokio::time::timeout;

use self::plan::Sum;
use crate::catalog::{Changes, ResourceWatch};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::merge;
use crate::pod::Pod;

/// What is gone is counted together for so long.
const GATHER: Duration = Duration::from_millis(500);
/// After a create, the status lacks a charge only if the request ended abruptly. A flush this much later adds it.
const AFTER_CREATE: Duration = Duration::from_secs(30);
/// A recount waits so long for a new informer; a resource that cannot be watched is left to the resync.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a recount is tried when something comes in between.
const TRIES: usize = 5;
/// Objects of a page.
const PAGE: u32 = 500;
/// What can be counted has these verbs.
const VERBS: [&str; 4] = ["create", "list", "watch", "delete"];
/// Kinds of which an object may use more or less than before.
const VARYING: [&str; 3] = ["services", "persistentvolumeclaims", "resourceclaims"];
const DEVICE_CLASSES: &str = "/apis/resource.k8s.io/v1/deviceclasses";

/// A key of the work queue: a quota, and the work on it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wake {
    Recount(Key),
    /// Has the API server add the pending charges to the status, which lists nothing.
    Flush(Key),
}

/// Counts what is used.
pub(crate) struct ResourceQuotas {
    context: Context,
    quotas: Informer<ResourceQuota>,
    catalog: Mutex<Arc<Discovery>>,
    changes: Changes,
    queue: Queue<Wake>,
    /// Of the resources that some quota names, besides pods.
    watches: Mutex<HashMap<Resource, ResourceWatch>>,
    _subscriptions: [Subscription; 2],
}

#[async_trait]
impl Controller for ResourceQuotas {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let quotas = context.informers.of::<ResourceQuota>();
        let subscription = quotas.wake(queue, |old, new| {
            let new = new?;
            let is_other = old.is_none_or(|old| old.spec != new.spec || old.uid() != new.uid());
            // What admission waits for comes first: nothing else delays it.
            (!plan::is_complete(new) || is_other).then(|| Wake::Recount(Key::of(&**new)))
        });
        let wake = Kind::of("", "pods").map(|kind| waker(&quotas, kind, queue));
        let pods = context.informers.of::<Pod>();
        let of_pods = pods.on_later_change(move |old, new| {
            let Some(wake) = &wake else { return };
            match (old, new) {
                (None, Some(new)) => wake(new.namespace(), Wake::Flush, AFTER_CREATE),
                (Some(old), _) if plan::frees(old, new.map(|new| &**new)) => {
                    wake(old.namespace(), Wake::Recount, GATHER);
                }
                _ => {}
            }
        });
        Self {
            context: context.clone(),
            quotas,
            catalog: Mutex::new(Arc::new(Discovery::built_in())),
            changes: Changes::watch(&context.informers),
            queue: queue.clone(),
            watches: Mutex::default(),
            _subscriptions: [subscription, of_pods],
        }
    }

    async fn background(&self, _: &Queue<Wake>) {
        loop {
            let catalog = Discovery::fetch(&self.context.client).await;
            let followed = catalog.map(|catalog| self.follow(catalog));
            self.changes.next(self.context.name, followed).await;
        }
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        let (Wake::Recount(key) | Wake::Flush(key)) = wake;
        let api = Api::<ResourceQuota>::namespaced(self.context.client.clone(), &key.namespace);
        if matches!(wake, Wake::Flush(_)) {
            let (params, nothing) = (PatchParams::default(), Patch::Merge(json!({})));
            let flushed = api.patch_status(&key.name, &params, &nothing).await;
            // After a conflict, a later write is in charge of the flush.
            if !flushed.as_ref().is_err_and(errors::is_conflict) {
                errors::if_found(flushed)?;
            }
            return Ok(Again::Done);
        }
        for attempt in 1.. {
            let Some(quota) = api.get_opt(&key.name).await? else {
                break;
            };
            let status = self.recount(&quota).await?;
            let old = json!(quota.status.clone().unwrap_or_default());
            let change = status.and_then(|status| merge::diff(&old, &json!(status)));
            let change = change.unwrap_or_else(|| json!({}));
            let metadata =
                json!({"uid": quota.uid(), "resourceVersion": quota.metadata.resource_version});
            let patch = Patch::Merge(json!({"metadata": metadata, "status": change}));
            match api
                .patch_status(&key.name, &PatchParams::default(), &patch)
                .await
            {
                Err(error) if errors::is_conflict(&error) && attempt < TRIES => {}
                written => {
                    errors::if_found(written)?;
                    break;
                }
            }
        }
        Ok(Again::Done)
    }

    fn resync_keys(&self) -> Vec<Wake> {
        keys_of(&self.quotas)
            .into_iter()
            .map(Wake::Recount)
            .collect()
    }
}

/// The resources that quotas can count.
fn countable(catalog: &Discovery) -> impl Iterator<Item = (&Resource, Kind)> {
    let resources = catalog.allowing(&VERBS).filter(|one| one.namespaced);
    resources.filter_map(|one| Some((one, Kind::of(&one.group, &one.name)?)))
}

/// Wakes the quotas of a namespace that count a kind, after a delay.
fn waker(
    quotas: &Informer<ResourceQuota>,
    kind: Kind,
    queue: &Queue<Wake>,
) -> impl Fn(&str, fn(Key) -> Wake, Duration) + use<> {
    let (quotas, queue) = (quotas.clone(), queue.clone());
    move |namespace, work, delay| {
        for quota in quotas.in_namespace(namespace) {
            if plan::concerns(&quota, &kind) {
                queue.add_after(work(Key::of(&*quota)), delay);
            }
        }
    }
}

impl ResourceQuotas {
    /// Takes in what the cluster serves: quotas that name a new resource are counted, and resources that
    /// are gone, or that no quota names, are no longer watched.
    fn follow(&self, catalog: Discovery) {
        let catalog = Arc::new(catalog);
        let before = std::mem::replace(&mut *lock(&self.catalog), catalog.clone());
        let known: HashSet<&Resource> = before.preferred.iter().collect();
        // Locked before the quotas are listed, so that no watch is dropped that a newer quota needs.
        let mut watches = lock(&self.watches);
        let quotas = self.quotas.list();
        let mut named = HashSet::new();
        for (resource, kind) in countable(&catalog) {
            let is_new = !known.contains(resource);
            if !is_new && !watches.contains_key(resource) {
                continue;
            }
            for quota in quotas.iter().filter(|quota| plan::concerns(quota, &kind)) {
                named.insert(resource);
                if is_new {
                    self.queue.add(Wake::Recount(Key::of(&**quota)));
                }
            }
        }
        watches.retain(|resource, _| named.contains(resource));
    }

    /// Watches a resource before it is counted, so that no deletion after the count is missed.
    async fn watch(&self, resource: &Resource) {
        let kind = Kind::of(&resource.group, &resource.name);
        let is_pods = (&*resource.group, &*resource.name) == ("", "pods");
        let Some(kind) = kind.filter(|_| !is_pods) else {
            return;
        };
        let start = || {
            let wake = waker(&self.quotas, kind, &self.queue);
            let varies = VARYING.contains(&&*resource.name);
            ResourceWatch::new(&self.context.informers, resource, move |old, new| {
                match (old, new) {
                    (None, Some(new)) => wake(new.namespace(), Wake::Flush, AFTER_CREATE),
                    (Some(old), _) if new.is_none() || varies => {
                        wake(old.namespace(), Wake::Recount, GATHER)
                    }
                    _ => {}
                }
            })
        };
        let synced = lock(&self.watches)
            .entry(resource.clone())
            .or_insert_with(start)
            .synced();
        let _ = timeout(WATCH_TIMEOUT, synced).await;
    }

    /// Counts what a quota limits. Gives the status that it is to have, unless it has it.
    async fn recount(
        &self,
        quota: &ResourceQuota,
    ) -> Result<Option<k8s_openapi::api::core::v1::ResourceQuotaStatus>, Error> {
        let catalog = lock(&self.catalog).clone();
        let mut resources: Vec<_> = countable(&catalog).collect();
        resources.retain(|(_, kind)| plan::concerns(quota, kind));
        resources.sort_by_key(|(_, kind)| kind.is_resource_claims());
        let doc = document(json!(quota).to_string().into_bytes())?;
        let now = self.context.now();
        let moment = Moment {
            seconds: now.as_second(),
            nanos: 0,
        };
        let mut sum = Sum::default();
        for (resource, kind) in resources {
            self.watch(resource).await;
            sum.begin(&kind, quota);
            if kind.is_resource_claims() {
                self.for_each(DEVICE_CLASSES, |class| sum.extended.add_class(class))
                    .await?;
            }
            if kind.is_plain() {
                let count = self.count(resource, quota.namespace()).await?;
                sum.add_plain(&kind, At::root(&doc), count, moment);
            } else {
                let path = resource.path(quota.namespace());
                self.for_each(&path, |one| sum.add(&kind, At::root(&doc), one, moment))
                    .await?;
            }
        }
        Ok(sum.status(quota))
    }

    /// How many objects there are.
    async fn count(&self, resource: &Resource, namespace: &str) -> Result<i64, Error> {
        let request =
            Request::new(resource.path(namespace)).list_metadata(&ListParams::default().limit(1));
        let request = request.map_err(kube::Error::BuildRequest)?;
        let list: ObjectList<PartialObjectMeta<DynamicObject>> =
            self.context.client.request(request).await?;
        let rest = list.metadata.remaining_item_count.unwrap_or(0);
        Ok(i64::try_from(list.items.len())
            .unwrap_or(i64::MAX)
            .saturating_add(rest))
    }

    /// Lists a collection page by page.
    async fn for_each(
        &self,
        path: &str,
        mut visit: impl FnMut(At<'_>) + Send,
    ) -> Result<(), Error> {
        let mut params = ListParams::default().limit(PAGE);
        loop {
            let request = Request::new(path).list(&params);
            let request = request.map_err(kube::Error::BuildRequest)?;
            let text = self.context.client.request_text(request).await?;
            let page = document(text.into_bytes())?;
            let page = At::root(&page);
            for object in page.get("items").items() {
                visit(object);
            }
            match page.path(&["metadata", "continue"]).str() {
                "" => return Ok(()),
                token => params = params.continue_token(token),
            }
        }
    }
}

fn document(bytes: Vec<u8>) -> Result<Doc, Error> {
    let doc = api::codec::json::parse(bytes);
    doc.map_err(|error| Error::other(format!("cannot decode an object as JSON: {error:?}")))
}

#[cfg(test)]
mod tests;
