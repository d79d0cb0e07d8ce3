//! The faults that are measured.

use std::time::Duration;

use chaos::faults::damage::FileKind;
use harness::cluster::Disks;
use harness::cluster::Effect::{
    self, CutNext, Deaf, DropLargeInbound, DropLargeOutbound, DropLargeToTwo, FullDisk, HungDisk,
    Kill, Mute, Pause, SlowLink, SlowSyncs,
};

use self::Victim::{All, Follower, Leader};
use crate::store::outage::Load;

/// A value is about a small pod, and needs a full-size packet.
const LOAD: Load = Load {
    interval: Duration::from_millis(10),
    value_bytes: 2048,
};
/// Fits a cluster in which every link is slow.
const LIGHT_LOAD: Load = Load {
    interval: Duration::from_millis(50),
    value_bytes: 64,
};
const SLOW_SYNCS: Effect = SlowSyncs(Duration::from_millis(400));
const TIMEOUT: Duration = Duration::from_secs(20);
/// Has room for the log segments that both systems preallocate.
const SMALL_DISK: Disks = Disks::Small(300 << 20);

#[derive(Clone, Copy)]
pub(super) enum Victim {
    Leader,
    /// The member after the leader.
    Follower,
    All,
}

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) faults: &'static [(Victim, Effect)],
    /// The time that the victim has to react after each fault.
    pub(super) wait_seconds: &'static [u64],
    /// The member after the leader stops, and its largest file of this kind is damaged.
    pub(super) damaged: Option<FileKind>,
    pub(super) members: usize,
    pub(super) load: Load,
    /// A cluster that has not recovered by then counts as never recovering.
    pub(super) timeout: Duration,
}

const fn row(
    name: &'static str,
    description: &'static str,
    faults: &'static [(Victim, Effect)],
) -> Row {
    Row {
        name,
        description,
        faults,
        wait_seconds: &[],
        damaged: None,
        members: 3,
        load: LOAD,
        timeout: TIMEOUT,
    }
}

impl Row {
    pub(super) fn disks(&self) -> Disks {
        match self.faults.iter().any(|(_, it)| matches!(it, FullDisk)) {
            true => SMALL_DISK,
            false => Disks::Shared,
        }
    }

    /// For faults of two members.
    const fn five(self) -> Self {
        Self { members: 5, ..self }
    }

    /// For a fault that leaves no fast majority.
    const fn slow(self) -> Self {
        Self {
            load: LIGHT_LOAD,
            timeout: TIMEOUT.saturating_mul(2),
            ..self
        }
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("kill", "kill -9 of the leader", &[(Leader, Kill)]),
    row("pause", "SIGSTOP to the leader", &[(Leader, Pause)]),
    row("isolate", "the leader is isolated", &[(Leader, Deaf), (Leader, Mute)]),
    row("one-way", "the leader sends, but receives nothing", &[(Leader, Deaf)]),
    row("hung-disk", "the leader's disk hangs", &[(Leader, HungDisk)]),
    row("slow-disk", "the leader's syncs take 400 ms", &[(Leader, SLOW_SYNCS)]),
    row("mtu", "the leader's link drops full-size packets", &[(Leader, DropLargeInbound), (Leader, DropLargeOutbound)]),
    row("slow-link", "the leader's link has 256 kbit/s", &[(Leader, SlowLink(256))]),
    row("all-400ms", "all syncs take 400 ms", &[(All, SLOW_SYNCS)]).slow(),
    row("all-400ms-kill", "the same, and kill -9 of the leader", &[(All, SLOW_SYNCS), (Leader, Kill)]).slow(),
    row("all-2s", "all syncs take 2 s", &[(All, SlowSyncs(Duration::from_secs(2)))]).slow(),
    row("all-slow-links", "all links have 256 kbit/s", &[(All, SlowLink(256))]).slow(),
    row("follower-pause", "SIGSTOP to a follower", &[(Follower, Pause)]),
    row("follower-one-way", "a follower sends, but receives nothing", &[(Follower, Deaf)]),
    row("follower-hung-disk", "a follower's disk hangs", &[(Follower, HungDisk)]),
    row("follower-mtu", "a follower's link drops full-size packets", &[(Follower, DropLargeInbound), (Follower, DropLargeOutbound)]),
    row("follower-slow-link", "a follower's link has 256 kbit/s", &[(Follower, SlowLink(256))]),
    row("kill-and-pause", "of five, kill -9 of the leader and SIGSTOP to a follower", &[(Follower, Pause), (Leader, Kill)]).five(),
    row("mtu-and-hung-disk", "of five, the leader loses full-size packets to two followers, and a third's disk hangs",
        &[(Leader, DropLargeToTwo), (Follower, HungDisk)]).five(),
    Row { wait_seconds: &[5, 15], ..row("full-disk-and-cut", "a follower has a full disk and no link to the other follower",
        &[(Follower, FullDisk), (Follower, CutNext)]) },
    Row { damaged: Some(FileKind::Log), ..row("repair-log", "a follower restarts with a damaged log", &[]) },
    Row { damaged: Some(FileKind::Table), ..row("repair-database", "a follower restarts with a damaged database file", &[]) },
];
