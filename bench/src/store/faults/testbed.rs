//! Three members on the networks and disks of `chaos`. Unlike its clusters, they have their default settings.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use chaos::client::{Client, Target, Tls};
use chaos::cluster::{DiskDelay, Launch, Network};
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

pub(super) const MEMBERS: usize = 3;
const SERVE_TIMEOUT: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A running cluster. Dropping it kills the members and removes their data.
pub(super) struct Testbed {
    tls: Tls,
    members: Vec<(Process, DiskDelay)>,
    network: Network,
    dir: TempDir,
}

impl Testbed {
    pub(super) fn start(system: &System, parent: &Path) -> Result<Self> {
        let (network, dir) = (
            Network::namespaces(MEMBERS)?,
            TempDir::with_prefix_in("store-bench-", parent)?,
        );
        let mut testbed = Self {
            tls: pki::make(&dir.path().join("pki"), &network.addresses())?,
            members: Vec::new(),
            network,
            dir,
        };
        for member in 0..MEMBERS {
            testbed.members.push(testbed.spawn(system, member)?);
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
        for member in 0..MEMBERS {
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
        let mut healthy = Vec::from_iter(0..MEMBERS);
        for (victim, fault) in row.faults {
            let single = match victim {
                Victim::Leader => Some(leader),
                Victim::Follower => Some((leader + 1) % MEMBERS),
                Victim::All => None,
            };
            healthy.retain(|member| Some(*member) != single);
            for member in single.map_or(0..MEMBERS, |member| member..member + 1) {
                self.apply(*fault, member)?;
            }
        }
        Ok(healthy)
    }

    /// Repairs networks and disks.
    pub(super) fn heal(&self) -> Result<()> {
        self.network.heal()?;
        self.members.iter().try_for_each(|(_, disk)| disk.heal())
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
        let ((child, disk), network) = (&self.members[member], &self.network);
        let others = [1, 2].map(|step| (member + step) % MEMBERS);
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
            Fault::HungDisk => disk.set_hung(true),
            Fault::SlowSyncs(millis) => disk.delay_syncs(Duration::from_millis(millis)),
            Fault::SlowLink(kbit) => {
                network.limit_rate(&[member], &others, kbit)?;
                network.limit_rate(&others, &[member], kbit)
            }
        }
    }

    fn spawn(&self, system: &System, member: usize) -> Result<(Process, DiskDelay)> {
        let (dir, name) = (self.dir.path(), format!("m{member}"));
        let disk = DiskDelay::new(dir, &name)?;
        let (control, defaults) = match system.kind {
            // The last flag counts, and this is etcd's default.
            Kind::Etcd => (Some("etcd"), Some("--snapshot-count=100000")),
            Kind::Trireme => (None, None),
        };
        let arguments =
            chaos::cluster::System::new(control, Some(&system.path), None)?.arguments(&Launch {
                member,
                joins: false,
                founders: MEMBERS,
                others: Vec::new(),
                data: &dir.join(&name),
                network: &self.network,
                tls: &self.tls,
            })?;
        let mut command = disk.command(&system.path, |path| self.network.command(member, path));
        let child = Process::spawn_logged(command.args(arguments).args(defaults), &dir.join("log"));
        Ok((child.with_context(|| format!("start {name}"))?, disk))
    }
}
