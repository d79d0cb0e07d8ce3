//! What a seed stands for: sizes, speeds, a workload, and the faults that may strike.

use std::time::Duration;

use chaos::dice::Dice;
use chaos::workloads::{WORKLOADS, Workload};

use crate::cluster::{SPARE_HOSTS, Setup};
use crate::sites::site_of;
use crate::swarm::{Layout, Mutant, Network};
use crate::wan::{Wan, region_name};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    CrashOne,
    CrashLeader,
    CrashAll,
    Split,
    IsolateLeader,
    OneWay,
    Flap,
    Stall,
    CutClients,
    Delay,
    SlowDisk,
    Transfer,
    Stop,
    Compact,
    Replace,
    Join,
    CutRegion,
    CrashRegion,
    ClockJump,
}

impl Fault {
    /// Its name among the situations.
    pub fn name(self) -> String {
        format!("fault {self:?}")
    }
}

/// All of them.
pub const FAULTS: &[Fault] = &[
    Fault::CrashOne,
    Fault::CrashLeader,
    Fault::CrashAll,
    Fault::Split,
    Fault::IsolateLeader,
    Fault::OneWay,
    Fault::Flap,
    Fault::Stall,
    Fault::CutClients,
    Fault::Delay,
    Fault::SlowDisk,
    Fault::Transfer,
    Fault::Stop,
    Fault::Compact,
    Fault::Replace,
    Fault::Join,
    Fault::CutRegion,
    Fault::CrashRegion,
    Fault::ClockJump,
];

/// A simulation, before it runs. The seed and the number of members say it all.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub members: usize,
    pub workload: Workload,
    pub faults: Vec<Fault>,
    /// Mean time between two faults.
    pub between: Duration,
    /// Multiplies the length of each fault.
    pub stretch: u64,
    /// How long faults strike.
    pub span: Duration,
    pub latency_max: Duration,
    pub clients: u64,
    pub pause: Duration,
    /// Values are padded to so many bytes.
    pub value_bytes: usize,
    pub log_entries_kept: u64,
    pub checkpoint_log_bytes: u64,
    pub log_segment_bytes: u64,
    pub log_cache_bytes: usize,
    pub ring_bytes: usize,
    /// Whether one member stays down when the others must serve again.
    pub one_stays_down: bool,
    /// The network between the members, if they are in three regions.
    pub wan: Option<Wan>,
    /// The host of the witness, if there is one.
    pub witness: Option<usize>,
    pub has_two_sites: bool,
    pub mutants: raft_store::mutants::Mutants,
}

impl Plan {
    /// What the seed stands for.
    pub fn new(seed: u64, members: usize) -> Plan {
        let mut dice = Dice::new(seed).fork(members as u64);
        let mut pick = |choices: &[u64]| choices[dice.below(choices.len())];
        let millis = Duration::from_millis;
        let mut plan = Plan {
            seed,
            members,
            workload: WORKLOADS[pick(&[0, 0, 1, 2, 3, 4]) as usize],
            faults: Vec::new(),
            between: millis(pick(&[300, 600, 1200])),
            stretch: 1,
            span: millis(pick(&[4000, 6000, 8000])),
            latency_max: millis(pick(&[2, 5, 20, 50])),
            clients: pick(&[3, 5, 8]),
            pause: millis(pick(&[20, 60, 120])),
            // Some span several blocks of a disk, which a crash can tear apart.
            value_bytes: pick(&[0, 1500, 5000]) as usize,
            log_entries_kept: pick(&[3, 20, 1000]),
            checkpoint_log_bytes: pick(&[1 << 10, 8 << 10, 1 << 20]),
            log_segment_bytes: pick(&[4 << 10, 16 << 10, 256 << 10]),
            log_cache_bytes: pick(&[256, 4 << 10, 1 << 20]) as usize,
            ring_bytes: pick(&[2 << 10, 16 << 10, 1 << 20]) as usize,
            one_stays_down: pick(&[0, 0, 1]) == 1,
            wan: None,
            witness: None,
            has_two_sites: false,
            mutants: raft_store::mutants::Mutants::default(),
        };
        let share = [20, 40, 70][dice.below(3)];
        plan.faults = FAULTS
            .iter()
            .copied()
            .filter(|_| dice.chance(share))
            .collect();
        plan
    }

    /// As [`Plan::new`], in three regions with one of the profiles.
    pub fn in_regions(seed: u64, members: usize) -> Plan {
        let profiles = Wan::profiles();
        let (_, wan) = profiles[seed as usize % profiles.len()].clone();
        let mut plan = Plan::new(seed, members);
        // Everything takes longer at a distance.
        plan.span += wan.longest() * 20;
        plan.between += wan.longest() * 4;
        plan.keep_log(128);
        plan.faults.extend([Fault::CutRegion, Fault::CrashRegion]);
        plan.wan = Some(wan);
        plan
    }

    /// The log must outlast a snapshot's transfer to another region, or a member under load never catches up.
    fn keep_log(&mut self, values: u64) {
        let least = (self.value_bytes as u64 + 100) * values;
        self.checkpoint_log_bytes = self.checkpoint_log_bytes.max(least);
        self.log_segment_bytes = self.log_segment_bytes.min(least);
    }

    /// The sizes and the workload of a scenario.
    pub fn of(layout: &Layout) -> Plan {
        let mut plan = match layout.network {
            Some(Network::Regions) => Plan::in_regions(layout.seed, layout.voters),
            _ => Plan::new(layout.seed, layout.voters),
        };
        plan.witness = layout.witness;
        plan.has_two_sites = layout.takeover.is_some();
        if plan.has_two_sites {
            plan.keep_log(64);
        }
        plan.mutants.takeover_ignores_holder = layout.mutant == Some(Mutant::TakeoverIgnoresHolder);
        plan.mutants.copies_run = layout.mutant == Some(Mutant::CopiesRun);
        plan.mutants.no_headroom = layout.mutant == Some(Mutant::NoHeadroom);
        plan.mutants.takeover_ignores_logs = layout.mutant == Some(Mutant::TakeoverIgnoresLogs);
        // Such scenarios are long, so their load is light.
        if layout.network.is_none() {
            plan.clients = 3;
            plan.pause *= 8;
        }
        plan
    }

    /// The region of each host, the spare ones included.
    pub fn regions(&self) -> Vec<usize> {
        let region = |at: usize| {
            if self.has_two_sites {
                site_of(at)
            } else {
                at % 3
            }
        };
        (0..self.members + SPARE_HOSTS).map(region).collect()
    }

    /// How the members are started.
    pub fn setup(&self) -> Setup {
        let plan = self.clone();
        Setup {
            seed: plan.seed,
            founders: plan.members,
            hosts: plan.members + SPARE_HOSTS,
            sync_latency_ms: 0..10,
            traffic: plan.wan.as_ref().map(|_| Default::default()),
            links: None,
            disks: Vec::new(),
            system: None,
            configure: Box::new(move |at, config| {
                config.limits.log_entries_kept = plan.log_entries_kept;
                config.limits.checkpoint_log_bytes = plan.checkpoint_log_bytes;
                config.limits.log_segment_bytes = plan.log_segment_bytes;
                config.limits.log_cache_bytes = plan.log_cache_bytes;
                config.limits.ring_bytes = plan.ring_bytes;
                config.watch_progress_interval = Duration::from_millis(500);
                config.hash_check_interval = Duration::from_secs(2);
                config.lease_checkpoint_interval = Duration::from_millis(1100);
                config.mutants = plan.mutants;
                let region = (plan.wan.is_some() || plan.has_two_sites).then(|| plan.regions()[at]);
                config.placement.region = region.map(region_name);
                config.placement.witness = plan.witness == Some(at);
            }),
        }
    }
}
