//! The members as hosts of the simulation: how each life begins, and the handles to those alive.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use raft_store::Store;
use raft_store::consensus::raft::Timings;
use raft_store::engine::MemoryEngine;
use raft_store::error::Error;
use raft_store::member::config::{Config, Start};
use raft_store::member::{FailureKind, Member};
use raft_store::pb::etcdserverpb::CompactionRequest;
use seams::Seams;
use seams::fault_disk::FaultDisk;
use seams::sim::{SimClock, SimDisk};
use seams::suspension::suspendable;
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc;
use tokio::time::timeout;
use turmoil::Sim;

use crate::links::{FaultyNet, Links};
use crate::situations::STOP_TIMED_OUT;
use crate::system::{Drain, System};
use crate::wan::{MeteredNet, Traffic};

pub const DATA_DIR: &str = "/data-0";
pub const PEER_PORT: u16 = 2380;
pub const CLIENT_PORT: u16 = 2379;
/// The hosts after the founders, on which members can join.
pub const SPARE_HOSTS: usize = 2;
/// The binary's default on one LAN; the adaptive timeout starts from it.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(450);
/// The binary's default. The simulation of masters checks that.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Changes the settings of the member on a host.
pub type Configure = dyn Fn(usize, &mut Config);

/// How the members of one simulation are started.
pub struct Setup {
    pub seed: u64,
    /// The first so many hosts found the cluster.
    pub founders: usize,
    pub hosts: usize,
    pub sync_latency_ms: Range<u64>,
    /// If set, traffic is counted here and dialing takes as long as with TLS.
    pub traffic: Option<Arc<Mutex<Traffic>>>,
    /// If set, links can be slow or drop packets.
    pub links: Option<Links>,
    /// If not empty, the hosts use these in place of turmoil's file system.
    pub disks: Vec<FaultDisk>,
    pub configure: Box<Configure>,
    pub system: Option<Rc<dyn System>>,
}

/// What the runner asks of a member's process.
pub enum Command {
    /// Hand leadership to another member.
    Transfer(u64),
    /// Remove a member from the cluster.
    Remove(u64),
    /// Forget the history up to so many revisions before now.
    Compact(i64),
    /// Stop in good order.
    Stop,
    /// Run this on the host.
    Run(Box<dyn FnOnce(Member) -> LocalBoxFuture<'static, ()>>),
}

/// How the next life of a host begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// Not at all.
    Absent,
    /// As a founding member.
    Found,
    /// As a copy of the founder on this host.
    Copy(usize),
    /// By joining the others.
    Join {
        /// Without a vote for good.
        learner: bool,
    },
}

/// One host.
pub struct Slot {
    pub member: Option<Member>,
    pub disk: Option<Arc<SimDisk>>,
    pub clock: Arc<SimClock>,
    pub commands: Option<mpsc::UnboundedSender<Command>>,
    /// That of its latest life.
    pub runtime: Option<runtime::Id>,
    pub begin: Begin,
    lives: u64,
    /// The ID it had when it last ran.
    pub last_id: Option<u64>,
    /// Why its last start failed.
    pub refused: Option<(FailureKind, String)>,
}

/// All hosts.
pub struct Slots {
    pub slots: Vec<Slot>,
    /// Members whose removal was carried out.
    pub removed: BTreeSet<u64>,
}

/// Shared by the simulation's hosts, which run on one thread.
pub type Shared = Rc<RefCell<Slots>>;

/// So many hosts, of which those after the founders may join.
pub fn hosts(founders: usize, count: usize) -> Shared {
    let slots = (0..count).map(|at| Slot {
        member: None,
        disk: None,
        clock: Arc::default(),
        commands: None,
        runtime: None,
        begin: if at < founders {
            Begin::Found
        } else {
            Begin::Absent
        },
        lives: 0,
        last_id: None,
        refused: None,
    });
    Rc::new(RefCell::new(Slots {
        slots: slots.collect(),
        removed: BTreeSet::new(),
    }))
}

pub fn host_name(at: usize) -> String {
    format!("m{at}")
}

/// The host of a member's `host:port`.
pub fn host_of(address: &str) -> usize {
    let host = address
        .strip_prefix('m')
        .and_then(|rest| rest.split_once(':'));
    host.and_then(|(number, _)| number.parse().ok())
        .expect("a member's address")
}

pub fn peer_url(at: usize) -> String {
    format!("http://m{at}:{PEER_PORT}")
}

fn config(setup: &Setup, at: usize, slot: &Slot) -> Config {
    let start = match slot.begin {
        Begin::Found | Begin::Copy(_) | Begin::Absent => Start::New {
            members: (0..setup.founders)
                .map(|at| (host_name(at), vec![peer_url(at)]))
                .collect(),
            token: "simulation".to_owned(),
        },
        Begin::Join { learner } => Start::Join {
            peers: (0..setup.hosts)
                .filter(|peer| *peer != at)
                .map(peer_url)
                .collect(),
            learner,
        },
    };
    let name = match slot.begin {
        Begin::Copy(original) => host_name(original),
        _ => host_name(at),
    };
    let mut config = Config::new(name, DATA_DIR, start);
    config.listen_peer = vec![format!("0.0.0.0:{PEER_PORT}")];
    config.listen_client = vec![format!("0.0.0.0:{CLIENT_PORT}")];
    config.advertise_peer = vec![peer_url(at)];
    config.advertise_client = vec![format!("http://m{at}:{CLIENT_PORT}")];
    config.timings = Timings {
        heartbeat: ELECTION_TIMEOUT / 3,
        election_min: ELECTION_TIMEOUT * 3 / 4,
        election_max: ELECTION_TIMEOUT,
        ..Timings::default()
    };
    config
}

/// Adds the members' hosts to a simulation.
pub fn register(sim: &mut Sim<'_>, slots: &Shared, setup: &Rc<Setup>) {
    for at in 0..setup.hosts {
        let (slots, setup) = (slots.clone(), setup.clone());
        sim.host(host_name(at), move || {
            suspendable(Box::pin(live(slots.clone(), setup.clone(), at)))
        });
    }
}

/// One life of a host, until it is crashed or told to stop.
async fn live(slots: Shared, setup: Rc<Setup>, at: usize) -> turmoil::Result {
    let (mut config, seams, mut commands) = {
        let mut all = slots.borrow_mut();
        let slot = &mut all.slots[at];
        if slot.begin == Begin::Absent {
            return Ok(());
        }
        slot.lives += 1;
        slot.runtime = Some(Handle::current().id());
        slot.refused = None;
        let seed = setup.seed.wrapping_mul(1009) + at as u64 * 101 + slot.lives;
        let disk = Arc::new(SimDisk::new(seed));
        disk.set_sync_latency_ms(setup.sync_latency_ms.clone());
        let mut seams = Seams {
            disk: disk.clone(),
            clock: slot.clock.clone(),
            ..Seams::simulated(seed)
        };
        if let Some(disk) = setup.disks.get(at) {
            seams.disk = Arc::new(disk.clone());
        }
        if let Some(traffic) = setup.traffic.clone() {
            seams.net = Arc::new(MeteredNet { at, traffic });
        }
        if let Some(links) = setup.links.clone() {
            let inner = seams.net;
            seams.net = Arc::new(FaultyNet { at, links, inner });
        }
        slot.disk = Some(disk);
        let (sender, receiver) = mpsc::unbounded_channel();
        slot.commands = Some(sender);
        (config(&setup, at, slot), seams, receiver)
    };
    let disk = seams.disk.clone();
    config.adaptive_election_timeout = true;
    config.engine = Some(Arc::new(move |dir| {
        Ok(Arc::new(MemoryEngine::open(disk.clone(), dir)?))
    }));
    (setup.configure)(at, &mut config);
    let member = match Member::start(config, seams).await {
        Ok(member) => member,
        Err(error) => {
            slots.borrow_mut().slots[at].refused = Some((error.kind(), error.to_string()));
            return Ok(());
        }
    };
    let drain = match &setup.system {
        Some(system) => system.start(at, &member).await?,
        None => None,
    };
    {
        let slot = &mut slots.borrow_mut().slots[at];
        slot.last_id = Some(member.id());
        slot.member = Some(member.clone());
    }
    while let Some(command) = commands.recv().await {
        let member = member.clone();
        match command {
            Command::Stop => {
                // Raft says that it has stopped, which it was told to.
                slots.borrow_mut().slots[at].member = None;
                stop(&member, drain).await;
                if let Some(links) = &setup.links {
                    links.set_exited(at, true);
                }
                return Ok(());
            }
            Command::Run(work) => spawn(work(member)),
            Command::Transfer(target) => {
                spawn(async move { member.move_leader(target).await });
            }
            Command::Compact(behind) => {
                let revision = member.mvcc().revision() - behind;
                let request = CompactionRequest {
                    revision,
                    physical: false,
                };
                spawn(async move { member.compact(request).await });
            }
            Command::Remove(id) => {
                let slots = slots.clone();
                spawn(async move {
                    let removed = member.member_remove(id).await;
                    if matches!(removed, Ok(_) | Err(Error::MemberNotFound)) {
                        slots.borrow_mut().removed.insert(id);
                    }
                });
            }
        }
    }
    Ok(())
}

/// Runs work as part of the current host's process, with which it ends.
pub fn spawn<T: 'static>(work: impl Future<Output = T> + 'static) {
    tokio::task::spawn_local(suspendable(Box::pin(work)));
}

/// In the binary's order, and with its deadline.
async fn stop(member: &Member, drain: Option<Drain>) {
    let stopped = async {
        if let Some(drain) = drain {
            member.hand_over().await;
            drain.await;
        }
        member.shutdown().await;
    };
    if timeout(SHUTDOWN_TIMEOUT, stopped).await.is_err() {
        tracing::info!(target: "raft_store::nemesis", "{STOP_TIMED_OUT}");
    }
}

impl Slots {
    /// The members that run, with their places.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Member)> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(at, slot)| Some((at, slot.member.as_ref()?)))
    }

    /// Where the newest leader is.
    pub fn leader(&self) -> Option<usize> {
        self.running()
            .map(|(at, member)| (member.standing(), at))
            .filter(|(standing, _)| standing.leads)
            .max_by_key(|(standing, _)| standing.term)
            .map(|(_, at)| at)
    }

    /// Sends a command to a member, if it runs.
    pub fn tell(&self, at: usize, command: Command) {
        if let Some(commands) = &self.slots[at].commands {
            let _ = commands.send(command);
        }
    }

    /// Forgets the handles of a host that is about to crash.
    pub fn forget(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        slot.member = None;
        slot.disk = None;
        slot.commands = None;
    }
}
