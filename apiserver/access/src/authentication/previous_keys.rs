//! Clients that authenticate with a CA or service account key other than the first one of its file. During a rotation
//! these are the clients that retiring the previous keys would lock out.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::SystemTime;

use seams::lock;

/// Above this, the client that was seen least recently is forgotten.
const CLIENTS_MAX: usize = 256;

/// When each client was last seen.
#[derive(Debug, Default)]
pub(super) struct Sightings(Mutex<BTreeMap<String, SystemTime>>);

impl Sightings {
    pub(super) fn record(&self, client: String, now: SystemTime) {
        let mut seen = lock(&self.0);
        seen.insert(client, now);
        if seen.len() > CLIENTS_MAX
            && let Some((oldest, _)) = seen.iter().min_by_key(|(_, at)| **at)
        {
            let oldest = oldest.clone();
            seen.remove(&oldest);
        }
    }

    pub(super) fn all(&self) -> BTreeMap<String, SystemTime> {
        lock(&self.0).clone()
    }
}
