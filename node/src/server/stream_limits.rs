//! Divides logs, exec, attach and port-forward among namespaces and pods.
//!
//! They all come from the API server's identity, so users are told apart there. These limits hold across masters.

use http::StatusCode;
use seams::{Permit, Permits};

use super::response::HttpError;
use super::route::Target;
use super::slots::MAX_ADMITTED;

/// The other connections stay free for metrics and health checks.
const MAX_STREAMS: usize = MAX_ADMITTED - 256;
pub(super) const MAX_POD_STREAMS: usize = 400;

/// The open streams.
#[derive(Default)]
pub(super) struct StreamLimits(Permits<Key>);

/// Counts one stream until it is dropped.
pub(super) type StreamPermit = Permit<Key>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Node,
    Namespace(String),
    Pod(String, String),
}

impl StreamLimits {
    /// A namespace gets another stream while it holds fewer than are still free, so it never takes the last half.
    pub(super) fn acquire(&self, target: &Target) -> Result<StreamPermit, HttpError> {
        let Target { namespace, pod, .. } = target;
        let keys = [
            Key::Node,
            Key::Namespace(namespace.clone()),
            Key::Pod(namespace.clone(), pod.clone()),
        ];
        self.0.try_acquire(keys, |[of_node, of_namespace, of_pod]| {
            let subject = if of_pod >= MAX_POD_STREAMS {
                format!("pod {pod:?}")
            } else if of_namespace >= MAX_STREAMS - of_node {
                format!("namespace {namespace:?}")
            } else {
                return Ok(());
            };
            let message = format!("{subject} has too many logs and sessions open on this node");
            Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, message))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_pods_takes_half_of_what_is_free() {
        let limits = StreamLimits::default();
        let fill = |namespace: &str| {
            let targets = (0..MAX_ADMITTED).map(|index| Target {
                namespace: namespace.into(),
                pod: format!("p{index}"),
                ..Target::default()
            });
            Vec::from_iter(targets.filter_map(|target| limits.acquire(&target).ok()))
        };
        let held = ["a", "b", "c"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [896, 448, 224]);
        drop(held);
        assert_eq!(fill("c").len(), 896);
    }
}
