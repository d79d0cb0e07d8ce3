//! Makes claims from templates, reserves them for pods that are on a node already, and takes them
//! back from pods that are done.

mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, Recorder, Subscription, View, errors};
use k8s_openapi::api::core::v1;
use k8s_openapi::api::resource::v1::{
    ResourceClaim, ResourceClaimConsumerReference, ResourceClaimTemplate,
};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use self::plan::{ConsumerState, FINALIZER, PodPlan, PodWorld};
use super::{Claim, Named, claim_keys, named};
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of};
use crate::expectations::{Expectations, UNSEEN};
use crate::fresh;
use crate::note::{self, Note};
use crate::pod::Pod;

/// In whose name fields of a pod's status are applied.
const FIELD_MANAGER: &str = "ResourceClaimController";

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wake {
    /// A pod's claims.
    Pod(Key),
    /// A claim's consumers.
    Claim(Key),
}

/// The controller.
pub struct Claims {
    context: Context,
    recorder: Recorder,
    pods: Informer<Pod>,
    claims: Informer<Claim>,
    claims_by_owner: Index<Claim>,
    templates: Informer<ResourceClaimTemplate>,
    /// Claims that were made, by their pods: each is made once, however late the informer.
    made: Arc<Expectations>,
    _subscriptions: [Subscription; 3],
}

#[async_trait]
impl Controller for Claims {
    type Key = Wake;

    fn start(context: &Context, queue: &Queue<Wake>) -> Self {
        let informers = &context.informers;
        let (pods, claims) = (informers.of::<Pod>(), informers.of::<Claim>());
        let templates = informers.of::<ResourceClaimTemplate>();
        let made = Arc::<Expectations>::default();
        Self {
            context: context.clone(),
            recorder: context.recorder("resource_claim"),
            _subscriptions: [
                wake_by_pods(&pods, &made, queue),
                wake_by_claims(&claims, &pods, &made, queue),
                wake_by_templates(&templates, &pods, queue),
            ],
            claims_by_owner: claims.index("owning-pod", |claim| {
                let owner = claim.owning_pod();
                owner.map(|(_, uid)| uid.to_string()).into_iter().collect()
            }),
            pods,
            claims,
            templates,
            made,
        }
    }

    fn workers(&self) -> usize {
        50
    }

    async fn sync(&self, wake: &Wake) -> Result<Again, Error> {
        match wake {
            Wake::Pod(name) => self.sync_pod(name).await,
            Wake::Claim(name) => self.sync_claim(name).await,
        }
    }

    fn resync_keys(&self) -> Vec<Wake> {
        let mut pods = self.pods.list();
        pods.retain(|pod| !pod.spec.resource_claims.is_empty());
        let pods = pods.iter().map(|pod| Wake::Pod(Key::of(&**pod)));
        keys_of(&self.claims)
            .into_iter()
            .map(Wake::Claim)
            .chain(pods)
            .collect()
    }

    fn creates_in(key: &Wake) -> Option<&str> {
        match key {
            Wake::Pod(key) => Some(&key.namespace),
            Wake::Claim(_) => None,
        }
    }
}

fn wake_by_pods(
    pods: &Informer<Pod>,
    made: &Arc<Expectations>,
    queue: &Queue<Wake>,
) -> Subscription {
    let made = made.clone();
    pods.enqueue(queue, move |queue, old, new| {
        let Some(pod) = new.or(old).filter(|pod| plan::is_interesting(pod)) else {
            return;
        };
        if new.is_none() {
            made.forget(pod.uid());
        }
        if new.is_none() || plan::is_done(pod) {
            let extended = pod.status.extended_resource_claim_status.as_ref();
            let extended = extended.map(|status| status.resource_claim_name.to_string());
            let names =
                pod.spec
                    .resource_claims
                    .iter()
                    .filter_map(|claim| match named(pod, claim) {
                        Named::Claim { name, .. } => Some(name.to_string()),
                        _ => None,
                    });
            for name in names.chain(extended) {
                queue.add(Wake::Claim(Key::new(pod.namespace(), &name)));
            }
        }
        if new.is_some() && !pod.is_deleted() {
            queue.add(Wake::Pod(Key::of(&**pod)));
        }
    })
}

fn wake_by_claims(
    claims: &Informer<Claim>,
    pods: &Informer<Pod>,
    made: &Arc<Expectations>,
    queue: &Queue<Wake>,
) -> Subscription {
    let made = made.clone();
    let by_claim: Index<Pod> = pods.index("resource-claim", claim_keys);
    claims.enqueue(queue, move |queue, old, new| {
        if let Some(claim) = new.or(old) {
            made.saw(&**claim);
        }
        if let Some(claim) = new {
            queue.add(Wake::Claim(Key::of(&**claim)));
        }
        if let Some(claim) = new.or(old) {
            let key = format!("{}/{}", claim.namespace(), claim.name());
            for pod in by_claim.get(&key) {
                queue.add(Wake::Pod(Key::of(&*pod)));
            }
            // One that was made for a pod and is not in its status yet.
            if let Some((pod, _)) = claim.owning_pod() {
                queue.add(Wake::Pod(Key::new(claim.namespace(), pod)));
            }
        }
    })
}

fn wake_by_templates(
    templates: &Informer<ResourceClaimTemplate>,
    pods: &Informer<Pod>,
    queue: &Queue<Wake>,
) -> Subscription {
    let by_template: Index<Pod> = pods.index("resource-claim-template", |pod| {
        let claims = pod.spec.resource_claims.iter();
        let names = claims.filter_map(|claim| claim.resource_claim_template_name.as_deref());
        names
            .map(|name| format!("{}/{name}", pod.namespace()))
            .collect()
    });
    templates.enqueue(queue, move |queue, _, new| {
        if let Some(template) = new {
            let key = format!("{}/{}", template.namespace(), template.name());
            for pod in by_template.get(&key) {
                queue.add(Wake::Pod(Key::of(&*pod)));
            }
        }
    })
}

impl Claims {
    async fn sync_pod(&self, key: &Key) -> Result<Again, Error> {
        let Some(pod) = self.pods.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let now = self.context.seams.clock.now();
        if !self.made.are_writes_seen(pod.uid(), &self.claims, now) {
            return Ok(Again::After(UNSEEN));
        }
        if !plan::is_interesting(&pod) {
            return Ok(Again::Done);
        }
        let world = self.pod_world(pod.clone());
        let plan = match plan::pod(&world) {
            Ok(plan) => plan,
            Err(refusal) => return Err(self.refuse(&pod, &refusal.claim, &refusal.message)),
        };
        self.provide(&pod, plan).await?;
        Ok(Again::Done)
    }

    fn pod_world(&self, pod: Arc<Pod>) -> PodWorld {
        let namespace = pod.namespace();
        let mut claims = self.claims_by_owner.get(pod.uid());
        let mut templates = BTreeMap::new();
        for claim in &pod.spec.resource_claims {
            if let Named::Claim { name, .. } = named(&pod, claim)
                && !claims.iter().any(|known| known.name() == name)
            {
                claims.extend(self.claims.get(namespace, name));
            }
            if let Some(name) = &claim.resource_claim_template_name
                && let Some(template) = self.templates.get(namespace, name)
            {
                templates.insert(name.to_string(), template);
            }
        }
        PodWorld {
            pod,
            claims,
            templates,
        }
    }

    fn refuse(&self, pod: &Pod, claim: &str, why: &str) -> Error {
        let message = format!("PodResourceClaim {claim}: {why}");
        let note = Note::warning("FailedResourceClaimCreation", message.clone());
        note::tell(&self.recorder, pod, [note]);
        let (namespace, pod) = (pod.namespace(), pod.name());
        Error::other(format!("pod {namespace}/{pod}, {message}"))
    }

    async fn provide(&self, pod: &Pod, plan: PodPlan) -> Result<(), Error> {
        let claims: Api<ResourceClaim> =
            Api::namespaced(self.context.client.clone(), pod.namespace());
        let mut names = plan.found;
        for (name, claim) in plan.create {
            let made = claims.create(&PostParams::default(), &claim).await;
            let made = made
                .map_err(|why| errors::message(&why))
                .map_err(|why| self.refuse(pod, &name, &format!("create ResourceClaim : {why}")))?;
            let version = made.metadata.resource_version.as_deref();
            self.made
                .wrote(pod.uid(), version, self.context.seams.clock.now());
            names.push((name, made.name().into()));
        }
        if !names.is_empty() {
            self.apply_names(pod, names).await?;
        }
        for name in plan.reserve {
            self.reserve(&claims, pod, &name).await?;
        }
        Ok(())
    }

    /// Says in a pod's status which claims were made for it, those of before included.
    async fn apply_names(&self, pod: &Pod, names: Vec<(String, String)>) -> Result<(), Error> {
        let known = pod.status.resource_claim_statuses.iter();
        let known = known.filter(|status| names.iter().all(|(name, _)| **name != *status.name));
        let known = known.map(
            |status| json!({"name": status.name, "resourceClaimName": status.resource_claim_name}),
        );
        let new = names
            .iter()
            .map(|(name, claim)| json!({"name": name, "resourceClaimName": claim}));
        let patch = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": pod.name(), "namespace": pod.namespace(), "uid": pod.uid()},
            "status": {"resourceClaimStatuses": known.chain(new).collect::<Vec<_>>()},
        });
        let pods: Api<v1::Pod> = Api::namespaced(self.context.client.clone(), pod.namespace());
        let params = PatchParams::apply(FIELD_MANAGER).force();
        pods.patch_status(pod.name(), &params, &Patch::Apply(&patch))
            .await?;
        Ok(())
    }

    async fn reserve(
        &self,
        claims: &Api<ResourceClaim>,
        pod: &Pod,
        name: &str,
    ) -> Result<(), Error> {
        let Some(seen) = self.claims.get(pod.namespace(), name) else {
            return Ok(());
        };
        let mut claim = fresh::fetch(claims, &seen.metadata).await?;
        let status = claim.status.get_or_insert_default();
        let consumers = status.reserved_for.get_or_insert_default();
        consumers.push(ResourceClaimConsumerReference {
            api_group: None,
            resource: "pods".into(),
            name: pod.name().into(),
            uid: pod.uid().into(),
        });
        claims
            .replace_status(name, &PostParams::default(), &claim)
            .await?;
        Ok(())
    }

    async fn sync_claim(&self, key: &Key) -> Result<Again, Error> {
        let Some(claim) = self.claims.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        let mut states = Vec::new();
        for consumer in &claim.status.reserved_for {
            states.push(match consumer.is_pod() {
                true => {
                    self.state(claim.namespace(), &consumer.name, &consumer.uid)
                        .await?
                }
                // Whoever reserves for something else takes care of it.
                false => ConsumerState::Lives,
            });
        }
        let owner = claim.owning_pod();
        let owner = owner.and_then(|(name, _)| self.pods.get(claim.namespace(), name));
        let plan = plan::claim(&claim, &states, owner.as_deref());
        self.carry_out(&claim, plan).await?;
        Ok(Again::Done)
    }

    /// How a pod is; only the API server itself can say that one is not there.
    async fn state(&self, namespace: &str, name: &str, uid: &str) -> Result<ConsumerState, Error> {
        let pod = match self.pods.get(namespace, name) {
            Some(pod) => Some(pod),
            None => client::live::get::<Pod>(&self.context.client, namespace, name)
                .await?
                .map(Arc::new),
        };
        let lives = pod.is_some_and(|pod| pod.uid() == uid && !plan::is_done(&pod));
        Ok(match lives {
            true => ConsumerState::Lives,
            false => ConsumerState::Done,
        })
    }

    async fn carry_out(&self, seen: &Claim, plan: plan::ClaimPlan) -> Result<(), Error> {
        let claims: Api<ResourceClaim> =
            Api::namespaced(self.context.client.clone(), seen.namespace());
        let (name, params) = (seen.name(), PostParams::default());
        if plan.keep.is_some() || plan.remove_finalizer {
            let mut claim = fresh::fetch(&claims, &seen.metadata).await?;
            if plan.keep.is_some() || plan.deallocate {
                let status = claim.status.get_or_insert_default();
                if let (Some(keep), Some(consumers)) = (&plan.keep, &mut status.reserved_for) {
                    consumers.retain(|consumer| keep.contains(&consumer.uid));
                }
                if plan.deallocate {
                    status.allocation = None;
                }
                claim = claims.replace_status(name, &params, &claim).await?;
            }
            if plan.remove_finalizer {
                let finalizers = claim.metadata.finalizers.get_or_insert_default();
                finalizers.retain(|finalizer| finalizer != FINALIZER);
                claims.replace(name, &params, &claim).await?;
            }
        }
        if plan.delete {
            let this = DeleteParams::default().preconditions(seen.only_this());
            errors::if_unchanged(claims.delete(name, &this).await)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
