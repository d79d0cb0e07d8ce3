//! JSON files in `run_dir`, which let a restarted agent continue without the API server.

use std::io;
use std::path::Path;
use std::time::Duration;

use client::{Informer, View};
use tokio::time::{Instant, timeout, timeout_at};

use crate::context::Context;

/// The DNS files carry the version of their format.
pub const DNS_ADDRESSES: &str = "dns-addresses.v1.json";
/// The cluster's names.
pub const DNS_ZONE: &str = "dns-zone.v1.json";
/// The directory of `host-local`'s address leases.
pub const IPAM: &str = "ipam";
/// The saved NetworkPolicy stream.
pub const POLICY_JOURNAL: &str = "network-policy.v1.jsonl";
/// The Services behind environment variables.
pub const SERVICE_LINKS: &str = "service-links.json";
/// The endpoints that the service proxy avoids.
pub const UNREACHABLE_ENDPOINTS: &str = "unreachable-endpoints.v1.json";
/// The directory of the state of pods' volumes.
pub const VOLUMES: &str = "volumes";
/// All that the agent keeps in `run_dir`, and a reset removes. Copies of objects are under their resource's name.
const ENTRIES: [&str; 9] = [
    "configmaps",
    "secrets",
    DNS_ADDRESSES,
    DNS_ZONE,
    IPAM,
    POLICY_JOURNAL,
    SERVICE_LINKS,
    UNREACHABLE_ENDPOINTS,
    VOLUMES,
];

/// A new informer gets this long before a saved copy is used instead. It counts from the
/// informer's start, so an outage delays only the first readers.
const SYNC_GRACE: Duration = Duration::from_secs(1);
/// The wait for an informer when there is no saved copy.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// The source that a reader should use.
pub enum Source<T> {
    /// The informer has synced.
    Informer,
    /// The informer is late, and this copy exists.
    Saved(T),
    /// There is neither.
    Unavailable,
}

/// Whether an entry of `run_dir` is the agent's, in any version or as a temporary file.
pub fn is_own(entry: &Path) -> bool {
    ENTRIES
        .iter()
        .any(|own| Path::new(own).file_prefix() == entry.file_prefix())
}

/// Prefers an informer that was started at `started`, and falls back on the copy that `load` reads.
pub async fn choose<V, T>(
    ctx: &Context,
    informer: &Informer<V>,
    started: Instant,
    load: impl FnOnce() -> io::Result<Option<T>> + Send + 'static,
) -> Source<T>
where
    V: View,
    T: Send + 'static,
{
    let early = timeout_at(started + SYNC_GRACE, informer.synced());
    if early.await.is_ok() {
        return Source::Informer;
    }
    match ctx.tasks.blocking(load).await {
        Ok(Some(saved)) => return Source::Saved(saved),
        Ok(None) => {}
        Err(error) => tracing::warn!(%error, "cannot read the saved copy of an API object"),
    }
    match timeout(SYNC_TIMEOUT, informer.synced()).await {
        Ok(()) => Source::Informer,
        Err(_) => Source::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_recognized_up_to_their_first_dot() {
        let is_own = |name: &str| is_own(&Path::new("/run/node").join(name));
        assert!(is_own("dns-addresses.v1.json") && is_own("dns-zone.v2.json.tmp"));
        assert!(!is_own("dns-notes.json") && !is_own("volumes-old"));
    }
}
