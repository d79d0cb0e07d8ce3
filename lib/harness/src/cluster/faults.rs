//! The faults of processes, disks and links, each with its healing. Callers choose the victims and the times.

use std::io::{Error, Result};
use std::time::Duration;

use nix::sys::signal::Signal;

use super::{Cluster, DiskDelay, Link, Machine, ballast, both_ways, links};
use crate::Guard;

/// A killed process may have to finish a call to a throttled disk.
const EXIT_TIMEOUT: Duration = Duration::from_secs(180);

/// It lasts until it is healed. Network effects concern only the packets between machines: clients reach everybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// The victims lose their power at once, and with it whatever they did not sync.
    PowerLoss,
    /// The file system fails every call while the process keeps running. The repair is a reboot.
    FailingDisk,
    /// The disk has no space left.
    FullDisk,
    /// Disk calls block.
    HungDisk,
    /// Each sync takes this much longer.
    SlowSyncs(Duration),
    /// The victims reach only each other.
    Isolate,
    /// The victim receives, but its packets are dropped.
    Mute,
    /// The victim sends, but receives nothing.
    Deaf,
    /// The link to the first of the others is cut.
    CutNext,
    /// The full-size packets to the victim are dropped.
    DropLargeInbound,
    /// The full-size packets from the victim are dropped.
    DropLargeOutbound,
    /// The same, but only those to the last two of the others.
    DropLargeToTwo,
    /// The victim's links have so many kbit/s.
    SlowLink(u32),
}

/// An effect on some machines. Its methods block while their commands run.
pub struct Fault {
    effect: Effect,
    victims: Vec<usize>,
    others: Vec<usize>,
    guards: Vec<Guard>,
}

impl Fault {
    /// Network effects concern the links between `victims` and `others`.
    pub fn new(effect: Effect, victims: Vec<usize>, others: Vec<usize>) -> Fault {
        Fault {
            effect,
            victims,
            others,
            guards: Vec::new(),
        }
    }

    /// Applies the effect. After an error, the fault can still be healed.
    pub fn inject(&mut self, cluster: &Cluster) -> Result<()> {
        let (network, machines) = (&cluster.network, self.machines(cluster));
        let (victims, others) = (&self.victims[..], &self.others[..]);
        match self.effect {
            Effect::Kill => self.kill(cluster),
            Effect::Pause => {
                self.guards
                    .extend(machines.iter().map(|one| one.service.pause()));
                Ok(())
            }
            Effect::PowerLoss => {
                // Paused, so that no process sees its disk fail.
                let _paused = Vec::from_iter(machines.iter().map(|one| one.service.pause()));
                self.shut_down_disks(cluster)?;
                self.reboot(cluster)
            }
            Effect::FailingDisk => self.shut_down_disks(cluster),
            Effect::FullDisk => {
                self.guards
                    .extend(machines.iter().map(|one| one.service.excuse()));
                machines.iter().try_for_each(|one| ballast::fill(&one.disk))
            }
            Effect::HungDisk => each_disk(&machines, |disk| disk.set_hung(true)),
            Effect::SlowSyncs(delay) => each_disk(&machines, |disk| disk.delay_syncs(delay)),
            Effect::Isolate | Effect::Mute | Effect::Deaf | Effect::CutNext => {
                network.update(&self.cut_links(), &[])
            }
            Effect::DropLargeInbound => network.drop_large_packets(others, victims),
            Effect::DropLargeOutbound => network.drop_large_packets(victims, others),
            Effect::DropLargeToTwo => {
                network.drop_large_packets(victims, &others[others.len().saturating_sub(2)..])
            }
            Effect::SlowLink(kbit) => {
                network.limit_rate(victims, others, kbit)?;
                network.limit_rate(others, victims, kbit)
            }
        }
    }

    /// Ends the effect. Killed processes may start again, which is left to the caller or its supervisor.
    pub fn heal(mut self, cluster: &Cluster) -> Result<()> {
        let (network, machines) = (&cluster.network, self.machines(cluster));
        let all = [&self.victims[..], &self.others].concat();
        match self.effect {
            // Only the guards hold these.
            Effect::Kill | Effect::Pause | Effect::PowerLoss => Ok(()),
            Effect::FailingDisk => self.reboot(cluster),
            Effect::FullDisk => machines.iter().try_for_each(|one| ballast::free(&one.disk)),
            Effect::HungDisk => each_disk(&machines, |disk| disk.set_hung(false)),
            Effect::SlowSyncs(_) => each_disk(&machines, |disk| disk.delay_syncs(Duration::ZERO)),
            Effect::Isolate | Effect::Mute | Effect::Deaf | Effect::CutNext => {
                network.update(&[], &self.cut_links())
            }
            Effect::DropLargeInbound | Effect::DropLargeOutbound | Effect::DropLargeToTwo => {
                network.pass_large_packets(&all)
            }
            Effect::SlowLink(_) => network.restore_rate(&all),
        }
    }

    fn machines<'a>(&self, cluster: &'a Cluster) -> Vec<&'a Machine> {
        Vec::from_iter(self.victims.iter().map(|at| &*cluster.machines[*at]))
    }

    fn cut_links(&self) -> Vec<Link> {
        let (victims, others) = (&self.victims, &self.others);
        match self.effect {
            Effect::Mute => links(victims, others),
            Effect::Deaf => links(others, victims),
            Effect::CutNext => both_ways(victims, &others[..others.len().min(1)]),
            _ => both_ways(victims, others),
        }
    }

    fn kill(&mut self, cluster: &Cluster) -> Result<()> {
        let machines = self.machines(cluster);
        for machine in &machines {
            self.guards.push(machine.service.hold_down(Signal::SIGKILL));
        }
        for machine in machines {
            machine
                .service
                .wait_down(EXIT_TIMEOUT)
                .map_err(Error::other)?;
        }
        Ok(())
    }

    fn shut_down_disks(&mut self, cluster: &Cluster) -> Result<()> {
        for machine in self.machines(cluster) {
            self.guards.push(machine.service.excuse());
            cluster.disks.freeze(&machine.disk)?;
        }
        Ok(())
    }

    /// Kills the victims, and mounts their disks again with the data that had reached them.
    fn reboot(&mut self, cluster: &Cluster) -> Result<()> {
        self.kill(cluster)?;
        let mut machines = self.machines(cluster).into_iter();
        machines.try_for_each(|machine| cluster.disks.revive(&machine.disk))
    }
}

fn each_disk(machines: &[&Machine], change: impl Fn(&DiskDelay) -> Result<()>) -> Result<()> {
    machines
        .iter()
        .try_for_each(|machine| match &machine.disk_delay {
            Some(disk) => change(disk),
            None => Err(Error::other("the cluster is not planned for slow disks")),
        })
}
