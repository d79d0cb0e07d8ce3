//! Clusters of three processes: starting, killing, restarting and measuring them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use chaos::cluster::System as Program;
use harness::{DevCluster, Service, anonymous_memory, processor_time, resident_memory};
use nix::sys::signal::Signal;
use prost::Message;
use raft_store::pb::etcdserverpb::StatusResponse;
use seams::Wan;
use seams::wait::blocking::poll;
use tempfile::TempDir;

use crate::etcd;
use crate::report::Report;
use crate::store::Options;
use crate::store::encode::Encoder;
use crate::store::wire::{Rpc, call_once};

/// How long a cluster or a member may take to come up.
const START_TIME: Duration = Duration::from_secs(60);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

/// How many ports a cluster may use.
const PORTS: u16 = 100;

/// What is measured.
#[derive(Debug, Clone)]
pub(crate) struct System {
    pub(crate) name: &'static str,
    pub(crate) program: Program,
}

/// A running cluster; dropping it kills it.
pub(crate) struct Cluster {
    pub(crate) system: System,
    /// `host:port` of each member.
    pub(crate) endpoints: Vec<String>,
    /// etcd's members, or the commands that restart Trireme's.
    services: Vec<Service>,
    /// `None` for etcd.
    dev: Option<DevCluster>,
    /// Dropped after the processes.
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster of each system, to be measured in turn.
    pub(crate) fn start_all(systems: &[System], options: &Options) -> Result<Vec<Cluster>> {
        let ports = (options.port_base..).step_by(PORTS.into());
        let started = systems.iter().zip(ports);
        started
            .map(|(system, port_base)| Cluster::start(system, options, port_base))
            .collect()
    }

    /// Starts three members on fresh data and waits until all of them serve.
    pub(crate) fn start(system: &System, options: &Options, port_base: u16) -> Result<Cluster> {
        Cluster::start_apart(system, options, port_base, None)
    }

    /// As `start`, with each member in a region of its own.
    pub(crate) fn start_apart(
        system: &System,
        options: &Options,
        port_base: u16,
        wan: Option<Wan>,
    ) -> Result<Cluster> {
        let dir = tempfile::Builder::new()
            .prefix("store-bench-")
            .tempdir_in(&options.dir)?;
        let mut data = DATA.lock().unwrap_or_else(PoisonError::into_inner);
        data.push(dir.path().to_owned());
        drop(data);
        let mut cluster = Cluster {
            system: system.clone(),
            endpoints: Vec::new(),
            dir,
            services: Vec::new(),
            dev: None,
        };
        match &system.program {
            Program::Etcd(etcd) => {
                cluster.services = etcd::start(etcd, cluster.dir.path(), port_base, wan)?;
                let endpoint =
                    |member| format!("127.0.0.1:{}", etcd::client_port(port_base, member));
                cluster.endpoints = (0..etcd::MEMBERS).map(endpoint).collect();
            }
            Program::Trireme(..) => cluster.spawn_trireme(options, port_base, wan)?,
        }
        cluster.wait_serving()?;
        Ok(cluster)
    }

    /// `trireme dev` starts and supervises the members; see the contract for scripts.
    fn spawn_trireme(&mut self, options: &Options, port_base: u16, wan: Option<Wan>) -> Result<()> {
        let data = self.dir.path().join("data");
        let mut command = Command::new(self.system.program.binary());
        command.args(["dev", "--store-only", "--masters", "3", "--insecure"]);
        command.args(["--port-base", &port_base.to_string()]);
        if let Some(wan) = wan {
            command.args(["--regions=a,b,c", "--wan", wan.name()]);
            command.args(options.jitter.map(|jitter| format!("--jitter={jitter}")));
            command.args(options.loss.as_ref().map(|loss| format!("--loss={loss}")));
        }
        let dev = self
            .dev
            .insert(DevCluster::start(command, &data, START_TIME)?);
        for master in ["master-1", "master-2", "master-3"] {
            let starter = Service::new(self.dir.path().join("start.log"));
            starter.configure(Some(dev.command(&["dev", "start", master])));
            self.services.push(starter);
        }
        let env = fs::read_to_string(data.join("etcdctl.env"))?;
        let endpoints = env
            .lines()
            .find_map(|line| {
                line.trim_start_matches("export ")
                    .strip_prefix("ETCDCTL_ENDPOINTS=")
            })
            .ok_or_else(|| anyhow!("etcdctl.env names no endpoints"))?;
        self.endpoints = endpoints
            .trim_matches(['"', '\''])
            .split(',')
            .map(|url| url.rsplit('/').next().unwrap_or(url).to_owned())
            .collect();
        Ok(())
    }

    /// Waits until all members answer a linearizable read.
    pub(crate) fn wait_serving(&self) -> Result<()> {
        let read = |(member, endpoint)| {
            let answer = self.probe(member, false);
            answer.with_context(|| format!("{endpoint} does not serve"))
        };
        poll(START_TIME, POLL..=POLL, || {
            self.endpoints.iter().enumerate().try_for_each(read)
        })
    }

    /// Whether a member answers a read.
    pub(crate) fn probe(&self, member: usize, serializable: bool) -> Result<()> {
        let request = Encoder::default().range(b"probe", b"", serializable);
        call_once(&self.endpoints[member], Rpc::Range, request, CALL_TIMEOUT).map(drop)
    }

    /// A member's ID, and whether it leads.
    pub(crate) fn status(&self, member: usize) -> Result<(u64, bool)> {
        let request = Encoder::default().empty();
        let status = call_once(&self.endpoints[member], Rpc::Status, request, CALL_TIMEOUT)?;
        let status = StatusResponse::decode(status)?;
        let id = status
            .header
            .context("a status without a header")?
            .member_id;
        Ok((id, id != 0 && status.leader == id))
    }

    /// Waits for a member that leads.
    pub(crate) fn leader(&self) -> Result<usize> {
        let leads = |member: &usize| matches!(self.status(*member), Ok((_, true)));
        let find = || {
            (0..self.endpoints.len())
                .find(leads)
                .context("no member leads")
        };
        poll(ELECTION_TIMEOUT, POLL..=POLL, find)
    }

    /// The process of a member.
    fn pid(&self, member: usize) -> Option<u32> {
        match &self.dev {
            Some(dev) => dev.pid(member as u16 + 1),
            None => self.services[member].pid(),
        }
    }

    fn pids(&self) -> impl Iterator<Item = u32> {
        (0..self.endpoints.len()).filter_map(|member| self.pid(member))
    }

    /// Signals a member.
    pub(crate) fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        let down = || format!("member {member} is down");
        let pid = self.pid(member).with_context(down)?;
        Ok(harness::signal(pid, signal)?)
    }

    /// Waits until the process of a member that was told to end is gone.
    pub(crate) fn reap(&self, member: usize) -> Result<()> {
        match &self.dev {
            Some(dev) => Ok(dev.wait_down(member as u16 + 1)?),
            None => Ok(self.services[member].wait_down(START_TIME)?),
        }
    }

    /// Starts a member that is down; returns at once.
    pub(crate) fn bring_up(&mut self, member: usize) -> Result<()> {
        // An earlier `trireme dev start` may still be running.
        self.services[member].kill();
        Ok(self.services[member].start()?)
    }

    /// Processor time of all members so far.
    pub(crate) fn cpu(&self) -> Duration {
        self.pids().filter_map(processor_time).sum()
    }

    /// Adds the members' mean memory: resident, and the part of it that no file backs.
    pub(crate) fn report_memory(&self, test: &str, report: &Report) -> Result<()> {
        let read = |pid| resident_memory(pid).zip(anonymous_memory(pid));
        let (resident, anonymous): (Vec<_>, Vec<_>) = self.pids().filter_map(read).unzip();
        ensure!(!resident.is_empty(), "no member's memory can be read");
        report.begin(self.system.name, test);
        for (metric, sizes) in [("RSS per member", resident), ("of it anonymous", anonymous)] {
            let mean = sizes.iter().sum::<u64>() as f64 / sizes.len() as f64;
            report.add(metric, mean / f64::from(1 << 20), "MiB");
        }
        Ok(())
    }
}

/// Data of the clusters, to be removed when this process is told to stop.
static DATA: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// On SIGINT or SIGTERM kills what was started and ends.
pub(crate) fn kill_members_on_signals() -> Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            let (Ok(mut interrupt), Ok(mut terminate)) = (
                signal(SignalKind::interrupt()),
                signal(SignalKind::terminate()),
            ) else {
                return;
            };
            tokio::select! { _ = interrupt.recv() => {} _ = terminate.recv() => {} }
            // The main thread starts the clusters, and Trireme's members end with their supervisor.
            let children = format!("/proc/self/task/{}/children", std::process::id());
            let children = fs::read_to_string(children).unwrap_or_default();
            for pid in children.split_whitespace().flat_map(str::parse) {
                let _ = harness::signal(pid, Signal::SIGKILL);
            }
            for data in DATA.lock().unwrap_or_else(PoisonError::into_inner).iter() {
                // Processes that are just dying may still create files: once more.
                for _ in 0..20 {
                    if fs::remove_dir_all(data).is_ok() || !data.exists() {
                        break;
                    }
                    std::thread::sleep(Duration::from_millis(50));
                }
            }
            std::process::exit(130);
        });
    });
    Ok(())
}
