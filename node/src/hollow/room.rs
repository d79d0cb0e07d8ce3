//! What pods take of a node, as far as a pod that is resized must fit beside the others.

use api::quota::peak;
use serde_json::Value;

use super::node::Identity;
use super::pod::{Json, Pod};
use crate::resources::amounts::amount;

/// cpu in thousandths, memory in bytes.
type Amounts = [i64; 2];

const RESOURCES: [&str; 2] = ["cpu", "memory"];

fn requests(resources: Option<&Json>) -> [Option<i64>; 2] {
    let resources = resources.map(Json::value).unwrap_or_default();
    RESOURCES.map(|name| {
        let text = resources["requests"].get(name).and_then(Value::as_str);
        text.map(|text| amount(name, text))
    })
}

/// What a pod asks for, or what it was given until a change of that is granted.
fn taken(pod: &Pod, is_given: bool) -> Amounts {
    let of_container = |spec: Option<&Json>, status: Option<&Json>| {
        let given = status.filter(|_| is_given);
        requests(given.or(spec)).map(Option::unwrap_or_default)
    };
    let needs = Vec::from_iter(pod.containers().map(|(spec, status)| {
        let status = status.and_then(|one| one.resources.as_ref());
        (
            of_container(spec.resources.as_ref(), status),
            spec.is_sidecar(),
        )
    }));
    let (init, regular) = needs.split_at(pod.spec.init_containers.len());
    let of_containers = |at: usize| {
        let init = init
            .iter()
            .map(|(needs, is_sidecar)| (needs[at], *is_sidecar));
        peak(regular.iter().map(|(needs, _)| needs[at]), init)
    };
    let given = pod.status.resources.as_ref().filter(|_| is_given);
    let wanted = pod.spec.resources.as_ref();
    let whole = requests(wanted.map(|wanted| given.unwrap_or(wanted)));
    [0, 1].map(|at| whole[at].unwrap_or_else(|| of_containers(at)))
}

/// Why a node cannot give a pod what it asks for now, beside others, in upstream's words.
pub(super) fn shortage<'p>(
    own: &Identity,
    pod: &Pod,
    others: impl Iterator<Item = &'p Pod>,
) -> Option<String> {
    let (wanted, given) = (taken(pod, false), taken(pod, true));
    let mut used = [0; 2];
    for other in others {
        let taken = taken(other, true);
        used = [0, 1].map(|at| taken[at].saturating_add(used[at]));
    }
    (0..RESOURCES.len()).find_map(|at| {
        let (name, wanted, used) = (RESOURCES[at], wanted[at], used[at]);
        let capacity = own.capacity.get(name).map_or(0, |text| amount(name, text));
        let is_short = wanted > given[at] && wanted > capacity - used;
        is_short.then(|| {
            format!(
                "Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_init_container_runs_beside_earlier_sidecars() {
        let cpu = |cpu| json!({ "requests": { "cpu": cpu } });
        let init = json!([
            { "name": "a", "resources": cpu("1"), "restartPolicy": "Always" },
            { "name": "b", "resources": cpu("2") },
        ]);
        let main = json!([{ "name": "c", "resources": cpu("500m") }]);
        let pod = json!({ "spec": { "initContainers": init, "containers": main } });
        assert_eq!(taken(&from_value(pod).unwrap(), false), [3000, 0]);
    }

    #[test]
    fn a_pod_grows_only_into_what_is_left() {
        let own = Identity {
            minor: api::minor::Minor::NEWEST,
            name: "n".into(),
            address: "198.18.0.1".parse().unwrap(),
            labels: Default::default(),
            taints: Vec::new(),
            capacity: [("cpu".into(), "4".into()), ("memory".into(), "8Gi".into())].into(),
            machine: "m".into(),
        };
        let pod = |wanted: &str, given: &str| -> Pod {
            let cpu = |cpu| json!({ "requests": { "cpu": cpu } });
            from_value(json!({
                "spec": { "containers": [{ "name": "c", "resources": cpu(wanted) }] },
                "status": { "containerStatuses": [{ "name": "c", "resources": cpu(given) }] },
            }))
            .unwrap()
        };
        let others = [pod("2", "1500m")];
        let short = |wanted, given| shortage(&own, &pod(wanted, given), others.iter());
        assert_eq!(short("2500m", "1"), None);
        let message =
            "Node didn't have enough resource: cpu, requested: 3000, used: 1500, capacity: 4000";
        assert_eq!(short("3", "1").as_deref(), Some(message));
        // Less always fits, and so does what it has.
        assert_eq!(short("3", "3"), None);
    }
}
