//! A restore in place: one member's data is replaced with a backup, and the other members follow.
//!
//! [`InPlace`] builds the only member of a new cluster inside the data directory, also while the old member runs.
//! Its epoch names the old members. Each of them stops when it learns of that epoch, and at its
//! next start sets its data aside and joins. `journal` makes both swaps safe against crashes. Restarting is left to
//! the process, which asks [`pending`]. `log_name` keeps the cluster's log of epochs.
//! A [`Recovery`] does the same from the member's own data.

mod journal;
mod log_name;
mod recovery;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use seams::{Disk, Seams};
use thiserror::Error;

use self::journal::{Join, Journal, STAGING_DIR};
use self::log_name::WithLogName;
use crate::backup::boundary::MemberInfo;
use crate::backup::live::Directories;
use crate::backup::restore::{self, DEFAULT_REVISION_BUMP, Restored, Target};
use crate::backup::{BackupError, OnProgress, Source};
use crate::epoch::{Epoch, Superseded};
use crate::lineage::{self, LINEAGE_FILE, Lineage};
use crate::member::config::{Config, Start};
use crate::member::membership::identity::{IDENTITY_FILE, Identity, Retired};
use crate::member::membership::record;
use crate::member::start::LOCK_FILE;
use crate::member::{Member, StartError, exists};

pub use self::recovery::Recovery;

/// Its lock excludes a second restore.
const RESTORE_LOCK_FILE: &str = "restore.lock";
/// What an unfinished restore or recovery in place leaves in the data directory.
pub(in crate::member) const WORK_FILES: [&str; 4] = [
    RESTORE_LOCK_FILE,
    journal::FILE,
    journal::STAGING_DIR,
    recovery::REQUEST_FILE,
];

/// Why a restore in place failed.
#[derive(Debug, Error)]
pub enum InPlaceError {
    /// The data directory is in no state for it.
    #[error("cannot restore {0} in place: {1}")]
    Refused(PathBuf, &'static str),
    /// A file of the member could not be used.
    #[error(transparent)]
    Member(#[from] StartError),
    /// The new member could not be built.
    #[error(transparent)]
    Backup(#[from] BackupError),
}

/// A data directory that is about to be restored.
pub struct InPlace {
    /// The peer URLs of the other members, and of those that an earlier restore named.
    pub peer_urls: Vec<String>,
    /// Those of the present members alone.
    pub member_urls: Vec<String>,
    /// The ID of the old member.
    pub member_id: u64,
    /// The format level of its data directory.
    pub format_level: u32,
    own: MemberInfo,
    cluster_id: u64,
    lineage: Lineage,
    dir: PathBuf,
    seams: Seams,
    _lock: Box<dyn Send + Sync>,
}

/// A new member that has not replaced the old one yet. If it is dropped, the next restore removes its files.
pub struct Staged<'a> {
    restore: &'a InPlace,
    restored: Restored,
}

impl Staged<'_> {
    /// Commits the restore. Returns the new member, and the directory that the old one moves to.
    pub fn commit(self) -> Result<(Restored, PathBuf), InPlaceError> {
        let InPlace { seams, dir, .. } = self.restore;
        let journal = Journal::new(seams, None);
        journal.save(&*seams.disk, dir)?;
        Ok((self.restored, dir.join(journal.aside)))
    }

    /// Removes the new member.
    pub fn discard(self) -> Result<(), InPlaceError> {
        let InPlace { seams, dir, .. } = self.restore;
        Ok(journal::remove_staged(&*seams.disk, dir)?)
    }
}

impl InPlace {
    /// Examines the data directory of a member, after completing an interrupted restore.
    pub fn open(config: &Config, seams: &Seams) -> Result<Self, InPlaceError> {
        const NO_MEMBER: &str = "it holds no member. Mount its disk, or restore on another master";
        let (disk, dir) = (&*seams.disk, &config.data_dir);
        let refused = |why| InPlaceError::Refused(dir.clone(), why);
        let has_identity = || exists(disk, &dir.join(IDENTITY_FILE));
        if !has_identity()? && Journal::load(disk, dir)?.is_none() {
            return Err(refused(NO_MEMBER));
        }
        let lock = try_lock(disk, &dir.join(RESTORE_LOCK_FILE))?;
        let lock = lock.ok_or_else(|| refused("another restore is running"))?;
        if !complete_if_stopped(disk, dir)? && Journal::load(disk, dir)?.is_some() {
            return Err(refused(
                "its member is busy with an earlier restore. Wait for that, or stop the member",
            ));
        }
        // A follower that has not joined yet still stands for its old cluster.
        let home = match Journal::load(disk, dir)? {
            Some(journal) if !has_identity()? => dir.join(journal.aside),
            _ => dir.clone(),
        };
        let identity = Identity::load(disk, &home)?.ok_or_else(|| refused(NO_MEMBER))?;
        let lineage = Lineage::load(disk, &home, identity.member_id)
            .map_err(|error| StartError::io("read", &home.join(LINEAGE_FILE), error))?;
        if identity.retired == Some(Retired::Removed) || lineage.replaced_by.is_some() {
            return Err(refused(
                "its member has left the cluster. Restore on a current master",
            ));
        }
        let current = record::peer_urls(disk, &config.record, identity.cluster_id);
        // A member without a log has not run since it was restored.
        if current.is_none() && identity.has_log {
            return Err(refused(
                "the member record, which names the other members, is missing. Start the member once",
            ));
        }
        // Followers of an earlier restore may join at any moment, also after the record was read.
        let earlier = lineage.superseded.iter().map(|old| old.peer_urls.clone());
        let mut member_urls = current.clone().unwrap_or_default();
        member_urls.retain(|url| !config.advertise_peer.contains(url));
        let peer_urls: BTreeSet<String> = earlier.chain(current).flatten().collect();
        Ok(Self {
            peer_urls: peer_urls
                .into_iter()
                .filter(|url| !config.advertise_peer.contains(url))
                .collect(),
            member_urls,
            member_id: identity.member_id,
            format_level: identity.format,
            own: MemberInfo {
                id: 0,
                name: config.name.clone(),
                peer_urls: config.advertise_peer.clone(),
            },
            cluster_id: identity.cluster_id,
            lineage,
            dir: dir.clone(),
            seams: seams.clone(),
            _lock: lock,
        })
    }

    /// Whether this is the ID of the member's cluster, or of one that it was restored or recovered from.
    pub fn descends_from(&self, cluster_id: u64) -> bool {
        cluster_id == self.cluster_id || self.lineage.ancestors.contains(&cluster_id)
    }

    /// [`stage`](Self::stage) and [`Staged::commit`] in one step.
    pub fn commit(
        &self,
        source: &mut dyn Source,
        fingerprint: [u8; 32],
        revision: i64,
        files: &Directories,
        report: OnProgress<'_>,
    ) -> Result<(Restored, PathBuf), InPlaceError> {
        self.stage(source, fingerprint, revision, files, report)?
            .commit()
    }

    /// Builds the new member beside the old one. `revision` is the highest that the old cluster is known to have issued.
    pub fn stage(
        &self,
        source: &mut dyn Source,
        fingerprint: [u8; 32],
        revision: i64,
        files: &Directories,
        report: OnProgress<'_>,
    ) -> Result<Staged<'_>, InPlaceError> {
        let (disk, dir) = (&*self.seams.disk, &self.dir);
        let of_source = source.header().revision;
        let floor = revision.max(of_source).max(self.lineage.began_at);
        let first = lineage::revision_by_clock(self.seams.clock.wall(), floor)
            .unwrap_or(floor.saturating_add(DEFAULT_REVISION_BUMP));
        let target = Target {
            name: self.own.name.clone(),
            cluster: vec![self.own.clone()],
            token: format!("{:x}", self.cluster_id),
            data_dir: dir.join(STAGING_DIR),
            revision_bump: first - of_source,
        };
        journal::remove_staged(disk, dir)?;
        let built = restore::restore(
            &mut WithLogName::new(source, self.lineage.log_name.clone()),
            fingerprint,
            &target,
            &self.seams,
            &*files.format,
            files,
            report,
        );
        // The first error is the one to report; the next attempt removes what is left.
        let restored = built.inspect_err(|_| drop(journal::remove_staged(disk, dir)))?;
        self.next_lineage(first)
            .save(disk, &target.data_dir, restored.identity.member_id)
            .map_err(BackupError::io(
                "write",
                &target.data_dir.join(LINEAGE_FILE),
            ))?;
        Ok(Staged {
            restore: self,
            restored,
        })
    }

    /// Makes the new cluster also replace those that have halted or stopped this member, even if they serve.
    fn overrule_rivals(&mut self) {
        let given_up = self.lineage.view(self.cluster_id, &[]).given_up();
        let lineage = &mut self.lineage;
        lineage
            .ancestors
            .extend(given_up.iter().map(|old| old.cluster_id));
        lineage.superseded.extend(given_up);
    }

    fn next_lineage(&self, began_at: i64) -> Lineage {
        let mut superseded = self.lineage.superseded.clone();
        superseded.push(Superseded {
            cluster_id: self.cluster_id,
            peer_urls: [&self.own.peer_urls[..], &self.peer_urls].concat(),
        });
        let next = Lineage {
            ancestors: [&self.lineage.ancestors[..], &[self.cluster_id]].concat(),
            // Old members that are not named, or whose release cannot follow, stop for good.
            recovered: true,
            began_at,
            ..Lineage::superseding(superseded)
        };
        // The members that an earlier recovery left out must hear of this cluster too.
        next.probing(self.lineage.former_peers.concat())
    }
}

/// If a committed restore or a recovery waits for the member to restart, the directory that its data will move to.
pub fn pending(disk: &dyn Disk, dir: &Path) -> Result<Option<PathBuf>, StartError> {
    let journal = Journal::load(disk, dir)?.filter(|journal| !journal.is_set_aside);
    match journal {
        Some(journal) => Ok(Some(dir.join(journal.aside))),
        None => recovery::requested(disk, dir),
    }
}

/// Carries out a committed restore, if there is one. Returns false, and does nothing, while the member runs.
pub fn complete_if_stopped(disk: &dyn Disk, dir: &Path) -> Result<bool, StartError> {
    let Some(_lock) = try_lock(disk, &dir.join(LOCK_FILE))? else {
        return Ok(false);
    };
    if let Some(mut journal) = Journal::load(disk, dir)? {
        journal.apply(disk, dir)?;
        tracing::info!(old_data = %dir.join(journal.aside).display(), "set the data aside for a restore in place");
    }
    Ok(true)
}

/// Carries out a committed restore. A follower's configuration then joins the restored cluster. Returns the IDs of the
/// clusters that it must not join.
pub(in crate::member) async fn before_start(
    config: &mut Config,
    disk: &dyn Disk,
) -> Result<Vec<u64>, StartError> {
    let dir = &config.data_dir;
    recovery::wait(disk, dir).await?;
    if Journal::load(disk, dir)?.is_none() {
        return Ok(Vec::new());
    }
    if !complete_if_stopped(disk, dir)? {
        let message = format!("{} is in use by another process", dir.display());
        return Err(StartError::InUse(message));
    }
    let Some(join) = Journal::load(disk, dir)?.and_then(|journal| journal.join) else {
        return Ok(Vec::new());
    };
    let (peers, learner) = (join.peers, join.learner);
    config.start = Start::Join { peers, learner };
    Ok(join.former_clusters)
}

/// Ends the journal of a follower that has its new identity.
pub(in crate::member) fn after_join(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    match Journal::load(disk, dir)? {
        Some(journal) if journal.is_set_aside => Journal::remove(disk, dir),
        _ => Ok(()),
    }
}

/// Records that the member joins the cluster of `restored` at its next start, and returns the reason to stop.
/// `None` if there is no other member to join, as for an old disk of the only master.
pub(super) async fn follow(member: &Member, restored: &Epoch) -> Option<String> {
    let join = Some(plan_join(member, restored)).filter(|join| !join.peers.is_empty())?;
    let journal = Journal::new(member.seams(), Some(join));
    let (disk, dir) = (
        member.seams().disk.clone(),
        member.config().data_dir.clone(),
    );
    let record = move || match Journal::load(&*disk, &dir)? {
        Some(_) => Ok(()),
        None => journal.save(&*disk, &dir),
    };
    let next = match member.tasks().blocking(record).await {
        Ok(()) => "this member restarts, sets its data aside and joins".to_owned(),
        Err(error) => format!("{error}. Correct that and start this member again"),
    };
    Some(format!(
        "the cluster was restored in place, as cluster {:x}: {next}",
        restored.cluster
    ))
}

fn plan_join(member: &Member, restored: &Epoch) -> Join {
    let config = member.config();
    // The restored member comes first. It may be lost before this one has joined, and the restore be repeated elsewhere.
    let former = restored
        .superseded
        .iter()
        .rev()
        .flat_map(|old| &old.peer_urls);
    let mut seen: BTreeSet<&String> = config.advertise_peer.iter().collect();
    let peers = former.filter(|url| seen.insert(*url));
    // The settings do not show a promotion.
    let membership = member.consensus().membership();
    let learner = match membership.get_node(&member.id()) {
        Some(node) => !node.promote && membership.voter_ids().all(|id| id != member.id()),
        None => matches!(config.start, Start::Join { learner: true, .. }),
    };
    let own = member.epoch();
    Join {
        peers: peers.cloned().collect(),
        former_clusters: [own.ancestors, vec![own.cluster]].concat(),
        learner,
    }
}

/// `None` if another process holds the lock.
fn try_lock(disk: &dyn Disk, path: &Path) -> Result<Option<Box<dyn Send + Sync>>, StartError> {
    match disk.lock(path) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        lock => lock
            .map(Some)
            .map_err(|error| StartError::io("lock", path, error)),
    }
}
