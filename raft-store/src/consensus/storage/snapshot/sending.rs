//! The sending side of a snapshot's transfer.

use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use seams::Tasks;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::throttle::Throttle;
use super::{CHUNK_BYTES, SnapshotDir};
use crate::consensus::storage::state_machine::Snapshot;
use crate::consensus::transport::peers::Client;
use crate::consensus::types::{LogId, Vote};
use crate::pb::peer::{PartialFile, SnapshotChunk, SnapshotOffer, SnapshotReply};

/// A peer that takes nothing for this long is given up. One whose machine died is noticed sooner.
const STALL_MAX: Duration = Duration::from_secs(120);
/// What a slow disk reads, checks and syncs in a second: after the last chunk the peer does that with the
/// whole snapshot, and answers then.
const INSTALLED_PER_SECOND: u64 = 16 << 20;

/// Offers a snapshot to a peer and streams what the peer does not hold yet.
pub(crate) async fn send(
    mut peer: Client,
    vote: Vote,
    snapshot: Snapshot,
    throttle: Throttle,
    tasks: Tasks,
) -> Result<SnapshotReply, Status> {
    let dir = snapshot.snapshot.clone();
    let offer = dir.offer(&vote, &snapshot.meta, &tasks).await;
    let offer = offer.map_err(|error| Status::internal(error.to_string()))?;
    let held = timeout(STALL_MAX, peer.offer_snapshot(offer.clone()))
        .await
        .map_err(|_| Status::deadline_exceeded("offering a snapshot"))??
        .into_inner()
        .held;
    let bytes = offer.files.iter().map(|file| file.size).sum::<u64>();
    let mut left = bytes.saturating_sub(held.iter().sum());
    tracing::info!(
        last = ?snapshot.meta.last_log_id.map(|id: LogId| id.index),
        files = offer.files.len(),
        bytes,
        held = bytes - left,
        "sending a snapshot"
    );
    let (patience, mut limit) = watch::channel(STALL_MAX);
    let chunks = throttle.limit(chunks(dir, offer, held, tasks));
    let chunks = chunks.inspect(move |chunk| {
        left = left.saturating_sub(chunk.data.len() as u64);
        let installation = match left {
            0 => Duration::from_secs(bytes / INSTALLED_PER_SECOND),
            _ => Duration::ZERO,
        };
        patience.send_replace(STALL_MAX + installation);
    });
    let mut sent = pin!(peer.send_snapshot(chunks));
    loop {
        let patience = *limit.borrow_and_update();
        tokio::select! {
            sent = &mut sent => {
                if sent.as_ref().is_err_and(|status| status.code() == tonic::Code::DataLoss) {
                    snapshot.snapshot.suspect();
                }
                return sent.map(tonic::Response::into_inner);
            }
            Ok(()) = limit.changed() => {}
            () = sleep(patience) => return Err(Status::deadline_exceeded("sending a snapshot")),
        }
    }
}

/// Has a peer install a snapshot whose files it holds already.
pub(super) async fn install(
    mut peer: Client,
    offer: SnapshotOffer,
) -> Result<SnapshotReply, Status> {
    let bytes = offer
        .files
        .iter()
        .fold(0, |sum, file| file.size.saturating_add(sum));
    let limit = STALL_MAX + Duration::from_secs(bytes / INSTALLED_PER_SECOND);
    let only = SnapshotChunk {
        offer: Some(offer),
        ..Default::default()
    };
    let sent = timeout(limit, peer.send_snapshot(stream::iter([only]))).await;
    let sent = sent.map_err(|_| Status::deadline_exceeded("installing a snapshot"))?;
    sent.map(tonic::Response::into_inner)
}

/// Bytes held of each file of an offer, in its order, by a peer that has these partial files.
pub(crate) fn held_of(offer: &SnapshotOffer, partial: &[PartialFile]) -> Vec<u64> {
    let held = offer.files.iter().map(|file| {
        let same = partial.iter().find(|held| held.file.as_ref() == Some(file));
        same.map_or(0, |held| held.bytes)
    });
    held.collect()
}

/// The messages of a transfer: the offer first, then the missing bytes of each file.
pub(crate) fn chunks(
    dir: SnapshotDir,
    offer: SnapshotOffer,
    held: Vec<u64>,
    tasks: Tasks,
) -> impl Stream<Item = SnapshotChunk> + Send + 'static {
    let files = offer.files.clone();
    let first = SnapshotChunk {
        offer: Some(offer),
        ..Default::default()
    };
    let start = (0, held.first().copied().unwrap_or(0));
    let rest = stream::unfold(start, move |(mut file, mut offset)| {
        while file < files.len() && offset >= files[file].size {
            file += 1;
            offset = held.get(file).copied().unwrap_or(0);
        }
        let reading = files.get(file).map(|entry| {
            let (dir, name) = (dir.clone(), entry.name.clone());
            tasks.blocking(move || dir.read_chunk(&name, offset, CHUNK_BYTES))
        });
        async move {
            let data = match reading?.await {
                Ok(data) => data,
                // The stream ends early: the receiver finds the file incomplete.
                Err(error) => {
                    tracing::warn!(%error, "could not read a snapshot that is being sent");
                    return None;
                }
            };
            let next = (file, offset + data.len() as u64);
            let chunk = SnapshotChunk {
                offer: None,
                file: u32::try_from(file).ok()?,
                offset,
                data,
            };
            Some((chunk, next))
        }
    });
    stream::once(async move { first }).chain(rest)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use seams::{Disk, FaultDisk, Threads};

    use super::*;

    /// File, offset and length of each chunk for a peer that holds so much of files of these sizes.
    async fn sent(sizes: &[usize], held: &[u64]) -> Vec<(u32, usize, usize)> {
        let (disk, path) = (Arc::new(FaultDisk::new(1)), Path::new("/snapshot"));
        disk.create_dir_all(path).unwrap();
        let mut contents = Vec::new();
        for (file, size) in sizes.iter().enumerate() {
            let content: Vec<u8> = (0..*size).map(|at| ((file + at) % 251) as u8).collect();
            let name = path.join(format!("{file}.sst"));
            disk.write_atomic(&name, &content).unwrap();
            contents.push(content);
        }
        let dir = SnapshotDir::new(path.to_owned(), disk);
        let offer = SnapshotOffer {
            files: dir.list().unwrap(),
            ..Default::default()
        };
        let tasks = Tasks::new(Threads::Simulated);
        let mut messages = pin!(chunks(dir, offer.clone(), held.to_vec(), tasks));
        assert_eq!(messages.next().await.unwrap().offer, Some(offer));
        let mut places = Vec::new();
        while let Some(chunk) = messages.next().await {
            let (file, offset) = (chunk.file, chunk.offset as usize);
            assert!(contents[file as usize][offset..].starts_with(&chunk.data));
            places.push((file, offset, chunk.data.len()));
        }
        places
    }

    #[tokio::test]
    async fn a_transfer_resumes_behind_what_is_held_of_each_file() {
        let places = sent(&[CHUNK_BYTES + 10, 5, 6, 7], &[3, 5, 2, 0]).await;
        let rest = [
            (0, 3, CHUNK_BYTES),
            (0, CHUNK_BYTES + 3, 7),
            (2, 2, 4),
            (3, 0, 7),
        ];
        assert_eq!(places, rest);
    }

    #[tokio::test]
    async fn a_peer_that_holds_everything_is_sent_the_offer_alone() {
        assert!(sent(&[5, 6], &[5, 6]).await.is_empty());
    }
}
