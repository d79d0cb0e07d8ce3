//! What a running member does about damage.
//!
//! A damaged database is replaced while the member is quarantined: it serves no clients, but its log and its vote
//! still count. A damaged log is repaired by a restart (`storage`), after which the leader sends what was lost.
//!
//! A failed read may pass. So the member reads again before it replaces anything, and stops for good only for wrong
//! bytes that stay wrong.

use std::io;
use std::path::Path;
use std::time::Duration;

use seams::{Backoff, lock};
use tokio::time::{Instant, sleep};

use super::sound_copy::{NoCopy, Sources};
use crate::backup::archive;
use crate::backup::live::LiveSource;
use crate::damaged_copies;
use crate::engine::{Damage, Evidence, Finding};
use crate::member::membership::record;
use crate::member::start::SNAPSHOTS_DIR;
use crate::member::upkeep::Data;
use crate::member::{Member, fatal};
use crate::pb::peer::DescribeReply;
use crate::position::LogPosition;
use crate::wal::Wal;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// For how long the peers must be beyond help before a member stops: they may be repairing themselves.
const HOPELESS_AFTER: Duration = Duration::from_secs(30);
/// For how long a read must keep failing before a member acts on it without a sound copy, or on an I/O error at all.
pub(super) const LASTING: Duration = Duration::from_secs(5);

/// Why a member with a damaged database cannot go on.
enum Stop {
    Restart(String),
    ForGood(String),
}

/// Runs until it is dropped or the member stops.
pub(in crate::member) async fn run(member: Member) {
    tokio::select! {
        () = watch_database(&member) => {}
        () = watch_log(&member) => {}
    }
}

async fn watch_database(member: &Member) {
    loop {
        member.damage().reported().await;
        let detail = member.damage().detail();
        tracing::error!(
            detail,
            "this member's data is corrupt or unreadable; rejecting requests until it is sound again"
        );
        member.0.quarantined.send_replace(true);
        member.0.hub.suspend();
        member.hand_over().await;
        match repair_database(member).await {
            Ok(()) => {}
            Err(Stop::Restart(reason)) => return member.tasks().fail(reason),
            Err(Stop::ForGood(reason)) => return member.stop_for_directory(reason),
        }
        member.list_damaged_copies().await;
        member.0.quarantined.send_replace(false);
        if !member.is_paused() {
            member.0.hub.resume();
        }
    }
}

/// Returns when the member has its own database back, or one that a majority agrees with.
async fn repair_database(member: &Member) -> Result<(), Stop> {
    let found = Instant::now();
    let mut pauses = RETRY_BACKOFF;
    let mut copying = Copying::default();
    loop {
        if let Some(mut finding) = member.damage().finding() {
            let may_have_passed = match finding.evidence {
                Evidence::Unreadable => true,
                // A copy comes first: the bad bytes may be in a cache that the second read does not use.
                Evidence::BadFile => copying.has_failed,
                Evidence::BadContents => false,
            };
            if may_have_passed {
                match read_again(member).await {
                    Some(latest) => finding = latest,
                    None => return resume(member).await,
                }
            }
            if finding.evidence != Evidence::Unreadable || found.elapsed() >= LASTING {
                copying.attempt(member, &finding).await?;
            }
        }
        if is_confirmed(member).await {
            tracing::info!("this member's data matches the majority's; serving again");
            return Ok(());
        }
        sleep(pauses.next_exact()).await;
    }
}

/// The attempts to replace the database with a peer's.
#[derive(Default)]
struct Copying {
    has_failed: bool,
    /// Since when the bytes are wrong, and no peer can have a sound copy.
    hopeless: Option<Instant>,
}

impl Copying {
    async fn attempt(&mut self, member: &Member, finding: &Finding) -> Result<(), Stop> {
        let started = Instant::now();
        let replaced = replace_database(member).await;
        self.has_failed = replaced.is_err();
        let is_wrong = finding.evidence != Evidence::Unreadable;
        match replaced {
            Err(why @ (NoCopy::Alone | NoCopy::AllDamaged)) if is_wrong => {
                let limit = match why {
                    NoCopy::Alone => LASTING,
                    _ => HOPELESS_AFTER,
                };
                if started - *self.hopeless.get_or_insert(started) >= limit {
                    return Err(Stop::ForGood(give_up(member, &finding.detail, why).await));
                }
            }
            // The others may have stopped for the same reason.
            Err(NoCopy::Unreachable) => {}
            Err(NoCopy::Failed) => {
                self.hopeless = None;
                // Each attempt costs a donor a pass over its data.
                sleep(started.elapsed()).await;
            }
            _ => self.hopeless = None,
        }
        Ok(())
    }
}

/// What a read of the whole database finds now.
async fn read_again(member: &Member) -> Option<Finding> {
    let state_machine = &member.consensus().state_machine;
    let reader = state_machine.clone();
    let error = member
        .tasks()
        .blocking(move || reader.read_files())
        .await
        .err()?;
    Some(state_machine.finding(&error).unwrap_or_else(|| Finding {
        evidence: Evidence::Unreadable,
        detail: seams::error_chain(&error),
    }))
}

/// Goes on with a database that can be read again, unless a write has failed meanwhile.
async fn resume(member: &Member) -> Result<(), Stop> {
    let mvcc = member.mvcc().clone();
    let writable = member.tasks().blocking(move || mvcc.check_writable());
    writable.await.map_err(|error| {
        Stop::Restart(format!(
            "the database can be read again, but {error}. Nothing that was acknowledged is lost: the next start \
             continues from the log"
        ))
    })?;
    member.damage().clear();
    tracing::info!("this member's database can be read again; serving again");
    Ok(())
}

/// Compares the database with the majority's until they agree, or it turns out to be damaged.
async fn is_confirmed(member: &Member) -> bool {
    let is_sound = || member.damage().detail().is_none();
    let mut pauses = RETRY_BACKOFF;
    while is_sound() {
        sleep(pauses.next_exact()).await;
        if is_sound() && member.compare_hashes().await == Data::Right {
            return is_sound();
        }
    }
    false
}

/// Saves the current keys if they are readable, since the database may never open again. Returns the reason to stop.
async fn give_up(member: &Member, detail: &str, why: NoCopy) -> String {
    let dir = &member.config().data_dir;
    let revision = member.mvcc().revision();
    let path = dir.join(format!("rescued-{revision}.backup"));
    let rescue = {
        let member = member.clone();
        let path = path.clone();
        move || {
            let source = LiveSource::open(member.mvcc(), member.backup_header())?;
            archive::write(source, &*member.seams().disk, &path, &mut |_| {})
        }
    };
    let detail = format!("the database, at revision {revision}, is damaged: {detail}");
    match member.tasks().blocking(rescue).await {
        Ok(_) => format!(
            "{detail}. It cannot be repaired, because {why}. What is left: all keys of that revision, without their \
             history, saved in {}. Restore that with `trireme backup restore`; of several, take the highest revision",
            path.display()
        ),
        Err(error) => {
            tracing::warn!(%error, "cannot save the current keys");
            no_sound_database(&detail, why, Some(&member.0.wal), dir)
        }
    }
}

async fn replace_database(member: &Member) -> Result<(), NoCopy> {
    let sources = member.sources();
    let fetch = |at_least| async move { sources.obtain(at_least).await.map_err(io::Error::other) };
    member
        .consensus()
        .state_machine
        .resync(fetch)
        .await
        .map_err(|error| {
            tracing::warn!(%error, "cannot replace the damaged database yet");
            error.downcast().unwrap_or(NoCopy::Failed)
        })
}

async fn watch_log(member: &Member) {
    let wal = &member.0.wal;
    let mut hopeful = Instant::now();
    member.list_damaged_copies().await;
    loop {
        sleep(member.seams().clock.until_tick(POLL_INTERVAL)).await;
        if let Some(damage) = wal.damage() {
            member.hand_over().await;
            return fatal::stop_for_log_repair(damage, member.mvcc(), member.tasks()).await;
        }
        match wal.floor() {
            Some(floor) if member.leader().is_none() && lacks_sound_majority(member).await => {
                if hopeful.elapsed() >= HOPELESS_AFTER {
                    let loss = no_sound_log(wal.last(), floor, &member.config().data_dir);
                    return member
                        .stop_for_directory(format!("the Raft log was damaged, and {loss}"));
                }
            }
            _ => hopeful = Instant::now(),
        }
        // The operator deletes them.
        if !member.damaged_copies().is_empty() {
            member.list_damaged_copies().await;
        }
    }
}

/// Whether all peers respond, and the voters among them whose logs are whole are no majority.
async fn lacks_sound_majority(member: &Member) -> bool {
    let sources = member.sources();
    let replies = sources.describe().await;
    let is_learner = |peer: &DescribeReply| {
        peer.members
            .iter()
            .any(|one| one.id == peer.member_id && one.is_learner)
    };
    let voters = || replies.values().filter(|peer| !is_learner(peer));
    let sound = voters().filter(|peer| !peer.lacks_entries).count();
    replies.len() == sources.peer_urls.len()
        && sound * 2
            <= voters().count()
                + usize::from(!member.is_learner() || member.members_now().is_empty())
}

pub(in crate::member) fn no_sound_database(
    detail: &str,
    why: NoCopy,
    wal: Option<&Wal>,
    dir: &Path,
) -> String {
    let entries = match wal.and_then(|wal| wal.first_index().zip(wal.last())) {
        Some((first, last)) => format!("entries {first} to {} of the log", last.index),
        None => "no readable log entries".to_owned(),
    };
    format!(
        "{detail}. It cannot be repaired, because {why}. What is left in {0}: the damaged database, and {entries}. \
         Start a member with sound data. If none is left, restore a backup, or stop all members and run \
         `trireme recover`, which works if only old versions of keys are damaged",
        dir.display()
    )
}

pub(super) fn no_sound_log(last: Option<LogPosition>, floor: LogPosition, dir: &Path) -> String {
    format!(
        "{}, which may have been acknowledged, and no other member has a copy. The earlier entries are left \
         in {}. To continue without the lost ones, stop all members and run `trireme recover` on their data \
         directories; or restore a backup",
        describe_loss(last, floor),
        dir.display()
    )
}

fn describe_loss(last: Option<LogPosition>, floor: LogPosition) -> String {
    let first = last.map_or(0, |last| last.index + 1).min(floor.index);
    match floor.index {
        u64::MAX => format!("lacks its entries from {first} on"),
        index if index == first => format!("lacks entry {first}"),
        index => format!("lacks entries {first} to {index}"),
    }
}

impl Member {
    /// Whether this member has stopped, or is about to, because its log is damaged. The next start repairs it.
    pub fn needs_restart(&self) -> bool {
        self.0.wal.damage().is_some()
    }

    pub(in crate::member) fn damage(&self) -> &Damage {
        &self.consensus().state_machine.damage
    }

    /// Describes the damage until it is repaired.
    pub(in crate::member) fn damage_report(&self) -> Option<String> {
        let wal = &self.0.wal;
        let text = if let Some(Finding { evidence, detail }) = self.damage().finding() {
            let remedy = match evidence {
                Evidence::Unreadable => "a disk that reads again, or a sound copy",
                Evidence::BadFile | Evidence::BadContents => "a sound copy",
            };
            format!("it needs {remedy} of the database from a peer ({detail})")
        } else if self.is_quarantined() {
            "its new database is being compared with the majority's".to_owned()
        } else if self.consensus().state_machine.waits_for_sound_snapshot() {
            "the leader's snapshots arrive damaged: check the disks of both, and move the leadership".to_owned()
        } else {
            format!(
                "its log {}, and waits for a leader that has them",
                describe_loss(wal.last(), wal.floor()?)
            )
        };
        Some(format!("damaged: {text}"))
    }

    /// Records whether a peer's reply to a probe reports damage. A damaged master may be unable to serve its metrics.
    pub(in crate::member) fn record_peer_damage(&self, reply: &DescribeReply) {
        let mut damaged = lock(&self.0.damaged_peers);
        match reply.is_damaged() {
            true => damaged.insert(reply.member_id),
            false => damaged.remove(&reply.member_id),
        };
    }

    /// The paths of the damaged files that repairs have kept.
    pub(crate) fn damaged_copies(&self) -> Vec<String> {
        lock(&self.0.damaged_copies).clone()
    }

    async fn list_damaged_copies(&self) {
        let disk = self.seams().disk.clone();
        let dir = self.config().data_dir.clone();
        match self
            .tasks()
            .blocking(move || damaged_copies::list(&*disk, &dir))
            .await
        {
            Ok(paths) => {
                *lock(&self.0.damaged_copies) = paths
                    .iter()
                    .map(|path| path.display().to_string())
                    .collect();
            }
            Err(error) => tracing::debug!(%error, "cannot list the damaged copies"),
        }
    }

    fn sources(&self) -> Sources {
        let peer_urls = match self.0.wal.floor() {
            // The lost entries may have changed the membership.
            Some(_) => crate::blocking::in_place(|| {
                record::known_peer_urls(self.config(), &self.0.identity, &*self.seams().disk)
            }),
            None => Vec::new(),
        };
        let others = self
            .members_now()
            .into_iter()
            .filter(|one| one.id != self.id());
        Sources {
            cluster_id: self.cluster_id(),
            own_id: self.id(),
            peer_urls: others
                .flat_map(|one| one.peer_ur_ls)
                .chain(peer_urls)
                .collect(),
            peers: self.consensus().peers.clone(),
            wal: Some(self.0.wal.clone()),
            applied: self.mvcc().applied(),
            snapshots: self.config().data_dir.join(SNAPSHOTS_DIR),
            open_engine: self.consensus().state_machine.open_engine.clone(),
            seams: self.seams().clone(),
            tasks: self.tasks().clone(),
        }
    }
}
