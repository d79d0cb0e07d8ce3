//! ExtendedResourceToleration: a pod that requests an extended resource tolerates the taint of that name.

use std::collections::{BTreeSet, HashSet};

use api::doc::{Doc, New};
use apiserver_protocol::error::Outcome;
use apiserver_strategies::validation::At;
use apiserver_strategies::validation::pod::resources::is_extended;
use apiserver_strategies::validation::pod::walk::all_containers;

use super::{Attempt, Operation, Plugin};

pub(super) struct ExtendedResourceToleration;

impl Plugin for ExtendedResourceToleration {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "pods")]
    }

    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        matches!(attempt.operation, Operation::Create | Operation::Update)
            && attempt.subresource().is_empty()
    }

    async fn admit(
        &self,
        _attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        _old: Option<&Doc>,
    ) -> Outcome<()> {
        let Some(pod) = new else { return Ok(()) };
        for resource in untolerated(At::root(pod).get("spec")) {
            let top = pod.top();
            let spec = pod.object(top, "spec");
            let list = pod.list(spec, "tolerations");
            let toleration = pod.push(list, New::Object);
            pod.set(toleration, "key", &resource);
            pod.set(toleration, "operator", "Exists");
            pod.set(toleration, "effect", "NoSchedule");
        }
        Ok(())
    }
}

/// The requested extended resources that have no toleration yet.
fn untolerated(spec: At<'_>) -> BTreeSet<String> {
    let tolerations = spec.get("tolerations").items();
    let tolerations = tolerations.filter(|one| {
        one.get("operator").str() == "Exists" && one.get("effect").str() == "NoSchedule"
    });
    let tolerated: HashSet<&str> = tolerations.map(|one| one.get("key").str()).collect();
    let requests = all_containers(spec)
        .filter_map(|container| container.path(&["resources", "requests"]).node());
    let names = requests.flat_map(|requests| requests.children().map(|request| request.key()));
    names
        .filter(|name| is_extended(name) && !tolerated.contains(name))
        .map(str::to_string)
        .collect()
}
