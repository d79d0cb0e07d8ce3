//! Whole masters on the runner's members, with hollow nodes and the Kubernetes workloads.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use apiserver::testing::ADMIN_TOKEN;
use chaos::checkers::Report;
use chaos::history::{Recorder, write_lines};
use chaos::kubernetes::evidence::{Evidence, Observations, Setup};
use chaos::kubernetes::load::Load;
use chaos::kubernetes::probes::Probes;
use chaos::kubernetes::request::Request;
use chaos::kubernetes::resource::NAMESPACES;
use chaos::kubernetes::servers::Servers;
use chaos::kubernetes::workload::RETRY_TIMEOUT;
use chaos::liveness::{Requirements, Role, Service};
use chaos::report;
use client::Identity;
use client::remote::{Config, Remote, Source};
use deploy::config::StoreConfig;
use futures::future::{OptionFuture, join};
use node::hollow::{self, Agent, Voices};
use raft_store::member::{self, Member};
use seams::Seams;
use seams::sim::SimNet;
use serde_json::json;
use simulation::cluster::{SHUTDOWN_TIMEOUT, host_name};
use simulation::invariants::Invariants;
use simulation::links::{FaultyNet, NODES};
use simulation::plan::Plan;
use simulation::situations::Situations;
use simulation::swarm::{self, Action, Faults, Hosts, Layout, Outcome, Scenario, setting};
use simulation::system::{Drain, Probe, Stage, System};
use simulation::trace::Detail;
use simulation::verdict::violations;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::impacts::Impacts;
use crate::master::{self, Keys};
use crate::{HISTORY, VERDICT, hashing, probe, quota};

const NAMESPACE: &str = "chaos";
const HOLLOW_NODES: u32 = 3;
/// Operations per second of each workload.
const RATE: f64 = 5.0;
/// Masters write about so many times as much as the store's own workloads.
const SCALE: u64 = 16;
/// If this variable is set, the store takes longer than the liveness bound to elect a leader.
pub(crate) const SLOW_ELECTIONS: &str = "SIM_SLOW_ELECTIONS";

struct Masters {
    layout: Layout,
    /// Whether the run has a single fault, which stays on.
    is_lasting: bool,
    keys: Keys,
    recorder: Recorder,
    impacts: RefCell<Impacts>,
    observations: RefCell<Observations>,
}

pub(crate) fn run(scenario: &Scenario, detail: Detail) -> Outcome {
    let layout = &scenario.layout;
    hashing::seeded(layout.seed, || {
        let masters = Masters {
            layout: layout.clone(),
            is_lasting: setting::<String>("SIM_LASTING").is_some(),
            keys: Keys::generate(layout.hosts()),
            recorder: simulation::world::recorder(),
            impacts: RefCell::default(),
            observations: RefCell::default(),
        };
        swarm::run(scenario, &Plan::of(layout), Rc::new(masters), detail)
    })
}

#[async_trait::async_trait(?Send)]
impl System for Masters {
    fn configure(&self, config: &mut member::config::Config) {
        let limits = &mut config.limits;
        limits.checkpoint_log_bytes *= SCALE;
        limits.log_cache_bytes *= SCALE as usize;
        limits.ring_bytes *= SCALE as usize;
        limits.log_segment_bytes = (limits.log_segment_bytes * SCALE).min(256 << 10);
        if let Some(mebibytes) = self.layout.quota {
            limits.quota_bytes = mebibytes << 20;
        }
        let shipped = StoreConfig::default();
        assert_eq!(shipped.shutdown_timeout.0, SHUTDOWN_TIMEOUT);
        config.timings.heartbeat = shipped.heartbeat_interval.0;
        config.timings.election_min = shipped.election_timeout_min();
        config.timings.election_max = shipped.least_election_timeout().0;
        if std::env::var_os(SLOW_ELECTIONS).is_some() {
            config.timings.election_min = Duration::from_secs(6);
            config.timings.election_max = Duration::from_secs(8);
        }
    }

    async fn start(&self, host: usize, member: &Member) -> turmoil::Result<Option<Drain>> {
        // The liveness bound is for fixed voters.
        let is_spare = member.is_learner() && self.layout.bound.is_none();
        match self.is_master(host) {
            true => master::start(host, member, &self.keys, is_spare)
                .await
                .map(Some),
            false => Ok(None),
        }
    }

    fn phase_timeout(&self) -> Duration {
        // Longer than a workload's own deadline, whose error names it.
        Duration::from_secs(330)
    }

    async fn run_clients(&self, stage: &Stage) -> Result<()> {
        tokio::select! {
            biased;
            result = self.run_nodes(stage) => result,
            result = self.run_load(stage) => result,
        }
    }

    async fn probe(&self, host: usize, member: &Member, probe: Probe) -> Result<()> {
        if !self.is_master(host) {
            return Ok(());
        }
        let tasks = member.seams().tasks();
        let _stop = tasks.token().clone().drop_guard();
        let servers = Servers::new(&[self.config([host])], member.seams(), &tasks)?;
        probe::serves(&servers, host, probe).await
    }

    async fn fill_and_empty(&self, host: usize, member: &Member) -> Result<()> {
        let tasks = member.seams().tasks();
        let _stop = tasks.token().clone().drop_guard();
        quota::fill_and_empty(&Servers::new(
            &[self.config([host])],
            member.seams(),
            &tasks,
        )?)
        .await
    }

    fn observe(&self, action: Action, faults: &Faults) {
        let mut impacts = self.impacts.borrow_mut();
        impacts.record(
            action,
            faults,
            &self.layout,
            self.is_lasting,
            &self.recorder,
        );
    }

    fn check(&self, _: &Invariants, _: &Hosts, situations: &mut Situations) -> Vec<String> {
        let evidence = Evidence::new(self.recorder.take().0, self.observations.take());
        let evidence = evidence.expect("a well-formed history");
        let reports = evidence.check();
        if let Some(dir) = setting::<PathBuf>("SIM_OUT") {
            save(&dir, &evidence, &reports).expect("a writable SIM_OUT");
        }
        let mut problems = Vec::new();
        for report in &reports {
            println!("{report}");
            let checker = &report.checker;
            situations.add(&format!("checker {checker}: {:?}", report.verdict), 1);
            problems.extend(violations(report));
        }
        problems.extend(evidence.errors);
        problems
    }
}

impl Masters {
    fn is_master(&self, host: usize) -> bool {
        self.layout.witness != Some(host)
    }

    fn founders(&self) -> impl Iterator<Item = usize> {
        (0..self.layout.voters).filter(|host| self.is_master(*host))
    }

    /// An administrator's way to some of the masters.
    fn config(&self, hosts: impl IntoIterator<Item = usize>) -> Config {
        Config {
            servers: hosts.into_iter().map(master::api_url).collect(),
            ca: Some(Source::Bytes(self.keys.certificate.clone().into())),
            token: Some(Source::Bytes(ADMIN_TOKEN.into())),
            ..Config::default()
        }
    }

    async fn run_nodes(&self, stage: &Stage) -> Result<()> {
        let mut seams = Seams::simulated(self.layout.seed ^ 0x4E0D);
        seams.net = Arc::new(FaultyNet {
            at: NODES,
            links: stage.links.clone(),
            inner: Arc::new(SimNet),
        });
        let tasks = seams.tasks();
        let access = Remote::access("kubelet", &self.config(self.founders()), &seams, &tasks)?;
        let voices = Voices::Impersonating(access.client(&Identity::Component, None));
        let nodes = hollow::Config {
            count: HOLLOW_NODES,
            ..hollow::Config::default()
        };
        Agent::new(nodes, voices, &seams, &tasks).run(&tasks).await;
        bail!("the nodes have stopped")
    }

    async fn run_load(&self, stage: &Stage) -> Result<()> {
        let seams = Seams::simulated(self.layout.seed ^ 0xC11E);
        let tasks = seams.tasks();
        let configs = Vec::from_iter(self.founders().map(|host| self.config([host])));
        let servers = Servers::new(&configs, &seams, &tasks)?;
        for server in 0..servers.count() {
            // The runner has the deadline.
            while !servers.send(server, &Request::raw("/readyz")).await.is_ok() {
                sleep(Duration::from_millis(250)).await;
            }
        }
        let namespace =
            Request::create(NAMESPACES, "", json!({ "metadata": { "name": NAMESPACE } }));
        servers
            .retry(&namespace, RETRY_TIMEOUT)
            .await
            .into_result()?;
        let workloads = self.layout.workloads.as_ref().context("no workloads")?;
        let setup = Setup {
            namespace: NAMESPACE.to_owned(),
            seed: self.layout.seed,
            rate: RATE,
            is_foreign: false,
            workloads: workloads.split(',').map(String::from).collect(),
        };
        let load = Load::prepare(setup.clone(), &servers, None, &self.recorder, &tasks).await?;
        let prepare =
            |bound| Probes::prepare(self.requirements(bound), &setup, &servers, &self.recorder);
        let probes = OptionFuture::from(self.layout.bound.map(prepare))
            .await
            .transpose()?;
        stage.is_loaded.set(true);
        let healed = CancellationToken::new();
        let loaded = load.run(async {
            let survivors = stage.survivors.wait().await;
            // The final reads go to every server, so the newest master stands in for one that was removed.
            let newest = self.config(
                survivors
                    .iter()
                    .copied()
                    .rfind(|host| self.is_master(*host)),
            );
            for (server, host) in self.founders().enumerate() {
                if !survivors.contains(&host) {
                    servers.reconfigure(server, &newest).expect("a master");
                }
            }
            self.recorder.nemesis("end", json!(null));
            healed.cancel();
        });
        let probed = OptionFuture::from(probes.as_ref().map(|probes| probes.run(&healed)));
        tokio::select! {
            biased;
            _ = join(loaded, probed) => {}
            never = self.record_leaders(stage, probes.as_ref()) => match never {},
        }
        self.observations.replace(load.finish().await);
        Ok(())
    }

    fn requirements(&self, bound_seconds: u64) -> Requirements {
        Requirements {
            bound: Duration::from_secs(bound_seconds),
            services: vec![
                Service::Write,
                Service::Read,
                Service::Schedule,
                Service::Reconcile,
            ],
            roles: vec![Role::Store, Role::Controllers, Role::Scheduler],
            servers: self.founders().map(host_name).collect(),
            witnesses: Vec::from_iter(self.layout.witness.map(host_name)),
            nodes: (1..=HOLLOW_NODES).map(|at| format!("node-{at}")).collect(),
            has_lasting_faults: self.is_lasting,
        }
    }

    /// Records the store's leader, for the report and the liveness checker.
    async fn record_leaders(&self, stage: &Stage, probes: Option<&Probes>) -> Infallible {
        loop {
            let leader = stage.hosts.borrow().leader();
            if let Some((probes, host)) = probes.zip(leader)
                && let Some(member) = &stage.hosts.borrow().slots[host].member
            {
                probes
                    .monitor
                    .leader(Role::Store, host_name(host), member.standing().term);
            }
            let leaders = json!({ "store": leader.map(host_name) });
            self.recorder.note("observer", "leaders", leaders);
            sleep(Duration::from_millis(100)).await;
        }
    }
}

fn save(dir: &Path, evidence: &Evidence, reports: &[Report]) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    write_lines(&dir.join(HISTORY), &evidence.records)?;
    std::fs::write(dir.join(VERDICT), serde_json::to_vec(reports)?)?;
    let run = report::Run {
        title: "simulated masters".to_owned(),
        facts: vec![("seed".to_owned(), evidence.setup.seed.to_string())],
        records: &evidence.records,
        reports,
    };
    report::write(dir, &run).map(drop)
}
