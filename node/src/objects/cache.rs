//! Reference-counted watches of single objects of one kind, and their copies in `run_dir`.
//!
//! Copies are kept per pod, so that a UID is enough to remove them.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use client::{Informer, Key, Queue, Selection, View};
use k8s_openapi::Resource;
use ring::digest::{SHA256, digest};
use seams::lock;
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::ObjectError;
use crate::context::Context;
use crate::files;
use crate::run_state::{self, Source};

/// The objects of one kind that are watched for one pod. Each takes a watch, even if it does not exist.
pub(super) const MAX_POD_OBJECTS: usize = 512;
/// One pod's copies of one kind. `run_dir` is in memory, and other pods cannot start once it is full.
pub(super) const MAX_POD_COPY_BYTES: u64 = 16 << 20;

type Listener = Box<dyn Fn(&str) + Send + Sync>;

pub(super) struct Cache<K> {
    ctx: Context,
    watches: Mutex<HashMap<Key, Watch<K>>>,
    listeners: Mutex<Vec<Listener>>,
    /// The UIDs of pods whose copies are out of date.
    unsaved: Queue<String>,
}

struct Watch<K> {
    informer: Informer<K>,
    started: Instant,
    /// The UIDs of the pods that reference the object.
    users: BTreeSet<String>,
    _stop: DropGuard,
}

impl<K: View + Resource + Serialize> Cache<K> {
    pub(super) fn start(ctx: &Context) -> Arc<Self> {
        let cache = Arc::new(Self {
            ctx: ctx.clone(),
            watches: Mutex::default(),
            listeners: Mutex::default(),
            unsaved: Queue::new(K::URL_PATH_SEGMENT, ctx.seams.rng.clone()),
        });
        ctx.spawn("object copies", cache.clone().save_copies());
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
                self.ctx.informers.stop(&watch.informer);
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
        let found = lock(&self.watches).get(&key).map(|watch| {
            let users = watch.users.iter();
            let directories: Vec<_> = users.map(|uid| self.directory(uid)).collect();
            (watch.informer.clone(), watch.started, directories)
        });
        let Some((informer, started, directories)) = found else {
            let (namespace, name) = (namespace.into(), name.into());
            return Err(ObjectError::Unregistered { namespace, name });
        };
        let load = move || {
            let paths = directories.iter().map(|one| one.join(file_name(&key)));
            let mut copies = paths.map(|path| run_state::read::<Option<K>>(&path));
            copies.find_map(Result::transpose).transpose()
        };
        match run_state::choose(&self.ctx, &informer, started, load).await {
            Source::Informer if informer.is_unreadable(namespace, name) => {
                let (kind, name) = (K::KIND.to_lowercase(), name.to_string());
                Err(ObjectError::Unreadable { kind, name })
            }
            Source::Informer => Ok(informer.get(namespace, name)),
            Source::Saved(object) => Ok(object.map(Arc::new)),
            Source::Unavailable => Err(ObjectError::SyncTimeout {
                kind: K::KIND.to_lowercase(),
            }),
        }
    }

    fn watch(self: &Arc<Self>, key: &Key) -> Watch<K> {
        let informer = self.ctx.informers.selected::<K>(Selection {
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

    async fn save_copies(self: Arc<Self>) {
        while let Some(uid) = self.unsaved.next().await {
            let (cache, pod) = (self.clone(), uid.clone());
            match self.ctx.tasks.blocking(move || cache.save(&pod)).await {
                Ok(()) => self.unsaved.forget(&uid),
                Err(error) => {
                    tracing::warn!(uid, kind = K::KIND, %error, "cannot save a pod's objects");
                    self.unsaved.retry(uid.clone());
                }
            }
            self.unsaved.done(&uid);
        }
    }

    /// Writes the copies of a registered pod, as many as fit, and removes those of any other.
    pub(super) fn save(&self, uid: &str) -> io::Result<()> {
        let mut used: Vec<_> = lock(&self.watches)
            .iter()
            .filter(|(_, watch)| watch.users.contains(uid))
            .map(|(key, watch)| (key.clone(), watch.informer.clone()))
            .collect();
        used.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        let directory = self.directory(uid);
        if used.is_empty() {
            files::if_exists(std::fs::remove_dir_all(&directory))?;
        }
        let mut bytes = 0;
        for (key, informer) in &used {
            let path = directory.join(file_name(key));
            let is_known =
                informer.is_synced() && !informer.is_unreadable(&key.namespace, &key.name);
            if is_known && bytes <= MAX_POD_COPY_BYTES {
                let object = informer.get(&key.namespace, &key.name);
                run_state::write(&path, &object.as_deref())?;
            }
            bytes += files::if_exists(path.metadata())?.map_or(0, |copy| copy.len());
            if bytes > MAX_POD_COPY_BYTES {
                files::if_exists(std::fs::remove_file(&path))?;
            }
        }
        Ok(())
    }
}

/// Pod validation accepts references to names that no object can have.
fn can_exist(name: &str) -> bool {
    api::name::dns_1123_subdomain(name).is_empty()
}

/// A hash, since an object's name with a suffix can exceed the length of a file name.
fn file_name(key: &Key) -> String {
    hex::encode(digest(&SHA256, key.name.as_bytes()))
}
