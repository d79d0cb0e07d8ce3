//! Decides how each object of a backup is restored.

mod pods;
mod taints;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use apiserver_access::authentication::node_owner::{MACHINE_KEY, OWNER};
use client::dynamic::{is_finished, is_terminating, items, text};
use client::fencing::EXCLUDE_LABEL;
use client::restore::{AWAITS_NODES, EXCLUSIVE, HOLD_LABEL, STOPPING, is_suspended_copy};
use serde_json::Value;

use self::pods::ContinuedJob;
use super::kind::Kind;
use super::present::{Now, Present};
use super::report::{Finding, Report};
use super::writers::{Bindings, ExclusiveClaims};

/// Bounds the record of the restore, which is one value of the store. Nodes are always listed.
const REVIVED_MAX: usize = 2000;

/// What a restore does with an object.
#[derive(Debug, PartialEq)]
pub enum Change {
    /// It is restored as it is.
    None,
    /// This is restored instead.
    Edit(Value),
    /// It is left out.
    Omit,
}

/// The plan of one restore.
#[derive(Default)]
pub struct Planner {
    present: Option<Present>,
    report: Report,
    revived: Vec<String>,
    /// The keys of objects that an earlier restore holds, and of which nothing newer is known.
    held_before: BTreeSet<String>,
    /// By key, the progress and the pods of the Jobs that were seen running.
    running_jobs: BTreeMap<String, ([u64; 2], Bindings)>,
    /// By UID.
    continued_jobs: BTreeMap<String, ContinuedJob>,
    /// The UIDs of Jobs that got their present status. Their pods must agree with it.
    advanced_jobs: BTreeSet<String>,
    /// The Nodes that do not get their labels back.
    relabelled_nodes: BTreeSet<String>,
    /// The names of the backup's Nodes, and of its namespaces.
    nodes: BTreeSet<String>,
    namespaces: BTreeSet<String>,
    /// Whether an object waits until those nodes have reported.
    awaits_nodes: bool,
    /// Whether a pod waits until a node that is not among them has stopped it.
    has_stopping_pods: bool,
    terminating_namespaces: BTreeSet<String>,
    /// The UIDs of claims that the restored cluster does not delete by itself.
    lasting_claims: BTreeSet<String>,
    exclusive_claims: ExclusiveClaims,
}

impl Planner {
    /// Without the `present`, nothing is known beyond the backup.
    pub fn new(present: Option<Present>) -> Self {
        Self {
            present,
            ..Self::default()
        }
    }

    /// Takes the backup's next object; `None` if it was not decoded.
    pub fn visit(&mut self, key: &str, then: Option<&Value>) -> Change {
        let Some((kind, name)) = Kind::of(key).filter(|(kind, _)| !kind.is_credential()) else {
            return Change::None;
        };
        // Unlike `Now::Gone`, also if an earlier restore has removed it.
        let is_missing = self
            .present
            .as_ref()
            .is_some_and(|present| !present.has(key));
        // Also that of a machine which has joined again.
        let present_node = match &self.present {
            Some(present) if kind == Kind::Node => present.get(key),
            _ => None,
        };
        let now = match &mut self.present {
            Some(present) => present.take(key, then.unwrap_or(&Value::Null)),
            None => Now::Unknown,
        };
        self.note(key, kind, then, &now);
        match kind {
            Kind::Node => _ = self.nodes.insert(name.into()),
            Kind::Namespace => _ = self.namespaces.insert(name.into()),
            _ => {}
        }
        let Some(then) = then else {
            // Its key is taken, so the present pod cannot be added.
            self.rival(key, &Value::Null);
            self.report.add(Finding::Unreadable, key);
            return Change::None;
        };
        let mut object = then.clone();
        match kind {
            Kind::CronJob => self.cron_job(name, &mut object, &now),
            Kind::Job => self.job(name, &mut object, &now),
            Kind::Node => {
                self.node(name, &mut object, &now);
                self.taints(name, &mut object, present_node.as_ref());
                let present_node = present_node.unwrap_or_default();
                if now != Now::Unknown || is_missing {
                    self.trust(name, &mut object, &present_node);
                }
                keep_owner(&mut object, &present_node);
            }
            Kind::Volume => self.volume(key, name, &mut object, &now),
            Kind::Pod => {
                pods::keep_binding(&mut object, &now);
                let rival = self.rival(key, &object);
                let is_gone = is_missing || matches!(now, Now::Gone | Now::Replaced);
                if is_gone && self.is_obsolete(then) {
                    return Change::Omit;
                }
                if let Some(change) = self.pod(name, &mut object, &now, rival) {
                    return change;
                }
            }
            Kind::Namespace => self
                .terminating_namespaces
                .extend(is_terminating(then).then(|| name.into())),
            Kind::Claim => self.claim(name, &mut object),
            Kind::StatefulSet if self.has_unknown_pods() => {
                object["metadata"]["labels"][HOLD_LABEL] = AWAITS_NODES.into();
                self.report.add(Finding::HeldStatefulSet, name);
            }
            _ => {}
        }
        // The label may be that of an earlier restore.
        self.awaits_nodes |= matches!(hold_label(&object), Some(AWAITS_NODES | EXCLUSIVE));
        match object == *then {
            true => Change::None,
            false => Change::Edit(object),
        }
    }

    /// The next volume or pod to add to the backup before the key `end`, once the objects before that were visited.
    pub fn next_added(&mut self, end: &[u8]) -> Option<(Kind, String, Value)> {
        if let Some((key, volume)) = self.next_newer_volume(end) {
            return Some((Kind::Volume, key, volume));
        }
        let (key, pod) = self.next_newer_pod(end)?;
        Some((Kind::Pod, key, pod))
    }

    /// Takes what an earlier restore had [`revived`](Self::revived), once all objects were visited.
    pub fn inherit(&mut self, revived: Vec<String>) {
        self.revived.extend(
            revived
                .into_iter()
                .filter(|key| self.held_before.contains(key)),
        );
    }

    /// The keys of the Nodes, erased volumes and unfinished Jobs that were deleted after the backup.
    pub fn revived(&self) -> Vec<String> {
        self.revived.clone()
    }

    /// The nodes that must report, if any object waits for a node. They are none if only pods wait to be stopped.
    pub fn awaited_nodes(&self) -> Option<Vec<String>> {
        if self.awaits_nodes {
            return Some(self.nodes.iter().cloned().collect());
        }
        self.has_stopping_pods.then(Vec::new)
    }

    /// Whether nodes may run pods of which neither the backup nor the present knows.
    fn has_unknown_pods(&self) -> bool {
        self.present
            .as_ref()
            .is_none_or(|present| present.is_unconfirmed)
    }

    /// The restored Jobs that have made progress or started pods between the plan's present and a `later` one.
    pub fn outdated_jobs(&self, later: &Present) -> Vec<&str> {
        let changed = self
            .running_jobs
            .iter()
            .filter(|(key, seen)| later.get(key).is_none_or(|job| work(later, &job) != **seen));
        changed
            .filter_map(|(key, _)| Some(Kind::of(key)?.1))
            .collect()
    }

    /// The plan for people, once all objects were visited.
    pub fn describe(&self) -> String {
        let mut report = self.report.clone();
        for (kind, name) in self.present.iter().flat_map(Present::rest) {
            match kind {
                Kind::Node => report.add(Finding::NewNode, name),
                Kind::Volume => report.add(Finding::NewVolume, name),
                Kind::Job => report.add(Finding::NewJob, name),
                _ => {}
            }
        }
        report.text(self.present.as_ref())
    }

    fn note(&mut self, key: &str, kind: Kind, then: Option<&Value>, now: &Now) {
        match (kind, now) {
            (Kind::Job, _) if then.is_some_and(is_finished) => {}
            (Kind::Job, Now::Same(now)) if !is_finished(now) => {
                let seen = self.present.as_ref().map(|present| work(present, now));
                self.running_jobs
                    .insert(key.into(), seen.unwrap_or_default());
            }
            (_, Now::Unknown) if then.and_then(hold_label).is_some() => {
                self.held_before.insert(key.into());
            }
            (Kind::Node, Now::Gone) => self.revived.push(key.into()),
            (Kind::Job | Kind::Volume, Now::Gone) if self.revived.len() < REVIVED_MAX => {
                self.revived.push(key.into())
            }
            _ => {}
        }
    }

    fn cron_job(&mut self, name: &str, cron: &mut Value, now: &Now) {
        const LAST: &str = "lastScheduleTime";
        // Stored times are in UTC, so they sort as text.
        if let Now::Same(now) = now
            && text(&now["status"][LAST]) > text(&cron["status"][LAST])
        {
            cron["status"][LAST] = now["status"][LAST].clone();
        }
        hold(cron);
        self.report.add(Finding::HeldCronJob, name);
    }

    fn job(&mut self, name: &str, job: &mut Value, now: &Now) {
        if is_finished(job) {
            return;
        }
        if let Now::Same(now) = now
            && (is_finished(now) || progress(now) > progress(job))
        {
            job["status"] = now["status"].clone();
            self.advanced_jobs.insert(uid(job).into());
            self.report.add(
                if is_finished(job) {
                    Finding::FinishedJob
                } else {
                    Finding::AdvancedJob
                },
                name,
            );
        }
        if matches!(now, Now::Gone | Now::Replaced) {
            self.report.add(Finding::DeletedJob, name);
        }
        // Even an observed Job may go on, under masters that the restore has not reached.
        if !is_finished(job) {
            let is_suspended = job["spec"]["suspend"] == true;
            if !is_suspended && matches!(now, Now::Same(now) if progress(now) == progress(job)) {
                self.continued_jobs
                    .insert(uid(job).into(), ContinuedJob::of(job));
            }
            hold(job);
            self.report.add(Finding::HeldJob, name);
        }
    }

    fn node(&mut self, name: &str, node: &mut Value, now: &Now) {
        const VERSION: &str = "/status/nodeInfo/kubeletVersion";
        match now {
            Now::Gone => {
                self.report.add(Finding::DepartedNode, name);
                mark_not_ready(node);
            }
            Now::Replaced => self.report.add(Finding::ReplacedNode, name),
            Now::Same(now) if now.pointer(VERSION) != node.pointer(VERSION) => {
                self.report.add(Finding::OtherRelease, name)
            }
            Now::Same(_) | Now::Unknown => {}
        }
        // The label describes the machine, which a restore does not rewind.
        if let Now::Same(now) = now
            && let Some(value) = now["metadata"]["labels"].get(EXCLUDE_LABEL)
        {
            node["metadata"]["labels"][EXCLUDE_LABEL] = value.clone();
        }
        hold(node);
    }
}

/// A name stays with the machine that has it now, also if that has replaced the Node of the backup.
fn keep_owner(node: &mut Value, present: &Value) {
    let present = &present["metadata"]["annotations"];
    if present[OWNER].is_string() {
        // An empty value replaces the former machine's key.
        for key in [OWNER, MACHINE_KEY] {
            node["metadata"]["annotations"][key] = text(&present[key]).into();
        }
    }
}

/// The numbers of a Job's pods that have succeeded and failed. A noted pod may be gone before it is counted.
fn progress(job: &Value) -> [u64; 2] {
    let status = &job["status"];
    ["succeeded", "failed"].map(|field| {
        let noted = items(&status["uncountedTerminatedPods"][field]).len();
        status[field].as_u64().unwrap_or(0) + noted as u64
    })
}

/// All that a restore keeps of a running Job.
fn work(present: &Present, job: &Value) -> ([u64; 2], Bindings) {
    (progress(job), present.writers.uncounted(uid(job)))
}

/// Otherwise it gets pods until the grace period of its heartbeats is over.
fn mark_not_ready(node: &mut Value) {
    let conditions = node
        .pointer_mut("/status/conditions")
        .and_then(Value::as_array_mut);
    if let Some(ready) = conditions
        .into_iter()
        .flatten()
        .find(|one| one["type"] == "Ready")
    {
        ready["status"] = "Unknown".into();
        ready["reason"] = "NodeStatusUnknown".into();
        ready["message"] = "The node had left the cluster before the restore.".into();
    }
}

fn hold(object: &mut Value) {
    hold_as(object, "true");
}

/// The copy from a namespace's restore keeps its label, by which the confirmation resumes it. An earlier restore's hold
/// stays as strict as it was.
fn hold_as(object: &mut Value, value: &str) {
    if !is_suspended_copy(object) && !matches!(hold_label(object), Some(EXCLUSIVE | STOPPING)) {
        object["metadata"]["labels"][HOLD_LABEL] = value.into();
    }
}

fn hold_label(object: &Value) -> Option<&str> {
    object["metadata"]["labels"][HOLD_LABEL].as_str()
}

fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}
