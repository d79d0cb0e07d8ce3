//! The cluster of a search, and the CPU time that work costs it.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::{Either, select};
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::Options;
use super::verdict::Cpu;
use crate::http::{Connection, Request, insist};
use crate::masters::{self, Cluster};

/// How often the threads are read while work is under way.
const POLL: Duration = Duration::from_millis(50);
/// The cluster is idle once it has used less than [`IDLE_CPU`] in this time, and none of its threads waits for a CPU.
const IDLE_WINDOW: Duration = Duration::from_millis(120);
const IDLE_CPU: Duration = Duration::from_millis(6);
/// How long the CPU time of the idle cluster is measured.
const BASELINE: Duration = Duration::from_secs(2);
/// The deadline on the wall clock, as a multiple of that in CPU time. It ends work that hangs.
const WALL_FACTOR: u32 = 10;

/// Work did not end within the deadline.
#[derive(Debug, thiserror::Error)]
#[error("{step} was stopped at the deadline, having used {cpu:.1?}")]
pub(crate) struct Overdue {
    step: String,
    cpu: Cpu,
}

/// A master, a hollow node for pods, and real nodes for the plans of their networks.
pub(crate) struct Testbed {
    pub(crate) api: Connection,
    /// The master's, and then the nodes'.
    pids: Vec<u32>,
    deadline: Duration,
    /// The idle cluster's CPU time in [`BASELINE`].
    idle: Cpu,
    namespaces: usize,
    cluster: Cluster,
}

impl Testbed {
    /// Starts a cluster, and waits until it is idle.
    pub(crate) async fn start(options: &Options) -> Result<Self> {
        let cluster = Cluster::start(&masters::Options {
            masters: 1,
            hollow: 1,
            nodes: options.nodes,
            ..masters::Options::new(&options.trireme)
        })?;
        let api = Connection::open(&cluster.targets()?[0]).await?;
        let mut pids = vec![cluster.dev.pid(1).context("the master is down")?];
        for node in 1..=options.nodes {
            let file = cluster.dir().join(format!("node-{node}/pid"));
            pids.push(harness::read_pid(&file).context("a node is down")?);
            // The examples' pods are privileged and mount the host's paths, so they must not reach a real node.
            let taint = r#"{"spec":{"taints":[{"key":"real","effect":"NoSchedule"}]}}"#;
            let path = format!("/api/v1/nodes/node-{node}");
            insist(&api, &Request::patch(&path, taint.into())).await?;
        }
        let mut testbed = Self {
            api,
            pids,
            deadline: Duration::from_secs(options.deadline_seconds),
            idle: Cpu::new(),
            namespaces: 0,
            cluster,
        };
        testbed.settle("the start").await?;
        let mut meter = Meter::start(&testbed.pids);
        sleep(BASELINE).await;
        meter.read();
        testbed.idle = meter.cpu;
        Ok(testbed)
    }

    /// Creates a namespace that no earlier run has used.
    pub(crate) async fn new_namespace(&mut self) -> Result<String> {
        self.namespaces += 1;
        let name = format!("ns-{}", self.namespaces);
        let body = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
        insist(&self.api, &Request::post("/api/v1/namespaces", body)).await?;
        Ok(name)
    }

    /// Waits until the cluster is idle.
    pub(crate) async fn settle(&self, step: &str) -> Result<()> {
        self.measure(step, self.until_idle()).await.map(|_| ())
    }

    /// As [`settle`](Self::settle), but without a deadline of its own.
    pub(crate) async fn until_idle(&self) -> Result<()> {
        loop {
            let mut meter = Meter::start(&self.pids);
            sleep(IDLE_WINDOW).await;
            meter.read();
            if !meter.is_busy && meter.total() < IDLE_CPU {
                return Ok(());
            }
        }
    }

    /// Does some work, and returns the cluster's CPU time meanwhile, less what it uses when idle.
    ///
    /// # Errors
    /// That of the work, or [`Overdue`].
    pub(crate) async fn measure<T>(
        &self,
        step: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(T, Cpu)> {
        let (mut meter, started) = (Meter::start(&self.pids), Instant::now());
        let mut work = pin!(work);
        while meter.total() < self.deadline && started.elapsed() < self.deadline * WALL_FACTOR {
            let poll = pin!(sleep(POLL));
            let outcome = select(work.as_mut(), poll).await;
            meter.read();
            if let Either::Left((result, _)) = outcome {
                let cpu = self.above_idle(meter.cpu, started.elapsed());
                return Ok((result.with_context(|| step.to_owned())?, cpu));
            }
        }
        let mut cpu = self.above_idle(meter.cpu, started.elapsed());
        cpu.retain(|_, time| *time > self.deadline / 20);
        let step = step.into();
        Err(Overdue { step, cpu }.into())
    }

    fn above_idle(&self, mut cpu: Cpu, elapsed: Duration) -> Cpu {
        for (threads, time) in &mut cpu {
            let idle = self.idle.get(threads).copied().unwrap_or_default();
            *time = time.saturating_sub(idle.mul_f64(elapsed.div_duration_f64(BASELINE)));
        }
        cpu
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        // A master in an endless loop would not stop gracefully.
        let _ = self.cluster.dev.signal(1, Signal::SIGKILL);
    }
}

/// Adds up the CPU time of threads, which come and go. `schedstat` counts nanoseconds, where `stat` has 10 ms.
struct Meter<'p> {
    pids: &'p [u32],
    /// The last reading of each thread, by its directory.
    last: HashMap<PathBuf, u64>,
    cpu: Cpu,
    /// Whether a thread was running, or waiting for a CPU or the disk, at the last reading.
    is_busy: bool,
}

impl<'p> Meter<'p> {
    fn start(pids: &'p [u32]) -> Self {
        let mut meter = Self {
            pids,
            last: HashMap::new(),
            cpu: Cpu::new(),
            is_busy: false,
        };
        meter.read();
        meter.cpu.clear();
        meter
    }

    fn read(&mut self) {
        self.is_busy = false;
        for pid in self.pids {
            let threads = fs::read_dir(format!("/proc/{pid}/task"));
            for thread in threads.into_iter().flatten().flatten() {
                // A thread that has just ended is skipped.
                self.read_thread(*pid, thread.path());
            }
        }
    }

    fn read_thread(&mut self, pid: u32, dir: PathBuf) -> Option<()> {
        let stat = fs::read_to_string(dir.join("stat")).ok()?;
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let schedstat = fs::read_to_string(dir.join("schedstat")).ok()?;
        let nanos: u64 = schedstat.split(' ').next()?.parse().ok()?;
        let used = nanos.saturating_sub(self.last.insert(dir, nanos).unwrap_or(0));
        let name = if pid == self.pids[0] { name } else { "node" };
        *self.cpu.entry(name.into()).or_default() += Duration::from_nanos(used);
        self.is_busy |= rest.starts_with(['R', 'D']);
        Some(())
    }

    fn total(&self) -> Duration {
        self.cpu.values().sum()
    }
}
