//! Divides logs, exec, attach and port-forward among namespaces and pods.
//!
//! They all come from the API server's identity, so users are told apart there. These limits hold across masters.
//! A master exempts administrators and each user's first streams, so that others cannot lock them out of a pod.

use http::{HeaderMap, StatusCode};
use seams::{Permit, Permits};
use tunnel::EXEMPT_HEADER;

use super::response::HttpError;
use super::route::Target;
use super::slots::MAX_ADMITTED;
use super::spdy_streams::{PodKey, SpdyStreams};

/// The other connections stay free for metrics and health checks.
const MAX_WITH_EXEMPT: usize = MAX_ADMITTED - 128;
const MAX_STREAMS: usize = MAX_WITH_EXEMPT - 128;
pub(super) const MAX_POD_STREAMS: usize = 400;

/// The open streams.
#[derive(Default)]
pub(super) struct StreamLimits {
    streams: Permits<Key>,
    spdy_streams: Permits<PodKey>,
}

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
    pub(super) fn acquire(
        &self,
        target: &Target,
        headers: &HeaderMap,
    ) -> Result<StreamPermit, HttpError> {
        let Target { namespace, pod, .. } = target;
        let keys = [
            Key::Node,
            Key::Namespace(namespace.clone()),
            Key::Pod(namespace.clone(), pod.clone()),
        ];
        self.streams
            .try_acquire(keys, |[of_node, of_namespace, of_pod]| {
                let subject = if headers.contains_key(EXEMPT_HEADER) && of_node < MAX_WITH_EXEMPT {
                    return Ok(());
                } else if of_pod >= MAX_POD_STREAMS {
                    format!("pod {pod:?}")
                } else if of_namespace >= MAX_STREAMS.saturating_sub(of_node) {
                    format!("namespace {namespace:?}")
                } else {
                    return Ok(());
                };
                let message = format!("{subject} has too many logs and sessions open on this node");
                Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, message))
            })
    }

    /// The counter for the streams inside one session.
    pub(super) fn spdy_streams(&self, target: &Target) -> SpdyStreams {
        let pod = (target.namespace.clone(), target.pod.clone());
        SpdyStreams::new(self.spdy_streams.clone(), pod)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_with_many_pods_takes_half_of_what_is_free() {
        let limits = StreamLimits::default();
        let fill = |namespace: &str, headers: &HeaderMap| {
            let targets = (0..MAX_ADMITTED).map(|index| Target {
                namespace: namespace.into(),
                pod: format!("p{index}"),
                ..Target::default()
            });
            Vec::from_iter(targets.filter_map(|target| limits.acquire(&target, headers).ok()))
        };
        let plain = HeaderMap::new();
        let held = ["a", "b", "c"].map(|namespace| fill(namespace, &plain));
        assert_eq!(held.each_ref().map(Vec::len), [896, 448, 224]);
        let exempt = HeaderMap::from_iter([(EXEMPT_HEADER.parse().unwrap(), 1.into())]);
        let rest = fill("a", &exempt);
        assert_eq!(rest.len(), 352);
        assert!(fill("d", &plain).is_empty());
        drop((held, rest));
        assert_eq!(fill("c", &plain).len(), 896);
    }
}
