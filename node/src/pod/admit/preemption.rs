//! The choice of pods that make room for a critical pod. It spares Guaranteed pods first and
//! Burstable ones next, then takes few pods, then small ones.

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Amounts;
use node_base::spec::PodExt;

use super::fit::demand;
use crate::resources::amounts::{CPU, MEMORY, Qos, amount_of, is_critical, qos_class};

struct Candidate<'a> {
    uid: &'a str,
    qos: Qos,
    demand: Amounts,
}

/// The UIDs of pods whose requests cover `missing`, lowest QoS class first.
pub(super) fn victims(critical: &Pod, others: &[&Pod], missing: &Amounts) -> Option<Vec<String>> {
    let preemptable = others.iter().filter(|other| may_preempt(critical, other));
    let candidates: Vec<_> = preemptable
        .map(|pod| Candidate {
            uid: pod.uid(),
            qos: qos_class(pod),
            demand: demand(pod),
        })
        .collect();
    let mut chosen: Vec<&Candidate<'_>> = Vec::new();
    for qos in [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort] {
        // A class gives only what all lower classes together cannot.
        let lower = candidates.iter().filter(|one| one.qos < qos);
        let mut rest = subtract(missing, lower.chain(chosen.iter().copied()));
        let mut class: Vec<_> = candidates.iter().filter(|one| one.qos == qos).collect();
        while !rest.is_empty() {
            let size = |one: &Candidate<'_>| [MEMORY, CPU].map(|name| amount_of(&one.demand, name));
            class.sort_by(|a, b| {
                let by_distance = distance(&rest, b).total_cmp(&distance(&rest, a));
                by_distance.then(size(b).cmp(&size(a)))
            });
            let best = class.pop()?;
            rest = subtract(&rest, [best]);
            chosen.push(best);
        }
    }
    chosen.sort_by_key(|one| one.qos);
    Some(chosen.iter().map(|one| one.uid.into()).collect())
}

fn may_preempt(critical: &Pod, other: &Pod) -> bool {
    let priorities = critical.pod_spec().priority.zip(other.pod_spec().priority);
    !is_critical(other) || priorities.is_some_and(|(own, other)| own > other)
}

/// The amounts still missing once the candidates are gone.
fn subtract<'a>(missing: &Amounts, gone: impl IntoIterator<Item = &'a Candidate<'a>>) -> Amounts {
    let mut rest = missing.clone();
    for candidate in gone {
        rest.retain(|resource, amount| {
            *amount -= amount_of(&candidate.demand, resource);
            *amount > 0
        });
    }
    rest
}

/// The sum of the squared fractions of each shortage that a candidate leaves.
fn distance(missing: &Amounts, candidate: &Candidate<'_>) -> f64 {
    let rest = subtract(missing, [candidate]).into_iter();
    rest.map(|(resource, rest)| (rest as f64 / amount_of(missing, &resource) as f64).powi(2))
        .sum()
}
