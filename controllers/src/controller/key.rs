//! The keys of controllers, and the namespace that the work on each is charged to.

use std::fmt::Debug;
use std::sync::Arc;

use client::Key;

use crate::volumes::{attach_detach, binder, local_path};
use crate::{
    cloud, daemonset, devices, disruption, endpointslice, garbage_collector, job, node_lifecycle,
    resource_quota, service_account_token, taint_eviction,
};

/// A key in a controller's work queue.
pub trait WorkKey: Clone + Ord + Debug + Send + Sync + 'static {
    /// The namespace whose share of the workers it uses. Keys without one have a share together.
    fn namespace(&self) -> &str {
        ""
    }
}

impl WorkKey for () {}
impl WorkKey for String {}
impl WorkKey for Arc<str> {}
impl WorkKey for attach_detach::Wake {}
impl WorkKey for local_path::Key {}

impl WorkKey for Key {
    fn namespace(&self) -> &str {
        &self.namespace
    }
}

impl WorkKey for Option<Key> {
    fn namespace(&self) -> &str {
        self.as_ref().map_or("", Key::namespace)
    }
}

/// Implements [`WorkKey`] for enums, given the variants that bind something with a field `namespace`.
macro_rules! namespace_of {
    ($key:ident in $($kind:ty: $variants:pat,)*) => {$(
        impl WorkKey for $kind {
            fn namespace(&self) -> &str {
                #[allow(unreachable_patterns, reason = "some enums have no other variants")]
                match self {
                    $variants => &$key.namespace,
                    _ => "",
                }
            }
        }
    )*};
}

namespace_of! { key in
    binder::Wake: Self::Claim(key),
    cloud::service::Wake: Self::Service(key) | Self::Hosts(key),
    daemonset::Wake: Self::Set(key),
    devices::claims::Wake: Self::Pod(key) | Self::Claim(key),
    devices::taints::Work: Self::Pod(key),
    disruption::Wake: Self::Budget(key) | Self::Pod(key),
    endpointslice::Wake: Self::Service(key),
    job::Wake: Self::Job(key) | Self::Pod(key),
    node_lifecycle::Wake: Self::Pod(key),
    resource_quota::Wake: Self::Recount(key) | Self::Flush(key),
    service_account_token::Wake:
        Self::Secret(key) | Self::Gone { secret: key, .. } | Self::Account { account: key, .. },
    taint_eviction::Wake: Self::Pod(key),
}

impl WorkKey for garbage_collector::Task {
    fn namespace(&self) -> &str {
        match self {
            Self::Delete(_, namespace) | Self::Orphan(_, namespace) => namespace,
            Self::Report(both) => &both.0.namespace,
        }
    }
}
