//! The order of the measurements, and the rows that all of them report.
//!
//! - `capacity`: the fill, memory, idle CPU and added servers
//! - `churn`: SLOs and the scheduling rate; `failures`: killed masters

mod capacity;
mod churn;
mod failures;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use futures::future::{join_all, pending, ready};
use hosts::Balancer;
use tokio::time::{Instant, sleep, timeout};

use crate::report::{Aim, Report};
use crate::scale::Options;
use crate::scale::api::{Api, Credentials, POLL, PORT, until};
use crate::scale::cluster::{Cluster, MASTERS, Role};
use crate::scale::generator::Generator;
use crate::scale::nodes::Command;
use crate::scale::objects::{self, TIMED, USERS};
use crate::scale::observer::Observer;
use crate::scale::process::{address, input_lines};
use crate::scale::stats::{CpuMeter, Latencies, MIB};

const START_TIMEOUT: Duration = Duration::from_secs(600);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Phase {
    /// The masters' CPU per idle node
    Idle,
    /// The masters' memory against the objects' JSON
    Memory,
    /// Upstream's SLOs while pods come and go
    Churn,
    /// The same after all nodes lose their connections at once
    Reconnect,
    /// The rate from created to bound
    Schedule,
    /// The first write and the first new pod after the leader is killed
    KillLeader,
    /// The connections and heartbeats of each master after one returns
    Spread,
    /// The first write and the first new pod after all masters are killed
    KillAll,
    /// The leader's cost for each added API server and read replica
    Servers,
}

/// One system under measurement.
struct Run<'a> {
    cluster: &'a Cluster,
    options: &'a Options,
    report: &'a Report,
    generator: Generator,
    observer: Observer,
    /// Makes the measured requests.
    user: Credentials,
    /// The masters' CPU before the fill.
    empty_cores: Cell<f64>,
    names: Cell<u64>,
}

pub(crate) async fn run(
    cluster: &Cluster,
    options: &Options,
    report: &Report,
    hold: bool,
) -> Result<()> {
    let started = timeout(START_TIMEOUT, start(cluster, options)).await;
    let admin =
        started.context("the masters did not become ready; --keep preserves their logs")??;
    let run = Run {
        cluster,
        options,
        report,
        generator: Generator::default(),
        observer: Observer::start(&admin, &cluster.tasks),
        user: Credentials::issue(&cluster.pki(), "user", USERS)?,
        empty_cores: Cell::default(),
        names: Cell::default(),
    };
    report.note(&format!(
        "the masters' PIDs are {:?}",
        cluster.pids(&MASTERS)
    ));
    run.empty().await;
    let filled = run.measure("fill", run.fill()).await;
    for phase in Phase::value_variants() {
        if filled.is_ok() && (options.only.is_empty() || options.only.contains(phase)) {
            run.phase(*phase).await;
        }
    }
    report.check(filled);
    if hold {
        run.hold().await;
    }
    Ok(())
}

async fn start(cluster: &Cluster, options: &Options) -> Result<Api> {
    for _ in MASTERS {
        cluster.add(Role::Master).await?;
    }
    cluster.recover().await?;
    if options.balancer {
        let at = |number| format!("{}:{PORT}", address(number));
        let balancer = Balancer::new(MASTERS.into_iter().map(at));
        balancer
            .listen(&at(0), |_| ready(true), &cluster.tasks)
            .await?;
    }
    let admin = Api::new(&cluster.admin()?, &MASTERS, &cluster.tasks)?;
    for object in objects::setup() {
        admin.create(object).await?;
    }
    let account = format!("/api/v1/namespaces/{TIMED}/serviceaccounts/default");
    until(async || admin.size(&account).await.is_ok()).await;
    Ok(admin)
}

impl Run<'_> {
    async fn phase(&self, phase: Phase) {
        let work = async {
            match phase {
                Phase::Idle => self.idle().await,
                Phase::Memory => self.memory().await,
                Phase::Churn => self.churn().await,
                Phase::Reconnect => self.reconnect().await,
                Phase::Schedule => self.schedule().await,
                Phase::KillLeader => self.kill_leader().await,
                Phase::Spread => self.spread().await,
                Phase::KillAll => self.kill_all().await,
                Phase::Servers => self.servers().await,
            }
        };
        let value = phase.to_possible_value().unwrap_or_default();
        self.report
            .check(self.measure(value.get_name(), work).await);
        // A phase that fails may leave masters down.
        self.report.check(self.cluster.start_masters());
    }

    /// Runs a phase within the deadline, and reports its side effects even if it fails.
    async fn measure(&self, name: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
        let Self {
            cluster,
            report,
            generator,
            ..
        } = self;
        report.begin_test(name);
        generator.send(Command::Reset).await?;
        let own = || [generator.pids(), vec![std::process::id()]].concat();
        let before = self.leader_changes().await;
        let meter = CpuMeter::start(&[cluster.pids(&MASTERS), own()].concat());
        let result = timeout(Duration::from_secs(self.options.deadline_seconds), work).await;
        report.add(
            "CPU of the masters",
            meter.cores(&cluster.pids(&MASTERS)),
            "cores",
        );
        report.add("CPU of the generator", meter.cores(&own()), "cores");
        let changes = before.into_iter().zip(self.leader_changes().await);
        let changes = changes.filter_map(|((old_pid, old), (pid, new))| match old_pid == pid {
            true => Some(new? - old?),
            false => new,
        });
        report.add(
            "changes of the store's leader",
            changes.fold(f64::NAN, f64::max),
            "",
        );
        let marked = std::mem::take(&mut self.observer.seen().marked);
        report.add("healthy nodes marked NotReady", marked.len() as f64, "");
        let counters = generator.send(Command::Read).await?.counters;
        report.add("lists by nodes", counters.lists as f64, "");
        report.add("failed writes by nodes", counters.writes.failed as f64, "");
        report.add(
            "watch traffic to nodes, without their own objects",
            counters.watch_bytes as f64 / MIB,
            "MiB",
        );
        if let Some(error) = counters.last_error {
            report.note(&format!("a node's last error: {error}"));
        }
        result.unwrap_or_else(|_| bail!("not finished within --deadline-seconds"))
    }

    /// Each member's PID, and the count since its start.
    async fn leader_changes(&self) -> Vec<(Option<u32>, Option<f64>)> {
        join_all(MASTERS.map(async |master| {
            let count = self
                .cluster
                .store_metric(master, "etcd_server_leader_changes_seen_total")
                .await;
            (self.cluster.pids(&[master]).first().copied(), count)
        }))
        .await
    }

    /// Waits until this many nodes and pods are Ready, and the nodes have no work left.
    async fn settle(&self, nodes: u32, pods: u32) -> Result<()> {
        let mut next_note = Instant::now() + PROGRESS_INTERVAL;
        loop {
            sleep(2 * POLL).await;
            let stats = self.generator.send(Command::Read).await?;
            let (ready_nodes, ready_pods) =
                (self.observer.seen().ready_nodes, self.observer.ready_pods());
            if ready_nodes >= nodes
                && ready_pods >= pods
                && stats.synced == stats.watches
                && stats.starting == 0
            {
                return Ok(());
            }
            if Instant::now() >= next_note {
                next_note = Instant::now() + PROGRESS_INTERVAL;
                let error = stats.counters.last_error.as_deref().unwrap_or("none");
                self.report.note(&format!(
                    "waiting at {ready_nodes} nodes, {ready_pods} pods, {} of {} watches; last error: {error}",
                    stats.synced, stats.watches
                ));
            }
        }
    }

    async fn settle_all(&self) -> Result<()> {
        self.settle(self.options.nodes, self.options.pods).await
    }

    fn client(&self, servers: &[u8]) -> Result<Api> {
        Api::new(&self.user, servers, &self.cluster.tasks)
    }

    /// A client of each master, without failover.
    fn clients(&self) -> Result<Vec<Api>> {
        MASTERS
            .iter()
            .map(|master| self.client(&[*master]))
            .collect()
    }

    fn unique_name(&self) -> String {
        format!("timed-{}", self.names.replace(self.names.get() + 1))
    }

    fn add_slo(&self, name: &str, latencies: &Latencies, limit_seconds: f64) {
        let (metric, aim) = (format!("{name}, p99"), Aim::Max(limit_seconds * 1e3));
        self.report
            .add_aimed(&metric, latencies.p99_millis(), "ms", aim);
        let (failed, count) = (latencies.failed, latencies.count());
        self.report.note(&format!("  {failed} of {count} failed"));
    }

    fn add_time(&self, name: &str, since: Instant) {
        self.report.add(name, since.elapsed().as_secs_f64(), "s");
    }

    /// Never returns.
    async fn hold(&self) {
        let mut lines = input_lines();
        loop {
            println!(
                "holding: masters {:?}, generator {:?}. Enter a phase to run it, or press Ctrl-C.\n  \
                 nsenter --net --target {} kubectl --kubeconfig {}/1/admin.kubeconfig get nodes",
                self.cluster.pids(&MASTERS),
                self.generator.pids(),
                std::process::id(),
                self.cluster.dir().display()
            );
            match lines
                .recv()
                .await
                .map(|line| Phase::from_str(line.trim(), true))
            {
                Some(Ok(phase)) => self.phase(phase).await,
                Some(Err(error)) => println!("{error}"),
                None => pending().await,
            }
        }
    }
}
