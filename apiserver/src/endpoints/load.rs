//! The causes of a server's load: its memory, the largest resources and the busiest clients.

use seams::{Finding, Weight, lock};
use serde::{Deserialize, Serialize};

use super::metrics::{collections, qualified};
use crate::flow::clients::Client;
use crate::flow::memory::resident_bytes;
use crate::instance::Api;

/// How many resources and clients are named.
const NAMED_MAX: usize = 3;
/// Of `memory-limit`.
const MEMORY_PERCENT_MAX: u64 = 90;
/// Fewer recent rejections are a burst, which clients retry.
const REJECTED_MIN: u64 = 30;
const MIB: u64 = 1 << 20;

/// The load of one server.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Load {
    /// The resident memory of its process.
    pub memory_bytes: u64,
    /// Its `memory-limit`; 0 is no limit.
    pub memory_limit_bytes: u64,
    /// The largest first.
    pub resources: Vec<Resource>,
    /// Those of the last 30 to 60 s, the busiest first.
    pub clients: Vec<Client>,
    /// The requests of all clients that got 429 in that time.
    pub rejected: u64,
}

/// The objects of one resource in the watch cache.
#[derive(Debug, Serialize, Deserialize)]
pub struct Resource {
    /// With its group, as kubectl takes it.
    pub name: String,
    /// Their number.
    pub objects: usize,
    /// Their size, with their recent changes.
    pub bytes: u64,
}

impl Load {
    pub(super) fn of(api: &Api) -> Self {
        let mut resources = Vec::new();
        for ((group, plural), collection) in collections(api) {
            resources.push(Resource {
                name: qualified(&group, &plural),
                objects: collection.tree().len(),
                bytes: collection.bytes() as u64,
            });
        }
        resources.sort_by_key(|one| std::cmp::Reverse(one.bytes));
        resources.truncate(NAMED_MAX);
        let mut clients = lock(&api.clients).recent(api.seams.clock.now());
        let rejected = clients.iter().map(|one| one.rejected).sum();
        clients.truncate(NAMED_MAX);
        Self {
            memory_bytes: resident_bytes(&*api.seams.disk),
            memory_limit_bytes: api.memory.limit(),
            resources,
            clients,
            rejected,
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let (used, limit) = (self.memory_bytes, self.memory_limit_bytes);
        let clients = self.clients.iter().map(|one| {
            format!(
                "{} ({} requests, {} rejected)",
                one.user, one.requests, one.rejected
            )
        });
        let clients = Vec::from_iter(clients).join(", ");
        if limit > 0 && used > limit / 100 * MEMORY_PERCENT_MAX {
            let resources = self.resources.iter().map(|one| {
                format!(
                    "{} ({} objects, {} MiB)",
                    one.name,
                    one.objects,
                    one.bytes / MIB
                )
            });
            let message = format!(
                "uses {} MiB of its memory-limit of {} MiB. The largest resources: {}. The busiest clients: {clients}",
                used / MIB,
                limit / MIB,
                Vec::from_iter(resources).join(", ")
            );
            findings.push(Finding {
                remedy:
                    "delete objects or add memory: at the limit it rejects creates and large lists"
                        .into(),
                ..Finding::new("memory", Weight::Warning, message)
            });
        }
        // Priority and fairness does its job, so this is about those clients.
        if self.rejected >= REJECTED_MIN {
            let count = self.rejected;
            let message = format!(
                "has rejected {count} requests with 429 within the last minute. The busiest clients: {clients}"
            );
            findings.push(Finding::new("throttling", Weight::Note, message));
        }
        findings
    }
}
