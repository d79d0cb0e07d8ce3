//! The store under test: the machines of a [`harness::cluster::Cluster`] in the role of members.

mod command;
mod processes;
mod questions;

pub use command::System;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use harness::Service;
use harness::cluster::{DiskDelay, Disks, Fault, Machine, Network};

use crate::client::{Target, Tls};
use crate::evidence::Trouble;
use crate::{pki, sandbox};

/// Not the defaults, which another cluster on this machine may have bound on all addresses.
pub(crate) const CLIENT_PORT: u16 = 12379;
pub(crate) const PEER_PORT: u16 = 12380;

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
    site: harness::cluster::Cluster,
    tls: Tls,
    places: Vec<Place>,
    /// Those that are not healed yet.
    faults: Vec<Fault>,
}

#[derive(Default)]
struct Place {
    /// Whether a member belongs here, running or not.
    taken: bool,
    /// It came later: it is told whom to join, not whom to found a cluster with.
    joined: bool,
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
            ensure!(
                sandbox::is_inside(),
                "network namespaces are made only inside a sandbox"
            );
            Network::namespaces(places)?
        } else {
            Network::loopback()
        };
        let (mut machines, mut addresses) = (Vec::new(), vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        for place in 0..places {
            let disk_delay = plan
                .disk_delays
                .then(|| DiskDelay::new(&plan.dir, &member_name(place)));
            machines.push(Arc::new(Machine {
                service: Service::new(plan.dir.join(format!("logs/member-{place}.log"))),
                disk: plan.dir.join(format!("data-{place}")),
                disk_delay: disk_delay.transpose()?,
                namespaces: network.host(place).ok().cloned(),
            }));
            addresses.push(network.ip(place).into());
        }
        let mut cluster = Cluster {
            site: harness::cluster::Cluster {
                machines,
                disks: plan.disks,
                network,
            },
            tls: pki::make(&plan.dir.join("pki"), &addresses)?,
            plan,
            places: (0..places).map(|_| Place::default()).collect(),
            faults: Vec::new(),
        };
        for member in 0..cluster.plan.members {
            cluster.plan.disks.make(&cluster.data(member))?;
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

    /// The process of a member.
    pub fn service(&self, member: usize) -> &Service {
        &self.site.machines[member].service
    }

    /// Directory of a member's data.
    pub fn data(&self, member: usize) -> PathBuf {
        self.site.machines[member].disk.clone()
    }

    /// `host:port` of a member.
    fn address(&self, member: usize, port: u16) -> String {
        format!("{}:{port}", self.site.network.ip(member))
    }

    pub(crate) fn peer_url(&self, member: usize) -> String {
        format!("https://{}", self.address(member, PEER_PORT))
    }

    /// Where clients find a member.
    pub fn target(&self, member: usize) -> Target {
        Target {
            net: Arc::new(seams::RealNet),
            node: u32::try_from(member).unwrap_or(u32::MAX),
            address: self.address(member, CLIENT_PORT),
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

    /// Unexpected exits and crashes in the logs, also of members that have left.
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for service in self.site.machines.iter().map(|machine| &machine.service) {
            troubles.extend(Trouble::of_incidents(service));
            // etcd panics when its disk is full.
            if !self.plan.disks.fill() || !matches!(self.plan.system, System::Etcd(_)) {
                troubles.extend(Trouble::of_log(&service.name(), service.lines()));
            }
        }
        troubles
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
            self.service(member).kill();
            if self.places[member].taken && self.plan.disks != Disks::Shared {
                // Best effort. A mount ends with the sandbox, but its image would stay.
                let _ = self.leave(member);
            }
        }
    }
}
