//! The memory that the node spends on a pod outside the pod's cgroup, where the kernel enforces no limit.
//! `docs/workloads/node-resources.md` lists what is bounded by it.

use k8s_openapi::api::core::v1::Pod;
use node_base::spec::PodExt;

use crate::resources::amounts::{MEMORY, all_containers, amount_of, limits, pod_limits};

/// The smallest pods still get a token and several Secrets of the greatest size.
const MIN_BYTES: usize = 8 << 20;
/// A limit reserves nothing, so any pod can declare a huge one.
const MAX_BYTES: usize = 128 << 20;

/// The pod's memory limit, kept between a minimum and a maximum.
pub(crate) fn bytes(pod: &Pod) -> usize {
    let limit = memory_limit(pod).and_then(|limit| usize::try_from(limit).ok());
    limit.unwrap_or(MAX_BYTES).clamp(MIN_BYTES, MAX_BYTES)
}

/// `None` unless the pod itself or each of its containers has a limit.
pub(crate) fn memory_limit(pod: &Pod) -> Option<i64> {
    let has_limit = |resources| amount_of(&limits(resources), MEMORY) > 0;
    let is_limited = has_limit(&pod.pod_spec().resources)
        || all_containers(pod).all(|container| has_limit(&container.resources));
    let limit = is_limited.then(|| amount_of(&pod_limits(pod), MEMORY));
    limit.filter(|limit| *limit > 0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::amounts::tests::{container, pod};

    #[test]
    fn it_follows_the_memory_limit_within_bounds() {
        for (limits, mebibytes) in [
            (json!({ "memory": "1Mi" }), 8),
            (json!({ "memory": "32Mi" }), 32),
            (json!({ "memory": "1Ti" }), 128),
            (json!({}), 128),
        ] {
            let spec = json!({ "containers": [container("a", json!({}), limits)] });
            assert_eq!(bytes(&pod("p", spec)), mebibytes << 20);
        }
    }
}
