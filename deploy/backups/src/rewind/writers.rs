//! Keeps a restored pod from running beside its successor on another node. Each node guards only against its own pods.
//!
//! The successor enters the restored state as a terminating pod. Its StatefulSet and the scheduler then wait until its
//! node has stopped it, as in any rollout.

use std::collections::{BTreeMap, BTreeSet};

use client::dynamic::{is_finished, is_terminating, items, text};
use serde_json::Value;

const DEFAULT_GRACE_SECONDS: u64 = 30;
/// For a pod that the backup lacks, and whose owner may be forged.
const NEWER_GRACE_SECONDS_MAX: u64 = 300;
const JOB_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// The present pods that may be running and have a StatefulSet's identity or a claim, and those that a Job has yet to count.
#[derive(Default)]
pub(super) struct Writers {
    /// By key, as text.
    pods: BTreeMap<String, String>,
    /// By claim, the nodes that use it.
    nodes: BTreeMap<String, BTreeSet<String>>,
    /// By the UID of their Job.
    uncounted: BTreeMap<String, Bindings>,
}

/// The node of each pod, by its key.
pub(super) type Bindings = BTreeMap<String, String>;

/// A pod that the backup lacks, as it enters the restored state.
pub(super) enum Newer {
    /// Its Job goes on, and has yet to count it.
    Uncounted(Value),
    /// It uses an exclusive claim or has a StatefulSet's identity, and must stop.
    Writer(Value),
}

/// The backup's ReadWriteOncePod claims.
#[derive(Default)]
pub(super) struct ExclusiveClaims {
    claims: BTreeSet<String>,
    /// The claims of any access mode whose volume only one node can use.
    local: BTreeSet<String>,
}

/// How a pod of the backup relates to the present ones.
pub(super) enum Rival {
    None,
    /// Any other node may be using its exclusive claim.
    Unknown,
    /// Any other node may be running a pod with its identity in a StatefulSet.
    UnknownNamesake,
    /// This pod has its name on another node.
    Namesake(Value),
    /// A pod on another node uses its exclusive claim.
    ClaimUser,
}

impl ExclusiveClaims {
    /// Returns whether it is exclusive.
    pub(super) fn add_claim(&mut self, name: &str, claim: &Value) -> bool {
        let modes = items(&claim["spec"]["accessModes"]);
        modes.iter().any(|mode| mode == "ReadWriteOncePod") && self.claims.insert(name.into())
    }

    pub(super) fn add_volume(&mut self, volume: &Value) {
        let spec = &volume["spec"];
        let claim = format!(
            "{}/{}",
            text(&spec["claimRef"]["namespace"]),
            text(&spec["claimRef"]["name"])
        );
        if spec["nodeAffinity"].is_object()
            && (spec["local"].is_object() || spec["hostPath"].is_object())
        {
            self.local.insert(claim);
        }
    }

    /// What may run on another node if the present pods are unknown.
    pub(super) fn possible_rival(&self, pod: &Value) -> Rival {
        let is_pinned = claims(pod).any(|claim| self.local.contains(&claim));
        if self.of(pod).any(|claim| !self.local.contains(&claim)) {
            Rival::Unknown
        } else if is_owned_by(pod, "StatefulSet") && !is_pinned {
            Rival::UnknownNamesake
        } else {
            Rival::None
        }
    }

    /// Whether the pod uses an exclusive claim or has a StatefulSet's identity.
    pub(super) fn must_run_once(&self, pod: &Value) -> bool {
        self.of(pod).next().is_some() || is_owned_by(pod, "StatefulSet")
    }

    fn of(&self, pod: &Value) -> impl Iterator<Item = String> {
        claims(pod).filter(|claim| self.claims.contains(claim))
    }
}

impl Writers {
    pub(super) fn add(&mut self, key: &str, pod: &Value) {
        if let Some(job) = counting_job(pod) {
            let bindings = self.uncounted.entry(job.into()).or_default();
            bindings.insert(key.into(), node(pod).into());
            self.pods.insert(key.into(), pod.to_string());
        }
        let is_stateful = claims(pod).next().is_some() || is_owned_by(pod, "StatefulSet");
        if !is_stateful || !may_run(pod) {
            return;
        }
        for claim in claims(pod) {
            self.nodes
                .entry(claim)
                .or_default()
                .insert(node(pod).into());
        }
        self.pods.insert(key.into(), pod.to_string());
    }

    /// Takes the backup's next pod.
    pub(super) fn take(&mut self, key: &str, then: &Value, exclusive: &ExclusiveClaims) -> Rival {
        let now: Option<Value> = self.pods.remove(key).and_then(|pod| pod.parse().ok());
        let mut users = exclusive
            .of(then)
            .filter_map(|claim| self.nodes.get(&claim))
            .flatten();
        match now.filter(may_run) {
            Some(now) if node(&now) != node(then) => Rival::Namesake(terminating(now, grace(then))),
            None if !node(then).is_empty() && users.any(|other| other != node(then)) => {
                Rival::ClaimUser
            }
            _ => Rival::None,
        }
    }

    /// The pods that the Job of this UID has yet to count.
    pub(super) fn uncounted(&self, job: &str) -> Bindings {
        self.uncounted.get(job).cloned().unwrap_or_default()
    }

    /// The next pod before the key `end` that the backup lacks, and that must stop or `goes_on` for its Job.
    pub(super) fn next_newer(
        &mut self,
        end: &[u8],
        exclusive: &ExclusiveClaims,
        mut goes_on: impl FnMut(&Value) -> bool,
    ) -> Option<(String, Newer)> {
        loop {
            let first = self
                .pods
                .first_entry()
                .filter(|first| first.key().as_bytes() < end);
            let (key, pod) = first?.remove_entry();
            let pod: Value = pod.parse().ok()?;
            if goes_on(&pod) {
                return Some((key, Newer::Uncounted(pod)));
            }
            if may_run(&pod) && exclusive.must_run_once(&pod) {
                return Some((
                    key,
                    Newer::Writer(terminating(pod, NEWER_GRACE_SECONDS_MAX)),
                ));
            }
        }
    }
}

pub(super) fn is_owned_by(pod: &Value, kind: &str) -> bool {
    items(&pod["metadata"]["ownerReferences"])
        .iter()
        .any(|owner| owner["kind"] == kind)
}

pub(super) fn may_run(pod: &Value) -> bool {
    !node(pod).is_empty() && !is_finished(pod)
}

/// The UID of the Job that has yet to count a pod. A deleted pod would count as a failure, which the restore may undo.
pub(super) fn counting_job(pod: &Value) -> Option<&str> {
    let metadata = &pod["metadata"];
    let is_tracked = items(&metadata["finalizers"])
        .iter()
        .any(|one| one == JOB_FINALIZER);
    let owners = items(&metadata["ownerReferences"]);
    let job = owners
        .iter()
        .find(|owner| owner["kind"] == "Job" && owner["controller"] == true)?;
    (is_tracked && !is_terminating(pod)).then(|| text(&job["uid"]))
}

pub(super) fn grace(pod: &Value) -> u64 {
    let seconds = pod["spec"]["terminationGracePeriodSeconds"].as_u64();
    seconds.unwrap_or(DEFAULT_GRACE_SECONDS)
}

pub(super) fn terminating(mut pod: Value, grace_max: u64) -> Value {
    let grace = grace(&pod).min(grace_max);
    // A Job would count it as a failure.
    if is_owned_by(&pod, "Job") {
        pod["metadata"]["ownerReferences"] = Value::Array(Vec::new());
    }
    let metadata = &mut pod["metadata"];
    metadata["finalizers"] = Value::Array(Vec::new());
    // The node counts the grace period from when it learns of it. With none, any write would remove the object.
    metadata["deletionTimestamp"] = metadata["creationTimestamp"].clone();
    metadata["deletionGracePeriodSeconds"] = grace.max(1).into();
    pod
}

pub(super) fn node(pod: &Value) -> &str {
    text(&pod["spec"]["nodeName"])
}

/// Each as `NAMESPACE/NAME`.
fn claims(pod: &Value) -> impl Iterator<Item = String> {
    let names = items(&pod["spec"]["volumes"])
        .iter()
        .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
    names.map(|name| format!("{}/{name}", text(&pod["metadata"]["namespace"])))
}
