//! Rejects writes while the cluster has two histories, until an operator has chosen one.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

use seams::Disk;
use serde::{Deserialize, Serialize};

use crate::epoch::takeovers::have_diverged;
use crate::epoch::{Verdict, decide};
use crate::error::SPLIT_MESSAGE;
use crate::member::history::epochs::epoch_of;
use crate::member::{Member, StartError};
use crate::pb::peer::DescribeReply;

/// In the data directory. It keeps writes stopped across restarts, also if the link fails again.
pub(crate) const SPLIT_FILE: &str = "split.json";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Marker {
    format: u32,
    /// A recovery changes the cluster's ID, and so ends the split.
    cluster: u64,
}

pub(in crate::member) fn is_marked_split(
    disk: &dyn Disk,
    data_dir: &Path,
    cluster: u64,
) -> Result<bool, StartError> {
    let path = data_dir.join(SPLIT_FILE);
    match disk.read(&path) {
        // A damaged marker counts: the member must start, so that the operator can choose.
        Ok(bytes) => {
            Ok(!serde_json::from_slice::<Marker>(&bytes)
                .is_ok_and(|marker| marker.cluster != cluster))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(StartError::io("read", &path, error)),
    }
}

impl Member {
    pub(in crate::member) fn is_split(&self) -> bool {
        self.consensus().split.load(Ordering::Acquire)
    }

    /// Stops writes if a peer's reply shows a split. Returns a text for `status` if the two cannot exchange entries.
    pub(in crate::member) async fn compare_takeovers(
        &self,
        name: &str,
        reply: &DescribeReply,
    ) -> Option<String> {
        let other = reply.log.as_ref()?;
        let own = self.consensus().log_summary();
        let is_other_half = decide(&self.epoch(), &epoch_of(reply)) == Verdict::Halt;
        if other.split || is_other_half {
            self.mark_split().await;
            // That half no longer probes this one, so it neither stops nor follows a recovery here.
            if is_other_half && !self.is_half_listed_in(reply) {
                self.stop_for_directory(format!(
                    "both sites took over, and the site of {name} has removed this member and continues. Keep a copy of {}, \
                     which has this site's writes. Then reset this machine and join it again",
                    self.config().data_dir.display()
                ));
            }
        }
        have_diverged(own.takeovers(), other.takeovers()).then(|| match self.is_split() {
            true => format!("split cluster: {name} has the other site's history"),
            false => format!(
                "{name} and this member began different takeovers. If this lasts, replace the one that has no leader"
            ),
        })
    }

    /// Whether a peer lists this member or a voter of its half. It never lists one that joined after the takeover.
    fn is_half_listed_in(&self, reply: &DescribeReply) -> bool {
        let mut voters = self.members_now();
        voters.retain(|member| !member.is_learner);
        // Both halves may have given the same ID to a new member.
        reply.members.iter().any(|listed| {
            listed.id == self.id()
                || voters
                    .iter()
                    .any(|voter| voter.id == listed.id && voter.peer_ur_ls == listed.peer_ur_ls)
        })
    }

    pub(in crate::member::history) async fn mark_split(&self) {
        if !self.consensus().split.swap(true, Ordering::AcqRel) {
            tracing::error!("{SPLIT_MESSAGE}");
        }
        let is_saved = &self.0.takeover.is_split_saved;
        if is_saved.swap(true, Ordering::AcqRel) {
            return;
        }
        let marker = Marker {
            format: FORMAT,
            cluster: self.cluster_id(),
        };
        let disk = self.seams().disk.clone();
        let path = self.config().data_dir.join(SPLIT_FILE);
        let save = move || disk.write_atomic(&path, &serde_json::to_vec(&marker)?);
        if let Err(error) = self.tasks().blocking(save).await {
            // The next probe tries again.
            is_saved.store(false, Ordering::Release);
            tracing::warn!(%error, "cannot write {SPLIT_FILE}: after a restart, this member accepts writes until it meets a peer");
        }
    }
}
