//! Fills the watch cache from the store: page by page, each decoded on several threads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::join_all;
use raft_store::pb::etcdserverpb::RangeRequest;
use raft_store::pb::mvccpb::KeyValue;
use raft_store::{Error, release};
use seams::{Tasks, lock};
use tokio::task::coop::consume_budget;

use super::checkpoint::Loaded;
use super::{Cache, Source, UNKNOWN, is_dropped, read};
use crate::Object;
use crate::compression::Compressor;
use crate::keys::{self, LEASES, ROOT};

/// Objects that are read at once while the cache fills.
const PAGE: i64 = 10_000;
/// The same for keys alone. For each page of an old revision, the store walks through all later ones.
const KEYS_PAGE: i64 = 100_000;
/// Revisions of history that the cache reads when it starts, so that watches which were open at
/// another server, or at this one before it restarted, go on.
const HISTORY: i64 = 10_000;
/// Further revisions for each node: its heartbeats between two bookmarks, which are up to 90 s apart.
const HISTORY_PER_NODE: i64 = 10;
/// The threads that decode a full page.
const DECODERS: usize = 8;

/// An object under its key.
pub(super) type Entry = (Arc<str>, Arc<Object>);
/// Objects by the prefix of their resource.
pub(super) type Entries = BTreeMap<String, Vec<Entry>>;

/// A stored value on its way to a decoder.
struct Stored {
    source: Arc<Source>,
    key: Arc<str>,
    revision: u64,
    value: Bytes,
    is_compressed: bool,
}

/// The remaining pages of all objects.
pub(super) struct Scan<'c> {
    cache: &'c Cache,
    next: Option<RangeRequest>,
    /// The prefix of keys that are left out.
    excluded: Option<&'static str>,
}

impl Scan<'_> {
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        let Some(request) = self.next.take() else {
            return Ok(None);
        };
        let mut page = self.cache.store.range(request.clone()).await?;
        let last = page.kvs.last().filter(|_| page.more);
        self.next = last.map(|last| RangeRequest {
            key: [&last.key[..], &[0]].concat().into(),
            ..request
        });
        if let Some(prefix) = self.excluded {
            page.kvs
                .retain(|pair| !pair.key.starts_with(prefix.as_bytes()));
        }
        Ok(Some(page.kvs))
    }
}

impl Cache {
    /// Reads everything at one revision, a little way back where the store still has it.
    ///
    /// It reads what this member has, which may be behind: so it need not wait until there is a leader.
    /// Readers wait until the stream has brought the rest.
    pub(super) async fn fill(&self, tasks: &Tasks) -> Result<(), Error> {
        let (latest, history) = self.local_history().await?;
        let revision = self.read_back(latest, history, tasks).await?;
        self.is_invalid.store(false, Ordering::Relaxed);
        self.floor.store(UNKNOWN, Ordering::Relaxed);
        self.position
            .store(revision.unsigned_abs(), Ordering::Relaxed);
        Ok(())
    }

    /// Reads everything as far before the latest revision as the store still has it, but nothing that is older than
    /// what readers have seen; yields how far that is.
    async fn read_back(&self, latest: i64, history: i64, tasks: &Tasks) -> Result<i64, Error> {
        let seen = match self.is_invalid.load(Ordering::Relaxed) {
            // No watch may resume from a revision at which it saw the old data.
            true => latest,
            false => i64::try_from(self.applied()).unwrap_or(i64::MAX),
        };
        let wanted = (latest - history).max(seen.min(latest)).max(1);
        let saved = match &self.checkpoint {
            Some(checkpoint) => checkpoint.load(self.sources.load_full(), tasks).await,
            None => None,
        };
        // Most of the history is heartbeats, of which the ring of Leases would keep few.
        let leases_at = (self.applied() == 0).then_some(latest - HISTORY);
        let read_all = |revision| {
            let leases_at = leases_at.filter(|at| *at > revision);
            self.read_all(revision, leases_at, saved.as_ref(), tasks)
        };
        let oldest = match read_all(wanted).await {
            Err(Error::Compacted { compact_revision }) if compact_revision > 0 => {
                compact_revision.min(latest)
            }
            Err(Error::Compacted { .. }) => latest,
            done => return done.map(|()| wanted),
        };
        match read_all(oldest).await {
            Err(Error::Compacted { .. }) if oldest < latest => {
                read_all(latest).await.map(|()| latest)
            }
            done => done.map(|()| oldest),
        }
    }

    /// The latest revision that this member has, and how many before it the cache should hold.
    async fn local_history(&self) -> Result<(i64, i64), Error> {
        let prefix = keys::prefix("", "nodes", false);
        let request = RangeRequest {
            range_end: keys::end(prefix.as_bytes()).into(),
            key: prefix.into(),
            count_only: true,
            serializable: true,
            ..RangeRequest::default()
        };
        let nodes = self.store.range(request).await?;
        let latest = nodes.header.map_or(1, |header| header.revision);
        Ok((latest, HISTORY + HISTORY_PER_NODE * nodes.count))
    }

    /// Reads the objects under a prefix with the options of a request.
    pub(super) fn scan(&self, prefix: &'static str, options: RangeRequest) -> Scan<'_> {
        let first = RangeRequest {
            key: prefix.into(),
            range_end: keys::end(prefix.as_bytes()).into(),
            limit: if options.keys_only { KEYS_PAGE } else { PAGE },
            ..options
        };
        Scan {
            cache: self,
            next: Some(first),
            excluded: None,
        }
    }

    async fn read_objects(&self, mut scan: Scan<'_>, tasks: &Tasks) -> Result<Entries, Error> {
        let mut found = Entries::new();
        while let Some(page) = scan.next_page().await? {
            self.decode_page(page, &mut found, tasks).await;
        }
        Ok(found)
    }

    /// Reads the keys of all objects, and only the values that a checkpoint lacks.
    async fn read_differences(
        &self,
        saved: &Loaded,
        mut scan: Scan<'_>,
        tasks: &Tasks,
    ) -> Result<Entries, Error> {
        let mut found = Entries::new();
        let mut missing = Vec::new();
        while let Some(page) = scan.next_page().await? {
            for pair in page {
                let Some((source, key)) = self.source_for(&pair.key) else {
                    continue;
                };
                match saved.get(&source.prefix, key, pair.mod_revision.unsigned_abs()) {
                    Some(entry) => found
                        .entry(source.prefix.clone())
                        .or_default()
                        .push(entry.clone()),
                    None => missing.push(pair),
                }
                consume_budget().await;
            }
        }
        let reused: usize = found.values().map(Vec::len).sum();
        for keys in missing.chunks(PAGE as usize) {
            let page = saved.read_values(keys.to_vec(), tasks).await?;
            self.decode_page(page, &mut found, tasks).await;
        }
        tracing::info!(
            reused,
            read = missing.len(),
            "filled the watch cache from its checkpoint"
        );
        Ok(found)
    }

    async fn decode_page(&self, page: Vec<KeyValue>, found: &mut Entries, tasks: &Tasks) {
        let counts = found
            .iter()
            .map(|(prefix, all)| (prefix.clone(), all.len()));
        let mut counts = BTreeMap::from_iter(counts);
        let mut shares: [Vec<Stored>; DECODERS] = Default::default();
        let share_len = page.len().max(PAGE as usize).div_ceil(DECODERS);
        for (at, pair) in page.into_iter().enumerate() {
            let Some((source, key)) = self.source_for(&pair.key) else {
                continue;
            };
            let count = counts.entry(source.prefix.clone()).or_default();
            shares[at / share_len].push(Stored {
                is_compressed: source.is_compressed(*count),
                source,
                key: key.into(),
                revision: pair.mod_revision.unsigned_abs(),
                value: pair.value,
            });
            *count += 1;
        }
        let shares = shares.into_iter().filter(|share| !share.is_empty());
        let decoded = join_all(shares.map(|share| tasks.blocking(|| decode(share))));
        for (source, entry) in decoded.await.into_iter().flatten() {
            found.entry(source.prefix.clone()).or_default().push(entry);
        }
    }

    /// Reads all objects at a revision, and the Leases optionally at a later one.
    async fn read_all(
        &self,
        revision: i64,
        leases_at: Option<i64>,
        saved: Option<&Loaded>,
        tasks: &Tasks,
    ) -> Result<(), Error> {
        let options = RangeRequest {
            keys_only: saved.is_some(),
            ..local_at(revision)
        };
        let scan = Scan {
            excluded: leases_at.map(|_| LEASES),
            ..self.scan(ROOT, options)
        };
        let mut found = match saved {
            Some(saved) => self.read_differences(saved, scan, tasks).await?,
            None => self.read_objects(scan, tasks).await?,
        };
        if let Some(at) = leases_at {
            let leases = self.scan(LEASES, local_at(at));
            found.extend(self.read_objects(leases, tasks).await?);
        }
        let request = |key: &'static str| RangeRequest {
            key: key.into(),
            ..local_at(revision)
        };
        let policies = self.store.range(request(keys::POLICIES)).await?;
        let level = self.store.range(request(release::KEY)).await?;
        self.observe_level(level.kvs.first());
        let policies = policies.kvs.first().map_or(0, |pair| pair.mod_revision);
        let revision = u64::try_from(revision).unwrap_or_default();
        let leases_at = leases_at.map(i64::unsigned_abs);
        // A collection that a reader creates meanwhile is either reset here or starts at this revision.
        lock(&self.custom).reset(revision);
        for source in self.sources.load().values() {
            let objects = found.remove(&*source.prefix).unwrap_or_default();
            let later = leases_at.filter(|_| source.prefix == LEASES);
            source.collection.reset(objects, later.unwrap_or(revision));
        }
        self.leases_read_at
            .store(leases_at.unwrap_or(0), Ordering::Relaxed);
        self.policies
            .store(policies.unsigned_abs(), Ordering::Release);
        Ok(())
    }
}

fn local_at(revision: i64) -> RangeRequest {
    RangeRequest {
        revision,
        serializable: true,
        ..RangeRequest::default()
    }
}

/// Each value is freed at once, and the next object takes its memory.
fn decode(values: Vec<Stored>) -> Vec<(Arc<Source>, Entry)> {
    let mut compressor = Compressor::default();
    let decoded = values.into_iter().filter_map(|stored| {
        let object = read(&stored.source, &stored.key, stored.revision, &stored.value);
        if stored.is_compressed {
            compressor.visit(&object.json);
        }
        (!is_dropped(&object)).then_some((stored.source, (stored.key, object)))
    });
    decoded.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use apiserver::testing::{OneMember, Server};
    use futures::{StreamExt, stream};
    use raft_store::Store;
    use raft_store::pb::etcdserverpb::PutRequest;

    use super::*;

    async fn put_many(server: &Server, prefix: &str, kind: &str, count: i64) {
        let put = async |at| {
            let value =
                format!(r#"{{"kind":"{kind}","apiVersion":"v1","metadata":{{"name":"{at}"}}}}"#);
            server.put_raw(&format!("{prefix}{at}"), &value).await;
        };
        stream::iter(0..count).for_each_concurrent(256, put).await;
    }

    async fn put_lease(one: &OneMember, name: &str) {
        seams::wait::until("a leader", || async { one.member.progress().await.is_ok() }).await;
        let request = PutRequest {
            key: format!("{LEASES}default/{name}").into(),
            value: format!(r#"{{"metadata":{{"name":"{name}"}}}}"#).into(),
            ..PutRequest::default()
        };
        Store::put(&one.member, request, Bytes::new())
            .await
            .unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_restore_between_the_two_revisions_of_a_fill_is_detected() {
        let lost = OneMember::start().await;
        let restored = OneMember::start().await;
        put_lease(&lost, "common").await;
        put_lease(&restored, "common").await;
        let common = lost.member.progress().await.unwrap();
        put_lease(&lost, "lost").await;
        let sources = crate::cache::checkpoint::tests::sources();
        let sources = sources.map(|(_, source)| source).collect();
        let mut cache = Cache::new(Arc::new(lost.member.clone()), sources, Duration::ZERO, None);
        let tasks = lost.member.tasks().child();
        cache
            .read_all(common, Some(common + 1), None, &tasks)
            .await
            .unwrap();
        let position = common.unsigned_abs();
        assert_eq!(cache.newest_matches_store(position).await, Ok(true));

        Arc::get_mut(&mut cache).unwrap().store = Arc::new(restored.member.clone());
        assert_eq!(
            cache.newest_matches_store(position).await,
            Err(Error::FutureRevision)
        );
        put_lease(&restored, "other").await;
        assert_eq!(cache.newest_matches_store(position).await, Ok(false));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_fill_reads_all_pages_and_more_history_for_more_nodes() {
        const MAPS: &str = "/registry/configmaps/";
        let server = Server::start().await;
        put_many(
            &server,
            &format!("{MAPS}default/"),
            "ConfigMap",
            PAGE + 2000,
        )
        .await;
        put_many(&server, "/registry/minions/", "Node", 100).await;
        let bookmark = server.store().progress().await.unwrap().unsigned_abs();
        let heartbeats = format!("{LEASES}default/");
        put_many(&server, &heartbeats, "Lease", 300).await;
        put_many(&server, &heartbeats, "Lease", 200).await;
        put_many(&server, "/other/", "Other", HISTORY - 150).await;
        let restarted = server.another("two").await;
        let [followed, filled] =
            [&server, &restarted].map(|one| one.api.storage.cache.find(LEASES).unwrap());
        assert!(filled.cursor_after(bookmark).is_none() && filled.received() < 300);
        assert_eq!(filled.fillings(), 1);
        for key in (0..300).map(|at| format!("default/{at}")) {
            assert_eq!(
                filled.get(&key).unwrap().json(),
                followed.get(&key).unwrap().json()
            );
        }
        let maps = restarted.api.storage.cache.find(MAPS).unwrap();
        assert!(maps.cursor_after(bookmark - 1).is_some());
        assert!(maps.cursor_after(bookmark - 1001).is_none());
        for at in 0..PAGE + 2000 {
            let doc = maps.get(&format!("default/{at}")).unwrap().doc();
            assert_eq!(doc.root().text(&["metadata", "name"]), at.to_string());
        }
    }
}
