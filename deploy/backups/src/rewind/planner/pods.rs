//! The decisions about pods.

use client::dynamic::{is_finished, items, text};
use client::restore::{AWAITS_NODES, EXCLUSIVE, HOLD_LABEL, STOPPING};
use serde_json::Value;

use super::{Change, Planner, hold, hold_as, hold_label};
use crate::rewind::Kind;
use crate::rewind::present::Now;
use crate::rewind::report::Finding;
use crate::rewind::template::essence;
use crate::rewind::writers::{
    Newer, Rival, counting_job, grace, is_owned_by, may_run, node, terminating,
};

/// An unfinished Job that is restored with its present progress, and so with its present pods.
pub(super) struct ContinuedJob {
    namespace: String,
    template: Value,
}

impl ContinuedJob {
    pub(super) fn of(job: &Value) -> Self {
        Self {
            namespace: text(&job["metadata"]["namespace"]).into(),
            template: essence(&job["spec"]["template"]["spec"]),
        }
    }

    /// For a pod that names it as its controller. One that may run must be as the backup would create it.
    fn owns(&self, pod: &Value) -> bool {
        pod["metadata"]["namespace"] == self.namespace
            && (is_finished(pod) || essence(&pod["spec"]) == self.template)
    }
}

impl Planner {
    fn has_advanced_job(&self, pod: &Value) -> bool {
        let mut owners = items(&pod["metadata"]["ownerReferences"]).iter();
        owners.any(|owner| self.advanced_jobs.contains(text(&owner["uid"])))
    }

    /// For a pod that is gone: its Job has counted it, or would count its lost containers as a failure. Or its node
    /// may have lost the right to run it, and would get its tokens until its DaemonSet has deleted it again.
    pub(super) fn is_obsolete(&self, pod: &Value) -> bool {
        self.has_advanced_job(pod)
            || !is_finished(pod) && is_owned_by(pod, "Job")
            || self.relabelled_nodes.contains(node(pod)) && is_owned_by(pod, "DaemonSet")
    }

    /// A pod that the backup lacks. A Job keeps its own, since their nodes can report their end to the restored cluster.
    pub(super) fn next_newer_pod(&mut self, end: &[u8]) -> Option<(String, Value)> {
        loop {
            let (exclusive, nodes) = (&self.exclusive_claims, &self.nodes);
            let goes_on = |pod: &Value| {
                let Some(job) = counting_job(pod).and_then(|uid| self.continued_jobs.get(uid))
                else {
                    return false;
                };
                if !job.owns(pod) {
                    let metadata = &pod["metadata"];
                    let name = format!(
                        "{}/{}",
                        text(&metadata["namespace"]),
                        text(&metadata["name"])
                    );
                    self.report.add(Finding::ChangedJobPod, &name);
                    return false;
                }
                // Without its Node it would be collected and replaced, although it may run.
                let is_stranded = may_run(pod) && !nodes.contains(node(pod));
                !(is_stranded && exclusive.must_run_once(pod))
            };
            let writers = &mut self.present.as_mut()?.writers;
            let (key, newer) = writers.next_newer(end, exclusive, goes_on)?;
            match newer {
                // Its node could not update a pod without a namespace.
                Newer::Writer(pod)
                    if !self
                        .namespaces
                        .contains(text(&pod["metadata"]["namespace"])) => {}
                Newer::Writer(pod) => {
                    self.report.add(Finding::StoppingPod, Kind::of(&key)?.1);
                    return Some((key, self.keep_until_stopped(pod)));
                }
                Newer::Uncounted(mut pod) => {
                    self.report.add(Finding::NewJobPod, Kind::of(&key)?.1);
                    if !is_finished(&pod) {
                        hold(&mut pod);
                    }
                    return Some((key, pod));
                }
            }
        }
    }

    /// The Nodes of the backup were taken from the present before the first pod.
    fn is_newer_node(&self, name: &str) -> bool {
        let key = format!("/registry/minions/{name}");
        self.present
            .as_ref()
            .is_some_and(|present| present.has(&key))
    }

    /// The label keeps a terminating pod from being collected as an orphan, if the backup lacks its Node.
    fn keep_until_stopped(&mut self, mut pod: Value) -> Value {
        if !self.nodes.contains(node(&pod)) {
            pod["metadata"]["labels"][HOLD_LABEL] = STOPPING.into();
            self.has_stopping_pods = true;
        }
        pod
    }

    pub(super) fn rival(&mut self, key: &str, pod: &Value) -> Rival {
        let exclusive = &self.exclusive_claims;
        let seen = self.present.as_mut().map(|present| {
            (
                present.writers.take(key, pod, exclusive),
                present.is_unconfirmed,
            )
        });
        match seen {
            None | Some((Rival::None, true)) => exclusive.possible_rival(pod),
            Some((rival, _)) => rival,
        }
    }

    /// Edits the pod, or returns what takes its place.
    pub(super) fn pod(
        &mut self,
        name: &str,
        pod: &mut Value,
        now: &Now,
        rival: Rival,
    ) -> Option<Change> {
        if *now == Now::Replaced && !matches!(rival, Rival::Namesake(_)) {
            self.report.add(Finding::ReplacedPod, name);
        }
        let is_controlled = items(&pod["metadata"]["ownerReferences"])
            .iter()
            .any(|owner| owner["controller"] == true);
        // It was bound to a node that has joined since. Otherwise it would be collected and replaced, although it may run.
        let is_stranded =
            matches!(now, Now::Same(now) if may_run(now) && self.is_newer_node(node(now)));
        if is_stranded && is_controlled && self.exclusive_claims.must_run_once(pod) {
            self.report.add(Finding::MovedPod, name);
            let stopping = self.keep_until_stopped(terminating(pod.clone(), grace(pod)));
            return Some(Change::Edit(stopping));
        }
        if runs_to_completion(pod) {
            self.one_off_pod(name, pod, now, &rival);
            return None;
        }
        let change = match rival {
            Rival::None => return None,
            Rival::Namesake(successor) if is_controlled => {
                Change::Edit(self.keep_until_stopped(successor))
            }
            Rival::ClaimUser if is_controlled => Change::Omit,
            // An earlier restore's hold stays as strict as it was.
            Rival::UnknownNamesake if hold_label(pod).is_none_or(|held| held == AWAITS_NODES) => {
                pod["metadata"]["labels"][HOLD_LABEL] = AWAITS_NODES.into();
                self.report.add(Finding::HeldNamesake, name);
                return None;
            }
            // Nothing would create it again, or its successor is unknown.
            _ => {
                hold_as(pod, EXCLUSIVE);
                self.report.add(Finding::HeldWriter, name);
                return None;
            }
        };
        self.report.add(Finding::MovedPod, name);
        Some(change)
    }

    fn one_off_pod(&mut self, name: &str, pod: &mut Value, now: &Now, rival: &Rival) {
        if let Now::Same(now) = now
            && is_finished(now)
        {
            pod["status"] = now["status"].clone();
            if self.has_advanced_job(pod) {
                pod["metadata"]["finalizers"] = items(&now["metadata"]["finalizers"]).into();
            }
        }
        if !is_finished(pod) {
            match rival {
                Rival::None => hold(pod),
                _ => hold_as(pod, EXCLUSIVE),
            }
            self.report.add(Finding::HeldPod, name);
        }
    }
}

/// A pod that was scheduled after the backup stays on its node, where it may be running.
pub(super) fn keep_binding(pod: &mut Value, now: &Now) {
    if let Now::Same(now) = now
        && let Some(node) = now["spec"]["nodeName"].as_str()
        && let Some(spec) = pod["spec"].as_object_mut()
    {
        spec.insert("nodeName".into(), node.into());
        // A pod with both a node and a gate is invalid.
        spec.remove("schedulingGates");
    }
}

fn runs_to_completion(pod: &Value) -> bool {
    matches!(text(&pod["spec"]["restartPolicy"]), "Never" | "OnFailure")
}
