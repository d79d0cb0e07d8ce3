//! Watches for controllers that work on all kinds: changes of the catalog, and of one of its resources.

use std::sync::Arc;
use std::time::Duration;

use client::discovery::Resource;
use client::{Borrowed, Informers, Subscription};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::metadata::Meta;

/// Discovery is fetched at this interval even if no definition changes: an aggregated server may change
/// its resources by itself.
const REFRESH: Duration = Duration::from_secs(30);
/// The same after discovery has failed.
const RETRY: Duration = Duration::from_secs(1);
/// A definition takes a moment to be served, and more changes may follow.
const SETTLE: Duration = Duration::from_millis(500);

/// Tells when to fetch the catalog again: when a CustomResourceDefinition or an APIService changes.
pub(crate) struct Changes {
    changed: Arc<Notify>,
    _subscriptions: [Subscription; 2],
}

impl Changes {
    pub(crate) fn watch(informers: &Informers) -> Self {
        // Own handle: no controller waits for these to sync.
        let informers = informers.handle();
        let changed = Arc::new(Notify::new());
        let subscribe = |group, resource| {
            let changed = changed.clone();
            let informer = informers.of_resource::<Meta>(group, "v1", resource);
            informer.on_change(move |_, _| changed.notify_one())
        };
        Self {
            _subscriptions: [
                subscribe("apiextensions.k8s.io", "customresourcedefinitions"),
                subscribe("apiregistration.k8s.io", "apiservices"),
            ],
            changed,
        }
    }

    /// Waits until the next fetch is due, given the outcome of the last, and logs its failure.
    pub(crate) async fn next(&self, controller: &str, last: kube::Result<()>) {
        let wait = last.map_or_else(
            |error| {
                tracing::warn!(controller, %error, "API discovery failed");
                RETRY
            },
            |()| REFRESH,
        );
        let _ = timeout(wait, self.changed.notified()).await;
        sleep(SETTLE).await;
    }
}

/// A handler of a resource's metadata, with an informer that lives no longer than it is needed.
pub(crate) struct ResourceWatch {
    _subscription: Subscription,
    informer: Borrowed<Meta>,
}

impl ResourceWatch {
    pub(crate) fn new(
        informers: &Informers,
        resource: &Resource,
        handler: impl Fn(Option<&Arc<Meta>>, Option<&Arc<Meta>>) + Send + Sync + 'static,
    ) -> Self {
        let informer =
            informers.borrow_resource(&resource.group, &resource.version, &resource.name);
        Self {
            _subscription: informer.on_change(handler),
            informer,
        }
    }

    /// Resolves once the handler misses no change.
    pub(crate) fn synced(&self) -> impl Future<Output = ()> + use<> {
        let informer = client::Informer::clone(&self.informer);
        async move { informer.synced().await }
    }
}
