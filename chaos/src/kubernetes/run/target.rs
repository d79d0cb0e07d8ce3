//! The cluster of a run, whether our own or an existing one.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use scripted::csi::Storage;
use seams::{Seams, Tasks, lock};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Settings, Subject, deposing_strike, say};
use crate::evidence::Trouble;
use crate::history::Recorder;
use crate::kubernetes::bed::{self, Bed};
use crate::kubernetes::cluster::{Cluster, Need};
use crate::kubernetes::coverage::{LEADERS, OBSERVER, RECOVERY};
use crate::kubernetes::endpoints::Endpoints;
use crate::kubernetes::external::External;
use crate::kubernetes::nemesis::{self, Fault, Order, Strike};
use crate::kubernetes::request::Request;
use crate::kubernetes::resource::NAMESPACES;
use crate::kubernetes::status::{self, Observer};
use crate::kubernetes::workloads;
use crate::liveness::{Monitor, Requirements, Role, Service};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_DEADLINE: Duration = Duration::from_secs(30);
/// The lengths of additional strikes against a store leader that has survived the schedule.
const DEPOSING_SECONDS: [u64; 3] = [4, 10, 30];

pub(super) struct Target {
    pub(super) endpoints: Endpoints,
    /// The namespace of the workloads.
    pub(super) namespace: String,
    kind: Kind,
    recorder: Recorder,
    /// The first two different leaders of the store that were sampled.
    store_leaders: Mutex<Vec<String>>,
}

enum Kind {
    Own(Box<Cluster>),
    Bed(Box<Bed>),
    External(Box<External>),
}

impl Target {
    /// Starts our cluster, or connects to the existing one without changing it.
    pub(super) async fn open(
        settings: &Settings,
        dir: &Path,
        recorder: &Recorder,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<Target> {
        let (kind, endpoints, namespace) = match &settings.subject {
            Subject::Own { plan, .. } => {
                let nodes = plan.hollow_nodes + plan.real_nodes;
                say(format!(
                    "starting {} masters and {nodes} nodes",
                    plan.masters
                ));
                let cluster = Cluster::start((**plan).clone()).await;
                let cluster = cluster.context("cannot start the cluster")?;
                let (kubeconfig, urls) = (cluster.kubeconfig(), cluster.servers());
                let mut endpoints = Endpoints::new(&kubeconfig, None, &urls, seams, tasks)?;
                // These follow a rotation of the certificates, and learn of a restore.
                endpoints.servers = cluster.api()?.clone();
                (Kind::Own(Box::new(cluster)), endpoints, "chaos".to_owned())
            }
            Subject::Bed(plan) => {
                say("installing a cluster on the test bed");
                let bed = Bed::start(plan, dir, recorder, seams, tasks).await;
                let bed = Box::new(bed.context("cannot start the cluster")?);
                let endpoints = bed.endpoints.clone();
                (Kind::Bed(bed), endpoints, bed::NAMESPACE.to_owned())
            }
            Subject::External(plan) => {
                let (external, endpoints) = External::open(plan, dir, recorder, seams, tasks)?;
                let namespace = endpoints.namespace.clone();
                (Kind::External(Box::new(external)), endpoints, namespace)
            }
        };
        Ok(Target {
            endpoints,
            namespace,
            kind,
            recorder: recorder.clone(),
            store_leaders: Mutex::default(),
        })
    }

    /// Creates the namespace of the workloads. Returns a description of the system.
    pub(super) async fn create_namespace(&self) -> Result<String> {
        if let Kind::External(external) = &self.kind {
            return external.create_namespace().await;
        }
        // Pods write their journals to a hostPath.
        let labels = json!({"pod-security.kubernetes.io/enforce": "privileged"});
        let body = json!({"metadata": {"name": self.namespace, "labels": labels}});
        let request = Request::create(NAMESPACES, "", body);
        let reply = self
            .endpoints
            .servers
            .retry(&request, REQUEST_DEADLINE)
            .await;
        if !reply.is(409) {
            reply.into_result().context("cannot create a namespace")?;
        }
        Ok("trireme".to_owned())
    }

    pub(super) fn storage(&self) -> Option<&Storage> {
        match &self.kind {
            Kind::Own(cluster) => cluster.storage(),
            Kind::Bed(_) | Kind::External(_) => None,
        }
    }

    /// What the liveness checker requires of this cluster, if it runs.
    pub(super) fn liveness_requirements(&self, settings: &Settings) -> Option<Requirements> {
        let mut required = Requirements {
            bound: settings.liveness_bound?,
            services: vec![Service::Write, Service::Read],
            ..Requirements::default()
        };
        let Kind::Own(cluster) = &self.kind else {
            let mut workloads = settings
                .workloads
                .iter()
                .filter_map(|name| workloads::named(name));
            if workloads.any(|workload| workload.needs().controllers) {
                required.services.push(Service::Reconcile);
            }
            return Some(required);
        };
        let plan = cluster.plan();
        required.services.push(Service::Reconcile);
        required.roles = vec![Role::Store, Role::Controllers];
        if plan.hollow_nodes > 0 {
            required.services.push(Service::Schedule);
            required.roles.push(Role::Scheduler);
        }
        // Between regions, the Leases follow the store's leader at any later time.
        if plan.needs.contains(&Need::Tun) {
            required.roles = vec![Role::Store];
        }
        Some(Requirements {
            bound: required.bound,
            services: required.services,
            roles: required.roles,
            has_lasting_faults: settings.has_lasting_faults,
            ..cluster.liveness_hosts()
        })
    }

    /// Starts to observe `trireme status`, if the cluster is our own and its masters are of the release under test.
    pub(super) async fn status_observer(&self) -> Option<Observer<'_>> {
        match &self.kind {
            Kind::Own(cluster) if cluster.plan().old_masters == 0 => {
                Some(Observer::start(cluster, &self.recorder).await)
            }
            _ => None,
        }
    }

    /// Injects the run's faults. Returns when the run's time is over and all are healed.
    pub(super) async fn inject(
        &self,
        settings: &Settings,
        on_strike: &dyn Fn(Fault),
    ) -> Result<()> {
        let end = Instant::now() + settings.length;
        if let Kind::External(external) = &self.kind {
            external.inject(end).await?;
        }
        if let Kind::Bed(bed) = &self.kind {
            bed::run(bed).await?;
        }
        if let (
            Kind::Own(cluster),
            Subject::Own {
                plan,
                strikes,
                order,
            },
        ) = (&self.kind, &settings.subject)
        {
            if plan.fails_duties {
                say("making each duty fail");
                status::fail_each_duty(cluster, &self.recorder).await?;
            }
            nemesis::run(cluster, strikes, *order, &self.recorder, on_strike).await?;
            if let Some(model) = deposing_strike(plan, strikes) {
                self.force_leader_change(cluster, model, on_strike).await?;
            }
        }
        sleep_until(end).await;
        Ok(())
    }

    async fn force_leader_change(
        &self,
        cluster: &Cluster,
        model: &Strike,
        on_strike: &dyn Fn(Fault),
    ) -> Result<()> {
        for seconds in DEPOSING_SECONDS {
            if lock(&self.store_leaders).len() > 1 {
                break;
            }
            let strike = Strike {
                fault: model.fault,
                target: nemesis::Target::StoreLeader,
                at: Duration::ZERO,
                lasts: Duration::from_secs(seconds),
                seed: model.seed,
            };
            nemesis::run(
                cluster,
                &[strike],
                Order::Sequential,
                &self.recorder,
                on_strike,
            )
            .await?;
        }
        Ok(())
    }

    /// Records the leaders periodically.
    pub(super) async fn sample_leaders(&self, monitor: Option<&Monitor>) -> Infallible {
        loop {
            let leaders = match &self.kind {
                Kind::Own(cluster) => {
                    let leaders = cluster.leaders().await;
                    if let (Some(monitor), Some(name)) = (monitor, &leaders.store) {
                        monitor.leader(Role::Store, name.clone(), leaders.store_term);
                    }
                    json!(leaders)
                }
                Kind::Bed(_) | Kind::External(_) => self.endpoints.lease_holders().await,
            };
            if let Some(store) = leaders["store"].as_str() {
                let mut seen = lock(&self.store_leaders);
                if seen.len() < 2 && !seen.iter().any(|one| one == store) {
                    seen.push(store.to_owned());
                }
            }
            if leaders.is_object() {
                self.recorder.note(OBSERVER, LEADERS, leaders);
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Waits until each server accepts a write, and records the outcome.
    pub(super) async fn observe_recovery(&self) {
        let observe = |(server, url)| async move {
            let servers = &self.endpoints.servers;
            let written = servers.wait_writable(server, &self.namespace).await;
            let error = written.err().map(|error| format!("{error:#}"));
            let value = json!({"server": url, "error": error});
            self.recorder.note(OBSERVER, RECOVERY, value);
        };
        join_all(self.endpoints.urls.iter().enumerate().map(observe)).await;
    }

    /// Removes our cluster, or heals the existing one and removes our namespace.
    pub(super) async fn close(self) -> Vec<Trouble> {
        match self.kind {
            Kind::Own(cluster) => cluster.troubles(),
            Kind::Bed(bed) => bed.close().await,
            Kind::External(external) => {
                let trouble = |error: anyhow::Error| {
                    let message = format!("{error:#}");
                    say(&message);
                    Trouble::of_tool(message)
                };
                let errors = [external.heal().await, external.remove_namespace().await];
                let errors = errors.into_iter().filter_map(Result::err);
                errors.map(trouble).collect()
            }
        }
    }
}
