//! Carries out one scenario under the clients' workload, Raft's invariants and the history checkers.
//!
//! This file advances time and plays the service manager. `actions` injects the faults, and `checks` judges liveness.

mod actions;
mod checks;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chaos::workloads::Workload;
use raft_store::engine::MemoryEngine;
use raft_store::member::{FailureKind, Member};
use seams::lock;
use serde::{Deserialize, Serialize};
use turmoil::Sim;

use super::damage::Drive;
use super::health::{Faults, Hosts};
use super::rotting_engine::RottingEngine;
use super::scenario::{Layout, Scenario};
use crate::cluster::{self, Begin, Command, Setup, Shared, host_name};
use crate::invariants::Invariants;
use crate::links::Links;
use crate::plan::Plan;
use crate::situations::Situations;
use crate::trace::{self, Collector, Detail};
use crate::world::{self, Clients};
use crate::{clocks, verdict};

/// Also the latency of the network. A step costs the same however long it is.
const TICK: Duration = Duration::from_millis(5);
const SYNC_TIME: Duration = Duration::from_millis(3);
const RESTART_INTERVAL_MILLIS: u128 = 500;

#[derive(Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Each starts with its kind and a colon.
    pub problems: Vec<String>,
    pub situations: Situations,
    pub simulated: Duration,
}

/// The first problem ends a run.
type Checked<T = ()> = Result<T, String>;
/// The engines that were opened, by host and directory.
type Engines = Arc<Mutex<BTreeMap<(usize, PathBuf), Weak<RottingEngine>>>>;

struct Runner {
    sim: Sim<'static>,
    hosts: Shared,
    drives: Vec<Drive>,
    engines: Engines,
    links: Links,
    faults: Faults,
    /// Hosts whose removal was requested.
    leaving: Hosts,
    /// Whether the lease of `checks` exists, once it was granted.
    has_lease: Rc<Cell<Option<bool>>>,
    invariants: Invariants,
    situations: Situations,
}

pub fn run(scenario: &Scenario, detail: Detail) -> Outcome {
    let layout = &scenario.layout;
    world::reset(layout.seed);
    let _collector = tracing::subscriber::set_default(Collector(detail));
    clocks::set(world::EPOCH);
    let mut plan = Plan::new(layout.seed, layout.voters);
    plan.witness = layout.witness;
    plan.clients = 3;
    plan.pause *= 8;
    let mut runner = Runner::new(layout, &plan);
    let clients = Clients::start(&mut runner.sim, &plan);
    let played = runner.play(scenario, &clients, plan.workload == Workload::Watch);

    // The checkers' budgets are real time.
    clocks::set(None);
    let mut situations = std::mem::take(&mut runner.situations);
    let mut problems = Vec::from_iter(played.err());
    problems.append(&mut clients.trouble.borrow_mut());
    if problems.is_empty() {
        let places: Vec<u32> = runner.present().iter().map(|host| *host as u32).collect();
        let log = runner.invariants.log();
        problems = verdict::check(&plan, &clients.recorder, &log, &places, &mut situations).1;
    }
    situations.said(&trace::take_said());
    situations.seen(&runner.invariants);
    let simulated = runner.sim.elapsed();
    // Members cannot be dropped outside their hosts, and the process ends anyway.
    std::mem::forget(runner);
    Outcome {
        problems,
        situations,
        simulated,
    }
}

impl Runner {
    fn new(layout: &Layout, plan: &Plan) -> Runner {
        let mut builder = world::builder(layout.seed);
        builder.tick_duration(TICK).max_message_latency(TICK);
        let drives = (0..layout.hosts()).map(|host| Drive::new(layout.seed + host as u64));
        let mut runner = Runner {
            sim: builder.build(),
            hosts: cluster::hosts(layout.voters, layout.hosts()),
            drives: drives.collect(),
            engines: Engines::default(),
            links: Links::default(),
            faults: Faults::default(),
            leaving: Hosts::new(),
            has_lease: Rc::default(),
            invariants: Invariants::default(),
            situations: Situations::default(),
        };
        let setup = Rc::new(runner.setup(layout, plan));
        cluster::register(&mut runner.sim, &runner.hosts, &setup);
        runner
    }

    fn setup(&self, layout: &Layout, plan: &Plan) -> Setup {
        let base = plan.setup();
        let disks: Vec<_> = self.drives.iter().map(|drive| drive.disk.clone()).collect();
        let engines = self.engines.clone();
        let old = layout.old;
        Setup {
            hosts: layout.hosts(),
            links: Some(self.links.clone()),
            disks: disks.clone(),
            configure: Box::new(move |host, config, options| {
                (base.configure)(host, config, options);
                config.hash_check_interval = checks::SCRUB_INTERVAL;
                config.mutants.ignores_self_tests = old == Some(host);
                options.serve_as_learner = true;
                options.record.files = vec!["/member".into()];
                let disk = Arc::new(disks[host].clone());
                let engines = engines.clone();
                options.engine = Some(Arc::new(move |dir| {
                    let engine = Arc::new(RottingEngine(Arc::new(MemoryEngine::open(
                        disk.clone(),
                        dir,
                    )?)));
                    lock(&engines).insert((host, dir.to_owned()), Arc::downgrade(&engine));
                    Ok(engine)
                }));
            }),
            ..base
        }
    }

    fn play(&mut self, scenario: &Scenario, clients: &Clients, is_watch_workload: bool) -> Checked {
        self.heal()?;
        self.grant_lease();
        for (delay, action) in &scenario.steps {
            self.idle(Duration::from_millis(*delay))?;
            tracing::info!(target: "raft_store::nemesis", at = ?self.sim.elapsed(), %action);
            if self.act(*action)? {
                self.situations.add(&format!("action {}", action.kind()), 1);
            }
        }
        self.heal()?;
        // One watch of that workload starts at that revision.
        self.wait(world::FINISH_WITHIN, |runner| {
            !is_watch_workload || runner.invariants.revision > 30
        })?;
        clients.finish(self.present().into_iter().collect());
        match self.wait(world::FINISH_WITHIN, |_| clients.done.get())? {
            true => Ok(()),
            false => Err("liveness at the end: the clients did not finish".to_owned()),
        }
    }

    fn idle(&mut self, span: Duration) -> Checked {
        self.wait(span, |_| false).map(drop)
    }

    /// Returns whether the state was reached within the limit.
    fn wait(
        &mut self,
        limit: Duration,
        mut is_reached: impl FnMut(&Self) -> bool,
    ) -> Checked<bool> {
        let end = self.sim.elapsed() + limit;
        while self.sim.elapsed() < end {
            self.step()?;
            if is_reached(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn step(&mut self) -> Checked {
        let since = self.sim.elapsed();
        clocks::set(world::EPOCH + since);
        self.sim
            .step()
            .map_err(|error| format!("harness: {error}"))?;
        if let Some(panic) = trace::take_panics().first() {
            return Err(format!("panic: {panic}"));
        }
        self.invariants.votes(&trace::take_votes());
        self.invariants.observe(&self.hosts.borrow(), since);
        if let Some(problem) = self.invariants.problems.first() {
            return Err(problem.clone());
        }
        if since.as_millis().is_multiple_of(RESTART_INTERVAL_MILLIS) {
            (&self.present() - &self.faults.down)
                .into_iter()
                .try_for_each(|host| self.supervise(host))?;
        }
        self.keep_lease()
    }

    /// Restarts a member that has stopped, as its systemd unit does, unless it had no reason to stop.
    fn supervise(&mut self, host: usize) -> Checked {
        let stopped = match self.member(host) {
            Some(member) => member
                .failure()
                .map(|why| (member.failure_kind(), why.to_owned())),
            None => self.hosts.borrow().slots[host].refused.clone(),
        };
        let is_joining = self.hosts.borrow().slots[host].last_id.is_none();
        match stopped {
            None => {}
            Some((FailureKind::Removed, _)) if self.leaving.contains(&host) => {
                self.kill(host);
                self.hosts.borrow_mut().slots[host].begin = Begin::Absent;
            }
            Some((FailureKind::Passing, why))
                if is_joining || self.invariants.excused.contains(&host) =>
            {
                tracing::info!(target: "raft_store::nemesis", host, why, "restart");
                self.start(host);
            }
            Some((_, why)) => return Err(format!("stopped: m{host}: {why}")),
        }
        Ok(())
    }

    fn kill(&mut self, host: usize) {
        self.hosts.borrow_mut().forget(host);
        self.invariants.ended(host);
        self.sim.crash(host_name(host));
        self.drives[host].disk.kill();
    }

    fn start(&mut self, host: usize) {
        self.kill(host);
        self.faults.down.remove(&host);
        self.sim.bounce(host_name(host));
    }

    /// The hosts that have a member, whether it runs or not.
    fn present(&self) -> Hosts {
        let slots = &self.hosts.borrow().slots;
        (0..slots.len())
            .filter(|host| slots[*host].begin != Begin::Absent)
            .collect()
    }

    fn member(&self, host: usize) -> Option<Member> {
        self.hosts.borrow().slots[host].member.clone()
    }

    /// Runs work on a host, if its member runs, and ignores the result.
    fn spawn<T>(&self, host: usize, work: impl AsyncFnOnce(Member) -> T + 'static) {
        let run = Command::Run(Box::new(|member| {
            Box::pin(async { drop(work(member).await) })
        }));
        self.hosts.borrow().tell(host, run);
    }
}
