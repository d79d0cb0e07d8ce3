//! The informers of all Nodes, Services and EndpointSlices. Every node has them, so they use compact watches.

use client::{Informer, Informers};
use k8s_openapi::api::core::v1::Service;

use super::views::{NodeView, SliceView};

/// Use these instead of [`Informers::of`], which would open a second, plain watch.
pub trait ClusterWatches {
    /// All Nodes.
    fn nodes(&self) -> Informer<NodeView>;
    /// All Services.
    fn services(&self) -> Informer<Service>;
    /// All EndpointSlices.
    fn slices(&self) -> Informer<SliceView>;
}

impl ClusterWatches for Informers {
    fn nodes(&self) -> Informer<NodeView> {
        self.projected(&compact_watch::NODES)
    }

    fn services(&self) -> Informer<Service> {
        self.projected(&compact_watch::SERVICES)
    }

    fn slices(&self) -> Informer<SliceView> {
        self.projected(&compact_watch::ENDPOINT_SLICES)
    }
}
