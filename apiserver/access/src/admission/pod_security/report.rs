//! The namespaces that the built-in level would affect, and those that `trireme upgrade finalize` has labelled.

use std::pin::pin;

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Objects;
use apiserver_storage::failure;
use apiserver_strategies::validation::At;
use tokio::time::Instant;

use super::checks::{self, Subject};
use super::policy::{ENFORCE_LABEL, Rule};
use super::{PodSecurityConfig, PodSecurityMode, TEMPLATES, is_mirror, is_recycler};
use crate::admission::Admission;

/// The annotation of a Namespace that `finalize` has labelled. It serves only this report.
const LABELLED: &str = "trireme.io/labelled-by-finalize";
const PRIVILEGED: &str = "privileged";

/// The state of the built-in Pod Security level.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PodSecurityReport {
    /// Whether `finalize` will begin to enforce it.
    pub awaits_finalize: bool,
    /// While it only warns: the namespaces with a pod or pod template that it would reject.
    pub violating: Vec<String>,
    /// The namespaces that are still privileged by the label of `finalize`.
    pub labelled: Vec<String>,
}

impl PodSecurityReport {
    /// Lifts the built-in level from a Namespace, which [`Self::labelled`] then names. Returns `false`, and changes
    /// nothing, if it has a level of its own.
    pub fn label(namespace: &mut Doc) -> bool {
        let label = namespace
            .root()
            .path(&["metadata", "labels", ENFORCE_LABEL]);
        if label.is_some() {
            return false;
        }
        namespace.set_path(&["metadata", "labels", ENFORCE_LABEL], PRIVILEGED);
        namespace.set_path(&["metadata", "annotations", LABELLED], "true");
        true
    }
}

impl Admission {
    /// The report, with every write that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// If the cache does not catch up, or an object that may matter is unreadable.
    pub async fn pod_security_report(&self, deadline: Instant) -> Outcome<PodSecurityReport> {
        let Some(config) = &self.pod_security else {
            return Ok(PodSecurityReport::default());
        };
        let storage = &*self.server.storage;
        let caught_up = storage.cache.catch_up(deadline).await;
        caught_up.map_err(|error| failure::of_read(&error))?;
        let mode = config.mode(storage.cache.confines_tenants());
        let work = pin!(async { report(config, mode, storage) });
        self.server.tasks.computing(true, work).await
    }
}

fn report(
    config: &PodSecurityConfig,
    mode: PodSecurityMode,
    objects: &dyn Objects,
) -> Outcome<PodSecurityReport> {
    let mut report = PodSecurityReport {
        awaits_finalize: mode == PodSecurityMode::EnforceOnceFinalized,
        ..PodSecurityReport::default()
    };
    let only_warns = report.awaits_finalize || mode == PodSecurityMode::Warn;
    let mut enforcing = config.clone();
    enforcing.mode = PodSecurityMode::Enforce;
    for object in objects.try_list("", "namespaces", "")? {
        let doc = object.doc();
        let name = doc.root().text(&["metadata", "name"]);
        let namespace = At::root(&doc);
        if doc.root().text(&["metadata", "labels", ENFORCE_LABEL]) == PRIVILEGED
            && doc.root().text(&["metadata", "annotations", LABELLED]) == "true"
        {
            report.labelled.push(name.to_string());
        } else if only_warns && config.covers(namespace) {
            let (policy, _) = enforcing.policy(namespace, true);
            if has_violation(config, policy.enforce, name, objects)? {
                report.violating.push(name.to_string());
            }
        }
    }
    Ok(report)
}

/// Whether a rule would reject a pod of the namespace, or one of a pod template.
fn has_violation(
    config: &PodSecurityConfig,
    rule: Rule,
    namespace: &str,
    objects: &dyn Objects,
) -> Outcome<bool> {
    let pods: (&str, &str, &[&str]) = ("", "pods", &[]);
    for (group, resource, path) in TEMPLATES.into_iter().chain([pods]) {
        for object in objects.try_list(group, resource, namespace)? {
            let doc = object.doc();
            let pod = At::root(&doc).path(path);
            // The cluster's own pods need no label, and a tenant who imitates one gets none.
            if is_mirror(pod) || is_recycler(pod) || config.exempts_runtime_class(pod) {
                continue;
            }
            if !checks::evaluate(rule, Subject::of(pod), objects.minor()).is_empty() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
