//! What the scheduler writes: bindings, conditions, evictions, and what volumes and devices need
//! before a pod can be bound.
//!
//! Every write is a task of the term with a deadline; how many there are at once is the loop's to
//! limit. Their outcomes come back as [`Done`].

mod devices;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use client::{EventType, Informer, Recorder, clock, conditions, errors};
use http::header::CONTENT_TYPE;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::Api;
use seams::{Seams, Tasks};
use serde_json::{Value, json};
use spans::Span;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::cycle::Reservation;
use crate::extenders::Extenders;
use crate::framework::{Code, Point};
use crate::metrics::{Durations, Laps};
use crate::views::{Pod, PodConditions};
pub(crate) use volumes::Shown;

/// For one request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Between looks at whether volumes are bound.
const VOLUME_INTERVAL: Duration = Duration::from_millis(250);
/// How often a condition is tried.
const PATCH_TRIES: u32 = 4;
/// The longest note of an event.
const NOTE_MAX: usize = 1024;

/// What came of a write.
#[derive(Debug)]
pub(crate) enum Done {
    /// A pod was bound, or not.
    Bound { uid: String, bound: Bound },
    /// A pod's victims are gone or going, or why not.
    Preempted {
        uid: String,
        result: Result<(), String>,
    },
    /// The condition of a pod was written, or it could not be.
    Noted { uid: String },
    /// A pod waits for its volumes: another may be bound meanwhile.
    Waits,
}

/// What came of binding a pod.
#[derive(Debug)]
pub(crate) struct Bound {
    /// Why it was not bound.
    pub(crate) result: Result<(), String>,
    /// Claims as they were written for it.
    pub(crate) claims: Vec<ResourceClaim>,
}

/// A pod on its way to its node.
#[derive(Debug)]
pub(crate) struct Binding {
    pub(crate) pod: Arc<Pod>,
    pub(crate) node: String,
    pub(crate) reservation: Reservation,
    pub(crate) timeout: Duration,
    pub(crate) device_timeout: Duration,
    /// Tells when what is being written about an earlier attempt is there: it must not come last.
    pub(crate) noted: Option<oneshot::Receiver<()>>,
    /// Calls the pod back while it waits for volumes or devices, with the reason.
    pub(crate) recalled: oneshot::Receiver<String>,
}

/// How far a pod has come.
struct Progress {
    /// To write. Those that wait for others have none, for that may take minutes.
    slot: Option<OwnedSemaphorePermit>,
    claims: Vec<ResourceClaim>,
    recalled: oneshot::Receiver<String>,
}

impl Progress {
    /// Lets others write while the pod waits for something, unless it is called back.
    async fn wait<T>(
        &mut self,
        writer: &Writer,
        what: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        drop(self.slot.take());
        writer.report(Done::Waits).await;
        let done = tokio::select! {
            biased;
            reason = &mut self.recalled => Err(reason.unwrap_or_default()),
            done = what => done,
        }?;
        self.slot = Arc::clone(&writer.slots).acquire_owned().await.ok();
        Ok(done)
    }

    /// From now on the pod cannot be called back.
    fn commit(&mut self) -> Result<(), String> {
        self.recalled.close();
        self.recalled.try_recv().map_or(Ok(()), Err)
    }
}

/// What a pod is told about an attempt that failed.
#[derive(Debug, Clone)]
pub(crate) struct Note {
    pub(crate) pod: Arc<Pod>,
    /// Unschedulable or SchedulerError; None leaves the condition alone.
    pub(crate) condition: Option<(&'static str, String)>,
    /// The node that it is nominated for, or no more; None leaves it alone.
    pub(crate) nominated: Option<String>,
}

/// Pods that make way for another.
#[derive(Debug)]
pub(crate) struct Eviction {
    pub(crate) preemptor: Arc<Pod>,
    pub(crate) node: String,
    pub(crate) victims: Vec<Arc<Pod>>,
    /// Pods of lower priority that lose their nomination for the node.
    pub(crate) losers: Vec<Arc<Pod>>,
}

/// Writes what the loop decided.
#[derive(Clone)]
pub(crate) struct Writer {
    pub(crate) client: kube::Client,
    pub(crate) events: Recorder,
    pub(crate) shown: Shown,
    pub(crate) extenders: Option<Extenders>,
    pub(crate) resource_claims: Informer<ResourceClaim>,
    /// Of bindings that write.
    pub(crate) slots: Arc<Semaphore>,
    pub(crate) durations: Durations,
    pub(crate) seams: Seams,
    pub(crate) tasks: Tasks,
    pub(crate) done: mpsc::Sender<Done>,
}

/// A pod as events name it.
pub(crate) fn reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_string()),
        kind: Some("Pod".to_string()),
        name: Some(pod.name().to_string()),
        namespace: Some(pod.namespace().to_string()),
        uid: Some(pod.uid().to_string()),
        resource_version: pod.metadata.resource_version.clone(),
        field_path: None,
    }
}

impl Writer {
    /// Binds a pod, after its volumes and devices.
    pub(crate) fn bind(&self, binding: Binding, slot: OwnedSemaphorePermit) {
        let writer = self.clone();
        let mut span = Span::child("bind").with("k8s.node.name", &binding.node);
        self.tasks.spawn("bind", async move {
            let uid = binding.pod.uid().to_string();
            let bound = span.around(writer.bound(binding, slot)).await;
            if bound.result.is_err() {
                span.fail();
            }
            writer.report(Done::Bound { uid, bound }).await;
        });
    }

    /// Writes a condition, a nomination or both; `is_over` lives as long as that takes.
    pub(crate) fn note(&self, note: Note, is_over: oneshot::Sender<()>) {
        let writer = self.clone();
        let cause = self.shown.pods.cause(&note.pod);
        self.tasks.spawn("note", async move {
            if let Some(status) = status_patch(&note, writer.now())
                && let Err(error) =
                    spans::scoped(cause, writer.patch_status(&note.pod, status)).await
            {
                tracing::warn!(pod = note.pod.name(), %error, "cannot update the pod's status");
            }
            drop(is_over);
            let uid = note.pod.uid().to_string();
            writer.report(Done::Noted { uid }).await;
        });
    }

    /// Evicts pods.
    pub(crate) fn evict(&self, eviction: Eviction) {
        let writer = self.clone();
        let span = Span::child("preempt");
        self.tasks.spawn("evict", async move {
            let result = span.run(writer.evicted(&eviction)).await;
            let uid = eviction.preemptor.uid().to_string();
            writer.report(Done::Preempted { uid, result }).await;
        });
    }

    /// An event about a pod, as long as events may be.
    pub(crate) fn event(&self, pod: &Pod, kind: EventType, reason: &str, action: &str, note: &str) {
        let events = self.events.named(&pod.scheduler_name);
        events.series(&reference(pod), None, kind, reason, action, truncated(note));
    }

    async fn report(&self, done: Done) {
        // Nobody listens only when the term is over.
        let _ = self.done.send(done).await;
    }

    fn now(&self) -> String {
        let now = clock::now(&*self.seams.clock);
        now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    }

    async fn send(
        &self,
        method: &str,
        path: String,
        kind: &str,
        body: &Value,
    ) -> Result<String, kube::Error> {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, kind)
            .body(body.to_string().into_bytes())
            .map_err(kube::Error::HttpError)?;
        match timeout(WRITE_TIMEOUT, self.client.request_text(request)).await {
            Ok(answer) => answer,
            Err(elapsed) => Err(kube::Error::Service(elapsed.into())),
        }
    }

    async fn patch_status(&self, pod: &Pod, status: Value) -> Result<(), kube::Error> {
        let path = format!("{}/status", path(pod));
        let kind = "application/strategic-merge-patch+json";
        let body = json!({"metadata": {"uid": pod.uid()}, "status": status});
        let mut tries = 0;
        loop {
            let answer = self.send("PATCH", path.clone(), kind, &body).await;
            tries += 1;
            match answer {
                Err(error) if errors::is_transient(&error) && tries < PATCH_TRIES => {
                    sleep(self.seams.rng.jitter(pause(tries))).await;
                }
                Err(error) if errors::is_not_found(&error) => return Ok(()),
                answer => return answer.map(drop),
            }
        }
    }

    async fn bound(&self, mut binding: Binding, slot: OwnedSemaphorePermit) -> Bound {
        if let Some(noted) = binding.noted.take() {
            // It ends with an error, for nothing is ever sent.
            let _ = noted.await;
        }
        let (_, nobody) = oneshot::channel();
        let mut progress = Progress {
            slot: Some(slot),
            claims: Vec::new(),
            recalled: std::mem::replace(&mut binding.recalled, nobody),
        };
        let (pod, reservation) = (&binding.pod, &binding.reservation);
        let is_prepared = !reservation.volumes.is_empty() || !reservation.devices.is_empty();
        if is_prepared && pod.nominated_node != binding.node {
            // That may take minutes: others, an autoscaler for one, see where the pod is going.
            self.nominate(pod, Some(&binding.node)).await;
        }
        let result = self.take_steps(&binding, is_prepared, &mut progress).await;
        if is_prepared && result.is_err() {
            self.unreserve(pod, &progress.claims).await;
            // The loop takes back only what it has seen, and it may not have seen that yet.
            self.nominate(pod, None).await;
        }
        Bound {
            result,
            claims: progress.claims,
        }
    }

    async fn nominate(&self, pod: &Pod, node: Option<&str>) {
        let status = json!({"nominatedNodeName": node});
        if let Err(error) = self.patch_status(pod, status).await {
            tracing::warn!(pod = pod.name(), %error, "cannot set the pod's nominatedNodeName");
        }
    }

    async fn take_steps(
        &self,
        binding: &Binding,
        is_prepared: bool,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let profile = &binding.pod.scheduler_name;
        let mut laps = Laps::start(&self.durations, &*self.seams.clock, profile);
        if is_prepared {
            let prepared = self.prepare(binding, progress).await;
            laps.over(Point::PreBind, Code::of(&prepared));
            prepared?;
        }
        progress.commit()?;
        let bound = self.write_binding(binding).await;
        laps.over(Point::Bind, Code::of(&bound));
        bound
    }

    /// Binds volumes and devices.
    async fn prepare(&self, binding: &Binding, progress: &mut Progress) -> Result<(), String> {
        if !binding.reservation.volumes.is_empty() {
            let bound = self.bind_volumes(binding, progress).await;
            bound.map_err(|error| format!("running PreBind plugin \"VolumeBinding\": {error}"))?;
        }
        if !binding.reservation.devices.is_empty() {
            let bound = self.bind_devices(binding, progress).await;
            bound
                .map_err(|error| format!("running PreBind plugin \"DynamicResources\": {error}"))?;
        }
        Ok(())
    }

    async fn write_binding(&self, binding: &Binding) -> Result<(), String> {
        let (pod, node) = (&binding.pod, &binding.node);
        let bound = match &self.extenders {
            Some(extenders) => extenders.bind(pod, node).await,
            None => None,
        };
        match bound {
            Some(bound) => bound?,
            None => self.post_binding(pod, node).await?,
        }
        let (namespace, name) = (pod.namespace(), pod.name());
        let note = format!("Successfully assigned {namespace}/{name} to {node}");
        self.event(pod, EventType::Normal, "Scheduled", "Binding", &note);
        Ok(())
    }

    async fn post_binding(&self, pod: &Pod, node: &str) -> Result<(), String> {
        let body = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"namespace": pod.namespace(), "name": pod.name(), "uid": pod.uid()},
            "target": {"kind": "Node", "name": node},
        });
        let path = format!("{}/binding", path(pod));
        match self.send("POST", path, "application/json", &body).await {
            Ok(_) => Ok(()),
            // An answer that was lost may have been a yes: its room must not go to somebody else.
            Err(error) if errors::is_transient(&error) && self.is_bound(pod, node).await => Ok(()),
            Err(error) => {
                let error = explained(&error);
                Err(format!("running Bind plugin \"DefaultBinder\": {error}"))
            }
        }
    }

    /// Whether the API has a pod on a node, as far as it can be asked.
    async fn is_bound(&self, pod: &Pod, node: &str) -> bool {
        for tries in 1..=PATCH_TRIES {
            let read = client::live::get::<Pod>(&self.client, pod.namespace(), pod.name());
            match timeout(WRITE_TIMEOUT, read).await {
                Ok(Ok(None)) => return false,
                Ok(Ok(Some(found))) => return found.uid() == pod.uid() && found.node_name == node,
                Ok(Err(error)) if !errors::is_transient(&error) => return false,
                _ => sleep(self.seams.rng.jitter(pause(tries))).await,
            }
        }
        false
    }

    /// Tells that a pod makes way. One that was recalled waits again, and is not deleted.
    pub(crate) fn preempted(&self, preemptor: &Pod, victim: &Pod, node: &str, is_recalled: bool) {
        let mut note = format!("Preempted by pod {} on node {node}", preemptor.uid());
        if is_recalled {
            note.push_str(" (in kube-scheduler memory).");
        }
        let events = self.events.named(&preemptor.scheduler_name);
        let (victim, related) = (reference(victim), reference(preemptor));
        let (kind, reason) = (EventType::Normal, "Preempted");
        events.series(&victim, Some(&related), kind, reason, "Preempting", note);
    }

    /// The types of a pod's conditions, which the cache does not hold. Where they cannot be read, only their
    /// order is at stake.
    async fn condition_types(&self, pod: &Pod) -> Vec<String> {
        let pods: Api<PodConditions> = Api::namespaced(self.client.clone(), pod.namespace());
        let Ok(Ok(pod)) = timeout(WRITE_TIMEOUT, pods.get(pod.name())).await else {
            return Vec::new();
        };
        let conditions = pod.status.conditions.into_iter();
        conditions.map(|condition| condition.type_).collect()
    }

    async fn evicted(&self, eviction: &Eviction) -> Result<(), String> {
        for loser in &eviction.losers {
            self.nominate(loser, None).await;
        }
        let message = format!(
            "{}: preempting to accommodate a higher priority pod",
            eviction.preemptor.scheduler_name
        );
        for victim in eviction
            .victims
            .iter()
            .filter(|victim| !victim.is_terminating())
        {
            let condition = json!({
                "type": "DisruptionTarget",
                "status": "True",
                "reason": "PreemptionByScheduler",
                "message": message,
                "observedGeneration": victim.metadata.generation,
                "lastProbeTime": null,
                "lastTransitionTime": self.now(),
            });
            let known = self.condition_types(victim).await;
            let known = known.iter().map(String::as_str);
            let status = conditions::patch(known, vec![condition]);
            let patched = self.patch_status(victim, status).await;
            patched.map_err(|error| explained(&error))?;
            let preconditions = json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": victim.uid()}});
            let deleted = self
                .send("DELETE", path(victim), "application/json", &preconditions)
                .await;
            match deleted {
                Err(error) if errors::is_not_found(&error) => continue,
                deleted => drop(deleted.map_err(|error| explained(&error))?),
            }
            self.preempted(&eviction.preemptor, victim, &eviction.node, false);
        }
        Ok(())
    }
}

/// Before a request is tried again.
fn pause(tries: u32) -> Duration {
    Duration::from_millis(10) * 5_u32.pow(tries - 1)
}

fn path(pod: &Pod) -> String {
    format!("/api/v1/namespaces/{}/pods/{}", pod.namespace(), pod.name())
}

/// What a server says, or else what went wrong on the way.
fn explained(error: &kube::Error) -> String {
    errors::status(error).map_or_else(|| error.to_string(), |status| status.message.clone())
}

/// What of a pod's status has to change: nothing, if it says so already.
fn status_patch(note: &Note, now: String) -> Option<Value> {
    let mut status = json!({});
    if let Some((reason, message)) = &note.condition {
        let known = note.pod.scheduled.as_deref();
        let is_false = known.is_some_and(|known| known.status == "False");
        let is_known = is_false
            && known.is_some_and(|known| known.reason == *reason && known.message == *message);
        if !is_known {
            let mut condition = json!({
                "type": "PodScheduled",
                "status": "False",
                "reason": reason,
                "message": message,
                "observedGeneration": note.pod.metadata.generation,
            });
            if !is_false {
                condition["lastProbeTime"] = Value::Null;
                condition["lastTransitionTime"] = json!(now);
            }
            status["conditions"] = json!([condition]);
        }
    }
    match &note.nominated {
        Some(node) if *node != note.pod.nominated_node => {
            status["nominatedNodeName"] = match &**node {
                "" => Value::Null,
                node => json!(node),
            };
        }
        _ => {}
    }
    status
        .as_object()
        .is_some_and(|status| !status.is_empty())
        .then_some(status)
}

/// Whether a pod's status already says all of a note.
pub(crate) fn is_news(note: &Note) -> bool {
    status_patch(note, String::new()).is_some()
}

fn truncated(note: &str) -> String {
    if note.len() <= NOTE_MAX {
        return note.to_string();
    }
    let suffix = " ...";
    let end = (0..=NOTE_MAX - suffix.len())
        .rev()
        .find(|at| note.is_char_boundary(*at));
    format!("{}{suffix}", &note[..end.unwrap_or(0)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::pod;

    #[test]
    fn a_condition_is_written_once() {
        let note = |pod: Arc<Pod>, message: &str| Note {
            pod,
            condition: Some(("Unschedulable", message.to_string())),
            nominated: Some(String::new()),
        };
        let fresh = status_patch(&note(pod("p", json!({})), "m"), "T".to_string()).unwrap();
        assert_eq!(fresh["conditions"][0]["lastTransitionTime"], "T");
        let known = json!({"status": {"conditions": [
            {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "m"}]}});
        assert!(!is_news(&note(pod("p", known.clone()), "m")));
        let other = status_patch(&note(pod("p", known), "other"), "T".to_string()).unwrap();
        assert!(other["conditions"][0].get("lastTransitionTime").is_none());
        let nominated = pod("p", json!({"status": {"nominatedNodeName": "a"}}));
        let cleared = Note {
            pod: nominated,
            condition: None,
            nominated: Some(String::new()),
        };
        assert_eq!(
            status_patch(&cleared, String::new()).unwrap(),
            json!({"nominatedNodeName": null})
        );
    }

    #[test]
    fn long_notes_are_cut() {
        let cut = truncated(&"ä".repeat(600));
        assert!(cut.len() <= NOTE_MAX && cut.ends_with("ä ..."));
    }
}
