//! The commands by which an operator begins another history. Each runs between two steps, on one host's disk.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use backups::archive::{Point, Replayed, Target, replay};
use jiff::{SignedDuration, Timestamp};
use raft_store::backup::boundary::MemberInfo;
use raft_store::backup::live::Directories;
use raft_store::backup::recover::{self, Shape};
use raft_store::backup::restore::{self, DEFAULT_REVISION_BUMP};
use raft_store::backup::successor::Successor;
use raft_store::engine::MemoryEngine;
use raft_store::member::config::{Config, Start};
use raft_store::member::disk::format::MemberFiles;
use raft_store::member::history::in_place::InPlace;
use seams::{Clock, FaultDisk, RealClock, Seams};
use tempfile::TempDir;

use crate::cluster::{DATA_DIR, host_name, peer_url};
use crate::sites::secret;
use crate::swarm::damage::RECORD;
use crate::world::block_on;

/// A point in a target, and the directory that it is read from.
pub(super) fn read(target: &Target, point: Point) -> Result<(Replayed, TempDir)> {
    let scratch = tempfile::tempdir()?;
    let replayed = block_on(replay(target, point, &secret(), scratch.path(), &|_| {}))?;
    Ok((replayed, scratch))
}

/// A host's clock between two steps, with its skew. `clocks` makes the real one show the simulation's time.
struct HostClock(SignedDuration);

impl Clock for HostClock {
    fn now(&self) -> tokio::time::Instant {
        RealClock.now()
    }

    fn wall(&self) -> SystemTime {
        (Timestamp::now() + self.0).into()
    }
}

pub(super) struct Shell {
    host: usize,
    files: Directories,
}

impl Shell {
    pub(super) fn on(host: usize, disk: &FaultDisk, seed: u64, skew_seconds: i64) -> Self {
        let disk = Arc::new(disk.clone());
        let seams = Seams {
            disk: disk.clone(),
            clock: Arc::new(HostClock(SignedDuration::from_secs(skew_seconds))),
            ..Seams::simulated(seed)
        };
        let files = Directories {
            seams,
            open_engine: Arc::new(move |dir| Ok(Arc::new(MemoryEngine::open(disk.clone(), dir)?))),
            format: Arc::new(MemberFiles),
        };
        Self { host, files }
    }

    fn successor(&self) -> Successor<'_> {
        Successor {
            seams: &self.files.seams,
            format: &MemberFiles,
            states: &self.files,
            by_clock: true,
        }
    }

    fn in_place(&self) -> Result<InPlace> {
        let start = Start::Join {
            peers: Vec::new(),
            learner: false,
        };
        let mut config = Config::new(host_name(self.host), DATA_DIR, start);
        config.advertise_peer = vec![peer_url(self.host)];
        config.record.files = vec![RECORD.into()];
        Ok(InPlace::open(&config, &self.files.seams)?)
    }

    /// `trireme recover`.
    pub(super) fn recover(&self) -> Result<()> {
        let files = &self.files;
        let plan = recover::plan(&[DATA_DIR.into()], &files.seams, &MemberFiles, files)?;
        self.successor()
            .recover(plan, &Shape::default(), files, &mut |_| {})?;
        Ok(())
    }

    /// `trireme region takeover --accept-data-loss`, once the member has stopped.
    pub(super) fn choose(&self) -> Result<()> {
        let recovery = block_on(self.in_place()?.stop_member(Duration::ZERO))?;
        let mut state = recovery.read(&self.files)?;
        recovery.commit(&mut *state, &self.files, &mut |_| {})?;
        Ok(())
    }

    /// `trireme backup restore --address`.
    pub(super) fn restore(&self, mut state: Replayed, former_peers: &[String]) -> Result<()> {
        let name = host_name(self.host);
        let target = restore::Target {
            cluster: vec![MemberInfo {
                id: 0,
                name: name.clone(),
                peer_urls: vec![peer_url(self.host)],
            }],
            name,
            token: String::new(),
            data_dir: DATA_DIR.into(),
            revision_bump: DEFAULT_REVISION_BUMP,
        };
        let (source, successor) = (&mut *state.source, self.successor());
        successor.restore(
            source,
            state.fingerprint,
            &target,
            former_peers,
            &mut |_| {},
        )?;
        Ok(())
    }

    /// `trireme backup restore --in-place --force`.
    pub(super) fn restore_in_place(&self, mut state: Replayed, revision: i64) -> Result<()> {
        let (source, restore) = (&mut *state.source, self.in_place()?);
        restore.commit(
            source,
            state.fingerprint,
            revision,
            &self.files,
            &mut |_| {},
        )?;
        Ok(())
    }
}
