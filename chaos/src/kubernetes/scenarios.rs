//! The scenarios of whole clusters: their faults, and the workloads that suit those.

use std::time::Duration;

use anyhow::{Result, bail};

use super::checkers::volumes;
use super::cluster::Plan;
use super::nemesis::{self, Fault, Order, Strike, Target};
use super::workloads;
use crate::dice::Dice;
use crate::liveness::{CALM, Service, outlasting};

/// The beginning of every scenario's name.
pub const PREFIX: &str = "kubernetes-";

/// The time for one strike of a story, two thirds of which the fault lasts: longer than a leader's lease.
const STORY_STEP: Duration = Duration::from_secs(12);
const LEADERS: &[Target] = &[
    Target::StoreLeader,
    Target::ControllersLeader,
    Target::SchedulerLeader,
];

/// A named set of faults.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Its name, with [`PREFIX`].
    pub name: String,
    /// The faults.
    pub faults: Vec<Fault>,
    /// Whether the cluster has nodes that run containers.
    pub has_containers: bool,
    /// Whether an upgrade has the binary under test at both ends, which makes it a rolling restart.
    pub has_one_release: bool,
    /// Whether each fault strikes once and stays on.
    pub is_lasting: bool,
    /// Whether it makes each duty fail, on a cluster with a real node and a light load.
    pub fails_duties: bool,
    /// Whether its workload is `volumes`, whatever the faults.
    has_volumes: bool,
    /// A story strikes these in turn, without overlap. If there are none, the seed chooses targets and times.
    story: Vec<Target>,
}

/// All scenarios: groups of faults, stories, and each fault alone.
pub fn all() -> Vec<Scenario> {
    use Fault::*;
    let scenario = |name: &str, faults: &[Fault]| Scenario {
        name: format!("{PREFIX}{name}"),
        faults: faults.to_vec(),
        has_containers: false,
        has_one_release: false,
        is_lasting: false,
        fails_duties: false,
        has_volumes: false,
        story: Vec::new(),
    };
    let story = |name: &str, fault: Fault, targets: &[Target]| Scenario {
        story: targets.to_vec(),
        ..scenario(name, &[fault])
    };
    let lasting = |name: &str, faults: &[Fault]| Scenario {
        is_lasting: true,
        ..scenario(name, faults)
    };
    let gray = [
        HungDisk,
        SlowSync,
        SlowSyncAll,
        MtuBlackHole,
        SlowLink,
        ClockStep,
        Stalls,
    ];
    let survivable = [&[Kill, Pause, Isolate, OneWay][..], &gray].concat();
    let partitions = [Isolate, OneWay, Bridge, Ring];
    let mixed = [&[Kill, Pause, PowerLoss, NodePartition][..], &partitions].concat();
    // An upgrade needs a second binary, and excludes the disasters.
    let mut everything = Vec::from_iter(Fault::ALL.iter().copied().filter(|one| !one.is_upgrade()));
    everything.retain(|one| !Fault::IN_CSI_CALLS.contains(one));
    let leaders_and_majority = [LEADERS, &[Target::Majority]].concat();
    let mut all = vec![
        scenario("mixed", &mixed),
        scenario("everything", &everything),
        scenario("none", &[]),
        scenario("crashes", &[Kill, Pause, NodeKill]),
        scenario("partitions", &partitions),
        scenario("clocks", &[ClockJump, ClockDrift, Kill]),
        scenario(
            "disks",
            &[PowerLoss, SlowDisk, FullDisk, FailingDisk, BitFlip],
        ),
        scenario("starvation", &[MemoryStarvation, CpuStarvation]),
        scenario("gray", &gray),
        lasting("lasting", &survivable),
        scenario("disasters", &[WipedDisk, WrongKey, Restore, Recover]),
        Scenario {
            has_containers: true,
            ..scenario(
                "containers",
                &[NodePartition, NodeKill, StaleAgent, RegionFence, Kill],
            )
        },
        Scenario {
            has_volumes: true,
            ..scenario(
                "volumes",
                &[Fault::IN_CSI_CALLS, &[NodeKill, NodePartition, Kill]].concat(),
            )
        },
        Scenario {
            fails_duties: true,
            ..scenario("duties", &[])
        },
        story("leaders-killed", Kill, &leaders_and_majority),
        story("leaders-paused", Pause, LEADERS),
        story("leaders-isolated", Isolate, LEADERS),
        Scenario {
            has_one_release: true,
            ..story("rolling-restart", Upgrade, &[Target::All])
        },
    ];
    all.extend(Fault::ALL.iter().map(|one| scenario(one.name(), &[*one])));
    let alone = |one: &Fault| lasting(&format!("lasting-{}", one.name()), &[*one]);
    let only_alone = [FullDisk, Bridge, NodePartition, NodeKill];
    all.extend(survivable.iter().chain(&only_alone).map(alone));
    all
}

/// The scenario of this name.
pub fn find(name: &str) -> Option<Scenario> {
    all().into_iter().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// Whether its strikes may overlap.
    pub fn order(&self) -> Order {
        if self.is_lasting || !self.story.is_empty() {
            Order::Sequential
        } else {
            Order::Overlapping
        }
    }

    /// The strikes of a run. `pace` compresses their times.
    pub fn schedule(&self, seed: u64, length: Duration, pace: u32) -> Vec<Strike> {
        let mut strikes = if self.story.is_empty() {
            nemesis::schedule(&self.faults, seed, length * pace)
        } else {
            self.tell(seed, length * pace)
        };
        for strike in &mut strikes {
            (strike.at, strike.lasts) = (strike.at / pace, strike.lasts / pace);
        }
        strikes
    }

    /// One strike of each fault in turn, for its share of `length`, but for longer than all bounds of liveness.
    pub fn lasting_schedule(&self, seed: u64, length: Duration, bound: Duration) -> Vec<Strike> {
        let share = length / u32::try_from(self.faults.len().max(1)).unwrap_or(u32::MAX);
        let bound = Service::Schedule.bound(bound);
        let (mut dice, mut end) = (Dice::new(seed), Duration::ZERO);
        let strike = |&fault: &Fault| {
            let at = end + CALM;
            let lasts = share.max(outlasting(bound, fault == Fault::SlowSyncAll));
            end = at + lasts;
            Strike {
                fault,
                target: fault.targets()[0],
                at,
                lasts,
                seed: dice.bits(),
            }
        };
        self.faults.iter().map(strike).collect()
    }

    /// The workloads that can run on this cluster, and whose checkers can reach a verdict under these faults.
    pub fn workloads(&self, plan: &Plan) -> Vec<String> {
        if self.fails_duties {
            return vec!["durability".to_owned()];
        }
        let mut all = workloads::all();
        all.retain(|workload| {
            let needs = workload.needs();
            // It deposes leaders by itself, which would blur the failovers of a story.
            let is_disturbing =
                workload.name() == "leadership" && self.order() == Order::Sequential;
            (!needs.containers || plan.real_nodes > 1)
                && (!needs.nodes || needs.containers || plan.hollow_nodes > 0)
                && is_decidable(workload.name(), &self.faults)
                && workload.name() != volumes::WORKLOAD
                && !is_disturbing
        });
        all.iter().map(|one| one.name().to_owned()).collect()
    }

    /// Adds `volumes` to the workloads that the user named, if the scenario or a fault needs it. It is no default
    /// elsewhere, since an earlier release may lack CSI.
    ///
    /// # Errors
    ///
    /// If it is to run with a fault that detaches volumes without their node's consent, so that K15 need not hold.
    pub fn select_volumes(&self, names: &mut Vec<String>) -> Result<()> {
        let first_of =
            |faults: &[Fault]| self.faults.iter().copied().find(|one| faults.contains(one));
        let name = volumes::WORKLOAD.to_owned();
        let is_default = self.has_volumes && names.is_empty();
        if !names.contains(&name) && (is_default || first_of(Fault::IN_CSI_CALLS).is_some()) {
            names.push(name.clone());
        }
        // The nodes of `region-fence` boot while they are still fenced.
        match first_of(&[Fault::RegionFence, Fault::Restore, Fault::Recover]).map(Fault::name) {
            Some(fault) if names.contains(&name) => {
                bail!(
                    "the workload {name} cannot run with {fault}, which detaches volumes by force"
                )
            }
            _ => Ok(()),
        }
    }

    /// The whole story at least once, and again while there is time.
    fn tell(&self, seed: u64, length: Duration) -> Vec<Strike> {
        let with_targets = |fault: &Fault| Vec::from_iter(self.story.iter().map(|t| (*fault, *t)));
        let steps = Vec::from_iter(self.faults.iter().flat_map(with_targets));
        let fitting = (length.as_secs() / STORY_STEP.as_secs()) as usize;
        let mut dice = Dice::new(seed);
        let repeated = steps.iter().cycle().take(fitting.max(steps.len()));
        let strike = |(&(fault, target), number)| Strike {
            fault,
            target,
            at: STORY_STEP * number + STORY_STEP / 6,
            lasts: STORY_STEP * 2 / 3,
            seed: dice.bits(),
        };
        repeated.zip(0_u32..).map(strike).collect()
    }
}

/// Whether a fault makes the store elect another leader when it strikes the present one.
pub(super) fn deposes(fault: Fault) -> bool {
    matches!(fault, Fault::Kill | Fault::Pause | Fault::Isolate)
}

/// The workloads that need nothing but an API server and a namespace.
pub fn api_workloads() -> Vec<String> {
    let mut all = workloads::all();
    all.retain(|workload| {
        let needs = workload.needs();
        let needs_more = needs.cluster_scope || needs.controllers || needs.nodes;
        !needs_more && !needs.containers && !needs.trireme && is_decidable(workload.name(), &[])
    });
    all.iter().map(|one| one.name().to_owned()).collect()
}

/// K3 reports `unknown` unless the cluster was restored.
fn is_decidable(workload: &str, faults: &[Fault]) -> bool {
    workload != "restore" || faults.contains(&Fault::Restore) || faults.contains(&Fault::Recover)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn names_are_unique_and_unlike_the_stores() {
        let names = BTreeSet::from_iter(all().into_iter().map(|scenario| scenario.name));
        assert_eq!(names.len(), all().len());
        let store = crate::scenarios::all();
        assert!(!store.iter().any(|one| one.name.starts_with(PREFIX)));
    }

    #[test]
    fn only_their_scenario_and_their_faults_select_volumes() {
        let selected = |name: &str, fault: Fault| {
            let (mut scenario, mut names) = (find(name).unwrap(), Vec::new());
            scenario.faults = vec![fault];
            scenario.select_volumes(&mut names).map(|()| names)
        };
        let (own, other) = ("kubernetes-volumes", "kubernetes-mixed");
        assert_eq!(selected(own, Fault::Pause).unwrap(), ["volumes"]);
        assert_eq!(selected(other, Fault::DriverKill).unwrap(), ["volumes"]);
        assert!(selected(other, Fault::Restore).unwrap().is_empty());
        assert!(selected(own, Fault::Restore).is_err());

        let mut plan = Plan::new(PathBuf::new(), PathBuf::new());
        plan.real_nodes = 2;
        let defaults = find(other).unwrap().workloads(&plan);
        assert!(defaults.iter().all(|name| name != volumes::WORKLOAD));
    }

    #[test]
    fn lasting_faults_outlast_the_bounds_and_do_not_overlap() {
        let (scenario, bound) = (find("kubernetes-lasting").unwrap(), Duration::from_secs(30));
        let strikes = scenario.lasting_schedule(1, Duration::from_secs(1), bound);
        assert_eq!(strikes.len(), scenario.faults.len());
        for two in strikes.windows(2) {
            let is_slowdown = two[0].fault == Fault::SlowSyncAll;
            assert!(two[0].lasts.as_secs() > if is_slowdown { 180 } else { 45 });
            assert!(two[0].at + two[0].lasts < two[1].at);
        }
    }

    #[test]
    fn a_short_run_has_the_whole_story_and_a_long_one_repeats_it() {
        let story = find("kubernetes-leaders-paused").unwrap();
        let short = story.schedule(1, Duration::from_secs(1), 2);
        assert_eq!(Vec::from_iter(short.iter().map(|one| one.target)), LEADERS);
        assert_eq!(short[0].lasts, Duration::from_secs(4));
        let long = story.schedule(1, STORY_STEP * 7, 1);
        assert_eq!(long.len(), 7);
        assert!(
            long.windows(2)
                .all(|two| two[0].at + two[0].lasts < two[1].at)
        );
    }
}
