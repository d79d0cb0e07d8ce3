//! StatefulSets: pods with numbers, each with claims of its own, made and renewed in order.

mod plan;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use client::{Index, Informer, Key, Queue, ServedMinor, Subscription, View, errors, restore};
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::{PartialObjectMeta, Request};
use serde_json::{Value, json};

use crate::adoption;
use crate::apps::StatefulSet;
use crate::context::Context;
use crate::controller::{Again, Controller, Error, keys_of, keys_where};
use crate::expectations::{Expectations, UNSEEN};
use crate::history::{self, Revision, Wanted};
use crate::note::Note;
use crate::pod::{Pod, WrittenPod};
use crate::pod_control::{PodControl, slow_start};
use crate::status;
use crate::volumes::Claim;
use plan::{Missing, Observed, Owners, Step};

/// The source of its events.
const COMPONENT: &str = "statefulset-controller";
const HOLD_MESSAGE: &str = "It was restored from a backup, and a node that has not reported may run its pods. See `trireme status`";

/// Keeps the pods of all StatefulSets.
pub struct StatefulSets {
    context: Context,
    control: PodControl,
    minor: ServedMinor,
    sets: Informer<StatefulSet>,
    pods: Informer<Pod>,
    by_controller: Index<Pod>,
    claims: Informer<Claim>,
    revisions: Index<Revision>,
    /// What was written of claims.
    claims_written: Arc<Expectations>,
    _subscriptions: [Subscription; 5],
}

#[async_trait]
impl Controller for StatefulSets {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let control = PodControl::new(context, COMPONENT);
        let claims_written = Arc::<Expectations>::default();
        let sets = context.informers.of::<StatefulSet>();
        let pods = context.informers.of::<Pod>();
        let claims = context.informers.of::<Claim>();
        let revisions = context.informers.of::<Revision>();
        let (saw, forget) = (control.expectations.clone(), control.expectations.clone());
        let (saw_claim, forget_claims) = (claims_written.clone(), claims_written.clone());
        let subscriptions = [
            control.watch_losses::<StatefulSet>(&pods, View::name),
            adoption::wake_changed(&sets, queue, move |set| {
                forget.forget(set.uid());
                forget_claims.forget(set.uid());
            }),
            adoption::wake_owners(&pods, &sets, queue, move |pod| saw.saw(pod)),
            adoption::wake_owners(&revisions, &sets, queue, |_| {}),
            wake_by_claims(&claims, &sets, queue, saw_claim),
        ];
        Self {
            context: context.clone(),
            control,
            minor: context.informers.minor(),
            by_controller: adoption::index_by_controller(&pods),
            revisions: adoption::index_by_controller(&revisions),
            sets,
            pods,
            claims,
            claims_written,
            _subscriptions: subscriptions,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(set) = self.sets.get(&key.namespace, &key.name) else {
            return Ok(Again::Done);
        };
        if !self.is_current(&set) {
            return Ok(Again::After(UNSEEN));
        }
        let set = &*set;
        let revisions = self.claim_revisions(set).await?;
        let pods = self.claim_pods(set).await?;
        let (update, collisions) = self.ensure_revision(set, &revisions).await?;
        let name = set.status.current_revision.as_deref();
        let name = name.or_else(|| set.annotation(restore::CURRENT_REVISION));
        let name = name.unwrap_or(update.name());
        let current = revisions.iter().find(|one| one.name() == name);
        // Otherwise a lagging cache would move the pods below the partition to the update, for good.
        if current.is_none() && name != update.name() && self.has_revision(set, name).await? {
            return Ok(Again::After(UNSEEN));
        }
        let current = current.unwrap_or(&update);
        let observed = Observed {
            set,
            current,
            update: &update,
            collisions,
            pods: &pods,
            minor: self.minor.get(),
            claim: &|name| self.claims.get(set.namespace(), name),
        };
        let mut plan = plan::plan(&observed, self.context.now());
        let mut again = plan.again.map_or(Again::Done, Again::after);
        // Nor may an update delete a pod that it cannot replace.
        if restore::is_held(set) && plan.phases.iter().any(|phase| !phase.is_empty()) {
            plan.phases.clear();
            let note = Note::warning(restore::HOLD_REASON, HOLD_MESSAGE);
            self.control.tell(set, [note]);
        }
        for phase in &mut plan.phases {
            phase.retain(|step| {
                let Step::Create { pod, .. } = step else {
                    return true;
                };
                let wait = self.control.backoff(set, pod);
                again = again.or_after(wait);
                wait.is_none()
            });
        }
        let mut applied = Ok(());
        for phase in &plan.phases {
            applied = self.apply(set, phase).await;
            if applied.is_err() {
                break;
            }
        }
        let client = &self.context.client;
        status::write(client, set, &set.status, &plan.status, json!({})).await?;
        applied?;
        let is_live = |one: &Revision| {
            let mut pods = pods.iter();
            [current.name(), update.name()].contains(&one.name())
                || pods.any(|pod| plan::is_of_revision(pod, one))
        };
        let limit = set
            .spec
            .revision_history_limit
            .and_then(|limit| usize::try_from(limit).ok());
        for old in history::surplus(&revisions, is_live, limit.unwrap_or(usize::MAX)) {
            history::delete(client, old).await?;
        }
        Ok(again)
    }

    async fn background(&self, _: &Queue<Key>) {
        self.control.prune_backoffs().await;
    }

    fn urgent_keys(&self) -> Vec<Key> {
        keys_where(&self.sets, |set| {
            set.status.observed_generation != set.metadata.generation
                || set.status.replicas != set.spec.replicas
        })
    }

    fn resync_keys(&self) -> Vec<Key> {
        keys_of(&self.sets)
    }

    fn creates_in(key: &Key) -> Option<&str> {
        Some(&key.namespace)
    }
}

/// Wakes the sets that a claim is named after when it comes, goes or changes its owners.
fn wake_by_claims(
    claims: &Informer<Claim>,
    sets: &Informer<StatefulSet>,
    queue: &Queue<Key>,
    written: Arc<Expectations>,
) -> Subscription {
    let by_prefix = sets.index("claim prefix", |set| {
        let templates = set
            .spec
            .volume_claim_templates
            .iter()
            .map(plan::claims::template_name);
        templates
            .map(|name| format!("{}/{name}-{}", set.namespace(), set.name()))
            .collect()
    });
    claims.wake(queue, move |old, new| {
        if let Some(claim) = new.or(old) {
            written.saw(&**claim);
        }
        let read =
            |claim: &Arc<Claim>| (claim.is_deleted(), claim.metadata.owner_references.clone());
        let changed = new.or(old).filter(|_| old.map(read) != new.map(read));
        let sets = changed.and_then(|claim| {
            let (prefix, _ordinal) = claim.name().rsplit_once('-')?;
            Some(by_prefix.get(&format!("{}/{prefix}", claim.namespace())))
        });
        sets.into_iter().flatten().map(|set| Key::of(&*set))
    })
}

impl StatefulSets {
    /// Whether the caches show all that was done for the set.
    fn is_current(&self, set: &StatefulSet) -> bool {
        let now = self.context.seams.clock.now();
        self.control.is_seen(set, &self.pods)
            && self
                .claims_written
                .are_writes_seen(set.uid(), &self.claims, now)
    }

    /// The set's revisions, sorted.
    async fn claim_revisions(&self, set: &StatefulSet) -> Result<Vec<Arc<Revision>>, Error> {
        let selects = |one: &Revision| set.spec.selector.matches(one.metadata.labels.as_ref());
        let candidates = adoption::candidates(&self.revisions, set).into_iter();
        let candidates = candidates.filter(|one| selects(one));
        let client = &self.context.client;
        let mut own = adoption::claim_all(client, set, candidates, |_| true).await?;
        history::sort(&mut own);
        Ok(own)
    }

    /// Whether the API server has a revision of this name that the set owns or would adopt.
    async fn has_revision(&self, set: &StatefulSet, name: &str) -> Result<bool, Error> {
        // The name may come from an annotation, and becomes a path.
        if !api::name::dns_1123_subdomain(name).is_empty() {
            return Ok(false);
        }
        let api = Api::<Revision>::namespaced(self.context.client.clone(), set.namespace());
        Ok(api.get_opt(name).await?.is_some_and(|one| {
            let is_adoptable = one.controller().is_none() && !one.is_deleted() && !set.is_deleted();
            set.spec.selector.matches(one.metadata.labels.as_ref())
                && (is_adoptable || adoption::is_controlled_by(&one, set))
        }))
    }

    async fn claim_pods(&self, set: &StatefulSet) -> Result<Vec<Arc<Pod>>, Error> {
        let candidates = adoption::candidates(&self.by_controller, set);
        let is_match = |pod: &Pod| {
            set.spec.selector.matches(pod.metadata.labels.as_ref())
                && plan::is_member(set, pod.name())
        };
        let own = adoption::claim_all(&self.context.client, set, candidates, is_match).await?;
        Ok(own)
    }

    /// The revision of the set's template, made if there is none, and how often names collided.
    async fn ensure_revision(
        &self,
        set: &StatefulSet,
        revisions: &[Arc<Revision>],
    ) -> Result<(Arc<Revision>, i32), Error> {
        let mut collisions = set.status.collision_count.unwrap_or(0);
        let client = &self.context.client;
        let data = history::snapshot(&set.spec.template);
        let number = match history::wanted(revisions, &data) {
            Wanted::Latest(latest) => return Ok((latest, collisions)),
            Wanted::Older(older, number) => {
                let renumbered = history::renumber(client, &older, number).await?;
                return Ok((Arc::new(renumbered), collisions));
            }
            Wanted::New(number) => number,
        };
        loop {
            let hash = history::hash(&data, collisions);
            let label = (history::HASH_LABEL, hash.as_str());
            let body = history::body(set, &set.spec.template, &hash, label, number);
            if let Some(revision) = history::create::<StatefulSet>(client, set, &body).await? {
                return Ok((Arc::new(revision), collisions));
            }
            collisions = collisions.wrapping_add(1);
        }
    }

    /// Does the steps of a phase: one by one, or all at once.
    async fn apply(&self, set: &StatefulSet, phase: &[Step]) -> Result<(), Error> {
        if plan::is_parallel(set) {
            return slow_start(phase.len(), |at| self.take(set, &phase[at]))
                .await
                .1;
        }
        for step in phase {
            self.take(set, step).await?;
        }
        Ok(())
    }

    async fn take(&self, set: &StatefulSet, step: &Step) -> Result<(), Error> {
        match step {
            Step::Create { pod, body, claims } => {
                if let Err(error) = self.create_claims(set, pod, claims).await {
                    return self.say(set, pod, "Create", Err(error));
                }
                let body = body.to_string();
                match self.control.create_silently(set, body.as_bytes()).await {
                    // The cache does not show it yet, or it is another one's: nothing is said.
                    Err(error) if errors::is_already_exists(&error) => Err(error.into()),
                    done => self.say(set, pod, "Create", done.map(drop).map_err(Error::from)),
                }
            }
            Step::CreateClaims { pod, claims } => self.create_claims(set, pod, claims).await,
            Step::Update {
                pod,
                patch,
                claims,
                owners,
            } => {
                let done = self.update(set, pod, patch.as_ref(), claims, owners).await;
                self.say(set, pod.name(), "Update", done)
            }
            Step::Own(owners) => self.own(set, owners).await,
            Step::Delete(pod) => {
                let done = self.control.delete_silently(set, pod).await;
                self.say(
                    set,
                    pod.name(),
                    "Delete",
                    done.map(drop).map_err(Error::from),
                )
            }
        }
    }

    /// Tells the user what became of a pod.
    fn say(
        &self,
        set: &StatefulSet,
        pod: &str,
        verb: &str,
        done: Result<(), Error>,
    ) -> Result<(), Error> {
        let what = format!("{verb} Pod {pod} in StatefulSet {}", set.name());
        self.tell(set, verb, done, format!("{what} successful"), what)
    }

    fn tell(
        &self,
        set: &StatefulSet,
        verb: &str,
        done: Result<(), Error>,
        success: String,
        failure: String,
    ) -> Result<(), Error> {
        let note = match &done {
            Ok(()) => Note::normal(format!("Successful{verb}"), success),
            Err(error) => {
                let message = format!("{failure} failed error: {}", error.message());
                Note::warning(format!("Failed{verb}"), message)
            }
        };
        self.control.tell(set, [note]);
        done
    }

    async fn create_claims(
        &self,
        set: &StatefulSet,
        pod: &str,
        claims: &Missing,
    ) -> Result<(), Error> {
        let mut failures = Vec::new();
        for claim in &claims.create {
            let name = claim["metadata"]["name"].as_str().unwrap_or_default();
            let done = self.create_claim(set, claim).await;
            if done.as_ref().is_err_and(errors::is_already_exists) {
                continue;
            }
            let what = |of: &str| {
                format!(
                    "Create Claim {name} {of}Pod {pod} in StatefulSet {}",
                    set.name()
                )
            };
            let success = format!("{} success", what(""));
            if let Err(error) = self.tell(
                set,
                "Create",
                done.map_err(Error::from),
                success,
                what("for "),
            ) {
                failures.push(format!("failed to create PVC {name}: {}", error.message()));
            }
        }
        failures.extend(claims.error.clone());
        match &failures[..] {
            [] => Ok(()),
            [one] => Err(Error::other(one)),
            all => Err(Error::other(format!("[{}]", all.join(", ")))),
        }
    }

    async fn create_claim(&self, set: &StatefulSet, claim: &Value) -> Result<(), kube::Error> {
        let url = Api::<Claim>::namespaced(self.context.client.clone(), set.namespace());
        let body = claim.to_string().into_bytes();
        let request = Request::new(url.resource_url()).create(&PostParams::default(), body);
        let request = request.map_err(kube::Error::BuildRequest)?;
        let claim: PartialObjectMeta<Claim> = self.context.client.request(request).await?;
        self.wrote_claim(set, claim.metadata.resource_version.as_deref());
        Ok(())
    }

    fn wrote_claim(&self, set: &StatefulSet, version: Option<&str>) {
        self.claims_written
            .wrote(set.uid(), version, self.context.seams.clock.now());
    }

    async fn update(
        &self,
        set: &StatefulSet,
        pod: &Pod,
        patch: Option<&Value>,
        claims: &Missing,
        owners: &[Owners],
    ) -> Result<(), Error> {
        self.create_claims(set, pod.name(), claims).await?;
        self.own(set, owners).await?;
        if let Some(patch) = patch {
            let api = Api::<WrittenPod>::namespaced(self.context.client.clone(), set.namespace());
            let patch = Patch::Strategic(patch);
            let written = api
                .patch(pod.name(), &PatchParams::default(), &patch)
                .await?;
            let version = written.metadata.resource_version.as_deref();
            self.control
                .expectations
                .wrote(set.uid(), version, self.context.seams.clock.now());
        }
        Ok(())
    }

    async fn own(&self, set: &StatefulSet, all: &[Owners]) -> Result<(), Error> {
        for Owners {
            claim,
            owners,
            is_conflict,
        } in all
        {
            if *is_conflict {
                let message = format!(
                    "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a manging \
                     controller, the retention policy is ignored for this claim",
                    claim.name(),
                );
                let note = Note::warning("ConflictingController", message);
                self.control.tell(set, [note]);
            }
            let version = &claim.metadata.resource_version;
            let patch = json!({"metadata": {"uid": claim.uid(), "resourceVersion": version,
                                            "ownerReferences": owners}});
            let api = Api::<Claim>::namespaced(self.context.client.clone(), set.namespace());
            let patch = Patch::Merge(patch);
            let written = api
                .patch(claim.name(), &PatchParams::default(), &patch)
                .await;
            let written = written.map_err(|error| {
                Error::other(format!(
                    "could not update claim {} for delete policy ownerRefs: {}",
                    claim.name(),
                    errors::message(&error),
                ))
            })?;
            self.wrote_claim(set, written.metadata.resource_version.as_deref());
        }
        Ok(())
    }
}
