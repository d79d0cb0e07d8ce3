//! Ways to hurt a cluster, each with its healing.

pub mod damage;
mod disk;
pub(crate) mod gray;
pub mod membership;
mod table;

pub use table::Fault;
pub(crate) use table::{Action, FAULTS, GRAY_FAULTS, Victim};

use std::time::Duration;

use anyhow::{Context, Result};
use harness::cluster::Effect;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::{Cluster, System, member_name};
use crate::dice::Dice;
use crate::history::Recorder;
use crate::liveness::{self, Impact, Monitor};

impl Fault {
    async fn strike(self, cluster: &mut Cluster, victims: &[usize], dice: &mut Dice) -> Result<()> {
        match self.action {
            Action::Hold(effect) => cluster.inject(effect, victims),
            Action::Tear => disk::tear(cluster, victims[0], dice),
            Action::Flap => cluster.inject(Effect::Isolate, victims),
            // The stalls happen while the fault lasts.
            Action::Stall => Ok(()),
            Action::HandOver => membership::hand_over(cluster, victims[0]).await,
            Action::Replace(how) => membership::replace(cluster, victims[0], how).await,
            Action::ReplaceAmidCrash => membership::replace_amid_crash(cluster, victims[0]).await,
        }
    }

    fn impact(self, victims: Vec<usize>) -> Impact {
        let is_minority = !matches!(self.victim, Victim::All | Victim::AllButAny);
        if self.is_slowdown() {
            Impact::Slowdown
        } else if is_minority
            && matches!(self.action, Action::Hold(_) | Action::Tear | Action::Stall)
        {
            Impact::Hosts(victims.into_iter().map(member_name).collect())
        } else {
            Impact::Everything
        }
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
        liveness::record_strike(recorder, self.name, Impact::Everything);
        if self.action == Action::HandOver {
            // Its victim must be a follower.
            membership::elected(cluster, Instant::now() + membership::CHANGE_TIME).await?;
        }
        let (any, leader) = any_and_leader(cluster, dice).await?;
        let victims = self.victim.among(cluster.members(), any, leader);
        self.strike(cluster, &victims, dice).await?;
        recorder.nemesis(
            self.name,
            json!({ "any": any, "leader": leader, "victims": victims }),
        );
        if let Some(monitor) = monitor.filter(|_| self.needs_spare()) {
            monitor.set_servers(cluster.member_names());
        }
        liveness::record_strike(recorder, self.name, self.impact(victims));
        let end = until(dice);
        match self.action {
            Action::Hold(_) | Action::Tear => sleep_until(end).await,
            Action::Flap => flap_until(cluster, dice, end).await?,
            Action::Stall => gray::stall_until(&[cluster.service(leader)], end).await,
            Action::HandOver | Action::Replace(_) | Action::ReplaceAmidCrash => {}
        }
        heal(cluster).await?;
        // Trireme clears its alarm itself.
        if self.action == Action::Hold(Effect::FullDisk)
            && matches!(cluster.system(), System::Etcd(_))
        {
            disk::clear_alarms(cluster).await;
        }
        recorder.nemesis("heal", json!({ "fault": self.name }));
        liveness::record_heal(recorder, self.name);
        Ok(())
    }
}

/// A random member, and the leader. The former stands in for a leader that is not known.
async fn any_and_leader(cluster: &Cluster, dice: &mut Dice) -> Result<(usize, usize)> {
    let all = cluster.members();
    let any = *dice.pick(&all).context("a cluster without members")?;
    Ok((any, cluster.leader().await.unwrap_or(any)))
}

async fn flap_until(cluster: &mut Cluster, dice: &mut Dice, end: Instant) -> Result<()> {
    let mut cut = true;
    while Instant::now() < end {
        sleep(dice.exponential(Duration::from_millis(250))).await;
        if cut {
            cluster.heal()?;
        } else {
            let (_, leader) = any_and_leader(cluster, dice).await?;
            cluster.inject(Effect::Isolate, &[leader])?;
        }
        cut = !cut;
    }
    Ok(())
}

/// Undoes every fault there may be.
///
/// # Errors
///
/// When a member cannot be started or a rule cannot be removed.
pub async fn heal(cluster: &mut Cluster) -> Result<()> {
    cluster.heal()?;
    cluster.start_all()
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
        let least = liveness::outlasting(bound.unwrap_or_default(), fault.is_slowdown());
        let lasts = least.max(time / u32::try_from(faults.len())?);
        let until = |_: &mut Dice| Instant::now() + lasts;
        fault.inject(cluster, dice, observers, until).await?;
    }
    Ok(())
}
