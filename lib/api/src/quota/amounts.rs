//! Amounts of resources: sums and bounds, and what a pod needs as a whole.

use std::collections::BTreeMap;

use crate::values::quantity::Quantity;

use super::total::{Amount, peak};
use super::walk::{CPU_AND_MEMORY, is_sidecar, quantity};
use crate::at::At;

/// Amounts by the names of their resources.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Amounts(
    /// By their names.
    pub BTreeMap<String, Quantity>,
);

impl Amounts {
    /// A list of a document.
    pub fn read(list: At<'_>) -> Self {
        let entries = list.items();
        Self(
            entries
                .map(|at| (at.key().to_string(), quantity(at)))
                .collect(),
        )
    }

    /// The amount of one resource.
    pub fn get(&self, name: &str) -> Option<&Quantity> {
        self.0.get(name)
    }

    /// Sets the amount of one resource.
    pub fn set(&mut self, name: impl Into<String>, amount: Quantity) {
        self.0.insert(name.into(), amount);
    }

    /// Sums, resource by resource.
    pub fn add(&mut self, other: &Self) {
        for (name, amount) in &other.0 {
            let sum = match self.0.remove(name) {
                Some(known) => known + amount,
                None => amount.clone(),
            };
            self.0.insert(name.clone(), sum);
        }
    }

    /// The larger ones, resource by resource.
    pub fn raise(&mut self, other: &Self) {
        for (name, amount) in &other.0 {
            if self.0.get(name).is_none_or(|known| amount > known) {
                self.0.insert(name.clone(), amount.clone());
            }
        }
    }

    /// The excess over `before`, resource by resource.
    pub fn beyond(&self, before: &Self) -> Self {
        let mut delta = Self::default();
        for (name, amount) in &self.0 {
            let rest = match before.get(name) {
                Some(before) => amount.clone() - before,
                None => amount.clone(),
            };
            if rest.signum() > 0 {
                delta.set(name, rest);
            }
        }
        delta
    }

    /// Those that are kept.
    pub fn only(&self, keeps: impl Fn(&str) -> bool) -> Self {
        let kept = self.0.iter().filter(|(name, _)| keeps(name));
        Self(
            kept.map(|(name, amount)| (name.clone(), amount.clone()))
                .collect(),
        )
    }

    /// `a=1,b=2`.
    pub fn shown(&self) -> String {
        let parts: Vec<String> = self
            .0
            .iter()
            .map(|(name, amount)| format!("{name}={amount}"))
            .collect();
        parts.join(",")
    }
}

impl Amount for Amounts {
    fn add(&mut self, other: &Self) {
        Amounts::add(self, other);
    }

    fn raise(&mut self, other: &Self) {
        Amounts::raise(self, other);
    }

    fn add_shared(&mut self, other: &Self) {
        for (name, amount) in &mut self.0 {
            if let Some(more) = other.get(name) {
                *amount = amount.clone() + more;
            }
        }
    }
}

/// The [`peak`] of the containers' `requests` or `limits`.
pub fn of_containers(spec: At<'_>, which: &'static str) -> Amounts {
    peak_of(spec, |container, _| {
        Amounts::read(container.path(&["resources", which]))
    })
}

/// What a pod's containers need at once: `requests` or `limits` of all of them, and of those that run
/// before. What the pod says of itself counts instead.
pub fn of_pod(spec: At<'_>, which: &'static str) -> Amounts {
    with_pod_level(of_containers(spec, which), spec, which)
}

/// As [`of_pod`], for a whole pod that may be in a resize: a container counts with the larger of its spec and its
/// status, or with its status alone if the node found the resize infeasible.
pub(super) fn held_by_pod(pod: At<'_>, which: &'static str) -> Amounts {
    let status = pod.get("status");
    let pending = status.get("conditions").find("type", "PodResizePending");
    let is_infeasible = pending.is_some_and(|one| one.get("reason").str() == "Infeasible");
    let statuses =
        ["containerStatuses", "initContainerStatuses"].map(|key| status.get(key).by_field("name"));
    let total = peak_of(pod.get("spec"), |container, keeps_running| {
        let desired = Amounts::read(container.path(&["resources", which]));
        let status = statuses
            .iter()
            .find_map(|list| list.get(container.get("name").str()));
        let Some(status) = status.filter(|status| keeps_running && status.has("resources")) else {
            return desired;
        };
        let mut held = if is_infeasible {
            Amounts::default()
        } else {
            desired
        };
        held.raise(&Amounts::read(status.path(&["resources", which])));
        if which == "requests" {
            held.raise(&Amounts::read(status.get("allocatedResources")));
        }
        held
    });
    with_pod_level(total, pod.get("spec"), which)
}

/// `of` gets each container, and whether it keeps running after the pod's initialization.
fn peak_of(spec: At<'_>, of: impl Fn(At<'_>, bool) -> Amounts) -> Amounts {
    let regular = spec.get("containers").items().map(|one| of(one, true));
    let init = spec.get("initContainers").items();
    peak(
        regular,
        init.map(|one| (of(one, is_sidecar(one)), is_sidecar(one))),
    )
}

fn with_pod_level(mut total: Amounts, spec: At<'_>, which: &'static str) -> Amounts {
    for (name, amount) in Amounts::read(spec.path(&["resources", which])).0 {
        if is_of_pods(&name) {
            total.set(name, amount);
        }
    }
    total
}

/// Resources that a pod as a whole can ask for.
pub fn is_of_pods(name: &str) -> bool {
    CPU_AND_MEMORY.contains(&name) || name.starts_with("hugepages-")
}

#[cfg(test)]
mod tests {
    use crate::doc::Doc;

    use super::*;

    #[test]
    fn what_starts_first_counts_as_far_as_it_is_more() {
        let container = |cpu: &str, more: &str| {
            format!(r#"{{"resources":{{"requests":{{"cpu":"{cpu}"}}}}{more}}}"#)
        };
        let sidecar = r#","restartPolicy":"Always""#;
        for (init, want) in [
            (String::new(), "cpu=3"),
            (container("2", ""), "cpu=3"),
            (container("5", ""), "cpu=5"),
            (container("1", sidecar), "cpu=4"),
            (
                format!("{},{}", container("1", sidecar), container("5", "")),
                "cpu=6",
            ),
        ] {
            let (one, two) = (container("1", ""), container("2", ""));
            let spec = format!(r#"{{"containers":[{one},{two}],"initContainers":[{init}]}}"#);
            let doc = Doc::literal(&spec);
            assert_eq!(of_pod(At::root(&doc), "requests").shown(), want, "{init}");
        }
    }
}
