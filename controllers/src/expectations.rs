//! Reading one's own writes: a controller does nothing for an object before its cache shows what it
//! wrote for that object the last time.
//!
//! Informers never go back, and resource versions are one sequence; therefore a write has been seen
//! once the informer has shown an object at its version. A deletion has been seen once the cache has
//! the object no more, or knows that it is being deleted.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use client::key::version;
use client::{Informer, View};
use seams::lock;
use tokio::time::Instant;

/// When a write counts as seen although the cache never showed it.
const PATIENCE: Duration = Duration::from_secs(5 * 60);
/// When to look again for what was written but not yet seen: mostly that wakes the owner before.
pub const UNSEEN: Duration = Duration::from_secs(1);

/// What was written of one kind for each owner, by the owner's uid, and perhaps not yet seen.
#[derive(Debug, Default)]
pub struct Expectations {
    /// The highest version that the informer has shown.
    seen: AtomicU64,
    of_owner: Mutex<HashMap<Box<str>, Pending>>,
}

#[derive(Debug, Default)]
struct Pending {
    since: Option<Instant>,
    /// The highest version of a write.
    written: u64,
    /// Names and uids of what was deleted.
    deleted: Vec<(Box<str>, Box<str>)>,
}

impl Expectations {
    /// The informer shows an object: new, changed, or how it was last. To be called before anybody
    /// is woken for it.
    pub fn saw<V: View>(&self, object: &V) {
        self.seen.fetch_max(object.version(), Ordering::AcqRel);
    }

    /// Something of an owner was written, at this version.
    pub fn wrote(&self, owner: &str, resource_version: Option<&str>, now: Instant) {
        let mut all = self.lock();
        let pending = all.entry(owner.into()).or_default();
        pending.since = Some(now);
        pending.written = pending.written.max(version(resource_version));
    }

    /// Something of an owner was deleted.
    pub fn deleted(&self, owner: &str, name: &str, uid: &str, now: Instant) {
        let mut all = self.lock();
        let pending = all.entry(owner.into()).or_default();
        pending.since = Some(now);
        pending.deleted.push((name.into(), uid.into()));
    }

    /// Whether an informer shows all that was done for an owner. It does not while it cannot read one of
    /// the owner's objects, which would be replaced again and again.
    pub fn are_seen<O: View, V: View>(&self, owner: &O, by: &Informer<V>, now: Instant) -> bool {
        let is_live = |name: &str, uid: &str| {
            let object = by.get(owner.namespace(), name);
            object.is_some_and(|object| object.uid() == uid && !object.is_deleted())
        };
        let seen = self.seen_by(by);
        let unreadable = by.unreadable();
        !unreadable.iter().any(|one| one.is_owned_by(owner.uid()))
            && self.are_met_at(seen, owner.uid(), now, is_live)
    }

    /// Whether an informer has reached the writes for an owner that deletes nothing.
    pub(crate) fn are_writes_seen<V: View>(
        &self,
        owner: &str,
        by: &Informer<V>,
        now: Instant,
    ) -> bool {
        self.are_met_at(self.seen_by(by), owner, now, |_, _| false)
    }

    /// A no-op write returns an old version and causes no event, and [`Self::saw`] gets old objects only with the sweep.
    fn seen_by<V: View>(&self, informer: &Informer<V>) -> u64 {
        self.seen.load(Ordering::Acquire).max(informer.revision())
    }

    /// Whether this copy of an object shows what was written to the object itself. That the informer
    /// does is not enough: it may have gone on since the copy was taken.
    pub fn are_shown_by<V: View>(&self, object: &V, now: Instant) -> bool {
        self.are_met_at(object.version(), object.uid(), now, |_, _| false)
    }

    /// Whether all writes for an owner have been seen; what they changed is to be read afterwards.
    /// `is_live` tells whether the cache has an object of a name and uid that is not being deleted.
    pub fn are_met(&self, owner: &str, now: Instant, is_live: impl Fn(&str, &str) -> bool) -> bool {
        self.are_met_at(self.seen.load(Ordering::Acquire), owner, now, is_live)
    }

    fn are_met_at(
        &self,
        seen: u64,
        owner: &str,
        now: Instant,
        is_live: impl Fn(&str, &str) -> bool,
    ) -> bool {
        let mut all = self.lock();
        let Some(pending) = all.get_mut(owner) else {
            return true;
        };
        pending.deleted.retain(|(name, uid)| is_live(name, uid));
        let is_seen = pending.deleted.is_empty() && pending.written <= seen;
        let is_old = |since| now.duration_since(since) > PATIENCE;
        let are_met = is_seen || pending.since.is_none_or(is_old);
        if are_met {
            all.remove(owner);
        }
        are_met
    }

    /// An owner is gone.
    pub fn forget(&self, owner: &str) {
        self.lock().remove(owner);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Box<str>, Pending>> {
        lock(&self.of_owner)
    }
}

#[cfg(test)]
mod tests {
    use client::Informers;
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;
    use crate::pod::Pod;
    use crate::testing::Cluster;

    fn at(version: &str) -> Pod {
        let value = serde_json::json!({"metadata": {"resourceVersion": version}});
        client::from_value(value).unwrap()
    }

    #[tokio::test]
    async fn an_owner_waits_for_what_was_written_for_it() {
        let (all, now) = (Expectations::default(), Instant::now());
        let gone = |_: &str, _: &str| false;
        assert!(all.are_met("a", now, gone));
        all.wrote("a", Some("7"), now);
        all.wrote("a", Some("5"), now);
        all.saw(&at("6"));
        assert!(!all.are_met("a", now, gone) && all.are_met("b", now, gone));
        all.saw(&at("7"));
        all.saw(&at("3"));
        assert!(all.are_met("a", now, gone));
        all.wrote("a", Some("99"), now);
        assert!(!all.are_met("a", now + PATIENCE, gone));
        assert!(all.are_met("a", now + PATIENCE * 2, gone));
    }

    #[tokio::test]
    async fn a_copy_from_before_a_write_stays_old_when_the_informer_goes_on() {
        let (all, now) = (Expectations::default(), Instant::now());
        let (old, new) = (at("6"), at("7"));
        all.wrote(old.uid(), Some("7"), now);
        all.saw(&new);
        assert!(!all.are_shown_by(&old, now));
        assert!(all.are_shown_by(&new, now));
    }

    #[tokio::test]
    async fn a_deletion_is_seen_when_the_object_is_not_live_any_more() {
        let (all, now) = (Expectations::default(), Instant::now());
        all.deleted("a", "pod", "uid", now);
        assert!(!all.are_met("a", now, |name, uid| (name, uid) == ("pod", "uid")));
        assert!(all.are_met("a", now, |_, uid| uid == "uid of its successor"));
        all.deleted("a", "pod", "uid", now);
        all.forget("a");
        assert!(all.are_met("a", now, |_, _| true));
    }

    #[tokio::test]
    async fn a_no_op_write_does_not_wait_for_the_replay() {
        let cluster = Cluster::start().await;
        let path = "/api/v1/namespaces/default/configmaps";
        let body = r#"{"metadata":{"name":"old"}}"#;
        let created = cluster.server.create(path, body).await.ok();
        let old = created.root().text(&["metadata", "resourceVersion"]);
        let informers = Informers::new(cluster.admin.clone(), &cluster.seams, &cluster.tasks);
        let maps = informers.of::<ConfigMap>();
        informers.caught_up(old.parse().unwrap()).await;

        let all = Expectations::default();
        let owner = at("1");
        let now = Instant::now();
        for (written, expected) in [(old, true), ("1000000", false)] {
            all.wrote(owner.uid(), Some(written), now);
            assert_eq!(all.are_seen(&owner, &maps, now), expected);
            all.wrote(owner.uid(), Some(written), now);
            assert_eq!(all.are_writes_seen(owner.uid(), &maps, now), expected);
        }
    }
}
