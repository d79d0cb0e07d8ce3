//! Members on the networks and disks of `chaos`. Unlike its clusters, they have their default settings.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use chaos::client::{Client, Target, Tls};
use chaos::cluster::{self, DiskDelay, Disks, Launch, Network};
use chaos::dice::Dice;
use chaos::faults::damage::{Damage, TargetFile};
use chaos::pki;
use harness::Process;
use nix::sys::signal::Signal;
use seams::RealNet;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::table::{Fault, Row, Victim};
use crate::store::cluster::{Kind, System};
use crate::store::encode::Encoder;
use crate::store::wire::{Connection, Rpc};

const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A running cluster. Dropping it kills the members and removes their data.
pub(super) struct Testbed {
    system: cluster::System,
    tls: Tls,
    members: usize,
    processes: Vec<Process>,
    disks: Disks,
    delays: Vec<DiskDelay>,
    network: Network,
    dir: TempDir,
}

impl Testbed {
    pub(super) fn start(system: &System, row: &Row, parent: &Path) -> Result<Self> {
        let network = Network::namespaces(row.members)?;
        let dir = TempDir::with_prefix_in("store-bench-", parent)?;
        let control = (system.kind == Kind::Etcd).then_some("etcd");
        let delays =
            (0..row.members).map(|member| DiskDelay::new(dir.path(), &format!("m{member}")));
        let mut testbed = Self {
            system: cluster::System::new(control, Some(&system.path), None)?,
            tls: pki::make(&dir.path().join("pki"), &network.addresses())?,
            members: row.members,
            processes: Vec::new(),
            disks: row.disks(),
            delays: delays.collect::<Result<_>>()?,
            network,
            dir,
        };
        for member in 0..row.members {
            testbed.disks.make(&testbed.data(member))?;
            testbed.processes.push(testbed.spawn(member)?);
        }
        Ok(testbed)
    }

    /// Connects once a member answers a linearizable read.
    pub(super) async fn connect(&self, member: usize) -> Result<Connection> {
        let attempt = async || {
            let connection = Connection::open_target(&self.target(member)).await?;
            let read = Encoder::default().range(b"probe", b"", false);
            timeout(CALL_TIMEOUT, connection.call(Rpc::Range, read)).await??;
            anyhow::Ok(connection)
        };
        let log = || fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        let deadline = Instant::now() + SERVE_TIMEOUT;
        loop {
            match attempt().await {
                Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                outcome => {
                    return outcome.with_context(|| format!("m{member} does not serve\n{}", log()));
                }
            }
        }
    }

    pub(super) async fn leader(&self) -> Result<usize> {
        for member in 0..self.members {
            let status = Client::new(self.target(member), CALL_TIMEOUT)
                .status()
                .await;
            if status.is_ok_and(|status| status.id == status.leader) {
                return Ok(member);
            }
        }
        bail!("no member leads")
    }

    /// Returns the members that are not singled out.
    pub(super) fn inject(&self, row: &Row, leader: usize) -> Result<Vec<usize>> {
        let mut healthy = Vec::from_iter(0..self.members);
        for (victim, fault) in row.faults {
            let single = match victim {
                Victim::Leader => Some(leader),
                Victim::Follower => Some((leader + 1) % self.members),
                Victim::All => None,
            };
            healthy.retain(|member| Some(*member) != single);
            for member in single.map_or(0..self.members, |member| member..member + 1) {
                self.apply(*fault, member)?;
            }
        }
        Ok(healthy)
    }

    /// Repairs networks and disks.
    pub(super) fn heal(&self) -> Result<()> {
        self.network.heal()?;
        self.delays.iter().try_for_each(DiskDelay::heal)
    }

    fn target(&self, member: usize) -> Target {
        Target {
            node: member as u32,
            address: self.network.client_address(member),
            tls: Some(self.tls.clone()),
            net: Arc::new(RealNet),
        }
    }

    fn apply(&self, fault: Fault, member: usize) -> Result<()> {
        let child = &self.processes[member];
        let disk = &self.delays[member];
        let network = &self.network;
        let others = Vec::from_iter((1..self.members).map(|step| (member + step) % self.members));
        match fault {
            Fault::Kill => Ok(harness::signal(child.pid(), Signal::SIGKILL)?),
            Fault::Pause => Ok(harness::signal(child.pid(), Signal::SIGSTOP)?),
            Fault::DropInbound => others
                .iter()
                .try_for_each(|other| network.deafen(member, *other)),
            Fault::DropOutbound => others
                .iter()
                .try_for_each(|other| network.deafen(*other, member)),
            Fault::DropLarge => {
                network.drop_large_packets(&others, &[member])?;
                network.drop_large_packets(&[member], &others)
            }
            Fault::DropLargeToTwo => {
                network.drop_large_packets(&[member], &others[others.len() - 2..])
            }
            Fault::CutNext => network.cut(&[member], &others[..1]),
            Fault::HungDisk => disk.set_hung(true),
            Fault::FullDisk => cluster::ballast::fill(&self.data(member)),
            Fault::Damaged(kind) => {
                child.end(Signal::SIGTERM, STOP_TIMEOUT)?;
                let files = kind.files(&self.system, &self.data(member))?.into_iter();
                let largest = files.max_by_key(|path| path.metadata().map_or(0, |it| it.len()));
                let file = TargetFile::open(&largest.context("no file to damage")?)?;
                file.damage(Damage::ZeroMiddle, &mut Dice::new(0)).map(drop)
            }
            Fault::Wait(seconds) => {
                thread::sleep(Duration::from_secs(seconds));
                Ok(())
            }
            Fault::SlowSyncs(millis) => disk.delay_syncs(Duration::from_millis(millis)),
            Fault::SlowLink(kbit) => {
                network.limit_rate(&[member], &others, kbit)?;
                network.limit_rate(&others, &[member], kbit)
            }
        }
    }

    fn data(&self, member: usize) -> PathBuf {
        self.dir.path().join(format!("m{member}"))
    }

    /// Starts a member that is down.
    pub(super) fn spawn(&self, member: usize) -> Result<Process> {
        let mut arguments = self.system.arguments(&Launch {
            member,
            joins: false,
            founders: self.members,
            others: Vec::new(),
            data: &self.data(member),
            network: &self.network,
            tls: &self.tls,
        })?;
        if matches!(self.system, cluster::System::Etcd(_)) {
            // The last flag counts, and this is etcd's default.
            arguments.push("--snapshot-count=100000".into());
        }
        let on_host = |path: &Path| self.network.command(member, path);
        let mut command = self.delays[member].command(self.system.binary(), on_host);
        Process::spawn_logged(command.args(arguments), &self.dir.path().join("log"))
            .with_context(|| format!("start m{member}"))
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        self.processes.clear();
        for member in 0..self.members {
            // A mount that stays ends with the sandbox.
            let _ = self.disks.unmake(&self.data(member));
        }
    }
}
