//! Keeps the topology spread that a template asks for while its pods are scaled down.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use crate::node::Node;
use crate::pod::Pod;
use crate::template::Template;

/// Further constraints are ignored, which bounds the work per deleted pod. Zone and host name are usual.
const CONSTRAINTS_MAX: usize = 4;

/// The domains of some pods under each topology spread constraint, the most important first.
#[derive(Debug, Default)]
pub struct Spread(Vec<Topology>);

#[derive(Debug)]
struct Topology {
    /// The domain of each pod, by the pod's position.
    domains: Vec<usize>,
    /// The number of pods in each domain.
    sizes: Vec<usize>,
}

impl Spread {
    /// Required constraints come before preferred ones, and coarse topologies before fine ones.
    pub fn of(
        template: &Template,
        pods: &[Arc<Pod>],
        node: impl Fn(&str) -> Option<Arc<Node>>,
    ) -> Self {
        let template = template.value();
        let constraints = template["spec"]["topologySpreadConstraints"].as_array();
        let constraints = constraints.into_iter().flatten().take(CONSTRAINTS_MAX);
        let mut all: Vec<_> = constraints
            .map(|constraint| {
                let key = constraint["topologyKey"].as_str().unwrap_or_default();
                let value =
                    |pod: &Arc<Pod>| Some(node(&pod.spec.node_name)?.label(key)?.to_owned());
                let is_preferred = constraint["whenUnsatisfiable"] != "DoNotSchedule";
                (is_preferred, Topology::of(pods.iter().map(value)))
            })
            .collect();
        all.sort_by_key(|(is_preferred, topology)| (*is_preferred, topology.sizes.len()));
        Self(all.into_iter().map(|(_, topology)| topology).collect())
    }

    /// Takes `count` pods, by position, tier after tier. Within a tier the pod in the fullest domains is
    /// next, and the earlier one of equals.
    pub(super) fn choose(
        &self,
        tiers: impl Iterator<Item = Vec<usize>>,
        count: usize,
    ) -> Vec<usize> {
        if self.0.is_empty() {
            return tiers.flatten().take(count).collect();
        }
        let mut sizes: Vec<_> = self.0.iter().map(|one| one.sizes.clone()).collect();
        let mut chosen = Vec::new();
        for mut tier in tiers {
            while chosen.len() < count {
                let crowding = |pod: usize| -> [usize; CONSTRAINTS_MAX] {
                    std::array::from_fn(|at| {
                        self.0.get(at).map_or(0, |one| sizes[at][one.domains[pod]])
                    })
                };
                let Some(next) = (0..tier.len()).min_by_key(|at| Reverse(crowding(tier[*at])))
                else {
                    break;
                };
                let pod = tier.remove(next);
                for (topology, sizes) in self.0.iter().zip(&mut sizes) {
                    sizes[topology.domains[pod]] -= 1;
                }
                chosen.push(pod);
            }
        }
        chosen
    }
}

impl Topology {
    /// From each pod's value of the topology key. Pods without one form a domain.
    fn of(values: impl Iterator<Item = Option<String>>) -> Self {
        let (mut numbers, mut domains, mut sizes) = (HashMap::new(), Vec::new(), Vec::new());
        for value in values {
            let next = numbers.len();
            let domain = *numbers.entry(value).or_insert(next);
            sizes.resize(numbers.len(), 0);
            sizes[domain] += 1;
            domains.push(domain);
        }
        Self { domains, sizes }
    }
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::ranking::to_delete;

    #[test]
    fn scaling_down_keeps_zones_and_then_hosts_even() {
        let nodes = ["a1", "a1", "a1", "a1", "b1", "b1", "b2", "b2"]
            .into_iter()
            .zip(0..);
        let pod = |(node, uid): (&str, i32)| {
            let pod = json!({"metadata": {"uid": uid.to_string()}, "spec": {"nodeName": node}});
            Arc::new(from_value(pod).unwrap())
        };
        let pods: Vec<Arc<Pod>> = nodes.map(pod).collect();
        let node = |name: &str| {
            let labels = json!({"zone": &name[..1], "host": name});
            from_value(json!({"metadata": {"labels": labels}}))
                .ok()
                .map(Arc::new)
        };
        let constraints = ["host", "zone"]
            .map(|key| json!({"topologyKey": key, "whenUnsatisfiable": "DoNotSchedule"}));
        let template = Template::new(json!({"spec": {"topologySpreadConstraints": constraints}}));
        let spread = Spread::of(&template, &pods, node);
        let deleted = to_delete(&pods, &pods, &spread, 4, Timestamp::UNIX_EPOCH);
        let mut from: Vec<_> = deleted.iter().map(|pod| &*pod.spec.node_name).collect();
        from.sort_unstable();
        assert_eq!(from, ["a1", "a1", "b1", "b2"]);
    }
}
