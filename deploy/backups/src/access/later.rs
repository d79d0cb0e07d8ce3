//! What is known of a backup's credentials after the backup: the state that the restore replaces, and the archive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use client::dynamic::is_terminating;
use deploy::backup::Secret;
use raft_store::backup::Auth;
use raft_store::pb::mvccpb::KeyValue;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::{ENFORCE, TOKEN_TYPE, get, is_for_joining, name, rbac, set};
use crate::archive::{self, Change, Point, Target};
use crate::rewind::Kind;

/// A restore is an emergency, and goes on with the part of the archive that it has read.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(60);
const TOO_SLOW: &str = "it is too slow";

/// The default is that nothing is known.
#[derive(Default)]
pub struct Later {
    /// The revision of the objects that were [added](Self::add); `None` if no later state was read.
    pub revision: Option<i64>,
    /// That state is the one of a cluster that serves, so nothing was revoked after it.
    pub is_current: bool,
    /// An earlier restore has rewound that state to this revision, which is before the backup.
    pub rewound_to: Option<i64>,
    /// The store's users and roles in that state.
    pub users: Option<Auth>,
    /// The namespaces of the backup that have not been deleted in that state.
    pub lasting_namespaces: BTreeSet<String>,
    /// The backup is of another cluster than the one that it replaces.
    pub(super) is_foreign: bool,
    /// As text, which takes a fraction of the memory.
    objects: BTreeMap<String, String>,
    /// The revision and the last archived version of each object that has changed, apart from the deletion of its
    /// namespace. `None` if it was deleted.
    archived: BTreeMap<String, (i64, Option<String>)>,
    /// The last archived change of a credential, if none before it is missing.
    pub(super) archived_revision: Option<i64>,
    /// In the later state, also those that were created again.
    active_namespaces: BTreeSet<String>,
    /// At the archive's last change.
    terminating_namespaces: BTreeSet<String>,
    /// The namespaces whose archive is complete up to their deletion.
    explained_namespaces: BTreeSet<String>,
    /// The namespaces of which `archived` has all objects, also the unchanged ones.
    replayed_namespaces: BTreeSet<String>,
    /// The last known [`ENFORCE`] label of each namespace, or null.
    pub(super) pod_security: BTreeMap<String, Value>,
    /// The labels by which ClusterRoles select others.
    pub(super) aggregation_labels: BTreeSet<String>,
}

/// What has become of an object of the backup.
#[derive(Debug, PartialEq)]
pub(super) enum State {
    /// No revocation is known.
    Unchanged,
    Gone,
    Exists(Value),
}

impl Later {
    /// For the backup of another cluster, whose objects this one has never had and so never revoked. This cluster keeps
    /// its store's `users`, and the other one's join secrets do not admit to it.
    pub fn of_other_cluster(users: Option<Auth>) -> Self {
        Self {
            users,
            is_foreign: true,
            ..Self::default()
        }
    }

    /// Adds an object of the later state. A credential that cannot be decoded grants nothing, and is not added.
    pub fn add(&mut self, key: &str, object: &Value) {
        if let Some((Kind::Namespace, name)) = Kind::of(key) {
            let level = get(object, ENFORCE).clone();
            self.pod_security.insert(name.into(), level);
            self.active_namespaces
                .extend((!is_terminating(object)).then(|| name.into()));
        }
        if let Some(reduced) = self.reduce(key, object) {
            self.objects.insert(key.into(), reduced);
        }
    }

    /// Notes that the object at a key is there only because an earlier restore revived it.
    pub fn forget(&mut self, key: &str) {
        self.objects.remove(key);
    }

    /// Adds the archived changes of the wanted keys after the revision `after`.
    ///
    /// # Errors
    /// If the archive cannot be read in time. The changes until then are kept.
    pub async fn read_archive(
        &mut self,
        source: &(Target, Secret),
        after: i64,
        is_wanted: impl Fn(&str) -> bool,
        decode: impl AsyncFn(&str, &KeyValue) -> Option<Value>,
    ) -> Result<()> {
        let is_behind = match self.revision {
            Some(now) if self.is_current => !archive::reaches(&source.0, &source.1, now).await,
            _ => false,
        };
        let read = self.read_changes(source, after, is_wanted, decode).await;
        // A namespace may have been created and deleted again after the archive's end.
        if is_behind {
            self.explained_namespaces.clear();
        }
        read
    }

    async fn read_changes(
        &mut self,
        source: &(Target, Secret),
        after: i64,
        is_wanted: impl Fn(&str) -> bool,
        decode: impl AsyncFn(&str, &KeyValue) -> Option<Value>,
    ) -> Result<()> {
        let is_relevant = |key: &[u8]| {
            let key = String::from_utf8_lossy(key);
            Kind::of(&key).is_some_and(|(kind, _)| kind.affects_access()) && is_wanted(&key)
        };
        let mut is_readable = true;
        // When the deletion of each of the backup's namespaces began.
        let mut deletions = BTreeMap::new();
        let visit = async |change: Change| {
            let key = String::from_utf8_lossy(&change.entry.key);
            let revision = change.position.revision;
            if change.is_deletion {
                self.observe(&key, revision, None);
            } else if let Some(object) = decode(&key, &change.entry).await {
                if let Some((Kind::Namespace, name)) = Kind::of(&key)
                    && change.entry.create_revision <= after
                    && is_terminating(&object)
                    && !self.terminating_namespaces.contains(name)
                {
                    deletions.insert(name.to_string(), revision);
                }
                self.observe(&key, revision, Some(&object));
            } else {
                is_readable = false;
            }
        };
        let history = archive::history(&source.0, &source.1, after, is_relevant, visit);
        let deadline = Instant::now() + ARCHIVE_TIMEOUT;
        let read = timeout_at(deadline, history).await;
        if is_readable && matches!(read, Ok(Ok(true))) {
            return Ok(());
        }
        self.archived_revision = None;
        self.explained_namespaces.clear();
        read.context(TOO_SLOW)??;
        // A gap hides revocations, as after a backup that is older than `backup-history`. A later full backup shows them.
        deletions.retain(|name, _| !self.lasting_namespaces.contains(name));
        let mut result = Ok(());
        for (name, revision) in deletions {
            let replay = self.replay_namespace(source, &name, revision - 1, &decode);
            result = result.and(timeout_at(deadline, replay).await.context(TOO_SLOW)?);
        }
        result
    }

    /// Adds all credentials that a namespace had at a revision, if its deletion had not begun.
    async fn replay_namespace(
        &mut self,
        (target, secret): &(Target, Secret),
        name: &str,
        revision: i64,
        decode: &impl AsyncFn(&str, &KeyValue) -> Option<Value>,
    ) -> Result<()> {
        let (scratch, point) = (archive::scratch()?, Point::Revision(revision));
        let mut state = archive::replay(target, point, secret, scratch.path(), &|_| {}).await?;
        let mut objects = BTreeMap::new();
        while state.source.next_lease()?.is_some() {}
        while let Some(entry) = state.source.next_key()? {
            let key = String::from_utf8_lossy(&entry.key);
            let is_own =
                |(kind, _): (Kind, &str)| kind.is_credential() && namespace(&key) == Some(name);
            if Kind::of(&key) == Some((Kind::Namespace, name)) {
                let object = decode(&key, &entry).await;
                if object.as_ref().is_none_or(is_terminating) {
                    return Ok(());
                }
            } else if Kind::of(&key).is_some_and(is_own)
                && let Some(object) = decode(&key, &entry).await
                && let Some(reduced) = self.reduce(&key, &object)
            {
                objects.insert(key.to_string(), (revision, Some(reduced)));
            }
        }
        // Later changes are those of a namespace that was created again, and take precedence.
        self.archived
            .retain(|key, (changed, _)| *changed > revision || namespace(key) != Some(name));
        objects.append(&mut self.archived);
        self.archived = objects;
        self.explained_namespaces.insert(name.into());
        self.replayed_namespaces.insert(name.into());
        Ok(())
    }

    /// Takes the archive's next version of an object, or `None` for its deletion.
    pub(super) fn observe(&mut self, key: &str, revision: i64, object: Option<&Value>) {
        self.archived_revision = Some(revision);
        // The data of a master that was off is older than the archive.
        let is_newer = self.revision.is_some_and(|known| known < revision);
        if let Some((Kind::Namespace, name)) = Kind::of(key) {
            if let Some(object) = object
                && (is_newer || !self.active_namespaces.contains(name))
            {
                let level = get(object, ENFORCE).clone();
                self.pod_security.insert(name.into(), level);
            }
            if object.is_some_and(is_terminating) {
                self.terminating_namespaces.insert(name.into());
                self.explained_namespaces.insert(name.into());
            } else {
                self.terminating_namespaces.remove(name);
                // It was created again, and the archive may end before its next deletion.
                if object.is_some() {
                    self.explained_namespaces.remove(name);
                }
            }
            return;
        }
        if namespace(key).is_some_and(|name| self.terminating_namespaces.contains(name)) {
            return;
        }
        let reduced = object.and_then(|object| self.reduce(key, object));
        if is_newer {
            self.objects.remove(key);
            self.objects
                .extend(reduced.clone().map(|text| (key.to_string(), text)));
        }
        self.archived.insert(key.into(), (revision, reduced));
    }

    /// `created` is the revision at which the backup's object was created.
    pub(super) fn state(&self, key: &str, created: i64) -> State {
        let text = match (self.objects.get(key), self.archived.get(key)) {
            _ if self.is_foreign && is_for_joining(key) => None,
            (Some(text), _) => Some(text),
            _ if self.revision.is_some() && !self.was_lost(key, created) => None,
            (None, Some((_, archived))) => archived.as_ref(),
            _ if namespace(key).is_some_and(|name| self.replayed_namespaces.contains(name)) => None,
            (None, None) => return State::Unchanged,
        };
        let object = text.and_then(|text| text.parse().ok());
        object.map_or(State::Gone, State::Exists)
    }

    /// The name for an object, or for its namespace, if it may have been revoked before it was lost.
    pub(super) fn unknown(&self, key: &str, created: i64) -> Option<String> {
        if self.revision.is_none()
            || self.objects.contains_key(key)
            || !self.was_lost(key, created)
            || self.state(key, created) == State::Gone
        {
            return None;
        }
        // The archive may lack the latest revocations in a namespace that was created again.
        let is_explained = |namespace: &str| {
            self.explained_namespaces.contains(namespace)
                && !self.active_namespaces.contains(namespace)
        };
        match self.deleted_namespace(key) {
            Some(namespace) if is_explained(namespace) => None,
            Some(namespace) => Some(format!("the deleted namespace {namespace}")),
            None => Some(format!("{}, which an earlier restore removed", name(key))),
        }
    }

    /// The keys of the later state, without those of Secrets that hold no token.
    pub(super) fn credentials(&self) -> impl Iterator<Item = &String> {
        let is_plain = |key: &str, text: &str| {
            matches!(Kind::of(key), Some((Kind::Secret, _))) && !text.contains("\"type\"")
        };
        let credentials = self
            .objects
            .iter()
            .filter(move |(key, text)| !is_plain(key, text));
        credentials.map(|(key, _)| key)
    }

    pub(super) fn differs(&self, other: &Later, key: &str) -> bool {
        self.objects.get(key) != other.objects.get(key)
    }

    /// Whether something else than a revocation explains that an object is missing. Nothing does for a join secret,
    /// which leads to all keys and is easy to register again.
    fn was_lost(&self, key: &str, created: i64) -> bool {
        let is_rewound = self.rewound_to.is_some_and(|revision| created > revision);
        !is_for_joining(key) && (is_rewound || self.deleted_namespace(key).is_some())
    }

    fn deleted_namespace<'k>(&self, key: &'k str) -> Option<&'k str> {
        namespace(key).filter(|name| !self.lasting_namespaces.contains(*name))
    }

    /// `None` for another kind, and for an object that is being deleted.
    fn reduce(&mut self, key: &str, object: &Value) -> Option<String> {
        let (kind, _) = Kind::of(key)?;
        if !kind.is_credential() || is_terminating(object) {
            return None;
        }
        let has_token = object["type"] == TOKEN_TYPE || is_for_joining(key);
        if matches!(kind, Kind::Secret | Kind::Account) && !has_token {
            return Some(json!({"metadata": {"uid": object["metadata"]["uid"]}}).to_string());
        }
        self.aggregation_labels
            .extend(rbac::aggregation_labels(object));
        let mut reduced = object.clone();
        set(&mut reduced, &["metadata", "managedFields"], &Value::Null);
        set(&mut reduced, &["metadata", "resourceVersion"], &Value::Null);
        Some(reduced.to_string())
    }
}

fn namespace(key: &str) -> Option<&str> {
    Some(Kind::of(key)?.1.split_once('/')?.0)
}
