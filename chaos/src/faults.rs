//! Ways to hurt a cluster, each with its healing.

pub mod damage;
pub mod disk;
pub(crate) mod gray;
pub mod membership;
mod partition;
mod process;

use std::time::Duration;

use anyhow::{Context, Result};
use membership::Leaving;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{Cluster, System, ballast, member_name};
use crate::dice::Dice;
use crate::history::Recorder;
use crate::liveness::{self, Impact, Monitor};

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// `kill -9` of one member, whichever.
    KillOne,
    /// `kill -9` of the leader.
    KillLeader,
    /// `kill -9` of all members at once.
    KillAll,
    /// SIGSTOP of one member, whichever.
    PauseOne,
    /// SIGSTOP of the leader.
    PauseLeader,
    /// SIGSTOP of all members but one.
    PauseMajority,
    /// The leader alone on its side; clients still reach everyone.
    IsolateLeader,
    /// One member alone on its side, whichever.
    IsolateOne,
    /// The leader with a minority, if there is one, else alone: everybody hears only their side.
    SplitHalves,
    /// The leader is not heard by the others, but hears them.
    MuteLeader,
    /// One member is not heard by the others, but hears them.
    MuteOne,
    /// The leader does not hear the others, but they hear it.
    DeafLeader,
    /// One member does not hear the others, but they hear it.
    DeafOne,
    /// The leader's links go and come many times a second.
    Flapping,
    /// One member's disk is full.
    DiskFull,
    /// One member is killed and its log ends in a half-written record.
    TornTail,
    /// One member loses its power, and with it whatever it did not sync.
    PowerOne,
    /// All members lose their power at once.
    PowerAll,
    /// The leader hands over to another member.
    MoveLeader,
    /// A member that works is replaced by a new one.
    ReplaceOne,
    /// The leader, which works, is replaced by a new member.
    ReplaceLeader,
    /// A member that is dead is replaced by a new one.
    ReplaceDead,
    /// A member that works is replaced by a new one, and the leader is killed meanwhile.
    ReplaceAmidCrash,
    /// The leader's disk calls block.
    HungDisk,
    /// The leader's syncs are slow.
    SlowSync,
    /// The syncs of all members are slow.
    SlowSyncAll,
    /// The leader's full-size packets are dropped.
    MtuBlackHole,
    /// The leader's links are slow.
    SlowLink,
    /// The member that leads at first stalls again and again.
    Stalls,
}

/// The faults under which a member keeps running and works badly.
pub const GRAY_FAULTS: &[Fault] = &[
    Fault::HungDisk,
    Fault::SlowSync,
    Fault::SlowSyncAll,
    Fault::MtuBlackHole,
    Fault::SlowLink,
    Fault::Stalls,
];

/// All other faults.
pub const FAULTS: &[Fault] = &[
    Fault::KillOne,
    Fault::KillLeader,
    Fault::KillAll,
    Fault::PauseOne,
    Fault::PauseLeader,
    Fault::PauseMajority,
    Fault::IsolateLeader,
    Fault::IsolateOne,
    Fault::SplitHalves,
    Fault::MuteLeader,
    Fault::MuteOne,
    Fault::DeafLeader,
    Fault::DeafOne,
    Fault::Flapping,
    Fault::DiskFull,
    Fault::TornTail,
    Fault::PowerOne,
    Fault::PowerAll,
    Fault::MoveLeader,
    Fault::ReplaceOne,
    Fault::ReplaceLeader,
    Fault::ReplaceDead,
    Fault::ReplaceAmidCrash,
];

impl Fault {
    /// Its name in scenarios and histories.
    pub fn name(self) -> &'static str {
        match self {
            Fault::KillOne => "kill-one",
            Fault::KillLeader => "kill-leader",
            Fault::KillAll => "kill-all",
            Fault::PauseOne => "pause-one",
            Fault::PauseLeader => "pause-leader",
            Fault::PauseMajority => "pause-majority",
            Fault::IsolateLeader => "isolate-leader",
            Fault::IsolateOne => "isolate-one",
            Fault::SplitHalves => "split-halves",
            Fault::MuteLeader => "mute-leader",
            Fault::MuteOne => "mute-one",
            Fault::DeafLeader => "deaf-leader",
            Fault::DeafOne => "deaf-one",
            Fault::Flapping => "flapping",
            Fault::DiskFull => "disk-full",
            Fault::TornTail => "torn-tail",
            Fault::PowerOne => "power-one",
            Fault::PowerAll => "power-all",
            Fault::MoveLeader => "move-leader",
            Fault::ReplaceOne => "replace-one",
            Fault::ReplaceLeader => "replace-leader",
            Fault::ReplaceDead => "replace-dead",
            Fault::ReplaceAmidCrash => "replace-amid-crash",
            Fault::HungDisk => "hung-disk",
            Fault::SlowSync => "slow-sync",
            Fault::SlowSyncAll => "slow-sync-all",
            Fault::MtuBlackHole => "mtu-black-hole",
            Fault::SlowLink => "slow-link",
            Fault::Stalls => "stalls",
        }
    }

    /// Whether members need networks of their own.
    pub fn needs_networks(self) -> bool {
        matches!(
            self,
            Fault::IsolateLeader
                | Fault::IsolateOne
                | Fault::SplitHalves
                | Fault::MuteLeader
                | Fault::MuteOne
                | Fault::DeafLeader
                | Fault::DeafOne
                | Fault::Flapping
                | Fault::MtuBlackHole
                | Fault::SlowLink
        )
    }

    /// Whether members need disks that can be delayed.
    pub fn needs_disk_delays(self) -> bool {
        matches!(self, Fault::HungDisk | Fault::SlowSync | Fault::SlowSyncAll)
    }

    /// Whether members need small disks of their own.
    pub fn needs_small_disks(self) -> bool {
        self == Fault::DiskFull
    }

    /// Whether members need disks of their own that can lose their power.
    pub fn needs_mortal_disks(self) -> bool {
        matches!(self, Fault::PowerOne | Fault::PowerAll)
    }

    /// Whether a place is needed where a new member can join.
    pub fn needs_spare(self) -> bool {
        matches!(
            self,
            Fault::ReplaceOne | Fault::ReplaceLeader | Fault::ReplaceDead | Fault::ReplaceAmidCrash
        )
    }

    /// Strikes and says whom: the random member and the leader.
    async fn strike(self, cluster: &mut Cluster, dice: &mut Dice) -> Result<(usize, usize)> {
        let all = cluster.members();
        let any = *dice.pick(&all).context("a cluster without members")?;
        let leader = cluster.leader().await.unwrap_or(any);
        match self {
            Fault::KillOne => process::kill(cluster, &[any]),
            Fault::KillLeader => process::kill(cluster, &[leader]),
            Fault::KillAll => process::kill(cluster, &all),
            Fault::PauseOne => cluster.pause(any),
            Fault::PauseLeader | Fault::Stalls => cluster.pause(leader),
            Fault::PauseMajority => process::pause_all_but(cluster, any),
            Fault::IsolateLeader | Fault::Flapping => partition::isolate(cluster, leader)?,
            Fault::IsolateOne => partition::isolate(cluster, any)?,
            Fault::SplitHalves => partition::split(cluster, leader)?,
            Fault::MuteLeader => partition::mute(cluster, leader)?,
            Fault::MuteOne => partition::mute(cluster, any)?,
            Fault::DeafLeader => partition::deafen(cluster, leader)?,
            Fault::DeafOne => partition::deafen(cluster, any)?,
            Fault::DiskFull => disk::fill(cluster, any)?,
            Fault::TornTail => disk::tear(cluster, any, dice)?,
            Fault::PowerOne => cluster.power_off(&[any])?,
            Fault::PowerAll => cluster.power_off(&all)?,
            Fault::MoveLeader => membership::hand_over(cluster, any).await?,
            Fault::ReplaceOne => membership::replace(cluster, any, Leaving::Alive).await?,
            Fault::ReplaceLeader => membership::replace(cluster, leader, Leaving::Alive).await?,
            Fault::ReplaceDead => membership::replace(cluster, any, Leaving::Dead).await?,
            Fault::ReplaceAmidCrash => membership::replace_amid_crash(cluster, any).await?,
            Fault::HungDisk => cluster.disk_delay(leader)?.set_hung(true)?,
            Fault::SlowSync => gray::slow_syncs(cluster, &[leader])?,
            Fault::SlowSyncAll => gray::slow_syncs(cluster, &all)?,
            Fault::MtuBlackHole => gray::mtu_black_hole(cluster, leader)?,
            Fault::SlowLink => gray::slow_link(cluster, leader)?,
        }
        Ok((any, leader))
    }

    fn impact(self, cluster: &Cluster, any: usize, leader: usize) -> Impact {
        use Fault::*;
        let members = match self {
            KillOne | PauseOne | IsolateOne | MuteOne | DeafOne | DiskFull | TornTail
            | PowerOne => vec![any],
            KillLeader | PauseLeader | IsolateLeader | MuteLeader | DeafLeader | HungDisk
            | SlowSync | MtuBlackHole | SlowLink | Stalls => vec![leader],
            SplitHalves => partition::halves(cluster, leader).0,
            SlowSyncAll => return Impact::Slowdown,
            KillAll | PauseMajority | Flapping | PowerAll | MoveLeader | ReplaceOne
            | ReplaceLeader | ReplaceDead | ReplaceAmidCrash => return Impact::Everything,
        };
        Impact::Hosts(members.into_iter().map(member_name).collect())
    }

    /// Strikes, lets the fault last until the time that `until` then chooses, and heals it.
    async fn inject(
        self,
        cluster: &mut Cluster,
        dice: &mut Dice,
        (recorder, monitor): (&Recorder, Option<&Monitor>),
        until: impl FnOnce(&mut Dice) -> Instant,
    ) -> Result<()> {
        // The targets are not known yet.
        liveness::record_strike(recorder, self.name(), Impact::Everything);
        let (any, leader) = self.strike(cluster, dice).await?;
        recorder.nemesis(self.name(), json!({ "any": any, "leader": leader }));
        if let Some(monitor) = monitor.filter(|_| self.needs_spare()) {
            monitor.set_servers(cluster.member_names());
        }
        liveness::record_strike(recorder, self.name(), self.impact(cluster, any, leader));
        let end = until(dice);
        match self {
            Fault::Stalls => gray::stall_until(cluster, leader, end).await,
            _ => self.hold(cluster, dice, end).await?,
        }
        heal(cluster).await?;
        // Trireme clears its alarm itself.
        if self.needs_small_disks() && matches!(cluster.system(), System::Etcd(_)) {
            disk::clear_alarms(cluster).await;
        }
        recorder.nemesis("heal", json!({ "fault": self.name() }));
        liveness::record_heal(recorder, self.name());
        Ok(())
    }

    /// Whether it is over as soon as it has struck: nothing has to be healed.
    fn is_over(self) -> bool {
        self.needs_spare() || self == Fault::MoveLeader
    }

    /// Lets the fault last until `end`.
    async fn hold(self, cluster: &mut Cluster, dice: &mut Dice, end: Instant) -> Result<()> {
        if self.is_over() {
            return Ok(());
        }
        if self != Fault::Flapping {
            sleep_until(end).await;
            return Ok(());
        }
        let mut cut = true;
        while Instant::now() < end {
            sleep(dice.exponential(Duration::from_millis(250))).await;
            if cut {
                cluster.network().heal()?;
            } else {
                let all = cluster.members();
                let any = dice.pick(&all).copied().unwrap_or_default();
                let leader = cluster.leader().await.unwrap_or(any);
                partition::isolate(cluster, leader)?;
            }
            cut = !cut;
        }
        Ok(())
    }
}

/// Undoes every fault there may be.
///
/// # Errors
///
/// When a member cannot be started or a rule cannot be removed.
pub async fn heal(cluster: &mut Cluster) -> Result<()> {
    cluster.resume_all();
    cluster.heal_disk_delays()?;
    cluster.network().heal()?;
    for member in cluster.members() {
        ballast::free(&cluster.data(member))?;
        cluster.is_up(member);
    }
    cluster.start_all()?;
    Ok(())
}

/// Strikes with faults in turn until `end`, `pace` times as fast as is usual; healed when it
/// returns.
///
/// # Errors
///
/// When a fault could not be made or healed: a fault of the harness.
pub async fn torment(
    cluster: &mut Cluster,
    faults: &[Fault],
    dice: &mut Dice,
    observers: (&Recorder, Option<&Monitor>),
    pace: u32,
    end: Instant,
) -> Result<()> {
    let mean_calm = Duration::from_millis(1500) / pace;
    let mean_fault = Duration::from_millis(2500) / pace;
    // Each strikes once, in an order of the seed's, before any strikes again.
    let mut order = faults.to_vec();
    dice.shuffle(&mut order);
    let mut turn = 0;
    loop {
        let mut calm = dice.exponential(mean_calm).max(mean_calm / 3);
        if turn == 0 {
            // A short run too must be hurt.
            calm = calm.min((end - Instant::now()) / 4);
        }
        sleep_until((Instant::now() + calm).min(end)).await;
        let Some(fault) = order.get(turn).or_else(|| dice.pick(faults)).copied() else {
            sleep_until(end).await;
            break;
        };
        // Changes that take their time on a slow machine are all made.
        let owed = turn < order.len() && fault.is_over();
        if Instant::now() >= end && !owed {
            break;
        }
        turn += 1;
        let until = |dice: &mut Dice| {
            let lasts = dice.exponential(mean_fault).max(mean_fault / 3);
            (Instant::now() + lasts).min(end)
        };
        fault.inject(cluster, dice, observers, until).await?;
    }
    Ok(())
}

/// Injects each fault once, and leaves it on for its share of `time`, but for longer than the liveness bound.
///
/// # Errors
///
/// When a fault could not be injected or healed.
pub(crate) async fn inject_lasting(
    cluster: &mut Cluster,
    faults: &[Fault],
    dice: &mut Dice,
    observers: (&Recorder, Option<&Monitor>),
    time: Duration,
) -> Result<()> {
    let bound = observers.1.map(|monitor| monitor.requirements().bound);
    for (turn, fault) in faults.iter().enumerate() {
        sleep(liveness::CALM / if turn == 0 { 5 } else { 1 }).await;
        let least = liveness::outlasting(bound.unwrap_or_default(), *fault == Fault::SlowSyncAll);
        let lasts = least.max(time / u32::try_from(faults.len())?);
        let until = |_: &mut Dice| Instant::now() + lasts;
        fault.inject(cluster, dice, observers, until).await?;
    }
    Ok(())
}
