//! The copies that serve a restart without a master. Their names carry the format's version.
//!
//! The journal, in `run_dir`, is a snapshot and then a line for each batch. It is written before the
//! kernel is changed, so a restart never takes the rules back to an older state. The checkpoint
//! survives a reboot. It has no peers, whose addresses may belong to other pods by then.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use network_policy::{Batch, Message, State};
use node_base::config::Config;
use node_base::context::{Context, saving};
use node_base::files::{self, if_exists};
use node_base::run_state::POLICY_JOURNAL;
use seams::{Disk, RealDisk, Tasks};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::network::retry;

const CHECKPOINT: &str = "network-policy.v1.json";
/// Each checkpoint costs two disk syncs.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The journal is compacted when its batches exceed both this and the snapshot.
const COMPACT_BYTES: usize = 256 << 10;

/// The inputs of the rules that come from the API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) state: State,
    /// `None` until the Nodes have been listed.
    pub(super) nodes: Option<Nodes>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Nodes {
    /// Of this node.
    pub(super) pod_ranges: Vec<String>,
    /// Of all nodes.
    pub(super) addresses: BTreeSet<IpAddr>,
}

/// All methods block.
#[derive(Clone)]
pub(super) struct Files {
    journal: PathBuf,
    checkpoint: PathBuf,
}

/// The writer of the journal.
pub(super) struct Journal {
    files: Files,
    unwritten: Vec<u8>,
    /// The bytes that may still be appended; `None` if the file must be replaced.
    room: Option<usize>,
}

impl Files {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            journal: config.run_dir.join(POLICY_JOURNAL),
            checkpoint: config.checkpoints_dir().join(CHECKPOINT),
        }
    }

    /// `None` if the node has never had policies. Rules in the kernel are better than the
    /// checkpoint, so with `has_table` only the journal counts.
    pub(super) fn load(&self, has_table: bool) -> io::Result<Option<Snapshot>> {
        let journal = fs::read(&self.journal).and_then(|bytes| replay(&bytes));
        if has_table || journal.is_ok() {
            return journal.map(Some);
        }
        match if_exists(fs::read(&self.checkpoint))? {
            Some(bytes) => Ok(Some(client::from_slice(&bytes)?)),
            None => if_exists(journal),
        }
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        replace(&self.checkpoint, None)?;
        replace(&self.journal, None)
    }
}

/// An incomplete last line has not reached the kernel, and is ignored.
fn replay(bytes: &[u8]) -> io::Result<Snapshot> {
    let mut lines = bytes
        .split_inclusive(|byte| *byte == b'\n')
        .filter(|line| line.ends_with(b"\n"));
    let mut snapshot: Snapshot = client::from_slice(lines.next().unwrap_or_default())?;
    for line in lines {
        let (revision, messages) = client::from_slice(line)?;
        snapshot
            .state
            .apply(Batch { messages, revision })
            .map_err(io::Error::other)?;
    }
    Ok(snapshot)
}

fn line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = serde_json::to_vec(value)?;
    bytes.push(b'\n');
    Ok(bytes)
}

/// `None` removes the file.
fn replace(path: &Path, content: Option<&[u8]>) -> io::Result<()> {
    let Some(content) = content else {
        return if_exists(fs::remove_file(path)).map(drop);
    };
    files::create_dirs(&seams::disk::parent(path), 0o700)?;
    RealDisk.write_atomic(path, content)
}

impl Journal {
    pub(super) fn new(files: Files) -> Self {
        Self {
            files,
            unwritten: Vec::new(),
            room: None,
        }
    }

    pub(super) fn push(&mut self, batch: &Batch) {
        match batch.messages.first() {
            None => {}
            Some(Message::Snapshot { .. }) => self.invalidate(),
            Some(_) => match line(&(batch.revision, &batch.messages)) {
                Ok(line) => self.unwritten.extend(line),
                Err(_) => self.invalidate(),
            },
        }
    }

    /// Makes the next flush replace the file.
    pub(super) fn invalidate(&mut self) {
        self.room = None;
    }

    /// Brings the file up to `current`, or removes it for `None`. So does a failure, since an
    /// outdated journal is worse than none.
    pub(super) async fn flush(
        &mut self,
        tasks: &Tasks,
        current: Option<&Snapshot>,
    ) -> io::Result<()> {
        let (path, unwritten) = (
            self.files.journal.clone(),
            std::mem::take(&mut self.unwritten),
        );
        let room = self
            .room
            .take()
            .and_then(|room| room.checked_sub(unwritten.len()));
        let written = match room {
            Some(room) if unwritten.is_empty() => Ok(room),
            Some(room) => {
                let append = move || {
                    OpenOptions::new()
                        .append(true)
                        .open(path)?
                        .write_all(&unwritten)
                };
                tasks.blocking(append).await.map(|()| room)
            }
            None => {
                let current = current.cloned();
                let compact = move || {
                    let bytes = current.as_ref().map(line).transpose()?;
                    replace(&path, bytes.as_deref())?;
                    io::Result::Ok(bytes.map_or(0, |bytes| bytes.len().max(COMPACT_BYTES)))
                };
                tasks.blocking(compact).await
            }
        };
        if written.is_err() {
            let path = self.files.journal.clone();
            tasks.blocking(move || replace(&path, None)).await?;
        }
        self.room = Some(written?);
        Ok(())
    }
}

impl Snapshot {
    pub(super) fn to_checkpoint(&self) -> Self {
        let mut copy = self.clone();
        copy.state.forget_peers();
        copy.state.revision = 0;
        copy
    }
}

/// Writes each new checkpoint, apart from the reconciler, which must not wait for a disk.
pub(super) async fn write_checkpoints(
    ctx: &Context,
    mut latest: watch::Receiver<Option<Arc<Snapshot>>>,
) {
    let evidence = ctx.tasks.declare(saving("NetworkPolicies"));
    evidence.succeeded();
    while latest.changed().await.is_ok() {
        retry(ctx, &evidence, || {
            let (path, value) = (Files::new(&ctx.config).checkpoint, latest.borrow().clone());
            ctx.tasks.blocking(move || {
                replace(&path, value.as_deref().map(line).transpose()?.as_deref())
            })
        })
        .await;
        sleep(CHECKPOINT_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use network_policy::{Member, SetId};

    use super::*;

    const VERSION_1: &str = include_str!("saved/v1.jsonl");

    fn files(root: &Path) -> Files {
        Files {
            journal: root.join("journal"),
            checkpoint: root.join("checkpoint"),
        }
    }

    fn members(snapshot: &Snapshot) -> Vec<String> {
        snapshot
            .state
            .sets
            .values()
            .flatten()
            .map(|it| String::from(*it))
            .collect()
    }

    #[test]
    fn version_1_opens_whole() {
        let first = VERSION_1.split_inclusive('\n').next().unwrap();
        assert_eq!(
            String::from_utf8(line(&replay(first.as_bytes()).unwrap()).unwrap()).unwrap(),
            first
        );
        let snapshot = replay(format!("{VERSION_1}[10,[").as_bytes()).unwrap();
        assert_eq!(snapshot.state.revision, 9);
        assert_eq!(members(&snapshot), ["10.96.0.10", "10.244.1.3"]);
        assert_eq!(members(&snapshot.to_checkpoint()), ["10.96.0.10"]);
    }

    #[test]
    fn damage_is_not_absence_and_a_checkpoint_replaces_no_table() {
        let root = tempfile::tempdir().unwrap();
        let files = files(root.path());
        assert_eq!(files.load(false).unwrap(), None);
        assert!(files.load(true).is_err());
        fs::write(&files.journal, format!("{VERSION_1}?\n")).unwrap();
        assert!(files.load(false).is_err());

        let checkpoint = replay(VERSION_1.as_bytes()).unwrap().to_checkpoint();
        fs::write(&files.checkpoint, line(&checkpoint).unwrap()).unwrap();
        assert_eq!(files.load(false).unwrap(), Some(checkpoint));
        assert!(files.load(true).is_err());
        files.remove().unwrap();
        fs::write(&files.checkpoint, "{").unwrap();
        assert!(files.load(false).is_err());
    }

    #[tokio::test]
    async fn the_journal_stays_current_and_bounded_or_is_removed() {
        let (root, tasks) = (tempfile::tempdir().unwrap(), seams::Seams::real().tasks());
        let files = files(root.path());
        let (mut journal, mut current) = (Journal::new(files.clone()), Snapshot::default());
        let set = SetId::try_from("1".to_string()).unwrap();
        let block =
            |n: u8| {
                Vec::from_iter((0..2000_u16).map(|host| {
                    Member::from(IpAddr::from([0xfd00, n.into(), 0, 0, 0, 0, 0, host]))
                }))
            };
        for n in 1..12 {
            let messages = vec![Message::Members {
                set,
                add: block(n),
                remove: block(n - 1),
            }];
            let batch = Batch {
                messages,
                revision: n.into(),
            };
            journal.push(&batch);
            current.state.apply(batch).unwrap();
            journal.flush(&tasks, Some(&current)).await.unwrap();
            assert_eq!(files.load(true).unwrap().as_ref(), Some(&current));
            assert!(fs::read(&files.journal).unwrap().len() < COMPACT_BYTES * 3 / 2);
        }
        fs::create_dir(root.path().join("journal.tmp")).unwrap();
        journal.invalidate();
        assert!(journal.flush(&tasks, Some(&current)).await.is_err());
        assert!(!files.journal.exists());
    }
}
