//! The effects of faults on members of the store. The scenarios and the benchmark of lasting faults are made of these.

use std::time::Duration;

use anyhow::{Context, Result};

use super::damage::{Damage, FileKind, TargetFile};
use super::disk;
use crate::cluster::{Cluster, ballast};
use crate::dice::Dice;

/// It lasts until it is healed. Network effects concern only the packets between members: clients reach everybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// The victims lose their power at once, and with it whatever they did not sync.
    PowerLoss,
    /// SIGKILL, and the log ends in a half-written record.
    TornTail,
    /// SIGTERM, and the largest file of this kind is damaged.
    Damaged(FileKind),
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
    /// The link to the member after the victim is cut.
    CutNext,
    /// The full-size packets to the victim are dropped.
    DropLargeInbound,
    /// The full-size packets from the victim are dropped.
    DropLargeOutbound,
    /// The same, but only those to the two members before the victim.
    DropLargeToTwo,
    /// The victim's links have so many kbit/s.
    SlowLink(u32),
}

impl Effect {
    /// Applies it to these members. It blocks while its commands run.
    ///
    /// # Errors
    ///
    /// If a command fails, or the cluster is not planned for it.
    pub fn apply(self, cluster: &mut Cluster, victims: &[usize], dice: &mut Dice) -> Result<()> {
        // Only these two treat the victims as a group.
        let groups = match self {
            Effect::PowerLoss | Effect::Isolate => vec![victims],
            _ => victims.chunks(1).collect(),
        };
        let mut groups = groups.into_iter();
        groups.try_for_each(|group| self.apply_to_group(cluster, group, dice))
    }

    fn apply_to_group(self, cluster: &mut Cluster, group: &[usize], dice: &mut Dice) -> Result<()> {
        let member = *group.first().context("a fault without a victim")?;
        let mut others = cluster.members();
        others.retain(|other| !group.contains(other));
        // The members after the victim come first.
        others.sort_by_key(|other| *other < member);
        let network = cluster.network();
        match self {
            Effect::Kill => cluster.kill(member),
            Effect::Pause => cluster.pause(member),
            Effect::PowerLoss => cluster.power_off(group)?,
            Effect::TornTail => disk::tear(cluster, member, dice)?,
            Effect::Damaged(kind) => {
                cluster.stop(member)?;
                let files = kind
                    .files(cluster.system(), &cluster.data(member))?
                    .into_iter();
                let largest = files.max_by_key(|path| path.metadata().map_or(0, |it| it.len()));
                let file = TargetFile::open(&largest.context("no file to damage")?)?;
                file.damage(Damage::ZeroMiddle, dice)?;
            }
            Effect::FullDisk => {
                cluster.excuse_exit(member);
                ballast::fill(&cluster.data(member))?;
            }
            Effect::HungDisk => cluster.disk_delay(member)?.set_hung(true)?,
            Effect::SlowSyncs(delay) => cluster.disk_delay(member)?.delay_syncs(delay)?,
            Effect::Isolate => network.cut(group, &others)?,
            Effect::Mute => network.drop_packets(group, &others)?,
            Effect::Deaf => network.drop_packets(&others, group)?,
            Effect::CutNext => network.cut(group, &others[..others.len().min(1)])?,
            Effect::DropLargeInbound => network.drop_large_packets(&others, group)?,
            Effect::DropLargeOutbound => network.drop_large_packets(group, &others)?,
            Effect::DropLargeToTwo => {
                network.drop_large_packets(group, &others[others.len().saturating_sub(2)..])?;
            }
            Effect::SlowLink(kbit) => {
                network.limit_rate(group, &others, kbit)?;
                network.limit_rate(&others, group, kbit)?;
            }
        }
        Ok(())
    }
}
