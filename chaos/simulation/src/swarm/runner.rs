//! Carries out one scenario under the clients' workload, Raft's invariants and the history checkers.
//!
//! This file advances time and plays the service manager. `actions` injects the faults, `replacement` replaces
//! members, `takeover` operates two sites, and `checks` judges liveness. `histories` runs the scenarios with backups,
//! in which an operator gives `commands`.

mod actions;
mod checks;
mod commands;
mod histories;
mod replacement;
mod takeover;

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use chaos::dice::Dice;
use chaos::workloads::Workload;
use raft_store::member::{FailureKind, Member};
use seams::lock;
use serde::{Deserialize, Serialize};
use turmoil::Sim;

use self::histories::Histories;
use super::archiving::Archiving;
use super::damage::{Drive, RECORD};
use super::health::{Faults, Hosts};
use super::rotting_engine::RottingEngine;
use super::scenario::{Action, Backups, Layout, Scenario};
use crate::cluster::{self, Begin, Command, Setup, Shared, host_name};
use crate::invariants::Invariants;
use crate::links::Links;
use crate::plan::Plan;
use crate::situations::{Situations, WITNESS_ALONE, WITNESS_LED};
use crate::system::{Stage, System};
use crate::trace::{self, Collector, Detail};
use crate::wan::Shaper;
use crate::{clocks, world};

const CLIENTS: &str = "clients";
/// Unless a scenario names a network, its step and its latency. A step costs the same however long it is.
const TICK: Duration = Duration::from_millis(5);
const RESTART_INTERVAL_MILLIS: u128 = 500;
/// As ext4's.
const JOURNAL_INTERVAL_MILLIS: u128 = 5000;

#[derive(Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Each starts with its kind and a colon.
    pub problems: Vec<String>,
    pub situations: Situations,
    pub simulated: Duration,
    /// Only with [`Detail::Full`].
    pub trace: Vec<String>,
}

/// The first problem ends a run.
type Checked<T = ()> = Result<T, String>;
/// The engines that were opened, by host and directory.
type Engines = Arc<Mutex<BTreeMap<(usize, PathBuf), Weak<RottingEngine>>>>;

struct Runner {
    sim: Sim<'static>,
    layout: Layout,
    system: Rc<dyn System>,
    latency_max: Duration,
    shaper: Option<Shaper>,
    dice: Dice,
    hosts: Shared,
    drives: Vec<Drive>,
    engines: Engines,
    links: Links,
    faults: Faults,
    /// Hosts whose removal was requested.
    leaving: Hosts,
    /// Whether any disk has had a fault that may need a repair.
    has_had_damage: bool,
    loss: Option<replacement::Loss>,
    sites: takeover::Sites,
    histories: Option<Histories>,
    /// Whether the lease of `checks` exists, once it was granted.
    has_lease: Rc<Cell<Option<bool>>>,
    invariants: Invariants,
    situations: Situations,
}

pub fn run(scenario: &Scenario, plan: &Plan, system: Rc<dyn System>, detail: Detail) -> Outcome {
    run_with(scenario, plan, system, None, detail)
}

/// Runs a scenario with `backups`. Its clusters share no log, so neither Raft's invariants nor the history checkers apply.
pub fn run_histories(
    scenario: &Scenario,
    plan: &Plan,
    backups: Backups,
    detail: Detail,
) -> Outcome {
    let members = Rc::new(Archiving::new(backups, scenario.layout.hosts()));
    run_with(
        scenario,
        plan,
        members.clone(),
        Some(Histories::new(members)),
        detail,
    )
}

fn run_with(
    scenario: &Scenario,
    plan: &Plan,
    system: Rc<dyn System>,
    histories: Option<Histories>,
    detail: Detail,
) -> Outcome {
    if detail == Detail::Shown {
        println!("{scenario}");
    }
    world::reset(plan.seed);
    let _collector = tracing::subscriber::set_default(Collector(detail));
    clocks::set(world::EPOCH);
    let mut runner = Runner::new(&scenario.layout, plan, system.clone(), histories);
    let played = match runner.histories {
        Some(_) => runner.play_histories(scenario),
        None => runner.play(scenario, plan.workload == Workload::Watch),
    };
    let trace = trace::take_lines();
    // What lives in a host must end inside of it.
    (0..scenario.layout.hosts()).for_each(|host| runner.kill(host));
    runner.sim.crash(CLIENTS);

    // The checkers' budgets are real time.
    clocks::set(None);
    let mut situations = std::mem::take(&mut runner.situations);
    let mut problems = match played {
        // Two histories are not linearizable.
        Ok(()) if runner.sites.split.is_some() => Vec::new(),
        Ok(()) => system.check(&runner.invariants, &runner.present(), &mut situations),
        Err(problem) => vec![problem],
    };
    let said = trace::take_said();
    // The repair of missing files leaves no copy for a heal to find.
    let has_repaired = said.keys().any(|text| text.starts_with("repairing the"));
    if has_repaired && !runner.has_had_damage && runner.histories.is_none() {
        problems.push(
            "containment: a member needed a repair, although all disks were sound".to_owned(),
        );
    }
    situations.said(&said);
    situations.seen(&runner.invariants);
    Outcome {
        problems,
        situations,
        simulated: runner.sim.elapsed(),
        trace,
    }
}

impl Runner {
    fn new(
        layout: &Layout,
        plan: &Plan,
        system: Rc<dyn System>,
        histories: Option<Histories>,
    ) -> Runner {
        let mut builder = world::builder(layout.seed);
        if layout.network.is_none() {
            builder.tick_duration(TICK);
        }
        let latency_max = layout.network.map_or(TICK, |_| plan.latency_max);
        let drives = (0..layout.hosts()).map(|host| Drive::new(layout.seed + host as u64));
        let mut runner = Runner {
            sim: builder.max_message_latency(latency_max).build(),
            layout: layout.clone(),
            system,
            latency_max,
            shaper: None,
            dice: Dice::new(layout.seed),
            hosts: cluster::hosts(layout.voters, layout.hosts()),
            drives: drives.collect(),
            engines: Engines::default(),
            links: Links::default(),
            faults: Faults::default(),
            leaving: Hosts::new(),
            has_had_damage: false,
            loss: None,
            sites: takeover::Sites::default(),
            histories,
            has_lease: Rc::default(),
            invariants: Invariants::default(),
            situations: Situations::default(),
        };
        if let Some(histories) = &runner.histories {
            runner.sites.target = histories.members.targets[0].clone();
        }
        let setup = Rc::new(runner.setup(layout, plan));
        cluster::register(&mut runner.sim, &runner.hosts, &setup);
        let shape = |wan| Shaper::new(&runner.sim, wan, &plan.regions(), plan.seed);
        runner.shaper = plan.wan.as_ref().map(shape);
        runner
    }

    fn setup(&self, layout: &Layout, plan: &Plan) -> Setup {
        let base = plan.setup();
        let disks: Vec<_> = self.drives.iter().map(|drive| drive.disk.clone()).collect();
        let engines = self.engines.clone();
        let target = self.sites.target.clone();
        let mode = layout.takeover.unwrap_or_default();
        let has_shared_target = layout.backups == Some(Backups::Shared);
        let compacts = layout.seed.is_multiple_of(2);
        let system = self.system.clone();
        Setup {
            system: Some(system.clone()),
            links: Some(self.links.clone()),
            disks: disks.clone(),
            configure: Box::new(move |host, config| {
                (base.configure)(host, config);
                config.hash_check_interval = checks::SCRUB_INTERVAL;
                system.configure(config);
                config.serve_as_learner = true;
                target.configure(host, mode, config);
                if has_shared_target {
                    target.record_epochs(host, config);
                }
                config.record.files = vec![RECORD.into()];
                let disk = disks[host].clone();
                let engines = engines.clone();
                config.engine = Some(Arc::new(move |dir| {
                    let engine = Arc::new(RottingEngine::open(&disk, dir, compacts)?);
                    lock(&engines).insert((host, dir.to_owned()), Arc::downgrade(&engine));
                    Ok(engine)
                }));
            }),
            ..base
        }
    }

    /// Also returns the place of the clients' result.
    fn start_clients(&mut self) -> (Rc<Stage>, Rc<OnceCell<Checked>>) {
        let stage = Rc::new(Stage {
            hosts: self.hosts.clone(),
            links: self.links.clone(),
            is_loaded: Cell::new(false),
            survivors: Default::default(),
        });
        let result = Rc::new(OnceCell::new());
        let shared = (self.system.clone(), stage.clone(), result.clone());
        // A host rather than a client of the simulation, because that can be ended from outside.
        self.sim.host(CLIENTS, move || {
            let (system, stage, result) = shared.clone();
            async move {
                let ended = system.run_clients(&stage).await;
                result.get_or_init(|| ended.map_err(|error| format!("clients: {error:#}")));
                Ok(())
            }
        });
        (stage, result)
    }

    fn play(&mut self, scenario: &Scenario, is_watch_workload: bool) -> Checked {
        let timeout = self.system.phase_timeout();
        let (stage, result) = self.start_clients();
        self.heal()?;
        if !stage.is_loaded.get() {
            self.wait(timeout, |_| stage.is_loaded.get() || result.get().is_some())?;
        }
        if !stage.is_loaded.get() {
            return result.get().ok_or("clients: they did not start")?.clone();
        }
        self.wait_for_authority()?;
        self.grant_lease();
        for (delay, action) in &scenario.steps {
            self.idle(Duration::from_millis(*delay))?;
            tracing::info!(target: "raft_store::nemesis", at = ?self.sim.elapsed(), %action);
            if self.act(*action)? {
                self.situations.add(&action.situation(), 1);
            }
            if self.sites.split.is_some() {
                return Ok(());
            }
        }
        self.act(Action::Heal)?;
        // One watch of that workload starts at that revision.
        self.wait(timeout, |runner| {
            !is_watch_workload || runner.invariants.revision > 30
        })?;
        stage.survivors.set(self.present()).expect("only one end");
        self.wait(timeout, |_| result.get().is_some())?;
        result.get().ok_or("clients: they did not finish")?.clone()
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
        self.set_latencies();
        self.sim
            .step()
            .map_err(|error| format!("harness: {error}"))?;
        if let Some(panic) = trace::take_panics().first() {
            return Err(format!("panic: {panic}"));
        }
        let votes = trace::take_votes();
        self.restore_power();
        if self.histories.is_none() {
            self.invariants.votes(&votes);
            self.check_invariants(since)?;
        }
        if since.as_millis().is_multiple_of(RESTART_INTERVAL_MILLIS) {
            (&self.present() - &self.faults.down)
                .into_iter()
                .try_for_each(|host| self.supervise(host))?;
        }
        if since.as_millis().is_multiple_of(JOURNAL_INTERVAL_MILLIS) {
            self.drives.iter().for_each(Drive::free_snapshots);
        }
        self.keep_lease()
    }

    fn check_invariants(&mut self, since: Duration) -> Checked {
        let leaders_seen = self.invariants.leaders_seen;
        // The observer reads the history also where the member cannot.
        let outages = Vec::from_iter(self.drives.iter().map(|drive| drive.disk.outage()));
        self.drives
            .iter()
            .for_each(|drive| drive.disk.set_outage(None));
        self.invariants.observe(&self.hosts.borrow(), since);
        for (drive, outage) in self.drives.iter().zip(outages) {
            drive.disk.set_outage(outage);
        }
        if let Some(second) = &mut self.sites.split {
            second.observe(&self.hosts.borrow(), since);
            self.invariants.problems.append(&mut second.problems);
        }
        if let Some(witness) = self.layout.witness
            && self.invariants.leaders_seen > leaders_seen
            && self.hosts.borrow().leader() == Some(witness)
        {
            let is_alone = self.invariants.is_sole_holder(witness);
            self.situations.add(WITNESS_LED, 1);
            self.situations.add(WITNESS_ALONE, is_alone.into());
        }
        if let Some(problem) = self.invariants.problems.first() {
            return Err(problem.clone());
        }
        Ok(())
    }

    /// Ends each [`Action::PowerDip`] that has struck.
    fn restore_power(&mut self) {
        for host in 0..self.drives.len() {
            if self.drives[host].disk.is_down() {
                self.situations.add("power failed during a write", 1);
                self.kill(host);
                self.drives[host].power_off();
                self.start(host);
            }
        }
    }

    /// Restarts a member that has stopped, as its systemd unit does, unless it had no reason to stop.
    fn supervise(&mut self, host: usize) -> Checked {
        let stopped = match self.member(host) {
            Some(member) => member
                .failure()
                .map(|why| (member.failure_kind(), why.to_owned())),
            None => self.hosts.borrow().slots[host].refused.clone(),
        };
        if self.histories.is_some() {
            return self.supervise_histories(host, stopped);
        }
        if self.replace(host, stopped.as_ref().map(|(kind, _)| *kind))? {
            return Ok(());
        }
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
        self.resume(host);
        self.hosts.borrow_mut().forget(host);
        self.invariants.ended(host);
        self.sim.crash(host_name(host));
        self.drives[host].disk.kill();
    }

    fn start(&mut self, host: usize) {
        self.kill(host);
        self.faults.down.remove(&host);
        self.links.set_exited(host, false);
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
