//! Defaults of pod-level resources under `PodLevelResourcesFixDefaulting`. They are no rules of the table, since they
//! apply after mutating admission, which may add containers.

use super::place;
use super::resources::is_huge_page;
use crate::at::At;
use crate::doc::{Doc, New};
use crate::quota::amounts::{Amounts, is_of_pods, of_containers};
use crate::quota::walk::plain_containers;
use crate::schema;

/// Completes `spec.resources` of a pod that has at least one pod-level request or limit.
pub fn complete_pod_resources(pod: &mut Doc) {
    let spec = At::root(pod).get("spec");
    let mut limits = Amounts::read(spec.path(&["resources", "limits"]));
    let mut requests = Amounts::read(spec.path(&["resources", "requests"]));
    if limits.0.is_empty() && requests.0.is_empty() {
        return;
    }
    let container_limits = of_containers(spec, "limits");
    let is_unrequested_huge_page = |name: &str| is_huge_page(name) && requests.get(name).is_none();
    fill(&mut limits, container_limits.only(is_unrequested_huge_page));
    let container_requests = of_containers(spec, "requests");
    fill(
        &mut requests,
        container_requests.only(|name| !is_huge_page(name)),
    );
    fill(&mut requests, limits.clone());

    // One container without a limit leaves the pod without it.
    let mut bounded = container_limits.only(|name| requests.get(name).is_some());
    for container in plain_containers(spec).chain(spec.get("ephemeralContainers").items()) {
        let own = Amounts::read(container.path(&["resources", "limits"]));
        bounded.0.retain(|name, _| own.get(name).is_some());
    }
    let floors = requests.only(|name| bounded.get(name).is_some());
    bounded.raise(&floors);
    fill(&mut limits, bounded);

    write_missing(pod, "limits", limits);
    write_missing(pod, "requests", requests);
}

fn fill(amounts: &mut Amounts, defaults: Amounts) {
    for (name, amount) in defaults.0 {
        if is_of_pods(&name) {
            amounts.0.entry(name).or_insert(amount);
        }
    }
}

fn write_missing(pod: &mut Doc, list: &'static str, amounts: Amounts) {
    let path = ["spec", "resources", list];
    let present = Amounts::read(At::root(pod).path(&path));
    let mut entries = Vec::new();
    for (name, amount) in amounts.0 {
        if present.get(&name).is_none() {
            entries.push((name, pod.make(New::Str(&amount.to_string()))));
        }
    }
    if let Some(schema) = schema::kind("", "v1", "Pod") {
        let top = pod.top();
        place::put_all(pod, (top, schema), &path, &entries);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conform::{Unknown, conform};
    use crate::defaults::apply;
    use crate::minor::Minor;

    #[test]
    fn pod_resources_are_completed_after_decoding() {
        let schema = schema::kind("", "v1", "Pod").unwrap();
        let shown = |pod: &Doc| pod.root().path(&["spec", "resources"]).unwrap().to_string();
        for (from, to) in [
            ("{}", "{}"),
            (
                r#"{"requests":{"cpu":"2"}}"#,
                r#"{"limits":{"cpu":"3","hugepages-2Mi":"4Mi"},"requests":{"cpu":"2","hugepages-2Mi":"4Mi","memory":"1Gi"}}"#,
            ),
            (
                r#"{"requests":{"cpu":"5","hugepages-2Mi":"8Mi"}}"#,
                r#"{"limits":{"cpu":"5"},"requests":{"cpu":"5","hugepages-2Mi":"8Mi","memory":"1Gi"}}"#,
            ),
            (
                r#"{"limits":{"cpu":"9"}}"#,
                r#"{"limits":{"cpu":"9","hugepages-2Mi":"4Mi"},"requests":{"cpu":"2","hugepages-2Mi":"4Mi","memory":"1Gi"}}"#,
            ),
        ] {
            let text = r#"{"spec":{"resources":FROM,
                "initContainers":[{"restartPolicy":"Always","resources":{"limits":{"cpu":"1"}}}],
                "containers":[{"resources":{"requests":{"cpu":"1"},
                    "limits":{"cpu":"2","ephemeral-storage":"1Gi","hugepages-2Mi":"4Mi","memory":"1Gi"}}}]}}"#;
            let mut pod = Doc::literal(&text.replace("FROM", from));
            conform(&mut pod, schema, Unknown::Drop).unwrap();
            apply(&mut pod, schema, "", Minor::V1_37);
            assert_eq!(shown(&pod), from);
            complete_pod_resources(&mut pod);
            assert_eq!(shown(&pod), to);
            // Stored objects may be read with the defaults of the oldest minor.
            apply(&mut pod, schema, "", Minor::OLDEST);
            assert_eq!(shown(&pod), to);
        }
    }
}
