//! When the change happened that a write of endpoints answers, so that programming latency can be
//! measured from outside.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use client::{Key, View};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use seams::lock;

use crate::pod::{ConditionType, Pod};

/// What the last sync of a Service saw.
#[derive(Debug, Clone, Default)]
struct Seen {
    service: Option<Timestamp>,
    /// Sorted by the hash of the pod's name. A collision could only misdate an annotation.
    pods: Vec<(u64, Timestamp)>,
}

impl Seen {
    fn pod(&self, hash: u64) -> Option<Timestamp> {
        let at = self.pods.binary_search_by_key(&hash, |pod| pod.0).ok()?;
        Some(self.pods[at].1)
    }
}

/// What the last syncs saw, by Service.
#[derive(Debug, Default)]
pub struct TriggerTimes {
    services: Mutex<HashMap<Key, Seen>>,
    hasher: RandomState,
}

impl TriggerTimes {
    /// The earliest change since the last sync of this Service, whose creation it is at first.
    pub fn next(&self, key: &Key, service: &Service, pods: &[Arc<Pod>]) -> Option<Timestamp> {
        let mut services = lock(&self.services);
        let created = service.metadata.creation_timestamp.as_ref().map(|t| t.0);
        let last = services.get(key);
        let mut seen = Seen {
            service: created,
            pods: Vec::with_capacity(pods.len()),
        };
        let mut earliest = None;
        let mut changed = |at: Timestamp| {
            earliest = Some(earliest.map_or(at, |earliest: Timestamp| earliest.min(at)));
        };
        for pod in pods {
            let Some(at) = pod.transition_time(&ConditionType::Ready) else {
                continue;
            };
            let hash = self.hasher.hash_one(pod.name());
            if last
                .and_then(|last| last.pod(hash))
                .is_none_or(|before| at > before)
            {
                changed(at);
            }
            seen.pods.push((hash, at));
        }
        seen.pods.sort_unstable();
        if let (Some(created), Some(last)) = (created, last)
            && last.service.is_none_or(|before| created > before)
        {
            changed(created);
        }
        let is_new = last.is_none();
        services.insert(key.clone(), seen);
        if is_new { created } else { earliest }
    }

    /// Forgets a Service.
    pub fn forget(&self, key: &Key) {
        let mut services = lock(&self.services);
        services.remove(key);
    }
}

/// A time as annotations have it: with fractions of a second only if there are some.
pub fn written(at: Timestamp) -> String {
    at.to_string()
}
