//! The decisions about pods.

use client::dynamic::{is_finished, items, text};
use client::restore::{AWAITS_NODES, HOLD_LABEL};
use deploy::backup::holds::{EXCLUSIVE, STOPPING};
use serde_json::Value;

use super::{Change, Planner, hold, hold_as, hold_label};
use crate::rewind::Kind;
use crate::rewind::present::Now;
use crate::rewind::report::Finding;
use crate::rewind::writers::{Newer, Rival, is_owned_by, node};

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
            let writers = &mut self.present.as_mut()?.writers;
            let (key, newer) =
                writers.next_newer(end, &self.exclusive_claims, &self.continued_jobs)?;
            match newer {
                // Its node could not update a pod without a namespace.
                Newer::Writer(pod)
                    if !self
                        .namespaces
                        .contains(text(&pod["metadata"]["namespace"])) => {}
                Newer::Writer(pod) => return Some((key, self.keep_until_stopped(pod))),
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

    /// The label keeps a terminating pod from being collected as an orphan, if the backup lacks its Node.
    fn keep_until_stopped(&self, mut pod: Value) -> Value {
        if !self.nodes.contains(node(&pod)) {
            pod["metadata"]["labels"][HOLD_LABEL] = STOPPING.into();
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
        if runs_to_completion(pod) {
            self.one_off_pod(name, pod, now, &rival);
            return None;
        }
        let is_controlled = items(&pod["metadata"]["ownerReferences"])
            .iter()
            .any(|owner| owner["controller"] == true);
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
