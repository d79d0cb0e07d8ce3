//! Obtains a verified database for a repair: a peer's checkpoint or, if the log is complete, one rebuilt from that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use futures::future::join_all;
use seams::{Seams, Tasks};
use thiserror::Error;

use crate::consensus::storage::snapshot::receiving::Inbox;
use crate::consensus::storage::snapshot::{SnapshotDir, pulling, verify};
use crate::consensus::transport::peers::Peers;
use crate::engine::OpenEngine;
use crate::member::health::monitor;
use crate::mvcc::{Mvcc, MvccConfig, replaced_entry};
use crate::pb::peer::DescribeReply;
use crate::position::LogPosition;
use crate::replay::{self, ReplayError};
use crate::wal::Wal;

const INBOX: &str = "resync";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(in crate::member) enum NoCopy {
    #[error("there is no other member")]
    Alone,
    #[error("all other members are damaged too")]
    AllDamaged,
    #[error("no other member has supplied a copy")]
    Failed,
    #[error("no member with sound data responds")]
    Unreachable,
}

/// Where a copy may come from.
pub(in crate::member) struct Sources {
    pub(in crate::member) cluster_id: u64,
    pub(in crate::member) own_id: u64,
    pub(in crate::member) peer_urls: BTreeSet<String>,
    pub(in crate::member) peers: Peers,
    /// `None` if the log is damaged too.
    pub(in crate::member) wal: Option<Wal>,
    /// The last entry of the damaged database, if that is open.
    pub(in crate::member) applied: Option<LogPosition>,
    pub(in crate::member) snapshots: PathBuf,
    pub(in crate::member) open_engine: OpenEngine,
    pub(in crate::member) seams: Seams,
    pub(in crate::member) tasks: Tasks,
}

/// A database, and the last entry that was applied to it.
type Copy = (SnapshotDir, Option<LogPosition>);

impl Sources {
    /// A database that has applied at least this index.
    pub(in crate::member) async fn obtain(&self, at_least: u64) -> Result<Copy, NoCopy> {
        let replies = self.describe().await;
        let mut donors: Vec<_> = replies
            .iter()
            .filter(|(_, reply)| !reply.quarantined)
            .collect();
        // A donor's data may turn out to be wrong, and the next attempt should take another.
        donors.sort_by_cached_key(|(_, reply)| {
            (Reverse(reply.condition()), self.seams.rng.next_u64())
        });
        for (url, reply) in &donors {
            match self.fetch(url, reply.member_id, at_least).await {
                Ok(copy) => return Ok(copy),
                Err(error) => {
                    tracing::warn!(peer = url, %error, "could not fetch a snapshot from a peer")
                }
            }
        }
        if let Some(wal) = self.wal.clone().filter(|wal| wal.first_index() == Some(0)) {
            return self.rebuild(wal, at_least).await.map_err(|error| {
                tracing::warn!(%error, "could not rebuild the database from the log");
                NoCopy::Failed
            });
        }
        Err(match self.peer_urls.len() {
            0 => NoCopy::Alone,
            all if replies.len() == all && donors.is_empty() => NoCopy::AllDamaged,
            _ if donors.is_empty() => NoCopy::Unreachable,
            _ => NoCopy::Failed,
        })
    }

    /// The other members that respond, by URL.
    pub(in crate::member) async fn describe(&self) -> BTreeMap<String, DescribeReply> {
        let calls = self.peer_urls.iter().cloned().map(|url| async move {
            let reply = monitor::describe_at(&self.peers, std::slice::from_ref(&url)).await?;
            (reply.cluster_id == self.cluster_id && reply.member_id != self.own_id)
                .then_some((url, reply))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn fetch(&self, url: &str, id: u64, at_least: u64) -> io::Result<Copy> {
        let inbox = Inbox::new(
            self.snapshots.join(INBOX),
            self.seams.disk.clone(),
            self.tasks.clone(),
        );
        let client = self.peers.client_of_urls(Some(id), &[url.to_owned()]);
        let chunks = pulling::request(client, &inbox, at_least).await?;
        let (_, snapshot) = inbox.receive(chunks).await?;
        let logged = self
            .wal
            .as_ref()
            .and_then(|wal| wal.committed().max(wal.purged()));
        let committed = logged.max(self.applied);
        let replaced = verify(
            &snapshot,
            self.open_engine.clone(),
            &self.tasks,
            move |copy| committed.map_or(Ok(None), |at| replaced_entry(copy, at)),
        );
        if let Some(entry) = replaced.await? {
            return Err(io::Error::other(format!(
                "the peer has lost log entry {entry}, and this member may have the only copy"
            )));
        }
        tracing::info!(peer = url, "fetched a peer's database");
        let applied = snapshot
            .meta
            .last_log_id
            .as_ref()
            .map(crate::consensus::types::position);
        Ok((snapshot.snapshot, applied))
    }

    async fn rebuild(&self, wal: Wal, last: u64) -> Result<Copy, ReplayError> {
        let files = SnapshotDir::new(self.snapshots.join("from-log"), self.seams.disk.clone());
        let partial = SnapshotDir::new(self.snapshots.join(INBOX), self.seams.disk.clone());
        let open_engine = self.open_engine.clone();
        let rebuild = move || {
            // Removes what a failed fetch has left.
            drop(partial);
            let config = MvccConfig {
                ring_bytes: 0,
                ..MvccConfig::default()
            };
            let mvcc = Mvcc::open(open_engine(files.path())?, config)?;
            replay::apply(&wal, &mvcc, last)?;
            let applied = mvcc.flush()?;
            tracing::info!("rebuilt the database from the log");
            Ok((files, applied))
        };
        self.tasks.blocking(rebuild).await
    }
}
