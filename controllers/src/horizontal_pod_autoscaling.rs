//! Scales what HorizontalPodAutoscalers name, by what is measured.

pub mod metrics;
mod monitoring;
mod observer;
pub mod plan;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use api::gates;
use api::selector::LabelSelector;
use async_trait::async_trait;
use client::{Informer, Key, Queue, Recorder, ServedMinor, Subscription, View as _, errors};
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use kube::Api;
use kube::api::PostParams;
use seams::lock;

use self::metrics::Metrics;
use self::monitoring::Monitoring;
use self::observer::Observer;
use self::plan::limits::History;
use self::plan::{Decision, Measured, Observed};
use crate::context::Context;
use crate::controller::{Again, Controller, Error};
use crate::expectations::{Expectations, UNSEEN};
use crate::metrics::Page as _;
use crate::note::{self, Note};
use crate::pod::Pod;
use crate::scale::{Scales, Target};
use crate::steady_clock::SteadyClock;

/// Attempts at a scale that others change too.
const ATTEMPTS: usize = 5;

/// What is remembered of an autoscaler.
#[derive(Default)]
struct Memory {
    history: History,
    /// What selects the pods of its target.
    selector: Option<LabelSelector>,
}

/// The controller.
pub struct Autoscaling {
    context: Context,
    recorder: Recorder,
    autoscalers: Informer<HorizontalPodAutoscaler>,
    pods: Informer<Pod>,
    minor: ServedMinor,
    scales: Scales,
    metrics: Metrics,
    clock: SteadyClock,
    memory: Mutex<HashMap<Key, Memory>>,
    /// Status writes that the informer may not show yet.
    written: Arc<Expectations>,
    observer: Arc<Observer>,
    monitoring: Arc<Monitoring>,
    _subscription: Subscription,
}

#[async_trait]
impl Controller for Autoscaling {
    type Key = Key;

    fn start(context: &Context, queue: &Queue<Key>) -> Self {
        let autoscalers = context.informers.of::<HorizontalPodAutoscaler>();
        let written = Arc::<Expectations>::default();
        let pending = written.clone();
        let subscription = autoscalers.wake(queue, move |old, new| {
            if let (Some(gone), None) = (old, new) {
                pending.forget(gone.uid());
            }
            // Not when we write the status: the clock wakes it.
            let is_other = old.map(|old| &old.spec) != new.map(|new| &new.spec);
            let one = new.or(old).filter(|_| is_other);
            one.map(|one| Key::of(&**one))
        });
        Self {
            recorder: context.recorder("horizontal-pod-autoscaler"),
            pods: context.informers.of(),
            minor: context.informers.minor(),
            scales: Scales::new(context.client.clone()),
            metrics: Metrics::new(context.client.clone()),
            context: context.clone(),
            autoscalers,
            clock: context.steady_clock(),
            memory: Mutex::default(),
            written,
            observer: Observer::shared(context),
            monitoring: Monitoring::published(context),
            _subscription: subscription,
        }
    }

    async fn sync(&self, key: &Key) -> Result<Again, Error> {
        let Some(autoscaler) = self.autoscalers.get(&key.namespace, &key.name) else {
            self.memory().remove(key);
            return Ok(Again::Done);
        };
        let began = self.context.seams.clock.now();
        if !self.written.are_shown_by(&*autoscaler, began) {
            return Ok(Again::Deferred(UNSEEN));
        }
        let mut change = Ordering::Equal;
        let result = self.reconcile(key, &autoscaler, &mut change).await;
        let took = self.context.seams.clock.now() - began;
        self.monitoring.synced(change, result.is_ok(), took);
        if let Err(error) = result {
            // Metrics are asked for by the clock, not sooner for having failed.
            tracing::debug!(%key, %error, "cannot reconcile the HorizontalPodAutoscaler");
        }
        Ok(Again::After(self.context.settings.autoscaling.period))
    }

    fn resync_keys(&self) -> Vec<Key> {
        // A timer syncs every key.
        Vec::new()
    }
}

fn of_scale(scale: &Scale) -> plan::Scale {
    let status = scale.status.as_ref();
    plan::Scale {
        spec_replicas: scale
            .spec
            .as_ref()
            .and_then(|spec| spec.replicas)
            .unwrap_or_default(),
        status_replicas: status.map_or(0, |status| status.replicas),
        selector: status
            .and_then(|status| status.selector.clone())
            .unwrap_or_default(),
    }
}

impl Autoscaling {
    fn memory(&self) -> MutexGuard<'_, HashMap<Key, Memory>> {
        lock(&self.memory)
    }

    /// Sets `change` once the target is rescaled, even if the rest fails.
    async fn reconcile(
        &self,
        key: &Key,
        autoscaler: &Arc<HorizontalPodAutoscaler>,
        change: &mut Ordering,
    ) -> Result<(), Error> {
        let named = &autoscaler.spec.scale_target_ref;
        let target = Target {
            api_version: named.api_version.as_deref().unwrap_or("v1"),
            kind: &named.kind,
            namespace: &key.namespace,
            name: &named.name,
        };
        let mut scale = match self.scales.get(&target).await {
            Ok(scale) => scale,
            Err(error) => {
                let told = errors::message(&error);
                let now = self.context.now();
                let (status, told) = plan::without_scale(autoscaler, &told, self.minor.get(), now);
                self.tell(autoscaler, &[told]);
                self.write_status(key, autoscaler, status).await?;
                return Err(error.into());
            }
        };
        let before = of_scale(&scale);
        let mut decision = self.decide(key, autoscaler, &before).await;
        let mut written = None;
        if let Some((replicas, _)) = decision.rescale {
            if replicas == 0 {
                // `ScaledToZero` is stored first: if it were lost, the target would count as paused and never scale up.
                written = self
                    .write_status(key, autoscaler, decision.status.clone())
                    .await?;
                if written.is_none() {
                    return Ok(());
                }
            }
            let outcome = self.rescale(&target, &mut scale, replicas).await;
            if outcome.is_ok() {
                *change = replicas.cmp(&before.spec_replicas);
            }
            let mut memory = self.memory();
            let history = &mut memory.entry(key.clone()).or_default().history;
            let (settings, now) = (&self.context.settings.autoscaling, self.context.now());
            plan::conclude(
                autoscaler,
                &mut decision,
                outcome,
                history,
                settings,
                now,
                self.clock.now(),
            );
        }
        self.tell(autoscaler, &decision.notes);
        let latest = written.as_ref().unwrap_or(autoscaler);
        self.write_status(key, latest, decision.status).await?;
        decision
            .failure
            .map_or(Ok(()), |failure| Err(Error::Other(failure)))
    }

    async fn decide(
        &self,
        key: &Key,
        autoscaler: &HorizontalPodAutoscaler,
        scale: &plan::Scale,
    ) -> Decision {
        let selector = LabelSelector::parse(&scale.selector).ok();
        let selector = selector.filter(|_| !scale.selector.is_empty());
        let mut pods = self.pods.in_namespace(&key.namespace);
        pods.retain(|pod| {
            selector
                .as_ref()
                .is_some_and(|selector| matches(selector, pod))
        });
        let mut measured = Vec::new();
        let mut durations = Vec::new();
        if selector.is_some()
            && plan::needs_metrics(autoscaler, scale.spec_replicas, self.minor.get())
        {
            for spec in autoscaler.spec.metrics.iter().flatten() {
                let began = self.context.seams.clock.now();
                let found = self
                    .metrics
                    .measure(&key.namespace, &scale.selector, spec)
                    .await;
                measured.push(found);
                durations.push(self.context.seams.clock.now() - began);
            }
        }
        let decision = self.plan(key, autoscaler, scale, selector, &pods, &measured);
        self.monitoring
            .computed(autoscaler, &decision.proposals, &durations);
        decision
    }

    fn plan(
        &self,
        key: &Key,
        autoscaler: &HorizontalPodAutoscaler,
        scale: &plan::Scale,
        selector: Option<LabelSelector>,
        pods: &[Arc<Pod>],
        measured: &[Measured],
    ) -> Decision {
        let mut memory = self.memory();
        let inherit = || Memory {
            history: self.observer.history(key, scale.spec_replicas, &self.clock),
            selector: None,
        };
        memory.entry(key.clone()).or_insert_with(inherit).selector = selector;
        let mut rivals: Vec<_> = memory
            .iter()
            .filter(|(other, _)| other.namespace == key.namespace)
            .filter(|(_, memory)| {
                let selector = memory.selector.as_ref();
                selector.is_some_and(|selector| pods.iter().any(|pod| matches(selector, pod)))
            })
            .map(|(other, _)| format!("{}/{}", other.namespace, other.name))
            .collect();
        rivals.sort_unstable();
        let seen = Observed {
            autoscaler,
            scale,
            pods,
            rivals: &rivals,
            measured,
            settings: &self.context.settings.autoscaling,
            minor: self.minor.get(),
            now: self.context.now(),
            steady_now: self.clock.now(),
        };
        let history = &mut memory.entry(key.clone()).or_default().history;
        plan::decide(&seen, history)
    }

    /// Sets a scale; tried again if someone else changed it.
    async fn rescale(
        &self,
        target: &Target<'_>,
        scale: &mut Scale,
        replicas: i32,
    ) -> Result<(), String> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            scale.spec.get_or_insert_default().replicas = Some(replicas);
            match self.scales.set(target, scale).await {
                Ok(_) => return Ok(()),
                Err(error) if errors::is_conflict(&error) && attempts < ATTEMPTS => {
                    let fresh = self.scales.get(target).await;
                    *scale = fresh.map_err(|error| errors::message(&error))?;
                }
                Err(error) => return Err(errors::message(&error)),
            }
        }
    }

    fn tell(&self, autoscaler: &HorizontalPodAutoscaler, notes: &[Note]) {
        note::tell(&self.recorder, autoscaler, notes);
    }

    /// Returns the autoscaler with that status, unless it was deleted.
    async fn write_status(
        &self,
        key: &Key,
        autoscaler: &HorizontalPodAutoscaler,
        status: HorizontalPodAutoscalerStatus,
    ) -> Result<Option<HorizontalPodAutoscaler>, Error> {
        let mut wanted = autoscaler.clone();
        if autoscaler.status.as_ref() == Some(&status) {
            return Ok(Some(wanted));
        }
        wanted.status = Some(status);
        let api: Api<HorizontalPodAutoscaler> =
            Api::namespaced(self.context.client.clone(), &key.namespace);
        let params = PostParams::default();
        let written = api.replace_status(&key.name, &params, &wanted).await;
        let written = errors::if_found(written).inspect_err(|error| {
            let told = Note::warning("FailedUpdateStatus", errors::message(error));
            self.tell(autoscaler, &[told]);
        })?;
        if let Some(stored) = &written
            && gates::is_on("StaleControllerConsistencyHPA", self.minor.get())
        {
            let version = stored.metadata.resource_version.as_deref();
            let now = self.context.seams.clock.now();
            self.written.wrote(stored.uid(), version, now);
        }
        Ok(written)
    }
}

fn matches(selector: &LabelSelector, pod: &Pod) -> bool {
    selector.matches_map(pod.metadata.labels.as_ref())
}
