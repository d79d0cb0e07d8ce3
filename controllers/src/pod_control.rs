//! Making and deleting pods in an owner's name, with events that say so.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, Recorder, Subscription, View, errors};
use futures::future::join_all;
use k8s_openapi::Resource;
use kube::api::{DeleteParams, PostParams};
use kube::core::Request;
use kube::{Api, Client};
use seams::Clock;
use serde_json::{Value, json};

use crate::adoption::{Owned, controller_ref};
use crate::context::Context;
use crate::controller::Error;
use crate::expectations::Expectations;
use crate::note::{self, Note};
use crate::pod::{Pod, WrittenPod};
use crate::replacement::{Replacements, Slot};
use crate::template::Template;

/// The most pods that are made or deleted at a time.
const BATCH_MAX: usize = 500;
/// Expired backoffs have no effect; this only frees their memory.
const PRUNE_PERIOD: Duration = Duration::from_secs(60);

/// Makes and deletes pods, and remembers that for their owner.
#[derive(Clone)]
pub struct PodControl {
    client: Client,
    recorder: Recorder,
    clock: Arc<dyn Clock>,
    /// What was written and perhaps not yet seen.
    pub expectations: Arc<Expectations>,
    /// The backoff of owners that lose their pods at once.
    pub(crate) replacements: Arc<Replacements>,
}

impl PodControl {
    /// In the name of a component, such as `replicaset-controller`.
    pub fn new(context: &Context, component: &str) -> Self {
        Self {
            client: context.client.clone(),
            recorder: context.recorder(component),
            clock: context.seams.clock.clone(),
            expectations: Arc::default(),
            replacements: Arc::default(),
        }
    }

    /// Backs off owners of kind `O` that lose pods at once; see [`Self::backoff`]. Subscribe before the
    /// handler that wakes them.
    pub(crate) fn watch_losses<O: Owned>(&self, pods: &Informer<Pod>, slot: Slot) -> Subscription {
        self.replacements
            .watch(pods, (O::KIND, slot), self.clock.clone())
    }

    /// How long an owner must still wait before it creates a pod in a slot.
    pub(crate) fn backoff<O: Owned>(&self, owner: &O, slot: &str) -> Option<Duration> {
        self.replacements.remaining(owner, slot, self.clock.now())
    }

    /// Drops expired backoffs from time to time, for ever.
    pub(crate) async fn prune_backoffs(&self) {
        loop {
            tokio::time::sleep(self.clock.until_tick(PRUNE_PERIOD)).await;
            self.replacements.prune(self.clock.now());
        }
    }

    /// Whether the cache shows all that was done for an owner.
    pub fn is_seen<O: Owned>(&self, owner: &O, pods: &Informer<Pod>) -> bool {
        self.expectations.are_seen(owner, pods, self.clock.now())
    }

    /// Makes a pod, unless the namespace is going: its end will be the owner's. `body` is the whole pod,
    /// so that many equal ones are written down once.
    pub async fn create<O: Owned>(&self, owner: &O, body: &[u8]) -> Result<(), Error> {
        match self.create_silently(owner, body).await {
            Ok(name) => {
                let message = format!("Created pod: {name}");
                self.tell(owner, [Note::normal("SuccessfulCreate", message)]);
                Ok(())
            }
            Err(error) if errors::is_namespace_terminating(&error) => Ok(()),
            Err(error) => {
                let message = format!("Error creating: {}", errors::message(&error));
                self.tell(owner, [Note::warning("FailedCreate", message)]);
                Err(error.into())
            }
        }
    }

    /// Makes a pod; its name. Who says so is the caller.
    pub async fn create_silently<O: Owned>(
        &self,
        owner: &O,
        body: &[u8],
    ) -> Result<String, kube::Error> {
        let url = Api::<WrittenPod>::namespaced(self.client.clone(), owner.namespace());
        let request =
            Request::new(url.resource_url()).create(&PostParams::default(), body.to_vec());
        let request = request.map_err(kube::Error::BuildRequest)?;
        let pod: WrittenPod = self.client.request(request).await?;
        let version = pod.metadata.resource_version.as_deref();
        self.expectations
            .wrote(owner.uid(), version, self.clock.now());
        Ok(pod.metadata.name.unwrap_or_default())
    }

    /// Deletes a pod. One that is gone, or another by now, is none that fails.
    pub async fn delete<O: Owned>(&self, owner: &O, pod: &Pod) -> Result<(), Error> {
        match self.delete_silently(owner, pod).await {
            Ok(true) => {
                let message = format!("Deleted pod: {}", pod.name());
                self.tell(owner, [Note::normal("SuccessfulDelete", message)]);
                Ok(())
            }
            Ok(false) => Ok(()),
            Err(error) => {
                let cause = errors::message(&error);
                let message = format!("Error deleting: {cause}");
                self.tell(owner, [Note::warning("FailedDelete", message)]);
                Err(Error::other(format!("unable to delete pods: {cause}")))
            }
        }
    }

    /// Deletes a pod; whether it was there. Who says so is the caller.
    pub async fn delete_silently<O: Owned>(
        &self,
        owner: &O,
        pod: &Pod,
    ) -> Result<bool, kube::Error> {
        let api = Api::<WrittenPod>::namespaced(self.client.clone(), pod.namespace());
        let how = DeleteParams::default().preconditions(pod.only_this());
        self.replacements.forgive(owner.uid(), pod.uid());
        let deleted = errors::if_unchanged(api.delete(pod.name(), &how).await)?;
        self.expectations
            .deleted(owner.uid(), pod.name(), pod.uid(), self.clock.now());
        Ok(deleted.is_some())
    }

    /// Tells users what happened to an owner.
    pub fn tell<O: Owned>(&self, owner: &O, notes: impl IntoIterator<Item: Borrow<Note>>) {
        note::tell(&self.recorder, owner, notes);
    }
}

/// A pod of a template that an owner controls, named after it.
pub fn pod_of<O: Owned>(template: &Template, owner: &O) -> Value {
    let template = template.value();
    let owner_name = owner.name();
    // A name that leaves no room for the dash is a prefix without one.
    let masked = format!("{owner_name}a");
    let prefix = match api::name::dns_1123_subdomain(&masked).is_empty() {
        true => format!("{owner_name}-"),
        false => owner_name.to_string(),
    };
    let mut metadata = json!({"generateName": prefix, "ownerReferences": [controller_ref(owner)]});
    for field in ["labels", "annotations", "finalizers"] {
        if let Some(value) = template["metadata"].get(field) {
            metadata[field] = value.clone();
        }
    }
    let (api_version, kind) = (Pod::API_VERSION, Pod::KIND);
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": template["spec"]})
}

/// Does something `count` times: once, then twice at a time, then four times, ..., until a batch
/// fails, so that a request that cannot succeed is not sent hundreds of times. How often it was done,
/// and the first failure.
pub async fn slow_start<F>(count: usize, task: impl Fn(usize) -> F) -> (usize, Result<(), Error>)
where
    F: Future<Output = Result<(), Error>>,
{
    let (mut done, mut next, mut batch) = (0, 0, 1);
    while next < count {
        let end = count.min(next + batch);
        let results = join_all((next..end).map(&task)).await;
        done += results.iter().filter(|result| result.is_ok()).count();
        if let Some(failure) = results.into_iter().find(Result::is_err) {
            return (done, failure);
        }
        (next, batch) = (end, (batch * 2).min(BATCH_MAX));
    }
    (done, Ok(()))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::apps::ReplicaSet;

    /// Upstream's TestSlowStartBatch, retold.
    #[tokio::test]
    async fn batches_double_until_one_fails() {
        let attempt = async |count: usize, limit: usize| {
            let calls = Mutex::new(0);
            let task = |at: usize| {
                *calls.lock().unwrap() += 1;
                async move {
                    if at < limit {
                        Ok(())
                    } else {
                        Err(Error::other("no"))
                    }
                }
            };
            let (done, result) = slow_start(count, task).await;
            (done, *calls.lock().unwrap(), result.is_ok())
        };
        assert_eq!(attempt(0, 9).await, (0, 0, true));
        assert_eq!(attempt(10, 10).await, (10, 10, true));
        assert_eq!(attempt(10, 5).await, (5, 7, false));
        assert_eq!(attempt(10, 0).await, (0, 1, false));
    }

    #[test]
    fn a_pod_is_its_template_under_its_owner() {
        let owner: ReplicaSet =
            client::from_value(json!({"metadata": {"name": "web", "uid": "1"}})).unwrap();
        let template = Template::new(json!({
            "metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}, "name": "ignored"},
            "spec": {"containers": [{"name": "c"}]}}));
        let pod = pod_of(&template, &owner);
        assert_eq!(
            pod["metadata"],
            json!({
            "generateName": "web-", "labels": {"a": "b"}, "annotations": {"c": "d"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web",
                "uid": "1", "controller": true, "blockOwnerDeletion": true}]})
        );
        assert_eq!(pod["spec"], json!({"containers": [{"name": "c"}]}));
    }
}
