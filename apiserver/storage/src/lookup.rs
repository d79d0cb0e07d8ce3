//! Objects that another server may have written a moment ago.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Object, Objects, Storage, Unreadable};

/// Waits for the watch cache.
#[async_trait::async_trait]
pub trait CatchUp: Send + Sync + 'static {
    /// Returns when the cache knows all that was written before the call, or gives up.
    async fn catch_up(&self);

    /// False while the cache holds only the old revision at which its fill begins.
    fn is_filled(&self) -> bool;
}

/// Finds objects that others may have written a moment ago, on another server.
#[derive(Clone)]
pub struct Lookup {
    /// The cache.
    pub objects: Arc<dyn Objects>,
    /// How to wait for it; none in tests.
    pub catch_up: Option<Arc<dyn CatchUp>>,
}

impl Lookup {
    /// An object as the cache has it; what the cache does not know yet is waited for. An unreadable object is
    /// none, so the credentials that depend on it are rejected. So is every object of a cache that is not filled in
    /// time, which may still hold revoked ones.
    pub async fn get(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Option<Arc<Object>> {
        let cached = || self.objects.get(group, resource, namespace, name);
        let Some(cache) = &self.catch_up else {
            return cached();
        };
        if let Some(found) = cache.is_filled().then(cached).flatten() {
            return Some(found);
        }
        cache.catch_up().await;
        cache.is_filled().then(cached).flatten()
    }

    /// An object as it was when the call began, or newer.
    ///
    /// # Errors
    ///
    /// If it exists but cannot be read.
    pub async fn latest(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Unreadable> {
        if let Some(catch_up) = &self.catch_up {
            catch_up.catch_up().await;
        }
        self.objects.try_get(group, resource, namespace, name)
    }
}

/// How long whoever authenticates waits for the cache.
const PATIENCE: Duration = Duration::from_secs(2);

#[async_trait::async_trait]
impl CatchUp for Storage {
    async fn catch_up(&self) {
        // Whoever looks then sees as much as there is.
        let _ = self.cache.catch_up(Instant::now() + PATIENCE).await;
    }

    fn is_filled(&self) -> bool {
        self.cache.applied() > 0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::fake::Fake;

    /// A cache whose fill, if it can complete, deletes the Secret `revoked`.
    struct Filling {
        objects: Arc<Fake>,
        has_quorum: bool,
        is_filled: AtomicBool,
    }

    #[async_trait::async_trait]
    impl CatchUp for Filling {
        async fn catch_up(&self) {
            if self.has_quorum {
                self.objects.remove("", "secrets", ("", "revoked"));
                self.is_filled.store(true, Ordering::Relaxed);
            }
        }

        fn is_filled(&self) -> bool {
            self.is_filled.load(Ordering::Relaxed)
        }
    }

    #[tokio::test]
    async fn an_object_from_before_the_fill_is_not_returned() {
        for (name, has_quorum, is_found) in [
            ("revoked", true, false),
            ("revoked", false, false),
            ("valid", true, true),
        ] {
            let objects = Arc::<Fake>::default();
            let secret = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
            objects.literal("", "secrets", &secret);
            let lookup = Lookup {
                objects: objects.clone(),
                catch_up: Some(Arc::new(Filling {
                    objects,
                    has_quorum,
                    is_filled: AtomicBool::new(false),
                })),
            };
            let found = lookup.get("", "secrets", "", name).await;
            assert_eq!(found.is_some(), is_found, "{name}, quorum: {has_quorum}");
        }
    }
}
