//! The exact totals of a pod's requests and limits. They keep fractions and notation, as the pod's
//! status must; `amounts` rounds them for admission and cgroups.

use std::collections::BTreeMap;

use api::quota::{Amounts, peak};
use api::values::quantity::Quantity as Exact;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use node_base::spec::{PodExt, is_sidecar};

/// Quantities by resource name.
pub(crate) type Totals = BTreeMap<String, Exact>;

/// The part of `resources` that is summed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Side {
    Requests,
    Limits,
}

impl Side {
    /// The peak over a pod's life for the containers that run together.
    pub(crate) fn of_containers(self, pod: &Pod) -> Totals {
        let of = |container: &Container| Amounts(self.of(container.resources.as_ref()));
        let init = pod.init_containers().iter();
        let init = init.map(|one| (of(one), is_sidecar(one)));
        peak(pod.pod_spec().containers.iter().map(of), init).0
    }

    /// [`Self::of_containers`], overridden by pod-level resources.
    pub(crate) fn of_pod(self, pod: &Pod) -> Totals {
        let mut total = self.of_containers(pod);
        total.extend(self.of(pod.pod_spec().resources.as_ref()));
        total
    }

    /// [`Self::of_pod`] plus the overhead. An unlimited resource stays unlimited.
    pub(crate) fn with_overhead(self, pod: &Pod) -> Totals {
        let mut total = Amounts(self.of_pod(pod));
        let mut overhead = parse(pod.pod_spec().overhead.as_ref());
        if self == Self::Limits {
            overhead.retain(|name, _| total.get(name).is_some_and(|limit| !limit.is_zero()));
        }
        total.add(&Amounts(overhead));
        total.0
    }

    fn of(self, resources: Option<&ResourceRequirements>) -> Totals {
        parse(resources.and_then(|one| match self {
            Self::Requests => one.requests.as_ref(),
            Self::Limits => one.limits.as_ref(),
        }))
    }
}

/// Malformed and negative quantities, which validation rejects, are 0.
fn parse(list: Option<&BTreeMap<String, Quantity>>) -> Totals {
    let entry = |(name, quantity): (&String, &Quantity)| {
        let exact = Exact::parse(&quantity.0)
            .ok()
            .filter(|exact| exact.signum() > 0);
        (name.clone(), exact.unwrap_or(Exact::from_units(0)))
    };
    list.into_iter().flatten().map(entry).collect()
}
