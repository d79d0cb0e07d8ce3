//! The class of a pod by what it requests: whom the node evicts first.

use crate::values::quantity::Quantity;

use super::walk::{CPU_AND_MEMORY, plain_containers, quantity};
use crate::at::At;
use crate::gates;
use crate::minor::Minor;

/// A quality of service class, in the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Qos {
    /// No request and no limit.
    BestEffort,
    /// Anything between.
    Burstable,
    /// Every request equals its limit.
    Guaranteed,
}

impl Qos {
    /// All classes.
    pub const ALL: [Self; 3] = [Self::BestEffort, Self::Burstable, Self::Guaranteed];

    /// The class of these requests and limits: of CPU and of memory, for the pod or else for each container.
    pub fn of<T: Ord>(pairs: impl IntoIterator<Item = (T, T)>, zero: &T) -> Self {
        let mut classes = pairs.into_iter().map(|(request, limit)| {
            if request <= *zero && limit <= *zero {
                Self::BestEffort
            } else if request == limit {
                Self::Guaranteed
            } else {
                Self::Burstable
            }
        });
        let first = classes.next().unwrap_or(Self::BestEffort);
        match classes.all(|class| class == first) {
            true => first,
            false => Self::Burstable,
        }
    }

    /// Its name in a pod's status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BestEffort => "BestEffort",
            Self::Burstable => "Burstable",
            Self::Guaranteed => "Guaranteed",
        }
    }
}

/// The class that a pod got at its creation, which no upgrade changes.
pub fn assigned_qos_class(pod: At<'_>) -> &str {
    match pod.path(&["status", "qosClass"]).str() {
        "" => qos_class(pod, Minor::OLDEST),
        class => class,
    }
}

/// The class that a pod's spec implies: `Guaranteed`, `Burstable` or `BestEffort`.
pub fn qos_class(pod: At<'_>, minor: Minor) -> &'static str {
    let spec = pod.get("spec");
    let resources = spec.get("resources");
    let is_empty = resources.get("requests").is_empty() && resources.get("limits").is_empty();
    let is_pod_level = resources.is_set()
        && !(is_empty && gates::is_on("PodLevelResourcesFixKubeletQOSClass", minor));
    let owners = match is_pod_level {
        true => vec![spec],
        false => plain_containers(spec).collect(),
    };
    let pairs = owners.into_iter().flat_map(|owner| {
        let amount = |list, name| quantity(owner.path(&["resources", list, name]));
        CPU_AND_MEMORY.map(|name| (amount("requests", name), amount("limits", name)))
    });
    Qos::of(pairs, &Quantity::from_units(0)).as_str()
}

#[cfg(test)]
mod tests {
    use crate::doc::Doc;

    use super::*;

    #[test]
    fn classes_follow_requests_and_limits() {
        for (spec, want) in [
            (r#"{"containers":[{}]}"#, "BestEffort"),
            (
                r#"{"containers":[{"resources":{"requests":{"cpu":"0"}}}]}"#,
                "BestEffort",
            ),
            (
                r#"{"containers":[{"resources":{"requests":{"cpu":"1"}}}]}"#,
                "Burstable",
            ),
            (
                r#"{"containers":[{"resources":{"requests":{"cpu":"1","memory":"1Gi"},"limits":{"cpu":"1","memory":"1Gi"}}}]}"#,
                "Guaranteed",
            ),
            (
                r#"{"containers":[{"resources":{"requests":{"cpu":"1","memory":"1Gi"},"limits":{"cpu":"1","memory":"1Gi"}}},{}]}"#,
                "Burstable",
            ),
            (
                r#"{"containers":[{"resources":{"requests":{"cpu":"1","memory":"1Gi"},"limits":{"cpu":"2","memory":"1Gi"}}}]}"#,
                "Burstable",
            ),
            (
                r#"{"resources":{"requests":{"cpu":"1","memory":"1"},"limits":{"cpu":"1","memory":"1"}},"containers":[{}]}"#,
                "Guaranteed",
            ),
            (
                r#"{"resources":{"requests":{"cpu":"1"}},"containers":[{}]}"#,
                "Burstable",
            ),
        ] {
            let doc = Doc::literal(&format!(r#"{{"spec":{spec}}}"#));
            for minor in Minor::ALL {
                assert_eq!(qos_class(At::root(&doc), minor), want, "{spec}");
            }
        }
    }

    #[test]
    fn empty_pod_level_resources_count_only_in_1_36() {
        let mut pod = Doc::literal(
            r#"{"spec":{"resources":{"limits":{}},"containers":[{"resources":{"requests":{"cpu":"1"}}}]}}"#,
        );
        for (minor, class) in [(Minor::V1_36, "BestEffort"), (Minor::V1_37, "Burstable")] {
            assert_eq!(qos_class(At::root(&pod), minor), class);
            pod.set_path(&["status", "qosClass"], class);
            assert_eq!(assigned_qos_class(At::root(&pod)), class);
        }
    }
}
