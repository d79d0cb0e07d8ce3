//! Admission: what judges and completes a write after authorization and before validation.
//!
//! Every plugin is a file. The order is upstream's: all of them may change the object first, then all
//! may refuse it.

mod attempt;
mod certificates;
mod claim_resize;
mod default_ingress_class;
mod default_storage_class;
mod escalation;
mod limit_ranger;
mod lookups;
mod memo;
mod namespace_lifecycle;
mod network_policy_warning;
mod node_declared_features;
mod node_restriction;
mod pod_resize;
mod pod_security;
mod pod_topology_labels;
mod priority;
mod resource_quota;
mod runtime_class;
mod service_account;
mod storage_protection;
mod taint_nodes;
#[cfg(test)]
mod tests;
mod timing;
mod tolerations;

use std::sync::Arc;

use api::doc::Doc;
use async_trait::async_trait;
use tracing::Instrument;

use crate::authorization::rbac::Rbac;
use crate::error::Outcome;
use crate::storage::{Along, keys};
use crate::{failure, trace};
pub use attempt::{Attempt, Dependencies, Host, Operation, Request};
pub use memo::Memo;
use timing::{Step, Stopwatch, Times};

/// One judge of writes. Documents are of the version that is stored; for a subresource with a kind of
/// its own, of that kind.
#[async_trait]
pub trait Plugin: Send + Sync {
    /// Whether connections are its business too: of upstream's own plugins it is none's.
    fn judges_connections(&self) -> bool {
        false
    }

    /// The resources that it has business with, by group and name; none means all.
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[]
    }

    /// Its name in metrics: that of the type, which is upstream's where it is one of theirs.
    fn name(&self) -> &'static str {
        let path = std::any::type_name::<Self>();
        path.rsplit("::").next().unwrap_or(path)
    }

    /// Completes an object. Deletions have none.
    async fn admit(
        &self,
        _attempt: &mut Attempt<'_>,
        _new: Option<&mut Doc>,
        _old: Option<&Doc>,
    ) -> Outcome<()> {
        Ok(())
    }

    /// Judges an object as it would be written; what has to be written with it goes along.
    async fn validate(
        &self,
        _attempt: &mut Attempt<'_>,
        _new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        Ok(())
    }
}

/// All plugins, in order.
pub struct Admission {
    server: Dependencies,
    plugins: Vec<(Box<dyn Plugin>, Times)>,
    times: Times,
}

impl Admission {
    /// The plugins that upstream turns on, in its order, and our own.
    pub fn new(server: Dependencies, rbac: Arc<Rbac>) -> Self {
        let plugins: Vec<Box<dyn Plugin>> = vec![
            Box::new(namespace_lifecycle::NamespaceLifecycle),
            Box::new(limit_ranger::LimitRanger::default()),
            Box::new(service_account::ServiceAccount),
            Box::new(node_restriction::NodeRestriction),
            Box::new(taint_nodes::TaintNodesByCondition),
            Box::new(pod_security::PodSecurity),
            Box::new(priority::Priority),
            Box::new(tolerations::DefaultTolerationSeconds),
            Box::new(default_storage_class::DefaultStorageClass),
            Box::new(storage_protection::StorageObjectInUseProtection),
            Box::new(claim_resize::PersistentVolumeClaimResize),
            Box::new(runtime_class::RuntimeClass),
            Box::new(certificates::CertificateApproval),
            Box::new(certificates::CertificateSigning),
            Box::new(certificates::CertificateSubjectRestriction),
            Box::new(default_ingress_class::DefaultIngressClass),
            Box::new(pod_topology_labels::PodTopologyLabels),
            Box::new(node_declared_features::NodeDeclaredFeatureValidator),
            Box::new(pod_resize::PodResize),
            Box::new(network_policy_warning::NetworkPolicyWarning),
            Box::new(escalation::Escalation::new(server.authorizer.clone(), rbac)),
            // Webhooks and policies belong here; quotas count what is left as it is in the end.
            Box::new(resource_quota::ResourceQuota::default()),
        ];
        let plugins = plugins.into_iter();
        Self {
            server,
            plugins: plugins.map(|plugin| (plugin, Times::default())).collect(),
            times: Times::default(),
        }
    }

    /// Starts an attempt, and adds the policy epoch to its read set.
    ///
    /// # Errors
    ///
    /// If the cache is not filled in time.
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
        if !request.skips_extensions {
            request.reads.add(keys::POLICIES, cache.policies());
        }
        Ok(Attempt::new(&self.server, request, operation))
    }

    /// The plugins whose business an attempt is.
    fn asked<'s, 'a>(
        &'s self,
        attempt: &Attempt<'a>,
    ) -> impl Iterator<Item = (&'s dyn Plugin, &'s Times)> + use<'s, 'a> {
        let (operation, resource) = (attempt.operation, attempt.resource());
        let plugins = self.plugins.iter();
        plugins
            .map(|(plugin, times)| (&**plugin, times))
            .filter(move |(plugin, _)| {
                let resources = plugin.resources();
                (resources.is_empty() || resources.iter().any(|known| *known == resource))
                    && (operation != Operation::Connect || plugin.judges_connections())
            })
    }

    /// Lets all complete an object.
    ///
    /// # Errors
    ///
    /// The first refusal.
    pub async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let admitted = self.admit_each(attempt, new, old);
        admitted.instrument(trace::admission("admit")).await
    }

    async fn admit_each(
        &self,
        attempt: &mut Attempt<'_>,
        mut new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let mut watch = Stopwatch::start(attempt, Step::Admit);
        let mut done = Ok(());
        for (plugin, times) in self.asked(attempt) {
            done = plugin.admit(attempt, new.as_deref_mut(), old).await;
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
        validated.instrument(trace::admission("validate")).await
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
        for (plugin, times) in self.asked(attempt) {
            done = plugin.validate(attempt, new, old, along).await;
            watch.lap(attempt, plugin, times, done.is_err());
            if done.is_err() {
                break;
            }
        }
        watch.stop(attempt, &self.times, done.is_err());
        done
    }
}
