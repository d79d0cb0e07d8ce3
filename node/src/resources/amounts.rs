//! Resource arithmetic: quantities as integers, the requests and limits of a pod, its QoS class.
//!
//! Sums saturate, so an extreme quantity yields a pod that fits nowhere instead of an overflow.

use std::collections::BTreeMap;

pub(crate) use api::quota::qos::Qos;
use api::values::quantity::{Format, Quantity as Exact};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_base::config::CRITICAL_PRIORITY;
use node_base::context::Amounts;
use node_base::spec::{PodExt, is_static};

use super::totals::{Side, Totals};

pub(crate) const CPU: &str = "cpu";
pub(crate) const MEMORY: &str = "memory";
pub(crate) const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
pub(crate) const PODS: &str = "pods";
/// The prefix of huge page resources; the page size follows.
pub(crate) const HUGEPAGES: &str = "hugepages-";

/// A quantity in millicores for CPU and in units otherwise, rounded up. Malformed and negative
/// quantities, which validation rejects, are 0.
pub(crate) fn amount(resource: &str, text: &str) -> i64 {
    Exact::parse(text).map_or(0, |exact| round_up(resource, &exact))
}

fn round_up(resource: &str, exact: &Exact) -> i64 {
    match resource {
        CPU => exact.millis().max(0),
        _ => exact.units().max(0),
    }
}

pub(crate) fn rounded(totals: &Totals) -> Amounts {
    let entry = |(name, exact): (&String, &Exact)| (name.clone(), round_up(name, exact));
    totals.iter().map(entry).collect()
}

pub(crate) fn amounts(list: Option<&BTreeMap<String, Quantity>>) -> Amounts {
    let entries = list.into_iter().flatten();
    entries
        .map(|(name, quantity)| (name.clone(), amount(name, &quantity.0)))
        .collect()
}

/// The amount of one resource; 0 if it is not listed.
pub(crate) fn amount_of(amounts: &Amounts, resource: &str) -> i64 {
    amounts.get(resource).copied().unwrap_or(0)
}

/// The canonical quantity of an amount, with binary suffixes for bytes.
pub(crate) fn quantity(resource: &str, amount: i64) -> Quantity {
    let is_bytes =
        matches!(resource, MEMORY | EPHEMERAL_STORAGE) || resource.starts_with(HUGEPAGES);
    let exact = match resource {
        CPU => Exact::from_millis(amount),
        _ if is_bytes => Exact::from_units(amount).in_format(Format::BinarySi),
        _ => Exact::from_units(amount),
    };
    Quantity(exact.to_string())
}

/// Adds `more` to `total`.
pub(crate) fn add(total: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let entry = total.entry(name.clone()).or_default();
        *entry = entry.saturating_add(*amount);
    }
}

/// The requests of a container's or a pod's `resources`.
pub(crate) fn requests(resources: &Option<ResourceRequirements>) -> Amounts {
    amounts(resources.as_ref().and_then(|one| one.requests.as_ref()))
}

/// The limits of a container's or a pod's `resources`.
pub(crate) fn limits(resources: &Option<ResourceRequirements>) -> Amounts {
    amounts(resources.as_ref().and_then(|one| one.limits.as_ref()))
}

/// Whether a resource is defined by a plugin or an administrator.
pub(crate) fn is_extended(resource: &str) -> bool {
    resource.contains('/')
}

/// Init containers and regular containers.
pub(crate) fn all_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let init = pod.init_containers().iter();
    init.chain(&pod.pod_spec().containers)
}

/// [`Side::with_overhead`] of the requests: the resources that a pod reserves on its node.
pub(crate) fn pod_requests(pod: &Pod) -> Amounts {
    rounded(&Side::Requests.with_overhead(pod))
}

/// [`Side::with_overhead`] of the limits.
pub(crate) fn pod_limits(pod: &Pod) -> Amounts {
    rounded(&Side::Limits.with_overhead(pod))
}

/// The class in the pod's status, which never changes; else the one that its spec implies.
pub(crate) fn qos_class(pod: &Pod) -> Qos {
    let reported = pod.status.as_ref().and_then(|one| one.qos_class.as_deref());
    let mut classes = Qos::ALL.into_iter();
    classes
        .find(|class| Some(class.as_str()) == reported)
        .unwrap_or_else(|| computed_qos_class(pod))
}

/// For static pods, by the rule of 1.36: another class would move a running pod's cgroup.
fn computed_qos_class(pod: &Pod) -> Qos {
    let pod_level = &pod.pod_spec().resources;
    let scopes: Vec<_> = match pod_level {
        Some(_) => vec![pod_level],
        None => all_containers(pod).map(|one| &one.resources).collect(),
    };
    let pairs = scopes.into_iter().flat_map(|resources| {
        let (requests, limits) = (requests(resources), limits(resources));
        [CPU, MEMORY].map(|name| (amount_of(&requests, name), amount_of(&limits, name)))
    });
    Qos::of(pairs, &0)
}

/// Whether a pod is exempt from eviction: static pods and system priorities.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    is_static(pod) || pod.pod_spec().priority >= Some(CRITICAL_PRIORITY)
}

#[cfg(test)]
pub(crate) mod tests {
    use client::from_value;
    use serde_json::{Value, json};

    use super::*;

    /// A pod named and identified as `name`.
    pub(crate) fn pod(name: &str, spec: Value) -> Pod {
        let metadata = json!({ "name": name, "namespace": "web", "uid": name });
        from_value(json!({ "metadata": metadata, "spec": spec })).unwrap()
    }

    pub(crate) fn container(name: &str, requests: Value, limits: Value) -> Value {
        json!({ "name": name, "resources": { "requests": requests, "limits": limits } })
    }

    fn cpu(name: &str, request: &str) -> Value {
        container(name, json!({ "cpu": request }), json!({}))
    }

    #[test]
    fn an_init_container_counts_with_the_sidecars_before_it() {
        let sidecar = |name, request| {
            let mut sidecar = cpu(name, request);
            sidecar["restartPolicy"] = "Always".into();
            sidecar
        };
        let total = |init| {
            let spec = json!({
                "initContainers": [sidecar("s1", "100m"), cpu("i", init), sidecar("s2", "10m")],
                "containers": [cpu("a", "200m"), cpu("b", "300m")],
                "overhead": { "cpu": "1m" },
            });
            pod_requests(&pod("p", spec))[CPU]
        };
        assert_eq!(total("1"), 1101);
        assert_eq!(total("50m"), 611);
    }

    #[test]
    fn pod_level_resources_override_the_containers() {
        let spec = json!({
            "containers": [container("a", json!({ "cpu": "1", "memory": "1Ki" }), json!({}))],
            "resources": { "requests": { "cpu": "2" }, "limits": { "cpu": "3" } },
            "overhead": { "cpu": "5m", "memory": "1" },
        });
        let pod = pod("p", spec);
        let requests = [(CPU.into(), 2005), (MEMORY.into(), 1025)];
        assert_eq!(pod_requests(&pod), requests.into());
        assert_eq!(pod_limits(&pod), [(CPU.into(), 3005)].into());
    }

    #[test]
    fn extreme_quantities_saturate() {
        let spec = json!({ "containers": [cpu("a", "9e30"), cpu("b", "9e30"), cpu("c", "x")] });
        assert_eq!(pod_requests(&pod("p", spec))[CPU], i64::MAX);
    }

    #[test]
    fn the_qos_class_follows_requests_and_limits() {
        let both = json!({ "cpu": "1", "memory": "1Gi" });
        let fixed = container("a", both.clone(), both.clone());
        let class = |spec| qos_class(&pod("p", spec));
        let bare = json!({ "name": "b" });
        assert_eq!(class(json!({ "containers": [bare] })), Qos::BestEffort);
        assert_eq!(class(json!({ "containers": [fixed] })), Qos::Guaranteed);
        let mixed = json!({ "containers": [fixed], "initContainers": [bare] });
        assert_eq!(class(mixed), Qos::Burstable);
        let resources = json!({ "requests": both, "limits": both });
        let pod_level = json!({ "containers": [bare], "resources": resources });
        assert_eq!(class(pod_level), Qos::Guaranteed);
    }

    #[test]
    fn quantities_are_canonical() {
        assert_eq!(quantity(CPU, 2000).0, "2");
        assert_eq!(quantity(CPU, 1500).0, "1500m");
        assert_eq!(quantity(MEMORY, 3 << 20).0, "3Mi");
        assert_eq!(quantity("hugepages-2Mi", 0).0, "0");
        assert_eq!(quantity(PODS, 1024).0, "1024");
    }
}
