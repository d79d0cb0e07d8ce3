//! Reference-counted watches of single objects of one kind, and their copies in `run_dir`.
//!
//! Copies are kept per pod, so that a UID is enough to remove them. A large object is read from a copy of its current
//! version, or else from the API server.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use client::errors::if_found;
use client::{Informer, Informers, Key, Queue, Selection, View};
use kube::api::GetParams;
use node_base::context::Context;
use node_base::files;
use node_base::run_state::{self, Source};
use node_base::state_file::StateFile;
use ring::digest::{SHA256, digest};
use seams::{Duty, Evidence, lock};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::ObjectError;
use super::pacing::{MAX_TRANSFERS, paced};
use super::watched::{Data, Watched, without_labels};
use crate::keyed_semaphore::KeyedSemaphore;
use crate::volumes::requests;

/// The objects of one kind that are watched for one pod. Each takes a watch, even if it does not exist.
pub(super) const MAX_POD_OBJECTS: usize = 512;
/// One pod's copies of one kind. `run_dir` is in memory, and other pods cannot start once it is full.
pub(super) const MAX_POD_COPY_BYTES: u64 = 16 << 20;
/// Its failures are those of single pods.
const DUTY: Duty = Duty::new("object-copies", "save the objects of pods").optional();

type Listener = Box<dyn Fn(&str) + Send + Sync>;

pub(super) struct Cache<K> {
    ctx: Context,
    informers: Informers,
    /// The reads of large objects, by namespace.
    reads: KeyedSemaphore,
    watches: Mutex<HashMap<Key, Watch<K>>>,
    listeners: Mutex<Vec<Listener>>,
    /// The UIDs of pods whose copies are out of date.
    unsaved: Queue<String>,
}

struct Watch<K> {
    informer: Informer<Watched<K>>,
    started: Instant,
    /// The UIDs of the pods that reference the object.
    users: BTreeSet<String>,
    _stop: DropGuard,
}

impl<K: Data> Cache<K> {
    pub(super) fn start(ctx: &Context) -> Arc<Self> {
        let cache = Arc::new(Self {
            ctx: ctx.clone(),
            informers: Informers::new(paced(ctx.client.clone()), &ctx.seams, &ctx.tasks),
            reads: KeyedSemaphore::default(),
            watches: Mutex::default(),
            listeners: Mutex::default(),
            unsaved: Queue::new(K::URL_PATH_SEGMENT, ctx.seams.rng.clone()),
        });
        ctx.keep(DUTY.of(K::URL_PATH_SEGMENT), |evidence| {
            cache.clone().save_copies(evidence)
        });
        cache
    }

    pub(super) fn on_change(&self, listener: impl Fn(&str) + Send + Sync + 'static) {
        lock(&self.listeners).push(Box::new(listener));
    }

    pub(super) fn register(self: &Arc<Self>, uid: &str, namespace: &str, names: BTreeSet<&str>) {
        let mut watches = lock(&self.watches);
        let is_used = |watch: &Watch<K>| watch.users.contains(uid);
        let keys = names.into_iter().filter(|name| can_exist(name));
        let mut keys = Vec::from_iter(keys.map(|name| Key::new(namespace, name)));
        keys.retain(|key| !watches.get(key).is_some_and(is_used));
        if keys.is_empty() {
            return;
        }
        let used = watches.values().filter(|watch| is_used(watch)).count();
        for key in keys.into_iter().take(MAX_POD_OBJECTS - used) {
            let watch = watches.entry(key).or_insert_with_key(|key| self.watch(key));
            watch.users.insert(uid.into());
            self.unsaved.add(uid.into());
        }
    }

    pub(super) fn unregister(&self, uid: &str) {
        lock(&self.watches).retain(|_, watch| {
            watch.users.remove(uid);
            if watch.users.is_empty() {
                self.informers.stop(&watch.informer);
            }
            !watch.users.is_empty()
        });
        self.unsaved.add(uid.into());
    }

    pub(super) async fn get(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<K>>, ObjectError> {
        if !can_exist(name) {
            return Ok(None);
        }
        let key = Key::new(namespace, name);
        let found = lock(&self.watches)
            .get(&key)
            .map(|watch| (watch.informer.clone(), watch.started));
        let Some((informer, started)) = found else {
            let (namespace, name) = (namespace.into(), name.into());
            return Err(ObjectError::Unregistered { namespace, name });
        };
        let source = if informer.is_synced() {
            Source::Informer
        } else {
            let files = self.copies(&key);
            let load = move || {
                let mut copies = files.iter().map(StateFile::read);
                copies.find_map(Result::transpose).transpose()
            };
            run_state::choose(&self.ctx, &informer, started, load).await
        };
        match source {
            Source::Informer if informer.is_unreadable(namespace, name) => {
                let (kind, name) = (K::KIND.to_lowercase(), name.to_string());
                Err(ObjectError::Unreadable { kind, name })
            }
            Source::Informer => self.read(&key, &informer).await,
            Source::Saved(object) => Ok(object.map(Arc::new)),
            Source::Unavailable => Err(ObjectError::SyncTimeout {
                kind: K::KIND.to_lowercase(),
            }),
        }
    }

    /// The object that a synced informer has seen last, or a later version.
    async fn read(
        &self,
        key: &Key,
        informer: &Informer<Watched<K>>,
    ) -> Result<Option<Arc<K>>, ObjectError> {
        let Some(watched) = informer.get(&key.namespace, &key.name) else {
            return Ok(None);
        };
        if let Some(object) = &watched.object {
            return Ok(Some(object.clone()));
        }
        let read = watched.join_read();
        let result = read.get_or_init(|| self.read_large(key, watched)).await;
        result.clone()
    }

    async fn read_large(
        &self,
        key: &Key,
        watched: Arc<Watched<K>>,
    ) -> Result<Option<Arc<K>>, ObjectError> {
        let _permit = self.reads.acquire(&key.namespace, MAX_TRANSFERS).await;
        let files = self.copies(key);
        // An older copy could undo an update of a volume. A damaged one is only a cache miss.
        let find_copy = move || {
            let mut copies = files.iter().filter_map(|file| file.read().ok()??);
            copies.find(|copy| copy.meta().resource_version == watched.meta().resource_version)
        };
        let object = match self.ctx.tasks.blocking(find_copy).await {
            Some(copy) => Some(copy),
            None => self.fetch(key).await?,
        };
        Ok(object.map(without_labels).map(Arc::new))
    }

    async fn fetch(&self, key: &Key) -> Result<Option<K>, ObjectError> {
        let path = format!(
            "/api/v1/namespaces/{}/{}",
            key.namespace,
            K::URL_PATH_SEGMENT
        );
        let collection = kube::core::Request::new(path);
        let get = || async {
            let request = collection.get(&key.name, &GetParams::default());
            let request = request.map_err(kube::Error::BuildRequest)?;
            if_found(self.ctx.client.request::<K>(request).await)
        };
        let what = format!("{} {key}", K::KIND);
        let fetched = requests::fetch(&self.ctx, &what, get).await;
        fetched.map_err(|error| ObjectError::Fetch(error.to_string()))
    }

    /// An object's copies, one for each of its pods.
    fn copies(&self, key: &Key) -> Vec<StateFile<Option<K>>> {
        let name = file_name(key);
        let watches = lock(&self.watches);
        let users = watches.get(key).into_iter().flat_map(|watch| &watch.users);
        let paths = users.map(|uid| self.directory(uid).join(&name));
        paths.map(StateFile::new).collect()
    }

    fn watch(self: &Arc<Self>, key: &Key) -> Watch<K> {
        let informer = self.informers.selected::<Watched<K>>(Selection {
            namespace: Some(key.namespace.to_string()),
            labels: None,
            fields: Some(format!("metadata.name={}", key.name)),
        });
        let (cache, key, followed) = (self.clone(), key.clone(), informer.clone());
        let follow = async move {
            followed.synced().await;
            let changed = move || cache.changed(&key);
            let handler = changed.clone();
            let _subscription = followed.on_change(move |_, _| handler());
            // An absent object causes no event, but its absence has just become known.
            changed();
            std::future::pending::<()>().await;
        };
        let stop = self.ctx.tasks.token().child_token();
        let task = stop.clone().run_until_cancelled_owned(follow);
        self.ctx.tasks.spawn("object watch", task);
        Watch {
            informer,
            started: Instant::now(),
            users: BTreeSet::new(),
            _stop: stop.drop_guard(),
        }
    }

    fn changed(&self, key: &Key) {
        let users = lock(&self.watches).get(key).map(|one| one.users.clone());
        for uid in users.into_iter().flatten() {
            lock(&self.listeners).iter().for_each(|notify| notify(&uid));
            self.unsaved.add(uid);
        }
    }

    fn directory(&self, uid: &str) -> PathBuf {
        self.ctx.config.run_dir.join(K::URL_PATH_SEGMENT).join(uid)
    }

    async fn save_copies(self: Arc<Self>, evidence: Evidence) {
        evidence.succeeded();
        while let Some(uid) = self.unsaved.next().await {
            match evidence.attempt(self.save(&uid)).await {
                Ok(()) => self.unsaved.forget(&uid),
                Err(error) => {
                    tracing::warn!(uid, kind = K::KIND, %error, "cannot save a pod's objects");
                    self.unsaved.retry(uid.clone());
                }
            }
            self.unsaved.done(&uid);
        }
    }

    /// Writes the copies of a registered pod, as many as fit from the smallest up, and removes those of any other.
    pub(super) async fn save(&self, uid: &str) -> io::Result<()> {
        let mut used: Vec<_> = lock(&self.watches)
            .iter()
            .filter(|(_, watch)| watch.users.contains(uid))
            .map(|(key, watch)| (key.clone(), watch.informer.clone()))
            .collect();
        used.sort_by_cached_key(|(key, informer)| {
            let watched = informer.get(&key.namespace, &key.name);
            (watched.map(|one| one.bytes), key.clone())
        });
        let directory = self.directory(uid);
        if used.is_empty() {
            let remove = move || files::if_exists(std::fs::remove_dir_all(directory));
            return self.ctx.tasks.blocking(remove).await.map(drop);
        }
        let mut bytes = 0;
        let mut result = Ok(());
        for (key, informer) in &used {
            let is_known =
                informer.is_synced() && !informer.is_unreadable(&key.namespace, &key.name);
            let mut current = None;
            if is_known && bytes <= MAX_POD_COPY_BYTES && result.is_ok() {
                match self.read(key, informer).await {
                    Ok(object) => current = Some(object),
                    Err(error) => result = Err(io::Error::other(error)),
                }
            }
            let path = directory.join(file_name(key));
            let write = move || {
                if let Some(object) = current {
                    StateFile::new(path.clone()).write_unsynced(&object.as_deref())?;
                }
                keep_if_it_fits(&path, bytes)
            };
            bytes = self.ctx.tasks.blocking(write).await?;
        }
        result
    }
}

/// Adds the size of a copy to the `bytes` of the earlier ones, and removes it if that is too much.
fn keep_if_it_fits(path: &Path, bytes: u64) -> io::Result<u64> {
    let bytes = bytes + files::if_exists(path.metadata())?.map_or(0, |copy| copy.len());
    if bytes > MAX_POD_COPY_BYTES {
        files::if_exists(std::fs::remove_file(path))?;
    }
    Ok(bytes)
}

/// Pod validation accepts references to names that no object can have.
fn can_exist(name: &str) -> bool {
    api::name::dns_1123_subdomain(name).is_empty()
}

/// A hash, since an object's name with a suffix can exceed the length of a file name.
fn file_name(key: &Key) -> String {
    hex::encode(digest(&SHA256, key.name.as_bytes()))
}
