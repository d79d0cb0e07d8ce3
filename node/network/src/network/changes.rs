//! The Services that changed, for the proxy and DNS to recompute only those.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use client::{Index, Informer, Key, Subscription};
use k8s_openapi::api::core::v1::Service;
use node_base::context::Context;
use seams::lock;
use tokio::sync::Notify;

use super::views::SliceView;
use super::watches::ClusterWatches;

/// Follows Services and their EndpointSlices. At first every Service counts as changed.
pub(crate) struct ServiceChanges {
    services: Informer<Service>,
    slices: Informer<SliceView>,
    by_service: Index<SliceView>,
    pending: Arc<Pending>,
    _subscriptions: [Subscription; 2],
}

/// Holds each Service at most once.
#[derive(Default)]
struct Pending {
    keys: Mutex<BTreeSet<Key>>,
    added: Notify,
}

impl Pending {
    fn add(&self, keys: impl IntoIterator<Item = Key>) {
        lock(&self.keys).extend(keys);
        self.added.notify_one();
    }
}

impl ServiceChanges {
    pub(crate) fn new(ctx: &Context) -> Self {
        let services = ctx.informers.services();
        let slices = ctx.informers.slices();
        let pending = Arc::new(Pending::default());
        let (of_services, of_slices) = (pending.clone(), pending.clone());
        let subscriptions = [
            services.on_change(move |old, new| {
                of_services.add(new.or(old).map(|service| Key::of(&**service)));
            }),
            slices.on_change(move |old, new| {
                let both = old.into_iter().chain(new);
                of_slices.add(both.filter_map(|slice| slice.service.clone()));
            }),
        ];
        Self {
            by_service: SliceView::by_service(&slices),
            services,
            slices,
            pending,
            _subscriptions: subscriptions,
        }
    }

    /// Waits for complete lists. Before that, a missing Service may well exist.
    pub(crate) async fn synced(&self) {
        self.services.synced().await;
        self.slices.synced().await;
    }

    /// Waits until there may be something to [`take`](Self::take).
    pub(crate) async fn changed(&self) {
        self.pending.added.notified().await;
    }

    pub(crate) fn take(&self) -> BTreeSet<Key> {
        std::mem::take(&mut lock(&self.pending.keys))
    }

    /// A Service with its slices, unless it was deleted.
    pub(crate) fn get(&self, key: &Key) -> Option<(Arc<Service>, Vec<Arc<SliceView>>)> {
        let service = self.services.get(&key.namespace, &key.name)?;
        Some((service, self.by_service.get(&key.to_string())))
    }
}
