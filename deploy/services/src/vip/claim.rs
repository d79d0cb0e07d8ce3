//! The reads and writes of a [`Lease`].

use std::time::Duration;

use anyhow::{Context, Result};
use raft_store::member::Member;
use tokio::time::{Instant, timeout};

use super::lease::{Lease, Renewal, SLACK_MAX};
use crate::store_key;

/// How often a standby reads the lease, from its own member's state.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Without a release, the lease expires in about the same time.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// This master's claim to the lease in one key.
pub(super) struct Claim {
    member: Member,
    key: String,
    pub(super) lease: Lease,
}

impl Claim {
    pub(super) fn new(member: &Member, key: String) -> Claim {
        Claim {
            member: member.clone(),
            key,
            lease: Lease::new(member.name(), member.seams().rng.next_u64()),
        }
    }

    pub(super) fn observe(&mut self) -> Result<()> {
        let response = self.member.mvcc().range(&store_key::local_read(&self.key));
        let stored = response.context("cannot read the lease")?.kvs.pop();
        let stored = stored.as_ref().map(|kv| (kv.mod_revision, &kv.value[..]));
        self.lease.observe(stored, Instant::now());
        Ok(())
    }

    /// Returns the revision of the write, if it was acknowledged.
    pub(super) async fn write(&self, renewal: &Renewal) -> Option<i64> {
        let value = Some(renewal.value.clone());
        let write = store_key::swap(&self.member, &self.key, renewal.expected, value);
        timeout(SLACK_MAX, write).await.ok()?.ok()?
    }

    /// Deletes the lease if it is this master's, so that a successor need not wait.
    pub(super) async fn release(&mut self) {
        let delete = async {
            // A renewal that was abandoned may have been committed.
            let stored = store_key::read(&self.member, &self.key).await.ok()??;
            let stored = Some((stored.mod_revision, &stored.value[..]));
            self.lease.observe(stored, Instant::now());
            let revision = self.lease.own_revision()?;
            store_key::swap(&self.member, &self.key, revision, None)
                .await
                .ok()
        };
        // If this fails, the lease expires.
        let _ = timeout(RELEASE_TIMEOUT, delete).await;
    }
}
