//! A scenario and its text form: lines of `setting value`, then lines of `milliseconds Action arguments`.
//!
//! Numbers in actions are hosts unless described otherwise. Any subset of the steps is a valid scenario, since the
//! runner skips an action that is impossible, or that the protocol cannot survive.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, bail, ensure};
use raft_store::member::history::takeover::Mode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::damage::{Damage, File, Outage};
use crate::cluster::SPARE_HOSTS;
use crate::sites::AuthorityFault;

#[derive(Debug, Clone, PartialEq)]
pub struct Scenario {
    pub layout: Layout,
    /// Each action with the milliseconds that pass before it.
    pub steps: Vec<(u64, Action)>,
}

/// The voters are the first hosts. The two after them can join.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Layout {
    /// Decides the workload, the sizes of logs and caches, and the order of events.
    pub seed: u64,
    pub voters: usize,
    pub witness: Option<usize>,
    /// With one, time advances in milliseconds, and the latencies of packets and syncs vary.
    pub network: Option<Network>,
    /// Kubernetes workloads, separated by commas. With them, each member but the witness is a whole master.
    pub workloads: Option<String>,
    /// Whole masters are also probed between the checks, with this liveness bound in seconds.
    pub bound: Option<u64>,
    /// The store's quota in MiB.
    pub quota: Option<u64>,
    /// With one, the even and the odd hosts are two sites.
    pub takeover: Option<Mode>,
    /// With them, the members archive, and operators may begin other histories.
    pub backups: Option<Backups>,
    pub mutant: Option<Mutant>,
}

/// The members' backup targets.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Backups {
    /// One for each, as by default.
    Own,
    Shared,
}

/// A bug to plant; see `raft_store::mutants`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Mutant {
    TakeoverIgnoresHolder,
    TakeoverIgnoresLogs,
    RestoreProbesNobody,
    CopiesRun,
    NoHeadroom,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Network {
    Lan,
    Regions,
}

impl Layout {
    pub fn hosts(&self) -> usize {
        self.voters + SPARE_HOSTS
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
pub enum Action {
    /// The process dies, and the page cache survives.
    Kill(usize),
    /// Unsynced writes are lost or torn.
    PowerOff(usize),
    PowerOffLeader,
    /// The power fails in the middle of the nth change to the disk from now, and returns at once.
    PowerDip(usize, u64),
    Stop(usize),
    Start(usize),
    StartAll,
    /// The process stands still until it is started or killed, while its clocks go on.
    Suspend(usize),
    /// The link from one host to another passes nothing.
    Cut(usize, usize),
    DropLarge(usize, usize),
    Reject(usize, usize),
    Throttle(usize, usize),
    /// As `Cut`, but what is sent meanwhile never arrives.
    Lose(usize, usize),
    /// Cuts a host off from the members and the nodes. Clients still reach it.
    Isolate(usize),
    IsolateLeader,
    /// The link between the clients and a host passes nothing. What is sent meanwhile arrives after `Reconnect`.
    CutClients(usize),
    /// All packets take up to so many milliseconds.
    Delay(u64),
    /// Ends the faults of the network.
    Reconnect,
    /// Each sync takes so many milliseconds; 0 ends that.
    SlowDisk(usize, u64),
    SlowAllDisks(u64),
    HangDisk(usize),
    FillDisk(usize),
    FailSync(usize),
    /// The disk has an outage, and so many milliseconds pass until it ends. No file is damaged.
    FailDisk(usize, Outage, u64),
    FailAllDisks(Outage, u64),
    /// The wall clock is so many seconds ahead.
    Clock(usize, i64),
    /// The last number chooses the place.
    Damage(usize, File, Damage, u64),
    /// A value in the database becomes unreadable, as a block of a table file does.
    RotValue(usize, u64),
    /// The member restarts with its data directory as it was at the last heal. It is replaced if it stops.
    RollBack(usize),
    /// The member restarts with an empty disk. It must stop, and is then replaced.
    Wipe(usize),
    /// Heals, and starts the member's disk of the heal before on the last host too. That copy must stop, and change nothing.
    Copy(usize),
    /// Heals, fills the `quota` with objects, and deletes them. Writes must then work again. It needs whole masters.
    FillStore,
    Lead(usize),
    AddVoter(usize),
    AddLearner(usize),
    Remove(usize),
    /// Demotes the first host and promotes the second.
    Swap(usize, usize),
    /// Keeps three revisions.
    Compact,
    CompactAll,
    /// Cuts all links between the two sites.
    CutSites,
    /// The arbiter has this fault for the host's site, until the next heal.
    BreakAuthority(usize, AuthorityFault),
    /// Waits for a plan, and keeps it.
    PlanTakeover(usize),
    /// Starts the host's latest plan, however old. Without an authority, only one site does so between two heals.
    TakeOver(usize),
    /// Waits up to so many milliseconds for the first vote of a takeover.
    AwaitTakeover(u64),
    /// Heals, cuts the sites, forces both to take over, and reconnects them. It ends the run, without the history checkers.
    Split,
    /// Heals, and drops the large packets between the sites. One site must take over, by a command if it has no arbiter.
    StallLink,
    /// The same, with the disks of this host's site hung.
    StallSite(usize),
    /// Takes over with `--force`. This and the next four need `backups`.
    Force(usize),
    /// Stops the host, and recovers a cluster from its disk.
    Recover(usize),
    /// Makes a member that cannot write the first of a new cluster, which replaces its own and the rivals.
    Choose(usize),
    /// Resets a host that does not run, and restores the point of so many milliseconds ago there.
    Restore(usize, u64),
    RestoreInPlace(usize, u64),
    /// Every healthy majority must serve, with the faults still on.
    Check,
    /// Ends all faults. Every member must then serve all data. A scenario ends with this too.
    Heal,
}

impl Action {
    /// The highest host that it names.
    fn last_host(self) -> Option<usize> {
        use Action::*;
        match self {
            Kill(host)
            | PowerOff(host)
            | PowerDip(host, _)
            | Stop(host)
            | Start(host)
            | Suspend(host)
            | FailDisk(host, ..)
            | StallSite(host)
            | Isolate(host)
            | CutClients(host)
            | SlowDisk(host, _)
            | HangDisk(host)
            | FillDisk(host)
            | FailSync(host)
            | Clock(host, _)
            | Self::Damage(host, ..)
            | RotValue(host, _)
            | RollBack(host)
            | Wipe(host)
            | Copy(host)
            | Lead(host)
            | AddVoter(host)
            | AddLearner(host)
            | BreakAuthority(host, _)
            | PlanTakeover(host)
            | TakeOver(host)
            | Force(host)
            | Recover(host)
            | Choose(host)
            | Restore(host, _)
            | RestoreInPlace(host, _)
            | Remove(host) => Some(host),
            Cut(a, b)
            | DropLarge(a, b)
            | Reject(a, b)
            | Throttle(a, b)
            | Lose(a, b)
            | Swap(a, b) => Some(a.max(b)),
            PowerOffLeader | StartAll | IsolateLeader | Delay(_) | Reconnect | SlowAllDisks(_)
            | Compact | CompactAll | CutSites | AwaitTakeover(_) | Split | Check | Heal
            | FailAllDisks(..) | StallLink | FillStore => None,
        }
    }

    /// The situation that an action of this kind was carried out.
    pub fn situation(self) -> String {
        let kind: String = self.to_string().split(' ').take(1).collect();
        format!("action {kind}")
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &format!("{self:?}")
                .replace('(', " ")
                .replace([',', ')'], ""),
        )
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in json!(self.layout).as_object().into_iter().flatten() {
            if !value.is_null() {
                writeln!(f, "{name} {}", value.to_string().trim_matches('"'))?;
            }
        }
        let mut steps = self.steps.iter();
        steps.try_for_each(|(delay, action)| writeln!(f, "{delay:>6} {action}"))
    }
}

impl FromStr for Scenario {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut layout = Map::new();
        let mut steps: Vec<(u64, Action)> = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let words = line.split_whitespace();
            let words: Vec<Value> = words
                .map(|word| word.parse().unwrap_or(json!(word)))
                .collect();
            let step = match &words[..] {
                [] => continue,
                [Value::String(setting), value] => {
                    layout.insert(setting.clone(), value.clone());
                    continue;
                }
                [delay, name] => json!([delay, name]),
                [delay, Value::String(name), only] => json!([delay, {name: only}]),
                [delay, Value::String(name), arguments @ ..] => json!([delay, {name: arguments}]),
                _ => bail!("{line:?} is neither a setting nor a step"),
            };
            steps.push(serde_json::from_value(step).with_context(|| line.to_owned())?);
        }
        let layout: Layout = serde_json::from_value(layout.into())?;
        ensure!(layout.voters > 0, "a cluster needs a voter");
        let named = steps.iter().map(|(_, action)| action.last_host());
        if let Some(host) = named.chain([layout.witness]).flatten().max() {
            ensure!(host < layout.hosts(), "there is no host {host}");
        }
        Ok(Scenario { layout, steps })
    }
}

#[test]
fn a_scenario_survives_its_text_form() {
    for scenario in (0..200).flat_map(|seed| {
        [
            super::generate,
            super::generate_two_sites,
            super::generate_histories,
        ]
        .map(|generate| generate(seed))
    }) {
        assert_eq!(scenario.to_string().parse::<Scenario>().unwrap(), scenario);
    }
}

#[test]
fn a_host_that_does_not_exist_is_an_error() {
    for line in ["0 Kill 5", "0 Cut 0 5", "0 SlowDisk 5 1", "witness 5"] {
        let parsed = format!("seed 1\nvoters 3\n{line}").parse::<Scenario>();
        assert_eq!(parsed.unwrap_err().to_string(), "there is no host 5");
    }
}
