//! Cuts the backoff of failed keys short when admission may decide differently in their namespace: a
//! quota or the namespace has changed, or a service account was created.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use client::{Informers, Queue, Subscription, View};
use k8s_openapi::api::core::v1::{Namespace, ResourceQuota, ServiceAccount};
use seams::lock;

/// A key is retried at most this often, however busy a quota is.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Failed keys, by namespace.
type Failed<K> = Arc<Mutex<HashMap<String, BTreeSet<K>>>>;

pub(super) struct AdmissionWait<K> {
    informers: Informers,
    queue: Queue<K>,
    failed: Failed<K>,
    /// Taken at the first failure: most controllers never have one.
    subscriptions: OnceLock<[Subscription; 3]>,
}

impl<K: Clone + Ord + Send + Sync + 'static> AdmissionWait<K> {
    pub(super) fn new(informers: &Informers, queue: &Queue<K>) -> Self {
        Self {
            informers: informers.handle(),
            queue: queue.clone(),
            failed: Arc::default(),
            subscriptions: OnceLock::new(),
        }
    }

    /// A key's sync has failed.
    pub(super) fn insert(&self, namespace: &str, key: K) {
        let mut failed = lock(&self.failed);
        failed.entry(namespace.to_owned()).or_default().insert(key);
        drop(failed);
        self.subscriptions.get_or_init(|| {
            [
                self.wake_by::<ResourceQuota>(View::namespace),
                self.wake_by::<ServiceAccount>(View::namespace),
                self.wake_by::<Namespace>(View::name),
            ]
        });
    }

    /// A key is synced again.
    pub(super) fn remove(&self, namespace: &str, key: &K) {
        let mut failed = lock(&self.failed);
        if let Some(keys) = failed.get_mut(namespace)
            && keys.remove(key)
            && keys.is_empty()
        {
            failed.remove(namespace);
        }
    }

    fn wake_by<V: View + k8s_openapi::Resource>(&self, namespace: fn(&V) -> &str) -> Subscription {
        let (failed, queue) = (self.failed.clone(), self.queue.clone());
        self.informers.of::<V>().on_change(move |old, new| {
            let keys = new
                .or(old)
                .and_then(|one| lock(&failed).remove(namespace(one)));
            for key in keys.into_iter().flatten() {
                queue.add_after(key, RETRY_DELAY);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use apiserver::testing::PATIENCE;
    use tokio::time::timeout;

    use super::*;
    use crate::testing::Cluster;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_change_of_a_quota_wakes_the_failed_keys_of_its_namespace() {
        let cluster = Cluster::start().await;
        cluster.server.namespace("a").await;
        let path = "/api/v1/namespaces/a/resourcequotas";
        cluster
            .server
            .create(path, r#"{"metadata":{"name":"q"}}"#)
            .await
            .ok();
        let informers = Informers::new(cluster.admin.clone(), &cluster.seams, &cluster.tasks);
        let queue = Queue::new("test", cluster.seams.rng.clone());
        let wait = AdmissionWait::new(&informers, &queue);
        wait.insert("elsewhere", "other");
        wait.informers.synced().await;
        wait.insert("a", "cured");
        wait.insert("a", "blocked");
        wait.remove("a", &"cured");
        cluster
            .server
            .ask("DELETE", &format!("{path}/q"), "")
            .await
            .ok();
        assert_eq!(timeout(PATIENCE, queue.next()).await, Ok(Some("blocked")));
        assert!(lock(&wait.failed).keys().eq(["elsewhere"]) && queue.is_empty());
    }
}
