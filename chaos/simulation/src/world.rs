//! The simulated world, and the store alone in it with its clients.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use chaos::client::{Client, Target};
use chaos::dice::Dice;
use chaos::history::Recorder;
use chaos::ops::Call;
use chaos::run::{Load, converge, final_reads};
use chaos::workloads::{Shared, Workload};
use seams::sim::SimNet;
use tokio::time::{sleep, timeout};

use crate::cluster::CLIENT_PORT;
use crate::invariants::Invariants;
use crate::plan::Plan;
use crate::situations::Situations;
use crate::swarm::{self, Hosts, Layout, Network, Outcome, Scenario};
use crate::system::{Stage, System};
use crate::trace::{self, Detail};
use crate::verdict;

/// Every member must serve so soon after everything was healed.
const SERVE_WITHIN: Duration = Duration::from_secs(20);
/// Load goes on for so long when everybody serves again.
const AFTERMATH: Duration = Duration::from_millis(500);
/// See `chaos::run`: leases must have ended by then.
const LEASE_TIME: Duration = Duration::from_secs(15);
/// The time since the Unix epoch when every simulation begins.
pub const EPOCH: Duration = Duration::from_secs(1_700_000_000);

/// Runs a plan with its own faults.
pub fn run(plan: &Plan, detail: Detail) -> Outcome {
    let layout = Layout {
        seed: plan.seed,
        voters: plan.members,
        witness: plan.witness,
        network: Some(plan.wan.as_ref().map_or(Network::Lan, |_| Network::Regions)),
        ..Layout::default()
    };
    let (steps, faults) = swarm::transient_faults(plan);
    let mut outcome = run_scenario(&Scenario { layout, steps }, plan, detail);
    for (fault, action) in faults {
        // The runner skips what is impossible.
        let has_struck = outcome.situations.contains(&action.situation());
        outcome.situations.add(&fault.name(), has_struck.into());
    }
    outcome
}

pub fn run_scenario(scenario: &Scenario, plan: &Plan, detail: Detail) -> Outcome {
    if let Some(backups) = scenario.layout.backups {
        return swarm::run_histories(scenario, plan, backups, detail);
    }
    let clients = Clients {
        plan: plan.clone(),
        recorder: recorder(),
    };
    swarm::run(scenario, plan, Rc::new(clients), detail)
}

/// Prepares this thread for a simulation that depends on its seed alone.
pub fn reset(seed: u64) {
    trace::note_panics(seed);
    let _ = (
        trace::take_lines(),
        trace::take_votes(),
        trace::take_said(),
        trace::take_panics(),
    );
    raft_store::consensus::runtime::seed_thread(seed);
    align_task_ids();
}

/// Has every run begin with a task of a round number. The numbers go on through the process, and
/// tokio drops the tasks of a crashed host, with their sockets, in an order that follows from them:
/// a seed would not run alone as it ran after others.
fn align_task_ids() {
    const ROUND: u64 = 64;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime without drivers needs nothing");
    let number = || runtime.spawn(async {}).id().to_string().parse::<u64>();
    while number().is_ok_and(|number| number % ROUND != ROUND - 1) {}
}

/// Runs work of the harness between two steps, in no simulated time.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime
        .expect("a runtime without drivers needs nothing")
        .block_on(work)
}

/// A simulation in steps of a millisecond.
pub fn builder(seed: u64) -> turmoil::Builder {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .enable_random_order()
        .epoch(UNIX_EPOCH + EPOCH)
        .simulation_duration(Duration::from_secs(2 * 3600))
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_millis(1))
        .tcp_capacity(1 << 16);
    builder
}

/// A history in simulated time.
pub fn recorder() -> Recorder {
    let latest = AtomicU64::new(0);
    Recorder::in_memory(Arc::new(move || {
        // The runner acts between steps, where the simulation tells no time.
        let now = turmoil::sim_elapsed().unwrap_or_default().as_nanos() as u64;
        latest.fetch_max(now, Ordering::Relaxed).max(now)
    }))
}

fn target(at: usize) -> Target {
    Target {
        node: at as u32,
        address: format!("m{at}:{CLIENT_PORT}"),
        tls: None,
        net: Arc::new(SimNet),
    }
}

struct Clients {
    plan: Plan,
    recorder: Recorder,
}

#[tonic::async_trait(?Send)]
impl System for Clients {
    fn phase_timeout(&self) -> Duration {
        Duration::from_secs(90)
    }

    async fn run_clients(&self, stage: &Stage) -> Result<()> {
        let Clients { plan, recorder } = self;
        let shared = Shared::new(plan.value_bytes, None);
        let dice = Dice::new(plan.seed).fork(0xC11E);
        let masters = (0..plan.members).filter(|at| plan.witness != Some(*at));
        let founders: Vec<Target> = masters.map(target).collect();
        let mut load = Load::start(
            &founders,
            plan.workload,
            (plan.clients, plan.pause),
            recorder,
            &shared,
            &dice,
        );
        stage.is_loaded.set(true);
        let targets = Vec::from_iter(stage.survivors.wait().await.iter().copied().map(target));
        // Nobody is expected to be served by a member that stays down.
        load.go_to(targets.clone());
        for target in &targets {
            let served = timeout(SERVE_WITHIN, serves(target)).await;
            served.with_context(|| format!("m{} did not serve", target.node))?;
        }
        sleep(AFTERMATH).await;
        load.stop_clients().await;
        if plan.workload == Workload::Lease {
            sleep(LEASE_TIME).await;
        }
        let last = converge(&targets, recorder, &mut load).await?;
        drop(load);
        for target in &targets {
            final_reads(target, recorder, last).await?;
        }
        Ok(())
    }

    fn check(
        &self,
        invariants: &Invariants,
        hosts: &Hosts,
        situations: &mut Situations,
    ) -> Vec<String> {
        let places = Vec::from_iter(hosts.iter().map(|host| *host as u32));
        verdict::check(
            &self.plan,
            &self.recorder,
            &invariants.log(),
            &places,
            situations,
        )
    }
}

/// Waits until a member answers a linearizable read.
async fn serves(target: &Target) {
    let mut client = Client::new(target.clone(), Duration::from_secs(2));
    let read = Call::get("serves");
    while let Err(failure) = client.call(&read).await {
        tracing::info!(target: "raft_store::nemesis", node = target.node, ?failure, "not served");
        sleep(Duration::from_millis(50)).await;
    }
}
