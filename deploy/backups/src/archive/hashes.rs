//! The store's chained hashes, which identify a history. They are remembered for a while, so that a compaction up to
//! the current revision does not end the archive.

use std::collections::VecDeque;
use std::sync::Mutex;

use raft_store::mvcc::Mvcc;
use seams::lock;

/// Two megabytes.
const REVISIONS_MAX: usize = 1 << 18;
/// A member that is catching up skips its backlog.
const BACKLOG_MAX: i64 = 1 << 14;

pub(super) struct Hashes {
    mvcc: Mvcc,
    recent: Mutex<Recent>,
}

#[derive(Default)]
struct Recent {
    /// The revision of the last hash.
    last: i64,
    /// Of consecutive revisions; 0 for one that was compacted before it was read.
    hashes: VecDeque<u64>,
}

impl Hashes {
    pub(super) fn new(mvcc: &Mvcc) -> Self {
        Self {
            mvcc: mvcc.clone(),
            recent: Mutex::default(),
        }
    }

    /// The hash at a revision of this member, if it is known.
    pub(super) fn at(&self, revision: i64) -> Option<u64> {
        self.stored(revision).or_else(|| {
            let recent = lock(&self.recent);
            let distance = usize::try_from(recent.last - revision).ok()?;
            let hash = recent.hashes.iter().nth_back(distance)?;
            Some(*hash).filter(|hash| *hash != 0)
        })
    }

    /// Remembers the hashes up to `revision`.
    pub(super) fn follow(&self, revision: i64) {
        let mut recent = lock(&self.recent);
        if recent.hashes.is_empty() || revision - recent.last > BACKLOG_MAX {
            recent.hashes.clear();
            recent.last = revision - 1;
        }
        while recent.last < revision {
            recent.last += 1;
            let hash = self.stored(recent.last).unwrap_or(0);
            if recent.hashes.len() == REVISIONS_MAX {
                recent.hashes.pop_front();
            }
            recent.hashes.push_back(hash);
        }
    }

    /// Call it when the member's state was replaced: the new one may have another history.
    pub(super) fn forget(&self) {
        lock(&self.recent).hashes.clear();
    }

    fn stored(&self, revision: i64) -> Option<u64> {
        // Revision 0 would mean the current one.
        let found = self.mvcc.hash(revision).ok().filter(|_| revision > 0);
        found.map(|at| at.hash)
    }
}
