//! Reports the members' releases, keeps those that are too old from voting, and marks the data directory with the
//! cluster's format level.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use seams::lock;

use super::old_peers;
use crate::blocking;
use crate::error::Error;
use crate::member::{Identity, Member, StartError};
use crate::pb::etcdserverpb::RangeRequest;
use crate::release::{self, NEWEST, PREVIOUS, Release, Subject};

/// Shorter than the 2 s that `trireme status` waits for this member.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::member) struct State {
    version: OnceLock<String>,
    /// The level that was marked since the start; 0 for none.
    marked: AtomicU32,
    /// Held while the identity file is rewritten.
    pub(in crate::member) identity_file: Mutex<()>,
}

impl Member {
    /// Sets the version that this member reports, once. The default is this crate's.
    pub fn set_version(&self, version: &str) {
        let _ = self.0.release.version.set(version.to_owned());
    }

    /// The format level that the data directory is marked with.
    pub fn directory_level(&self) -> u32 {
        let marked = self.0.release.marked.load(Ordering::Acquire);
        marked.max(self.0.identity.format)
    }

    /// This member's release.
    pub fn own_release(&self) -> Release {
        let version = self.0.release.version.get().map(String::as_str);
        Release {
            member: self.id(),
            version: Some(version.unwrap_or(env!("CARGO_PKG_VERSION")).to_owned()),
            newest_level: NEWEST,
            directory_level: self.directory_level(),
            // A witness issues none.
            issues_only_countersigned_tokens: self.config().countersigning.is_some()
                || self.config().placement.witness,
        }
    }

    /// The releases of this member and of the peers that respond now.
    pub fn releases(&self) -> BoxFuture<'_, Vec<Release>> {
        Box::pin(async move {
            let membership = self.consensus().membership();
            let others = membership.nodes().filter(|(id, _)| **id != self.id());
            let asked: Vec<_> = others.map(|(id, _)| self.release_of(*id)).collect();
            let others = join_all(asked).await.into_iter().flatten();
            others.chain([self.own_release()]).collect()
        })
    }

    /// Whether a peer that responds now issues tokens without a countersignature. One that is starting has no version,
    /// and does not count.
    pub(crate) async fn has_peer_without_countersigning(&self) -> bool {
        let releases = self.releases().await;
        releases.iter().any(|one| {
            let is_issuer = one.version.is_some() && !self.0.placements.is_witness(one.member);
            is_issuer && !one.issues_only_countersigned_tokens
        })
    }

    /// The release of a peer, if it responds now.
    async fn release_of(&self, id: u64) -> Option<Release> {
        let response = self.describe_peer(id, PEER_TIMEOUT).await?;
        Some(release::attached(response.metadata()).unwrap_or(Release::unreported(id)))
    }

    /// Rejects a joining member that is too old, or would stop at the cluster's level.
    pub(in crate::member) async fn check_joiner_release(
        &self,
        name: &str,
        announced: u32,
    ) -> Result<(), Error> {
        if announced == 0 {
            return Err(Error::InvalidArgument(old_peers::too_old(name)));
        }
        // A member that reads all that this one does needs no current view of the level.
        if announced < NEWEST {
            self.read_barrier().await?;
        }
        check_reads(name, announced, self.applied_level()?)
    }

    /// Rejects a learner that is too old, or would stop at the cluster's level and take its vote with it. Needs a read
    /// barrier first.
    pub(in crate::member) async fn check_learner_release(&self, id: u64) -> Result<(), Error> {
        let level = self.applied_level()?;
        let membership = self.consensus().membership();
        let learner = self.release_of(id).await.ok_or(Error::LearnerNotReady)?;
        // Another member may have led during the probe.
        if self.consensus().membership() != membership {
            return Err(Error::LeaderChanged);
        }
        let name = format!("{id:x}");
        if learner.newest_level < PREVIOUS {
            return Err(Error::InvalidArgument(old_peers::too_old(&name)));
        }
        check_reads(&name, learner.newest_level, level)
    }

    /// The level in this member's data. The directory's mark stands in for a malformed one.
    pub(in crate::member) fn applied_level(&self) -> Result<u32, Error> {
        let response = self.mvcc().range(&RangeRequest {
            key: release::KEY.into(),
            ..RangeRequest::default()
        })?;
        let marked = self.directory_level();
        Ok(release::level_in(&response.kvs).unwrap_or(marked))
    }

    /// Records the cluster's format level in the data directory, so that older programs reject it. A level above
    /// [`NEWEST`] stops the member instead. Blocks on the disk.
    ///
    /// # Errors
    ///
    /// If the identity file cannot be rewritten.
    pub fn adopt_level(&self, level: u32) -> Result<(), StartError> {
        if let Err(error) = release::check_readable(Subject::Cluster, level) {
            self.stop_for_directory(error.to_string());
            return Ok(());
        }
        let _guard = lock(&self.0.release.identity_file);
        // A retired identity must stay as it is.
        if level <= self.directory_level() || self.0.failure_kind.get().is_some() {
            return Ok(());
        }
        let identity = Identity {
            format: level,
            ..self.0.identity.clone()
        };
        blocking::in_place(|| identity.save(self.seams().disk.as_ref(), &self.config().data_dir))?;
        self.0.release.marked.store(level, Ordering::Release);
        Ok(())
    }
}

fn check_reads(member: &str, newest_level: u32, level: u32) -> Result<(), Error> {
    if !release::includes(newest_level, level) {
        return Err(Error::InvalidArgument(format!(
            "member {member} does not read the cluster's format level {level}: upgrade it"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
