//! The table of controllers, and what runs them: all in one process, in one term of leadership.
//!
//! Informers of built-in resources live as long as the process and are warm before it leads, so that a new leader works at once.

use std::sync::Arc;

use client::throttle::Rate;
use client::{Access, Fence, Identity, Informers, Leadership, Recorder, SweepBudget};
use futures::future::BoxFuture;
use seams::{Duty, Evidence, Seams, Tasks};

use crate::apps::{ReplicaSet, ReplicationController};
use crate::cloud::node_addresses::NodeAddresses;
use crate::cluster_role_aggregation::ClusterRoleAggregation;
use crate::context::Context;
use crate::controller::{Row, is_wanted};
use crate::cronjob::CronJobs;
use crate::daemonset::DaemonSets;
use crate::deployment::Deployments;
use crate::disruption::Disruption;
use crate::endpoints::EndpointsController;
use crate::endpointslice::EndpointSlices;
use crate::endpointslice_mirroring::Mirroring;
use crate::garbage_collector::GarbageCollector;
use crate::horizontal_pod_autoscaling::Autoscaling;
use crate::job::Jobs;
use crate::kube_dns::KubeDnsService;
use crate::legacy_token_cleaner::LegacyTokenCleaner;
use crate::namespace::Namespaces;
use crate::node_ipam::NodeIpam;
use crate::node_lifecycle::NodeLifecycle;
use crate::pod_encryption::{self, PodEncryption};
use crate::pod_gc::PodGc;
use crate::replicaset::Replication;
use crate::resource_quota::ResourceQuotas;
use crate::retained::Retained;
use crate::root_ca::RootCaPublisher;
use crate::service_account::ServiceAccounts;
use crate::service_account_token::ServiceAccountTokens;
use crate::service_cidr::ServiceCidrs;
use crate::settings::Settings;
use crate::statefulset::StatefulSets;
use crate::storage_migration::{self, Migrator};
use crate::taint_eviction::TaintEviction;
use crate::ttl::Ttl;
use crate::ttl_after_finished::TtlAfterFinished;
use crate::validating_admission_policy_status::PolicyStatus;
use crate::{bootstrap, certificates, devices, volumes};

/// All controllers, with upstream's names and service accounts where upstream has them. The code of a `const`
/// would be compiled in each crate that names it.
pub static CONTROLLERS: &[Row] = &[
    Row::of::<bootstrap::signer::Signer>("bootstrap-signer-controller", "bootstrap-signer")
        .once("bootstrapsigner"),
    Row::of::<certificates::approving::Approving>(
        "certificatesigningrequest-approving-controller",
        "certificate-controller",
    )
    .once("csrapproving"),
    Row::of::<certificates::cleaner::Cleaner>(
        "certificatesigningrequest-cleaner-controller",
        "certificate-controller",
    )
    .once("csrcleaner"),
    Row::of::<certificates::signing::Signing>(
        "certificatesigningrequest-signing-controller",
        "certificate-controller",
    )
    .once("csrsigning"),
    Row::of::<ClusterRoleAggregation>(
        "clusterrole-aggregation-controller",
        "clusterrole-aggregation-controller",
    )
    .once("clusterrole-aggregation"),
    Row::of::<CronJobs>("cronjob-controller", "cronjob-controller").once("cronjob"),
    Row::of::<DaemonSets>("daemonset-controller", "daemon-set-controller").once("daemonset"),
    Row::of::<Deployments>("deployment-controller", "deployment-controller").once("deployment"),
    Row::of::<devices::taints::Taints>(
        "device-taint-eviction-controller",
        "device-taint-eviction-controller",
    ),
    Row::of::<Disruption>("disruption-controller", "disruption-controller").once("disruption"),
    Row::of::<EndpointsController>("endpoints-controller", "endpoint-controller").once("endpoint"),
    Row::of::<EndpointSlices>("endpointslice-controller", "endpointslice-controller")
        .once("endpointslice"),
    Row::of::<Mirroring>(
        "endpointslice-mirroring-controller",
        "endpointslicemirroring-controller",
    )
    .once("endpointslicemirroring"),
    Row::of::<volumes::ephemeral::Ephemeral>(
        "ephemeral-volume-controller",
        "ephemeral-volume-controller",
    )
    .once("ephemeral-volume"),
    Row::of::<GarbageCollector>("garbage-collector-controller", "generic-garbage-collector")
        .once("garbagecollector"),
    Row::of::<Autoscaling>(
        "horizontal-pod-autoscaler-controller",
        "horizontal-pod-autoscaler",
    )
    .once("horizontalpodautoscaling"),
    Row::of::<Jobs>("job-controller", "job-controller").once("job"),
    Row::of::<KubeDnsService>("kube-dns-service-controller", "kube-dns-service-controller")
        .on_in_masters_only(),
    Row::of::<certificates::ServingBundlePublisher>(
        "kube-apiserver-serving-clustertrustbundle-publisher-controller",
        "kube-apiserver-serving-clustertrustbundle-publisher",
    ),
    Row::of::<LegacyTokenCleaner>(
        "legacy-serviceaccount-token-cleaner-controller",
        "legacy-service-account-token-cleaner",
    )
    .once("legacy-service-account-token-cleaner"),
    Row::of::<volumes::local_path::Provisioner>("local-path-provisioner", "local-path-provisioner")
        .on_in_masters_only(),
    Row::of::<Namespaces>("namespace-controller", "namespace-controller").once("namespace"),
    Row::of::<NodeAddresses>("node-addresses-lb-controller", "service-controller")
        .on_in_masters_only(),
    Row::of::<NodeIpam>("node-ipam-controller", "node-controller").once("nodeipam"),
    Row::of::<NodeLifecycle>("node-lifecycle-controller", "node-controller").once("nodelifecycle"),
    Row::of::<certificates::node_serving_ca::Publisher>(
        "node-serving-ca-publisher-controller",
        "node-serving-ca-publisher",
    ),
    Row::of::<volumes::attach_detach::AttachDetach>(
        "persistentvolume-attach-detach-controller",
        "attachdetach-controller",
    )
    .once("attachdetach"),
    Row::of::<volumes::binder::Binder>(
        "persistentvolume-binder-controller",
        "persistent-volume-binder",
    )
    .once("persistentvolume-binder"),
    Row::of::<volumes::expand::Expand>("persistentvolume-expander-controller", "expand-controller")
        .once("persistentvolume-expander"),
    Row::of::<volumes::protection::Volumes>(
        "persistentvolume-protection-controller",
        "pv-protection-controller",
    )
    .once("pv-protection"),
    Row::of::<volumes::protection::Claims>(
        "persistentvolumeclaim-protection-controller",
        "pvc-protection-controller",
    )
    .once("pvc-protection"),
    Row::of::<PodEncryption>(pod_encryption::NAME, pod_encryption::NAME).on_in_masters_only(),
    Row::of::<PodGc>("pod-garbage-collector-controller", "pod-garbage-collector").once("podgc"),
    Row::of::<certificates::PodRequestCleaner>(
        "podcertificaterequest-cleaner-controller",
        "podcertificaterequestcleaner",
    ),
    Row::of::<Replication<ReplicaSet>>("replicaset-controller", "replicaset-controller")
        .once("replicaset"),
    Row::of::<Replication<ReplicationController>>(
        "replicationcontroller-controller",
        "replication-controller",
    )
    .once("replicationcontroller"),
    Row::of::<devices::claims::Claims>("resourceclaim-controller", "resource-claim-controller")
        .once("resource-claim-controller"),
    Row::of::<ResourceQuotas>("resourcequota-controller", "resourcequota-controller")
        .once("resourcequota"),
    Row::of::<RootCaPublisher>(
        "root-ca-certificate-publisher-controller",
        "root-ca-cert-publisher",
    )
    .once("root-ca-cert-publisher"),
    Row::of::<volumes::selinux::Warning>(
        "selinux-warning-controller",
        "selinux-warning-controller",
    )
    .off_by_default(),
    Row::of::<ServiceCidrs>("service-cidr-controller", "service-cidrs-controller"),
    Row::of::<ServiceAccounts>("serviceaccount-controller", "service-account-controller")
        .once("serviceaccount"),
    Row::of::<ServiceAccountTokens>("serviceaccount-token-controller", "tokens-controller")
        .once("serviceaccount-token"),
    Row::of::<StatefulSets>("statefulset-controller", "statefulset-controller").once("statefulset"),
    Row::of::<Migrator>(storage_migration::NAME, storage_migration::NAME),
    Row::of::<TaintEviction>("taint-eviction-controller", "node-controller"),
    Row::of::<bootstrap::token_cleaner::TokenCleaner>("token-cleaner-controller", "token-cleaner")
        .once("tokencleaner"),
    Row::of::<TtlAfterFinished>(
        "ttl-after-finished-controller",
        "ttl-after-finished-controller",
    )
    .once("ttl-after-finished"),
    Row::of::<Ttl>("ttl-controller", "ttl-controller").once("ttl"),
    Row::of::<PolicyStatus>(
        "validatingadmissionpolicy-status-controller",
        "validatingadmissionpolicy-status-controller",
    ),
    Row::of::<volumes::protection::Attributes>(
        "volumeattributesclass-protection-controller",
        "volumeattributesclass-protection-controller",
    ),
];

/// Runs controllers.
pub struct Manager {
    rows: Vec<Row>,
    access: Access,
    informers: Informers,
    reader: kube::Client,
    retained: Retained,
    sweep_budget: SweepBudget,
    settings: Arc<Settings>,
    seams: Seams,
    tasks: Tasks,
}

impl Manager {
    /// A manager of those controllers that the settings want. Its informers live as long as the tasks.
    pub fn new(
        rows: &[Row],
        access: Access,
        settings: Settings,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Self {
        let own = access.client(&Identity::Component, None);
        let rows = rows
            .iter()
            .filter(|row| is_wanted(row, &settings.controllers));
        Self {
            rows: rows.copied().collect(),
            informers: Informers::new(own.clone(), seams, tasks),
            reader: own,
            retained: Retained::new(tasks),
            sweep_budget: SweepBudget::default(),
            access,
            settings: Arc::new(settings),
            seams: seams.clone(),
            tasks: tasks.clone(),
        }
    }

    /// The informers that all controllers share.
    pub fn informers(&self) -> &Informers {
        &self.informers
    }

    /// Makes the informers of all controllers fetch their objects, where nobody leads yet.
    pub fn warm(&self) {
        for row in &self.rows {
            (row.warm)(&self.silent_context(row));
        }
    }

    /// A context outside any term, whose events nobody reads.
    pub(crate) fn silent_context(&self, row: &Row) -> Context {
        let client = self.access.client(&identity(row), None);
        let events = Recorder::silent(&self.seams);
        self.context(row, None, client, events, &self.tasks.child())
    }

    /// Runs the controllers for a term, until it ends.
    pub async fn lead(&self, term: Leadership) {
        self.run(Some(&term.fence), &term.tasks).await;
    }

    /// Runs the controllers until the tasks end; with a fence, as long as that holds. A controller that
    /// panics is restarted alone.
    pub fn run<'a>(&'a self, fence: Option<&'a Fence>, tasks: &'a Tasks) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for row in &self.rows {
                let unlimited = self.access.client(&identity(row), fence);
                let events = Recorder::start(&unlimited, row.name, "", &self.seams, tasks);
                let rate = self.settings.request_rate.map(|rate| rate_of(row, rate));
                let client = self.access.limited_to(rate).client(&identity(row), fence);
                let (context, run) = (self.context(row, fence, client, events, tasks), row.run);
                tasks.supervise(duty(row), move |tasks, evidence| {
                    run(Context {
                        informers: context.informers.handle(),
                        tasks,
                        evidence,
                        ..context.clone()
                    })
                });
            }
            tasks.cancelled().await;
        })
    }

    fn context(
        &self,
        row: &Row,
        fence: Option<&Fence>,
        client: kube::Client,
        events: Recorder,
        tasks: &Tasks,
    ) -> Context {
        Context {
            name: row.name,
            since: fence.map_or(0, |fence| fence.revision),
            client,
            informers: self.informers.handle(),
            reader: self.reader.clone(),
            retained: self.retained.clone(),
            sweep_budget: self.sweep_budget.clone(),
            events,
            seams: self.seams.clone(),
            tasks: tasks.clone(),
            evidence: Evidence::detached(duty(row)),
            settings: self.settings.clone(),
        }
    }
}

fn duty(row: &Row) -> Duty {
    Duty::new(row.name, "keep up with a controller's work")
        .of(row.name)
        .remedy("look for its slow syncs in the log, and for a webhook or client that causes them")
}

/// As upstream, the controllers that need many requests for one object get a multiple of the limit.
fn rate_of(row: &Row, rate: Rate) -> Rate {
    let (faster, larger) = match row.name {
        "namespace-controller" => (20, 100),
        "garbage-collector-controller" => (2, 1),
        _ => (1, 1),
    };
    Rate {
        interval: rate.interval / faster,
        burst: rate.burst.saturating_mul(larger),
    }
}

fn identity(row: &Row) -> Identity {
    Identity::system(row.identity)
}

#[cfg(test)]
mod extremes;
#[cfg(test)]
mod failover_tests;
#[cfg(test)]
mod finalize_tests;
#[cfg(test)]
mod tests;
