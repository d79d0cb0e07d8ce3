//! What a controller has written and its cache may not show yet: without it, a sync on a stale
//! cache would add the same endpoints to a second slice.

use std::collections::HashMap;
use std::sync::Mutex;

use client::{Key, View};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use seams::lock;

use super::service_of;

/// What is known of a slice that was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// It had this generation at this resourceVersion.
    Written { generation: i64, version: u64 },
    /// It is going away.
    Deleted,
}

/// The slices that a controller wrote, by Service.
#[derive(Debug, Default)]
pub struct SliceTracker {
    services: Mutex<HashMap<Key, HashMap<String, Expected>>>,
}

type Services = HashMap<Key, HashMap<String, Expected>>;

fn uid(metadata: &ObjectMeta) -> &str {
    metadata.uid.as_deref().unwrap_or_default()
}

fn generation(slice: &impl View<Meta = ObjectMeta>) -> i64 {
    slice.meta().generation.unwrap_or_default()
}

impl SliceTracker {
    fn services(&self) -> std::sync::MutexGuard<'_, Services> {
        lock(&self.services)
    }

    fn expected(&self, slice: &impl View<Meta = ObjectMeta>) -> Option<Expected> {
        let services = self.services();
        services
            .get(&service_of(slice)?)?
            .get(uid(slice.meta()))
            .copied()
    }

    fn expect(&self, slice: &impl View<Meta = ObjectMeta>, expected: Expected) {
        if let Some(service) = service_of(slice) {
            let uid = uid(slice.meta()).to_owned();
            self.services()
                .entry(service)
                .or_default()
                .insert(uid, expected);
        }
    }

    /// Notes what was written, or found as wanted.
    pub fn written(&self, slice: &impl View<Meta = ObjectMeta>) {
        let (generation, version) = (generation(slice), slice.version());
        self.expect(
            slice,
            Expected::Written {
                generation,
                version,
            },
        );
    }

    /// Notes a slice that was asked to go.
    pub fn deleting(&self, slice: &impl View<Meta = ObjectMeta>) {
        self.expect(slice, Expected::Deleted);
    }

    /// Whether a slice that appeared or changed is news.
    pub fn is_news(&self, slice: &impl View<Meta = ObjectMeta>) -> bool {
        match self.expected(slice) {
            None => true,
            Some(Expected::Written {
                generation: known, ..
            }) => generation(slice) > known,
            Some(Expected::Deleted) => generation(slice) > -1,
        }
    }

    /// Notes that a slice is gone; true if that is news.
    pub fn gone(&self, slice: &impl View<Meta = ObjectMeta>) -> bool {
        let mut services = self.services();
        let slices = service_of(slice).and_then(|service| services.get_mut(&service));
        let known = slices.and_then(|slices| slices.remove(uid(slice.meta())));
        matches!(known, Some(Expected::Written { .. }))
    }

    /// Whether a cache that shows just these slices has not caught up with what was written. `revision` is the
    /// informer's, from before the slices were read.
    pub fn is_stale<'a>(
        &self,
        service: &Key,
        revision: u64,
        slices: impl IntoIterator<Item = &'a EndpointSlice>,
    ) -> bool {
        let mut services = self.services();
        let Some(known) = services.get_mut(service) else {
            return false;
        };
        let mut shown = std::collections::HashSet::new();
        for slice in slices {
            let uid = uid(slice.meta());
            shown.insert(uid);
            match known.get(uid) {
                Some(Expected::Deleted) => return true,
                Some(Expected::Written {
                    generation: known, ..
                }) if *known > generation(slice) => return true,
                _ => {}
            }
        }
        // A slice that is missing although the cache has passed its write is gone, perhaps without an event.
        known.retain(|uid, expected| match expected {
            Expected::Written { version, .. } => {
                *version > revision || shown.contains(uid.as_str())
            }
            Expected::Deleted => true,
        });
        known
            .iter()
            .any(|(uid, expected)| *expected != Expected::Deleted && !shown.contains(uid.as_str()))
    }

    /// Forgets a Service.
    pub fn forget(&self, service: &Key) {
        self.services().remove(service);
    }
}

#[cfg(test)]
mod tests {
    use super::super::SERVICE_NAME_LABEL;
    use super::*;

    fn slice(uid: &str, generation: i64) -> EndpointSlice {
        EndpointSlice {
            metadata: ObjectMeta {
                namespace: Some("ns".to_owned()),
                uid: Some(uid.to_owned()),
                generation: Some(generation),
                resource_version: Some("7".to_owned()),
                labels: Some([(SERVICE_NAME_LABEL.to_owned(), "svc".to_owned())].into()),
                ..ObjectMeta::default()
            },
            ..EndpointSlice::default()
        }
    }

    #[test]
    fn a_cache_is_stale_until_it_shows_what_was_written() {
        let tracker = SliceTracker::default();
        let service = Key::new("ns", "svc");
        assert!(!tracker.is_stale(&service, 6, []));
        tracker.written(&slice("a", 2));
        assert!(tracker.is_stale(&service, 6, []), "a slice is missing");
        assert!(
            tracker.is_stale(&service, 6, [&slice("a", 1)]),
            "an old one"
        );
        assert!(!tracker.is_stale(&service, 7, []), "it is gone again");
        tracker.written(&slice("a", 2));
        assert!(!tracker.is_stale(&service, 6, [&slice("a", 2), &slice("b", 1)]));
        tracker.deleting(&slice("a", 2));
        assert!(
            tracker.is_stale(&service, 6, [&slice("a", 2)]),
            "still there"
        );
        assert!(!tracker.is_stale(&service, 6, []));
        tracker.forget(&service);
        assert!(!tracker.is_stale(&service, 6, [&slice("a", 1)]));
    }

    #[test]
    fn what_was_written_is_no_news() {
        let tracker = SliceTracker::default();
        assert!(tracker.is_news(&slice("a", 1)));
        tracker.written(&slice("a", 1));
        assert!(!tracker.is_news(&slice("a", 1)));
        assert!(tracker.is_news(&slice("a", 2)), "someone else wrote");
        assert!(tracker.gone(&slice("a", 1)), "someone else deleted it");
        tracker.deleting(&slice("a", 1));
        assert!(!tracker.gone(&slice("a", 1)));
        assert!(!tracker.gone(&slice("b", 1)), "never ours");
    }
}
