//! Why a member stops by itself.
//!
//! When Raft, the log or the applied state cannot go on, nothing that this member says can be
//! trusted: it stops serving at once, and whoever runs it learns why and what to do.

use std::io;
use std::path::Path;
use std::time::Duration;

use seams::Tasks;
use tokio::time::timeout;

use super::Member;
use super::membership::advice;
use super::membership::identity::{Identity, Retired};
use crate::blocking;
use crate::consensus::raft::Consensus;
use crate::consensus::standing::Breakdown;
use crate::duties::{self, CONSENSUS};
use crate::mvcc::Mvcc;
use crate::wal::Wal;

/// For the commit mark to reach the disk before the member stops.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);

/// What kind of trouble keeps a member from running: what a service manager may do about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// It may pass: another start may succeed.
    Passing,
    /// The settings cannot work.
    Settings,
    /// The data directory cannot be used as it is: it is damaged, of another cluster, or of a
    /// format that this program does not know.
    Directory,
    /// The cluster has removed the member.
    Removed,
}

impl Member {
    /// What kind of trouble made the member stop by itself.
    pub fn failure_kind(&self) -> FailureKind {
        *self.0.failure_kind.get().unwrap_or(&FailureKind::Passing)
    }

    /// Ends this member's identity: it stops now, and its directory refuses to start again.
    pub(super) fn retire(&self, why: Retired) {
        let kind = match why {
            Retired::Removed => FailureKind::Removed,
            Retired::LostLog { .. } => FailureKind::Directory,
        };
        if self.0.failure_kind.set(kind).is_err() {
            return;
        }
        let _guard = seams::lock(&self.0.release.identity_file);
        let identity = Identity {
            retired: Some(why),
            ..self.0.identity.clone()
        };
        let dir = &self.config().data_dir;
        if let Err(error) = blocking::in_place(|| identity.save(self.seams().disk.as_ref(), dir)) {
            tracing::warn!(%error, "could not record in the data directory that this member must not restart");
        }
        self.tasks().fail(identity.ended(dir).unwrap_or_default());
    }

    /// Stops, because the cluster has replaced a committed entry. This member may hold the only copy.
    pub(super) fn stop_for_lost_commit(&self, entry: u64) {
        let dir = &self.config().data_dir;
        self.stop_for_directory(format!(
            "the cluster has lost acknowledged writes from log entry {entry} or before: its leader \
             was elected by a member whose disk was rolled back (or, rarely, its data or this \
             member's is corrupt). Keep a copy of {}, which still has the writes. Then {}",
            dir.display(),
            advice::replace(self.id(), dir)
        ));
    }

    /// Stops, because the peers belong to another cluster now.
    pub(super) fn is_foreign(&self, cluster: u64) {
        self.stop_for_directory(self.foreign(cluster));
    }

    /// Stops, because the data directory must not be used as it is.
    pub(super) fn stop_for_directory(&self, reason: String) {
        if self.0.failure_kind.set(FailureKind::Directory).is_ok() {
            self.tasks().fail(reason);
        }
    }

    /// That a peer is of another cluster, and what to do.
    pub(super) fn foreign(&self, cluster: u64) -> String {
        let own = self.cluster_id();
        let advice = advice::rejoin(&self.config().data_dir);
        format!(
            "member {} belongs to another cluster ({own:x}) than those at its peers' addresses now \
             ({cluster:x}). If the cluster was recovered without it, {advice}",
            self.name()
        )
    }
}

/// Fails the tasks once Raft or the writer of the log has stopped although nobody asked it to.
pub(super) fn watch(
    consensus: &Consensus,
    wal: &Wal,
    data_dir: &Path,
    tasks: &Tasks,
    log_tasks: &Tasks,
) {
    let (wal, data_dir, owner) = (wal.clone(), data_dir.to_owned(), tasks.clone());
    let (consensus, log_tasks) = (consensus.clone(), log_tasks.clone());
    duties::run(tasks, CONSENSUS.of("fatal errors"), async move {
        let mut ended = None;
        loop {
            if let Some(reason) = log_tasks.failure() {
                return owner.fail(reason);
            }
            match &ended {
                Some(Ok(())) => return,
                Some(Err(why)) => {
                    if let Some(damage) = wal.damage() {
                        return stop_for_log_repair(damage, &consensus.mvcc, &owner).await;
                    }
                    if let Some(reason) = consensus.mvcc.bad_entry() {
                        // The next start then meets the entry before it serves, and stops for good.
                        wal.sync_committed();
                        let _ = timeout(MARK_TIMEOUT, wal.next_sync()).await;
                        return owner.fail(reason);
                    }
                    return owner.fail(reason(why, wal.failed(), &data_dir, consensus.id));
                }
                None => {}
            }
            tokio::select! {
                biased;
                () = owner.cancelled() => return,
                () = log_tasks.cancelled(), if !log_tasks.is_cancelled() => {}
                end = consensus.ended() => ended = Some(end),
            }
        }
    });
}

/// Flushes the database first: what it holds is then not lost with the log.
pub(super) async fn stop_for_log_repair(damage: &str, mvcc: &Mvcc, tasks: &Tasks) {
    let mvcc = mvcc.clone();
    if let Err(error) = tasks.blocking(move || mvcc.flush()).await {
        tracing::warn!(%error, "could not flush the database");
    }
    tasks.fail(format!(
        "the Raft log is damaged: {damage}. The member restarts to repair it"
    ));
}

/// What happened and what to do, in one line.
fn reason(fatal: &Breakdown, log: Option<io::Error>, data_dir: &Path, id: u64) -> String {
    let dir = data_dir.display();
    let again = format!("if that happens again, {}", advice::replace(id, data_dir));
    let what = log.map_or_else(|| fatal.to_string(), |error| error.to_string());
    if is_full(&what) {
        return format!(
            "the disk under {dir} is full: {what}. Nothing that was acknowledged is lost. Make \
             room (`df -h {dir}`) and start the member again"
        );
    }
    match fatal {
        Breakdown::Panicked => format!(
            "Raft panicked, which is a bug: please report it with the log above. Nothing that was \
             acknowledged is lost: start the member again; {again}"
        ),
        Breakdown::Storage(_) => format!(
            "the storage under {dir} failed: {what}. Nothing that was acknowledged is lost while a \
             majority of the members runs. Look for disk errors (`dmesg`), start the member again \
             on a sound disk; {again}"
        ),
    }
}

/// Whether an error's text is that of a full disk; RocksDB's errors are text only.
fn is_full(error: &str) -> bool {
    let text = error.to_ascii_lowercase();
    [
        "no space left",
        "no storage space",
        "storage full",
        "enospc",
    ]
    .iter()
    .any(|phrase| text.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_says_what_to_do() {
        let dir = Path::new("/data");
        let full = io::Error::from_raw_os_error(28);
        let text = reason(&Breakdown::Panicked, Some(full), dir, 0xab);
        assert!(
            text.contains("is full") && text.contains("df -h /data"),
            "{text}"
        );
        let broken = io::Error::from_raw_os_error(5);
        let text = reason(&Breakdown::Storage(String::new()), Some(broken), dir, 0xab);
        assert!(
            text.contains("dmesg") && text.contains("member remove ab"),
            "{text}"
        );
        let text = reason(&Breakdown::Panicked, None, dir, 0xab);
        assert!(text.contains("a bug"), "{text}");
    }

    #[test]
    fn full_disks_are_recognised_in_all_their_words() {
        for text in [
            "IO error: No space left on device: While appending to file",
            "no storage space",
        ] {
            assert!(is_full(text), "{text}");
        }
        assert!(!is_full("Input/output error"));
    }
}
