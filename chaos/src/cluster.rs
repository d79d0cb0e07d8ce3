//! The cluster under test: processes, each in a network of its own where the run needs it.

pub(crate) mod ballast;
mod command;
mod disk_delay;
mod disks;
mod links;
mod logs;
mod network;
mod processes;
mod questions;

use command::Launch;
pub use command::System;
pub(crate) use disk_delay::DiskDelay;
pub use disks::Disks;
pub(crate) use network::{BRIDGE, GATEWAY, Network};

use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use harness::Process;

use crate::client::{Target, Tls};
use crate::evidence::Trouble;
use crate::pki;

/// How a cluster is made.
#[derive(Debug, Clone)]
pub struct Plan {
    /// What it is made of.
    pub system: System,
    /// Number of members.
    pub members: usize,
    /// Places for members that join later.
    pub spares: usize,
    /// Whether each member gets a network namespace; needs a sandbox.
    pub networks: bool,
    /// What members' data lies on; all but the shared one need a sandbox.
    pub disks: Disks,
    /// Whether members get a [`DiskDelay`].
    pub disk_delays: bool,
    /// A library that is loaded into members before any other: for planted faults.
    pub preload: Option<PathBuf>,
    /// Members of an earlier release.
    pub old: Option<OldMembers>,
    /// Whether members get settings that bring out bugs, rather than their defaults.
    pub is_stressed: bool,
    /// Directory of data and logs.
    pub dir: PathBuf,
}

impl Plan {
    /// Members of one release on loopback and on the machine's disk.
    pub fn new(system: System, members: usize, dir: PathBuf) -> Plan {
        Plan {
            system,
            members,
            spares: 0,
            networks: false,
            disks: Disks::Shared,
            disk_delays: false,
            preload: None,
            old: None,
            is_stressed: true,
            dir,
        }
    }
}

/// An earlier release that the first members run.
#[derive(Debug, Clone)]
pub struct OldMembers {
    /// Its binary.
    pub binary: PathBuf,
    /// The number of those members.
    pub count: usize,
}

/// The name of the member at a place.
pub(crate) fn member_name(place: usize) -> String {
    format!("m{place}")
}

/// A running cluster. Dropping it kills it.
///
/// Members are known by their place, from 0. A place can be empty: members come and go.
pub struct Cluster {
    plan: Plan,
    network: Network,
    tls: Tls,
    places: Vec<Place>,
    /// One for each place, or none.
    disk_delays: Vec<DiskDelay>,
    /// What went wrong by itself.
    pub troubles: Vec<Trouble>,
}

#[derive(Default)]
struct Place {
    /// Whether a member belongs here, running or not.
    taken: bool,
    /// It came later: it is told whom to join, not whom to found a cluster with.
    joined: bool,
    child: Option<Process>,
    paused: bool,
    /// An exit by itself is expected: its disk is full.
    may_exit: bool,
}

impl Cluster {
    /// Makes the networks and disks and starts all members.
    ///
    /// # Errors
    ///
    /// When one of them cannot be made, or the members do not serve in time.
    pub async fn start(plan: Plan) -> Result<Cluster> {
        std::fs::create_dir_all(plan.dir.join("logs"))?;
        let places = plan.members + plan.spares;
        let network = if plan.networks {
            Network::namespaces(places)?
        } else {
            Network::loopback(places)?
        };
        let tls = pki::make(&plan.dir.join("pki"), &network.addresses())?;
        let delayed = (0..places).filter(|_| plan.disk_delays);
        let disk_delays = delayed.map(|place| DiskDelay::new(&plan.dir, &member_name(place)));
        let mut cluster = Cluster {
            disk_delays: disk_delays.collect::<Result<_>>()?,
            plan,
            network,
            tls,
            places: (0..places).map(|_| Place::default()).collect(),
            troubles: Vec::new(),
        };
        for member in 0..cluster.plan.members {
            cluster.make_disk(member)?;
            cluster.places[member].taken = true;
        }
        cluster.start_all()?;
        cluster.wait_serving().await?;
        Ok(cluster)
    }

    /// The members there are, running or not.
    pub fn members(&self) -> Vec<usize> {
        (0..self.places.len())
            .filter(|place| self.places[*place].taken)
            .collect()
    }

    pub(crate) fn member_names(&self) -> Vec<String> {
        self.members().into_iter().map(member_name).collect()
    }

    /// A place where a member can join.
    pub fn spare(&self) -> Option<usize> {
        self.places.iter().position(|place| !place.taken)
    }

    /// The system the members are of.
    pub fn system(&self) -> &System {
        &self.plan.system
    }

    /// The members' networks.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The speed of a member's disk.
    pub(crate) fn disk_delay(&self, member: usize) -> Result<&DiskDelay> {
        let delay = self.disk_delays.get(member);
        delay.context("the cluster is not planned for slow disks")
    }

    /// Repairs the networks, and ends the hangs and delays of disks.
    ///
    /// # Errors
    ///
    /// If a rule or a setting cannot be changed.
    pub fn heal_links_and_delays(&self) -> Result<()> {
        self.disk_delays.iter().try_for_each(DiskDelay::heal)?;
        self.network.heal()
    }

    /// Directory of a member's data.
    pub fn data(&self, member: usize) -> PathBuf {
        self.plan.dir.join(format!("data-{member}"))
    }

    fn make_disk(&self, member: usize) -> Result<()> {
        self.plan.disks.make(&self.data(member))
    }

    fn log(&self, member: usize) -> PathBuf {
        self.plan.dir.join(format!("logs/member-{member}.log"))
    }

    /// Where clients find a member.
    pub fn target(&self, member: usize) -> Target {
        Target {
            net: std::sync::Arc::new(seams::RealNet),
            node: u32::try_from(member).unwrap_or(u32::MAX),
            address: self.network.client_address(member),
            tls: Some(self.tls.clone()),
        }
    }

    /// Where clients find all members.
    pub fn targets(&self) -> Vec<Target> {
        let members = self.members();
        members.into_iter().map(|at| self.target(at)).collect()
    }

    /// Where clients may find members now or later.
    pub fn possible_targets(&self) -> Vec<Target> {
        (0..self.places.len()).map(|at| self.target(at)).collect()
    }

    /// Says that a member may end by itself from now until it is started again.
    pub fn excuse_exit(&mut self, member: usize) {
        self.places[member].may_exit = true;
    }

    /// Whether a member's process runs. One that ended by itself is noted as a trouble, once.
    pub fn is_up(&mut self, member: usize) -> bool {
        let place = &mut self.places[member];
        let Some(child) = &place.child else {
            return false;
        };
        match child.status() {
            None => true,
            Some(status) => {
                place.child = None;
                if !place.may_exit {
                    let how = match (status.code(), status.signal()) {
                        (Some(code), _) => format!("with code {code}"),
                        (None, signal) => format!("by signal {signal:?}"),
                    };
                    let message = format!("member {member} ended by itself {how}");
                    self.troubles.push(Trouble::of_store(message));
                }
                false
            }
        }
    }

    /// The most memory that a member's process has held so far, in bytes.
    pub fn peak_memory_bytes(&self, member: usize) -> Option<u64> {
        harness::peak_memory(self.places[member].child.as_ref()?.pid())
    }

    /// Kills all members and removes their data.
    pub fn destroy(mut self) {
        for member in self.members() {
            let _ = self.leave(member);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in 0..self.places.len() {
            self.kill(member);
            if self.plan.disks.fill() {
                // Best effort: a tmpfs ends with the sandbox, but until then it keeps its directory from being removed.
                let _ = self.leave(member);
            }
        }
    }
}
