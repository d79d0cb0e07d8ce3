//! Admission: mutating plugins (`admit`) run before validation, validating plugins (`validate`) after it.
//!
//! Each built-in plugin is a file, and `selection` has their order. Webhooks and policies add:
//!
//! - `configuration`: their snapshot; `manifests`: those from files; `exemptions`: the writes that skip them
//! - `matching`, `subject`, `evaluation`, `mutation`: rules and selectors, their input, CEL, their changes
//! - `webhook` and `policy`: the four plugins
//! - `memo`: what a request keeps across its attempts

mod always_pull_images;
mod anti_affinity;
mod attempt;
mod certificates;
mod claim_resize;
mod claim_status_access;
mod config_file;
mod configuration;
mod credentials;
mod default_ingress_class;
mod default_storage_class;
mod dyn_plugin;
mod escalation;
mod evaluation;
mod exemptions;
mod extended_resource_toleration;
mod external_ips;
mod kubernetes_service;
mod lazy;
mod limit_ranger;
mod lookups;
mod manifests;
mod marks;
mod matching;
mod memo;
mod mutation;
mod namespace_lifecycle;
mod network_policy_warning;
mod node_declared_features;
mod node_ownership;
mod node_restriction;
mod owner_references;
mod pod_node_selector;
mod pod_resize;
mod pod_security;
mod pod_topology_labels;
mod policy;
mod priority;
mod privileged;
mod resource_quota;
mod runtime_class;
mod selection;
mod service_account;
mod storage_protection;
mod subject;
mod taint_nodes;
#[cfg(test)]
mod tests;
mod timing;
mod tolerations;
mod webhook;

use std::future::ready;
use std::sync::Arc;

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::failure;
use apiserver_storage::{Along, Objects, keys};
use spans::Span;

use crate::authorization::rbac::Rbac;
pub use attempt::{Attempt, Dependencies, Host, Operation, Options, Request, ServedKind, options};
pub use config_file::ConfigFile;
use configuration::{Configuration, Configurations};
pub use credentials::WebhookCredentials;
use dyn_plugin::DynPlugin;
use escalation::Escalation;
pub use manifests::ManifestDirectory;
pub use memo::Memo;
pub use node_restriction::labels::{
    RESTRICTED_DOMAIN, is_forbidden as is_label_forbidden_to_nodes,
};
pub use pod_security::{ENFORCE_LABEL, PodSecurityConfig, PodSecurityMode, PodSecurityReport};
pub use selection::Selection;
use timing::{Step, Stopwatch, Times};
pub use tolerations::DefaultTolerationSeconds;

/// One judge of writes. Documents are of the version that is stored; for a subresource with a kind of
/// its own, of that kind.
pub trait Plugin: Send + Sync {
    /// Whether it runs for an attempt at one of its resources.
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        attempt.operation != Operation::Connect && !attempt.is_review()
    }

    /// The resources that it has business with, by group and name; none means all.
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[]
    }

    /// Whether it tells the attempt of its changes to the object, as webhooks and policies do.
    fn reports_changes(&self) -> bool {
        false
    }

    /// Its name in metrics: that of the type, which is upstream's where it is one of theirs.
    fn name(&self) -> &'static str {
        let path = std::any::type_name::<Self>();
        path.rsplit("::").next().unwrap_or(path)
    }

    /// Completes an object. Deletions have none.
    fn admit(
        &self,
        _attempt: &mut Attempt<'_>,
        _new: Option<&mut Doc>,
        _old: Option<&Doc>,
    ) -> impl Future<Output = Outcome<()>> + Send
    where
        Self: Sized,
    {
        ready(Ok(()))
    }

    /// Judges an object as it would be written; what has to be written with it goes along.
    fn validate(
        &self,
        _attempt: &mut Attempt<'_>,
        _new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> impl Future<Output = Outcome<()>> + Send
    where
        Self: Sized,
    {
        ready(Ok(()))
    }
}

/// All plugins, in order.
pub struct Admission {
    server: Dependencies,
    plugins: Vec<(Box<dyn DynPlugin>, Times)>,
    /// Runs when the object can change no more.
    escalation: Escalation,
    times: Times,
    configurations: Configurations,
    /// `None` if the plugin is disabled.
    pod_security: Option<PodSecurityConfig>,
    /// The configuration of requests that skip webhooks and policies.
    empty: Arc<Configuration>,
}

impl Admission {
    /// A chain of the selected plugins.
    pub fn new(server: Dependencies, rbac: Arc<Rbac>, selection: &Selection) -> Self {
        let plugins = selection.plugins().into_iter();
        Self {
            escalation: Escalation::new(server.authorizer.clone(), rbac),
            server,
            configurations: Configurations::new(selection.manifests.clone()),
            pod_security: selection
                .names()
                .contains(&"PodSecurity")
                .then(|| selection.pod_security.clone()),
            empty: Arc::default(),
            plugins: plugins.map(|plugin| (plugin, Times::default())).collect(),
            times: Times::default(),
        }
    }

    /// Starts an attempt, and adds the policy epoch to its read set.
    ///
    /// # Errors
    ///
    /// If the cache is not filled in time, or admission configuration is unreadable.
    pub async fn begin<'a>(
        &'a self,
        request: Request<'a>,
        operation: Operation,
    ) -> Outcome<Attempt<'a>> {
        let cache = &self.server.storage.cache;
        if cache.applied() == 0 {
            let filled = cache.catch_up(request.deadline).await;
            filled.map_err(|error| failure::of_read(&error))?;
        }
        let is_unloaded = seams::Mutant::AdmissionBeforePolicies.is_planted() && is_starting();
        let is_exempt = exemptions::is_exempt(&request, self.server.storage.minor());
        let configuration = if request.skips_extensions || is_unloaded || is_exempt {
            self.empty.clone()
        } else if exemptions::is_policy(&request) {
            self.configurations.statics()
        } else {
            // The epoch first: the snapshot is then at least as new.
            request.reads.add(keys::POLICIES, cache.policies());
            match self.configurations.current(&*self.server.storage) {
                // The write may be the repair.
                Err(_) if exemptions::is_configuration(&request) => self.configurations.statics(),
                current => current?,
            }
        };
        Ok(Attempt::new(
            &self.server,
            request,
            operation,
            configuration,
        ))
    }

    /// A sentence for each admission webhook that is down or matches its own pods.
    pub fn webhook_problems(&self) -> Vec<String> {
        let storage = &*self.server.storage;
        let configuration = match self.configurations.current(storage) {
            Ok(configuration) => configuration,
            Err(status) => return vec![format!("admission rejects writes: {}", status.message)],
        };
        let phases = [&configuration.mutating, &configuration.validating];
        let webhooks = phases.into_iter().flat_map(|phase| phase.webhooks.all());
        webhooks.flat_map(|one| one.problems(storage)).collect()
    }

    /// Runs the mutating plugins, and once more if a webhook or policy changed the object.
    ///
    /// # Errors
    ///
    /// The first refusal.
    pub async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        mut new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let admitted = async {
            self.admit_each(attempt, new.as_deref_mut(), old).await?;
            if attempt.reinvocation.has_changes() {
                attempt.reinvocation.is_second_round = true;
                self.admit_each(attempt, new.as_deref_mut(), old).await?;
            }
            match runs(&self.escalation, attempt) {
                true => self.escalation.admit(attempt, new, old).await,
                false => Ok(()),
            }
        };
        Span::child("admit").run(admitted).await
    }

    async fn admit_each(
        &self,
        attempt: &mut Attempt<'_>,
        mut new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let mut watch = Stopwatch::start(attempt, Step::Admit);
        let mut done = Ok(());
        for (plugin, times) in &self.plugins {
            let plugin = &**plugin;
            if !runs(plugin, attempt) {
                continue;
            }
            let is_tracked = attempt.reinvocation.has_candidates() && !plugin.reports_changes();
            let before = new.as_deref().filter(|_| is_tracked).cloned();
            done = plugin.admit_boxed(attempt, new.as_deref_mut(), old).await;
            if is_tracked && before.as_ref() != new.as_deref() {
                attempt.reinvocation.note_change();
            }
            watch.lap(attempt, plugin, times, done.is_err());
            if done.is_err() {
                break;
            }
        }
        watch.stop(attempt, &self.times, done.is_err());
        done
    }

    /// Lets all judge an object.
    ///
    /// # Errors
    ///
    /// The first refusal.
    pub async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        along: &mut Along,
    ) -> Outcome<()> {
        let validated = self.validate_each(attempt, new, old, along);
        Span::child("validate").run(validated).await
    }

    async fn validate_each(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        along: &mut Along,
    ) -> Outcome<()> {
        let mut watch = Stopwatch::start(attempt, Step::Validate);
        let mut done = Ok(());
        for (plugin, times) in &self.plugins {
            let plugin = &**plugin;
            if !runs(plugin, attempt) {
                continue;
            }
            done = plugin.validate_boxed(attempt, new, old, along).await;
            watch.lap(attempt, plugin, times, done.is_err());
            if done.is_err() {
                break;
            }
        }
        watch.stop(attempt, &self.times, done.is_err());
        done
    }
}

fn runs(plugin: &dyn Plugin, attempt: &Attempt<'_>) -> bool {
    let (resources, resource) = (plugin.resources(), attempt.resource());
    let is_listed = |known: &(&str, &str)| *known == resource;
    (resources.is_empty() || resources.iter().any(is_listed)) && plugin.applies(attempt)
}

/// For the planted bug: the time after the first write in which a background loader would still be reading policies.
fn is_starting() -> bool {
    static FIRST: std::sync::OnceLock<tokio::time::Instant> = std::sync::OnceLock::new();
    let first = FIRST.get_or_init(tokio::time::Instant::now);
    first.elapsed().as_secs() < 5
}
