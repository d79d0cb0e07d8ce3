//! The watch cache: every object of the cluster in memory, kept by one ordered stream from the store.
//!
//! One watch on the whole key space feeds all resources, so that any commit advances every one of
//! them. A reader that must not be behind asks the store which revision is the latest and waits until
//! the stream has come that far: no read ever scans the store.

mod checkpoint;
mod consistency;
mod custom;
mod fill;
mod minor;
mod reread;
mod sweep;

use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use raft_store::pb::etcdserverpb::WatchCreateRequest;
use raft_store::pb::mvccpb::{Event, event::EventType};
use raft_store::staleness::Staleness;
use raft_store::{Error, Store, WatchItem, release};
use seams::{Backoff, Duty, Evidence, Seams, Tasks, lock};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::collection::{Change, Pulled, Update};
use super::compaction::Horizon;
use super::keys;
use super::{Collection, Object, object};
use api::schema::{Link, Type};
pub use checkpoint::{AtRest, Checkpoint, CheckpointConfig};
use minor::ServedMinor;
pub use reread::UnreadableObjects;

/// Between two attempts to follow the store.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
const RETRY_FIRST_MAX: Duration = Duration::from_millis(200);
/// Bytes of former states that all rings together keep alive; whichever has most gives first.
const RINGS_BYTES: usize = 32 << 20;
/// A large cache gives them this fraction of its objects' size instead, since a relist costs more there.
const RINGS_DIVISOR: usize = 16;
/// They are trimmed by this much more, so that finding the longest is rare.
const RINGS_HEADROOM: usize = 1 << 20;
/// Between two checks for unused custom collections.
const UNUSED: Duration = Duration::from_secs(60);
/// A stream that has not brought an awaited revision after this long is asked how far it is.
const PATIENCE: Duration = Duration::from_millis(20);
/// Thousands of requests may wait for a fill, and must leave the CPU to it.
const ASK_AGAIN: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// The floor of a cache until the store has answered.
const UNKNOWN: u64 = u64::MAX;

/// The updates of one resource.
type Batch<'k> = (Arc<Source>, Vec<Update<'k>>);
/// Resources by the prefixes of their keys.
type Sources = BTreeMap<String, Arc<Source>>;

/// What the cache knows about a resource.
pub struct Source {
    /// Prefix of its keys in the store.
    pub prefix: String,
    /// The type of its objects as they are stored.
    pub schema: Link<Type>,
    /// Where its objects are held.
    pub collection: Arc<Collection>,
}

/// All objects, by the prefixes of their keys.
pub struct Cache {
    sources: ArcSwap<Sources>,
    custom: Mutex<custom::Custom>,
    /// The collections whose watchers are yet to be woken.
    unrung: Mutex<Vec<Arc<Collection>>>,
    /// The growth of all rings since they were last trimmed.
    rings_growth: AtomicUsize,
    store: Arc<dyn Store>,
    checkpoint: Option<Arc<Checkpoint>>,
    /// The revision up to which everything has been taken in; 0 until the cache is filled.
    applied: watch::Sender<u64>,
    /// The same while the cache fills, which readers must not see yet.
    position: AtomicU64,
    /// What the store had once the cache was filled: readers see nothing older.
    floor: AtomicU64,
    /// The fill has read the Leases at this revision, so their earlier events are skipped.
    leases_read_at: AtomicU64,
    /// The contents came from data that the store has replaced.
    is_invalid: AtomicBool,
    /// The revision at which policies changed last.
    policies: AtomicU64,
    served: watch::Sender<ServedMinor>,
    /// How much of the past is told.
    pub horizon: Horizon,
    /// Its age, which every [`Self::catch_up`] resets.
    pub staleness: Staleness,
    /// Somebody waits for a revision that the stream has not brought.
    impatient: Notify,
}

/// Why a read had to be given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Behind {
    /// The store does not answer.
    Store(Error),
    /// The stream did not bring the revision in time; this is how far it is.
    Late(u64),
}

impl Cache {
    /// A cache of some resources and an interval of their past, empty until [`Self::follow`] has filled it.
    pub fn new(
        store: Arc<dyn Store>,
        sources: Vec<Source>,
        past: Duration,
        checkpoint: Option<Arc<Checkpoint>>,
    ) -> Arc<Self> {
        let sources = sources
            .into_iter()
            .map(|source| (source.prefix.clone(), Arc::new(source)));
        Arc::new(Self {
            sources: ArcSwap::from_pointee(sources.collect()),
            custom: Mutex::default(),
            unrung: Mutex::default(),
            rings_growth: AtomicUsize::new(0),
            store,
            checkpoint,
            applied: watch::Sender::new(0),
            position: AtomicU64::new(0),
            floor: AtomicU64::new(UNKNOWN),
            leases_read_at: AtomicU64::new(0),
            is_invalid: AtomicBool::new(false),
            policies: AtomicU64::new(0),
            served: watch::Sender::new(ServedMinor::WITHOUT_KEY),
            horizon: Horizon::new(past),
            staleness: Staleness::default(),
            impatient: Notify::new(),
        })
    }

    /// The revision up to which everything has been taken in; 0 until the cache is filled.
    pub fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// The revision of [`keys::POLICIES`]; 0 if there never was a policy. All that changed with it is here.
    pub fn policies(&self) -> u64 {
        self.policies.load(Ordering::Acquire)
    }

    /// Changes up to this revision were replayed when the cache filled, long after they happened.
    pub fn replayed_until(&self) -> u64 {
        self.floor.load(Ordering::Relaxed)
    }

    /// See [`Store::trace_of`].
    pub fn trace_of(&self, revision: u64) -> Option<spans::Context> {
        self.store.trace_of(revision.cast_signed())
    }

    /// Tells how far the cache is.
    pub fn progress(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Waits until the cache is filled.
    pub async fn filled(&self) {
        // The cache owns the sender.
        let _ = self.progress().wait_for(|applied| *applied > 0).await;
    }

    /// Waits until the cache has everything that was written before this call.
    ///
    /// # Errors
    ///
    /// If the store does not answer or the deadline passes first.
    pub async fn catch_up(&self, deadline: Instant) -> Result<u64, Behind> {
        let caught_up = std::pin::pin!(self.wait_for_latest(deadline));
        self.staleness.catch_up(caught_up).await
    }

    async fn wait_for_latest(&self, deadline: Instant) -> Result<u64, Behind> {
        let revision = timeout_at(deadline, self.store.progress())
            .await
            .map_err(|_| Behind::Late(self.applied()))?
            .map_err(Behind::Store)?;
        let revision = u64::try_from(revision).unwrap_or_default();
        self.wait_for(revision, deadline).await?;
        Ok(revision)
    }

    /// Waits until the cache has a revision.
    ///
    /// # Errors
    ///
    /// If the deadline passes first.
    pub async fn wait_for(&self, revision: u64, deadline: Instant) -> Result<(), Behind> {
        if self.applied() >= revision {
            return Ok(());
        }
        let mut progress = self.applied.subscribe();
        let (mut ask, mut asked) = (Instant::now() + PATIENCE, 0);
        loop {
            let until = ask.min(deadline);
            match timeout_at(until, progress.wait_for(|applied| *applied >= revision)).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => return Err(Behind::Late(self.applied())),
                Err(_) if until == deadline => return Err(Behind::Late(self.applied())),
                Err(_) => {
                    self.impatient.notify_one();
                    ask = Instant::now() + ASK_AGAIN.nth(asked);
                    asked += 1;
                }
            }
        }
    }

    /// Fills the cache and follows the store until the tasks end.
    pub fn follow(self: &Arc<Self>, seams: &Seams, tasks: &Tasks) {
        let (cache, clock) = (self.clone(), seams.clock.clone());
        let duty = Duty::new("watch-cache-sweep", "compress the watch cache");
        tasks.keep(duty, move |_, evidence| {
            let (cache, clock) = (cache.clone(), clock.clone());
            async move { evidence.each_poll(cache.sweep(&*clock)).await }
        });
        if let Some(checkpoint) = self.checkpoint.clone() {
            let parts = (checkpoint, self.clone(), seams.clock.clone());
            let duty = Duty::new("watch-cache-checkpoint", "save the watch cache").optional();
            tasks.keep(duty, move |domain, evidence| {
                let (checkpoint, cache, clock) = parts.clone();
                async move {
                    let maintaining = checkpoint.maintain(&cache, &*clock, &domain);
                    evidence.each_poll(maintaining).await;
                }
            });
        }
        let (cache, seams) = (self.clone(), seams.clone());
        let duty = Duty::new("watch-cache", "keep the watch cache up to date");
        tasks.keep(duty, move |domain, evidence| {
            let (cache, seams) = (cache.clone(), seams.clone());
            async move { cache.run(&seams, &domain, &evidence).await }
        });
    }

    async fn run(&self, seams: &Seams, tasks: &Tasks, evidence: &Evidence) {
        let mut pause = RETRY_MIN;
        let (mut is_filled, mut is_reconnect) = (false, false);
        loop {
            let started = Instant::now();
            evidence.begin();
            let result = if is_filled {
                self.resume(is_reconnect, evidence).await
            } else {
                match self.fill(tasks).await {
                    Ok(()) => {
                        (is_filled, is_reconnect) = (true, false);
                        continue;
                    }
                    Err(error) => Err(error),
                }
            };
            if let Err(error) = result {
                evidence.failed(&error);
                // History is gone: start anew, which ends the watches that it would have served.
                is_filled &= !matches!(error, Error::Compacted { .. });
                if error == Error::Quarantined || is_filled && error == Error::FutureRevision {
                    self.invalidate();
                }
                is_reconnect = true;
            }
            is_filled &= !self.is_invalid.load(Ordering::Relaxed);
            if started.elapsed() > RETRY_MAX {
                pause = RETRY_MIN;
            }
            let jitter = seams.rng.next_u64() % 1000;
            sleep(pause + pause * u32::try_from(jitter).unwrap_or_default() / 1000).await;
            // Before the cache is filled for the first time, everybody waits for it.
            let most = if is_filled {
                RETRY_MAX
            } else {
                RETRY_FIRST_MAX
            };
            pause = Backoff::new(RETRY_MIN, most).after(pause);
        }
    }

    /// The store's data is being replaced, so the cache may hold objects that no other server has. Readers wait for
    /// the next fill, and watches end with 410 so that their clients list again.
    fn invalidate(&self) {
        if self.is_invalid.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::warn!("the store's data is being replaced; refilling the watch cache");
        self.applied.send_replace(0);
        self.horizon.reset();
        collections(&self.sources.load()).for_each(Collection::forget_history);
    }

    /// Learns what readers must see, unless that is known.
    async fn learn_floor(&self) -> Result<(), Error> {
        if self.floor.load(Ordering::Relaxed) == UNKNOWN {
            let latest = self.store.progress().await?;
            self.floor.store(latest.unsigned_abs(), Ordering::Relaxed);
            self.reach(self.position.load(Ordering::Relaxed));
        }
        Ok(())
    }

    /// Everything up to a revision has been taken in.
    fn reach(&self, revision: u64) {
        self.position.fetch_max(revision, Ordering::Relaxed);
        if revision < self.floor.load(Ordering::Relaxed) {
            return;
        }
        self.applied.send_if_modified(|applied| {
            let is_later = revision > *applied;
            *applied = revision.max(*applied);
            is_later
        });
    }

    /// Follows the store from where the cache is, until the stream ends or the cache turns out to be invalid.
    async fn resume(&self, is_reconnect: bool, evidence: &Evidence) -> Result<(), Error> {
        // At start, a member without a leader fails here a few times, which must not cost a scan.
        let was_serving = is_reconnect && self.applied() > 0;
        self.learn_floor().await?;
        let position = self.position.load(Ordering::Relaxed);
        // A watch from a future revision would wait in silence, and then skip the revisions before it.
        if is_reconnect && self.store.progress().await?.unsigned_abs() < position {
            return Err(Error::FutureRevision);
        }
        let next = i64::try_from(position).unwrap_or(i64::MAX - 1) + 1;
        let request = WatchCreateRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            start_revision: next,
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let mut stream = self.store.watch(request).await?;
        // After the watch is open, so that a later replacement ends it.
        let is_same = match was_serving {
            true => self.matches_store(position).await?,
            false => self.newest_matches_store(position).await?,
        };
        if !is_same {
            self.invalidate();
            return Ok(());
        }
        evidence.succeeded();
        let mut unused = Instant::now() + UNUSED;
        // When watchers are to be woken that were woken a moment ago.
        let mut due: Option<Instant> = None;
        let _rest = Rest(self);
        loop {
            let alarm = due.map_or(unused, |due| due.min(unused));
            let item = tokio::select! {
                item = stream.next() => item?,
                () = self.impatient.notified() => {
                    // Older etcds cannot be asked. Every revision is an event of this watch, so that
                    // what somebody waits for comes anyway.
                    if let Err(error) = stream.request_progress().await {
                        tracing::debug!(%error, "watch progress request failed");
                    }
                    continue;
                }
                () = sleep_until(alarm) => {
                    let now = Instant::now();
                    due = self.ring_due(now);
                    if now >= unused {
                        unused = now + UNUSED;
                        self.sweep_custom();
                    }
                    continue;
                }
            };
            let revision = match item {
                WatchItem::Events { revision, events } => {
                    let next = self.take_in(&events);
                    due = due.into_iter().chain(next).min();
                    revision
                }
                WatchItem::Progress { revision } => revision,
            };
            self.reach(revision.unsigned_abs());
        }
    }

    /// Wakes watchers whose time has come; says when the next ones are to be woken.
    fn ring_due(&self, now: Instant) -> Option<Instant> {
        let mut next = None;
        lock(&self.unrung).retain(|collection| {
            let due = collection.ring_if_due(now);
            next = next.into_iter().chain(due).min();
            due.is_some()
        });
        next
    }

    /// Takes the oldest history from the longest rings until all fit together.
    fn trim(&self) {
        let sources = self.sources.load();
        let rings: Vec<&Collection> = collections(&sources).collect();
        let sizes = rings.iter().map(|ring| ring.ring_bytes());
        let mut total: usize = sizes.clone().sum();
        let mut longest: BinaryHeap<(usize, usize)> = sizes.zip(0..).collect();
        let cached: usize = rings.iter().map(|ring| ring.bytes()).sum();
        let budget = RINGS_BYTES.max(cached / RINGS_DIVISOR) - RINGS_HEADROOM;
        while total > budget
            && let Some((bytes, at)) = longest.pop()
        {
            rings[at].trim(bytes - (total - budget).min(bytes.div_ceil(2)));
            let left = rings[at].ring_bytes();
            total = total - bytes + left;
            longest.push((left, at));
        }
        self.rings_growth.store(0, Ordering::Relaxed);
    }

    /// Takes in whole revisions; says when the watchers are to be woken that were not yet.
    fn take_in(&self, events: &[Event]) -> Option<Instant> {
        // Built-in resources come first, so that no custom object is seen under a CRD that is older than itself.
        let mut updates: BTreeMap<(bool, &[u8]), Batch<'_>> = BTreeMap::new();
        let mut policies = None;
        let leases_read_at = self.leases_read_at.load(Ordering::Relaxed);
        for event in events {
            let Some(pair) = &event.kv else { continue };
            if pair.mod_revision.unsigned_abs() <= leases_read_at
                && pair.key.starts_with(keys::LEASES.as_bytes())
            {
                continue;
            }
            let Some((source, key)) = self.source_for(&pair.key) else {
                if pair.key == keys::POLICIES {
                    policies = Some(pair.mod_revision.unsigned_abs());
                } else if pair.key == release::KEY {
                    self.observe_level((event.r#type() == EventType::Put).then_some(pair));
                }
                continue;
            };
            let revision = u64::try_from(pair.mod_revision).unwrap_or_default();
            let now = match event.r#type() {
                EventType::Delete => None,
                EventType::Put => Some(read(&source, key, revision, &pair.value)),
            };
            if now.as_deref().is_some_and(is_dropped) {
                continue;
            }
            let place = (source.is_custom(), &pair.key[..source.prefix.len()]);
            let (_, updates) = updates.entry(place).or_insert((source, Vec::new()));
            updates.push(Update { revision, key, now });
        }
        let updates = updates.into_values();
        let due = updates
            .filter_map(|(source, updates)| self.apply(&source.collection, updates))
            .min();
        if let Some(policies) = policies {
            self.policies.store(policies, Ordering::Release);
        }
        if self.rings_growth.load(Ordering::Relaxed) > RINGS_HEADROOM {
            self.trim();
        }
        due
    }

    fn apply(&self, collection: &Arc<Collection>, updates: Vec<Update<'_>>) -> Option<Instant> {
        let before = collection.ring_bytes();
        let due = collection.apply(updates);
        let growth = collection.ring_bytes().saturating_sub(before);
        self.rings_growth.fetch_add(growth, Ordering::Relaxed);
        let mut unrung = lock(&self.unrung);
        if due.is_some() && !unrung.iter().any(|other| Arc::ptr_eq(other, collection)) {
            unrung.push(collection.clone());
        }
        due
    }

    /// Whether a key is that of an object which the cache holds, if it is there.
    pub(super) fn holds(&self, key: &str) -> bool {
        self.source_for(key.as_bytes()).is_some()
    }

    /// The value for a key as protobuf, if its resource has that encoding.
    pub(super) fn to_protobuf(&self, key: &str, value: &[u8]) -> Option<Vec<u8>> {
        let sources = self.sources.load_full();
        let (source, _) = source_of(&sources, key.as_bytes())?;
        object::to_stored_protobuf(value, &source.schema)
    }

    /// What happened to a key after a revision; none if that is forgotten.
    pub fn past(&self, key: &str, after: u64) -> Option<Vec<Arc<Change>>> {
        let (source, local) = self.source_for(key.as_bytes())?;
        let mut place = source.collection.cursor_after(after)?;
        let Pulled::Changes(mut changes) = source.collection.pull(&mut place, usize::MAX) else {
            return None;
        };
        changes.retain(|change| &*change.key == local);
        Some(changes)
    }
}

fn collections(sources: &Sources) -> impl Iterator<Item = &Collection> {
    sources.values().map(|source| &*source.collection)
}

/// The resource that a key belongs to, and the key below its prefix.
fn source_of<'s, 'k>(sources: &'s Sources, key: &'k [u8]) -> Option<(&'s Arc<Source>, &'k str)> {
    let key = std::str::from_utf8(key).ok()?;
    // The longest prefix that is not above the key in order is the only candidate.
    let (prefix, source) = sources
        .range::<str, _>((Bound::Unbounded, Bound::Included(key)))
        .next_back()?;
    let local = key.strip_prefix(prefix.as_str())?;
    (!local.is_empty()).then_some((source, local))
}

/// The stream has ended: nobody is left waiting for what it brought.
struct Rest<'c>(&'c Cache);

impl Drop for Rest<'_> {
    fn drop(&mut self) {
        let later = Instant::now() + Duration::from_secs(1);
        self.0.ring_due(later);
    }
}

/// A planted bug: an unreadable object is left out, so requests for it get 404.
fn is_dropped(object: &Object) -> bool {
    seams::Mutant::CollectorTrustsNotFound.is_planted() && !object.is_readable()
}

/// The object of a stored value, or a placeholder. `local` is its key below the resource's prefix.
fn read(source: &Source, local: &str, revision: u64, value: &[u8]) -> Arc<Object> {
    let object = Object::for_collection(revision, value, &source.schema, source.collection.labels);
    let object = object.unwrap_or_else(|reason| {
        let key = format!("{}{local}", source.prefix);
        tracing::error!(
            key,
            revision,
            reason,
            "cannot read a stored object; requests for it and lists that hold it fail"
        );
        Object::unreadable(revision, key, value, reason)
    });
    Arc::new(object)
}
