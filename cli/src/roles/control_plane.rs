//! The controllers and the scheduler, which run in one of many processes at a time: each process is a
//! candidate, within a master (`trireme server`) or by itself (`trireme controller-manager`).
//!
//! Whoever leads writes under the fence of its term, so that a leader that was deposed changes nothing
//! more. When the process is told to stop, Leases are given up before anything else ends.

mod cold_start;
mod extenders;
mod fencing;
pub(super) mod machine_provider;
mod node_pools;
pub(super) mod pools;
pub(crate) mod settings;
mod term;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use apiserver::in_process::InProcess;
use apiserver::instance::Api;
use apiserver_protocol::user::User;
use client::election::{self, Dead, Replaceable};
use client::transport::transport;
use client::{Access, Elector, Identity, Leadership};
use controllers::certificates::Authority;
use controllers::cloud;
use controllers::manager::{CONTROLLERS, Manager};
use controllers::manifests::{BuiltInIngress, LocalCopy, Manifests, Master};
use controllers::{Row, Settings};
use deploy::config::values::Span;
use deploy::config::{
    self, CloudConfig, ControllerManagerConfig, ElectionConfig, SchedulerConfig, ServerConfig,
};
use raft_store::member::Member;
use scheduler::metrics::Metrics;
use scheduler::run::Scheduler;
use seams::{Duty, Seams, Tasks};
use services::failover::{exited, locality};
use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::base::run;
use crate::base::telemetry;
use crate::cli::RoleArguments;
use crate::roles::inspections;
use crate::roles::process::{self, Process, https};

/// Components: their Leases, and whose changes objects say theirs are.
const CONTROLLER_MANAGER: &str = "kube-controller-manager";
const CLOUD_CONTROLLER_MANAGER: &str = "cloud-controller-manager";
const SCHEDULER: &str = "kube-scheduler";
const MANIFESTS: &str = "trireme-manifests";

/// Upstream's HTTPS ports.
const CONTROLLER_MANAGER_PORT: u16 = 10257;
const SCHEDULER_PORT: u16 = 10259;

/// Between two looks whether the API server is ready.
const BOOTSTRAP_LOOK: Duration = Duration::from_millis(100);

/// `trireme controller-manager`.
pub(crate) fn run_controllers(arguments: RoleArguments<ControllerManagerConfig>) -> Result<()> {
    let sources = arguments.sources(run::environment());
    let config: ControllerManagerConfig = config::load(&sources)?;
    settings::check(CONTROLLERS, &config.controllers.controllers)?;
    let services = settings::blocks("service-cluster-ip-range", &config.service_cluster_ip_range)?;
    process::run_async(
        &config.process,
        CONTROLLER_MANAGER,
        async |process: &Process| {
            telemetry::notices(config.options.notices());
            telemetry::notices(config::notices::<ControllerManagerConfig>(&sources));
            if !config.use_service_account_credentials {
                tracing::warn!(
                    "use-service-account-credentials=false has no effect: each controller has its own"
                );
            }
            let mut settings = settings::controllers(&config.controllers, None, &process.seams)?;
            settings::check_pod_encryption(&settings)?;
            settings.node_ipam.services = services;
            https::serve(&config.options, CONTROLLER_MANAGER_PORT, process).await?;
            Candidate::of(process, &config.election).control(
                CONTROLLERS,
                CONTROLLER_MANAGER,
                settings,
            );
            Ok(())
        },
    )
}

/// `trireme cloud-controller-manager`.
pub(crate) fn run_cloud(arguments: RoleArguments<CloudConfig>) -> Result<()> {
    let config: CloudConfig = config::load(&arguments.sources(run::environment()))?;
    settings::check(cloud::CONTROLLERS, &config.controllers)?;
    let settings = settings::cloud(&config)?;
    process::run(&config.process, CLOUD_CONTROLLER_MANAGER, |process| {
        let candidate = Candidate::of(process, &config.election);
        candidate.control(cloud::CONTROLLERS, CLOUD_CONTROLLER_MANAGER, settings);
        Ok(())
    })
}

/// `trireme scheduler`.
pub(crate) fn run_scheduler(arguments: RoleArguments<SchedulerConfig>) -> Result<()> {
    let sources = arguments.sources(run::environment());
    let config: SchedulerConfig = config::load(&sources)?;
    process::run_async(&config.process, SCHEDULER, async |process: &Process| {
        telemetry::notices(config.options.notices());
        telemetry::notices(config::notices::<SchedulerConfig>(&sources));
        let scheduling = settings::scheduler(config.scheduler_config.as_deref(), &process.seams)?;
        https::serve(&config.options, SCHEDULER_PORT, process).await?;
        let candidate = Candidate::of(process, &config.election);
        let informers = candidate.schedule(scheduling)?;
        // Only `/readyz` waits: the service manager must not time out while the API is away.
        crate::base::notify::ready();
        process
            .tasks
            .token()
            .run_until_cancelled(informers.synced())
            .await;
        Ok(())
    })
}

/// Loads all that [`ControlPlane::start`] loads, also for components that only other masters run, and the authority
/// that signs the certificates of nodes.
pub(super) fn validate(config: &ServerConfig, seams: &Seams) -> Result<()> {
    let wanted = &config.control_plane.controllers;
    settings::check(CONTROLLERS, &wanted.controllers)?;
    settings::master_controllers(config, seams)?;
    pools::settings(config)?;
    machine_provider::load(config, seams)?;
    if let (Some(cert), Some(key)) = (
        &wanted.cluster_signing_cert_file,
        &wanted.cluster_signing_key_file,
    ) {
        Authority::from_pem(&settings::read(cert, seams)?, &settings::read(key, seams)?)
            .with_context(|| {
                format!("cannot sign with {} and {}", cert.display(), key.display())
            })?;
    }
    let scheduling = settings::scheduler(config.control_plane.scheduler_config.as_deref(), seams)?;
    extenders::reach(&scheduling.extenders, seams).map(drop)
}

/// The controllers and the scheduler of a master.
pub(crate) struct ControlPlane {
    tasks: Tasks,
}

impl ControlPlane {
    /// Runs what the settings want, over the API server of the same process. Only the electors run on the caller's
    /// runtime; informers and leaders run on `runtime`.
    pub(crate) fn start(
        config: &ServerConfig,
        api: &Arc<Api>,
        member: &Member,
        runtime: &Handle,
        seams: &Seams,
        tasks: &Tasks,
    ) -> Result<ControlPlane> {
        let tasks = tasks.child();
        let control_plane = &config.control_plane;
        settings::check(CONTROLLERS, &control_plane.controllers.controllers)?;
        let replaceable = locality::replaceable(member, &tasks);
        let exited = exited::watch(member, &tasks);
        if !control_plane.election.leader_elect {
            tracing::warn!(
                "leader-elect=false has no effect on a master, since others can join at any time"
            );
        }
        let candidate = |component| Candidate {
            process: member.name().to_string(),
            access: in_process(component, api),
            election: ElectionConfig {
                leader_elect: true,
                ..control_plane.election.clone()
            },
            dead: Some(member.silent_watch()),
            exited: Some(exited.clone()),
            // Each master has its own directory of manifests, so that Lease moves only when it must.
            replaceable: (component != MANIFESTS).then(|| replaceable.clone()),
            api: Some(api.clone()),
            runtime: runtime.clone(),
            seams: seams.clone(),
            tasks: tasks.clone(),
        };
        if control_plane.enable_controllers {
            let mut settings = settings::master_controllers(config, seams)?;
            let mut rows = CONTROLLERS.to_vec();
            if let Some(provider) = machine_provider::config(config, member, seams)? {
                let status = machines::register(provider, &mut rows, &mut settings);
                let name = member.name().to_owned();
                inspections::add_reporter(api, "the machine provider", move || {
                    status.findings(&name)
                });
            }
            candidate(CONTROLLER_MANAGER).control(&rows, CONTROLLER_MANAGER, settings);
            // Under the Lease of a standalone one, so that the two never hand out addresses at once.
            if let Some(settings) = pools::settings(config)? {
                let lease = CLOUD_CONTROLLER_MANAGER;
                candidate(lease).control(cloud::CONTROLLERS, lease, settings);
            }
        }
        if control_plane.enable_scheduler {
            let file = control_plane.scheduler_config.as_deref();
            candidate(SCHEDULER).schedule(settings::scheduler(file, seams)?)?;
        }
        if let Some(dir) = &control_plane.manifests_dir {
            candidate(MANIFESTS).keep_applied(dir, member);
        }
        if let Some(ingress) = settings::ingress(config) {
            candidate(MANIFESTS).manage_ingress(ingress);
        }
        Ok(ControlPlane { tasks })
    }

    /// Gives up what it leads, and ends.
    pub(crate) async fn shutdown(&self) {
        self.tasks.shutdown().await;
    }
}

/// One who would lead.
struct Candidate {
    /// The name of the process, which no other candidate has.
    process: String,
    access: Access,
    election: ElectionConfig,
    dead: Option<Dead>,
    exited: Option<Dead>,
    replaceable: Option<Replaceable>,
    /// The API server of the same process.
    api: Option<Arc<Api>>,
    /// Where informers and the leader's work run.
    runtime: Handle,
    seams: Seams,
    tasks: Tasks,
}

impl Candidate {
    /// A process of its own.
    fn of(process: &Process, election: &ElectionConfig) -> Candidate {
        Candidate {
            process: process.name.clone(),
            access: process.access.clone(),
            election: election.clone(),
            dead: None,
            exited: None,
            replaceable: None,
            api: None,
            runtime: Handle::current(),
            seams: process.seams.clone(),
            tasks: process.tasks.clone(),
        }
    }

    fn elector(&self, lease: election::Config) -> Elector {
        let own = self.access.client(&Identity::Component, None);
        let config = election::Config {
            lease_duration: self.election.leader_elect_lease_duration.0,
            renew_deadline: self.election.leader_elect_renew_deadline.0,
            retry_period: self.election.leader_elect_retry_period.0,
            ..lease
        };
        Elector::new(config, &own, self.dead.clone(), &self.seams, &self.tasks)
            .with_exited(self.exited.clone())
            .replacing(self.replaceable.clone())
    }

    /// The access for a component's informers and workers. Its elector must not wait, and has the plain one.
    fn access_under(&self, lease: &election::Config) -> Access {
        match &self.api {
            Some(api) => cold_start::deferred(&self.access, api, lease, &self.tasks),
            None => self.access.clone(),
        }
    }

    /// Runs controllers whenever this candidate leads. Their informers are warm before.
    fn control(&self, rows: &[Row], lease: &str, settings: Settings) {
        let lease = election::Config::new(lease, &self.process);
        let access = self.access_under(&lease);
        let seams = &self.seams;
        let entered = self.runtime.enter();
        let manager = Arc::new(Manager::new(rows, access, settings, seams, &self.tasks));
        manager.warm();
        drop(entered);
        if !self.election.leader_elect {
            let duty = Duty::new("controllers", "run the controllers");
            self.tasks.supervise(duty, move |tasks, evidence| {
                let manager = manager.clone();
                evidence.each_poll(async move { manager.run(None, &tasks).await })
            });
            return;
        }
        let elector = self.elector(lease);
        self.compete("controllers", elector, move |term| {
            let manager = manager.clone();
            async move { manager.lead(term).await }
        });
    }

    /// Does its work whenever it is elected. Before its API server has given the components their roles,
    /// nobody could do anything.
    fn compete<F>(
        &self,
        name: &'static str,
        elector: Elector,
        mut lead: impl FnMut(Leadership) -> F + Clone + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let runtime = self.runtime.clone();
        let lead =
            move |term: Leadership| term::run_on(runtime.clone(), term.tasks.clone(), lead(term));
        let (elector, api) = (Arc::new(elector), self.api.clone());
        let duty = Duty::new(name, "compete for a leader lease")
            .of(name)
            .quiet();
        self.tasks.supervise(duty, move |tasks, evidence| {
            let (elector, api, lead) = (elector.clone(), api.clone(), lead.clone());
            async move {
                tokio::select! {
                    () = bootstrapped(api) => elector.run(&tasks, &evidence, lead).await,
                    () = tasks.cancelled() => {}
                }
            }
        });
    }

    /// Records this master's directory of manifests, and keeps it applied whenever this candidate leads.
    fn keep_applied(&self, dir: &Path, member: &Member) {
        let store = member.clone();
        let members = move || -> Vec<String> {
            store
                .topology()
                .members
                .into_iter()
                .map(|one| one.id)
                .collect()
        };
        let master = Master {
            name: member.name().to_string(),
            member: format!("{:016x}", member.id()),
            cluster: member.cluster_id(),
            members: Arc::new(members),
        };
        let copy = LocalCopy::new(dir.to_path_buf(), master);
        let client = self.access.client(&Identity::Component, None);
        let parts = (copy.clone(), client, self.seams.clone(), self.api.clone());
        let entered = self.runtime.enter();
        let duty = Duty::new("manifests-reader", "record this master's manifests");
        self.tasks.keep(duty, move |tasks, evidence| {
            let (copy, client, seams, api) = parts.clone();
            async move {
                bootstrapped(api).await;
                copy.follow(&client, &seams, &tasks, &evidence).await;
            }
        });
        drop(entered);
        let elector = self.elector(election::Config::new(MANIFESTS, &self.process));
        let (access, seams) = (self.access.clone(), self.seams.clone());
        self.compete("manifests", elector, move |term: Leadership| {
            let manifests = Manifests {
                copy: copy.clone(),
                client: access.client(&Identity::Component, Some(&term.fence)),
                seams: seams.clone(),
            };
            async move { manifests.run(&term.tasks).await }
        });
    }

    /// Applies or deletes the built-in ingress controller whenever this candidate leads.
    fn manage_ingress(&self, ingress: BuiltInIngress) {
        let elector = self.elector(election::Config::new(
            BuiltInIngress::COMPONENT,
            &self.process,
        ));
        let (access, seams) = (self.access.clone(), self.seams.clone());
        self.compete("ingress", elector, move |term: Leadership| {
            let client = access.client(&Identity::Component, Some(&term.fence));
            let (ingress, seams) = (ingress.clone(), seams.clone());
            async move { ingress.run(&client, &seams, &term.tasks).await }
        });
    }

    /// Schedules whenever this candidate leads.
    fn schedule(mut self, config: scheduler::config::Config) -> Result<client::Informers> {
        if let Some(times) = config.election {
            self.election = ElectionConfig {
                leader_elect_lease_duration: Span(times.lease_duration),
                leader_elect_renew_deadline: Span(times.renew_deadline),
                leader_elect_retry_period: Span(times.retry_period),
                ..self.election
            };
        }
        let (namespace, name) = config.lease.clone();
        let lease = election::Config {
            namespace,
            ..election::Config::new(&name, &self.process)
        };
        let is_alone = !config.leader_elect || !self.election.leader_elect;
        let extenders = extenders::reach(&config.extenders, &self.seams)?;
        let access = match is_alone {
            true => self.access.clone(),
            false => self.access_under(&lease),
        };
        let seams = &self.seams;
        let metrics = Metrics::default();
        metrics.publish();
        let entered = self.runtime.enter();
        let scheduler = Scheduler::new(access, config, &self.process, metrics, seams, &self.tasks);
        let scheduler = Arc::new(scheduler.extended(extenders));
        drop(entered);
        let informers = scheduler.informers().clone();
        if is_alone {
            let duty = Duty::new("scheduler", "run the scheduler");
            self.tasks.supervise(duty, move |tasks, evidence| {
                let scheduler = scheduler.clone();
                evidence.each_poll(async move { scheduler.run(None, &tasks).await })
            });
            return Ok(informers);
        }
        self.compete("scheduler", self.elector(lease), move |term| {
            let scheduler = scheduler.clone();
            async move { scheduler.lead(term).await }
        });
        Ok(informers)
    }
}

/// Waits until the API server of the same process has what every cluster has, or serves without it.
async fn bootstrapped(api: Option<Arc<Api>>) {
    let Some(api) = api else { return };
    while !apiserver::health::has_started(&api) {
        sleep(BOOTSTRAP_LOOK).await;
    }
}

/// Access to the API server of the same process, as a component of the cluster.
fn in_process(component: &'static str, api: &Arc<Api>) -> Access {
    let api = api.clone();
    Access::new(component, move |identity| {
        let user = match identity.user() {
            // No role is bound to it, so a token of this service account has none of its rights.
            Some((name, _)) if *identity == Identity::system(machines::IDENTITY) => {
                User::new(&name, &["system:masters"])
            }
            Some((name, groups)) => User {
                name,
                groups,
                ..User::default()
            },
            // Whoever may write files on a master is an administrator.
            None if component == MANIFESTS => User::new(MANIFESTS, &["system:masters"]),
            // Upstream has no role for it. It only reads and holds the Lease; its controller has a service account.
            None if component == CLOUD_CONTROLLER_MANAGER => {
                User::new(&format!("system:{component}"), &["system:masters"])
            }
            None => User::new(&format!("system:{component}"), &[]),
        };
        client::metrics::measured("in-process", transport(InProcess::new(api.clone(), user)))
    })
}
