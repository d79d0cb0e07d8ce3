//! LimitPodHardAntiAffinityTopology: required anti-affinity may keep other pods off a node, but not off a zone.

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use apiserver_strategies::validation::At;

use super::{Attempt, Operation, Plugin};

const HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) struct LimitPodHardAntiAffinityTopology;

impl Plugin for LimitPodHardAntiAffinityTopology {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "pods")]
    }

    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        matches!(attempt.operation, Operation::Create | Operation::Update)
            && attempt.subresource().is_empty()
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(pod) = new else { return Ok(()) };
        let terms = At::root(pod).path(&["spec", "affinity", "podAntiAffinity"]);
        let terms = terms.get("requiredDuringSchedulingIgnoredDuringExecution");
        let mut keys = terms.items().map(|term| term.get("topologyKey").str());
        match keys.find(|key| *key != HOSTNAME) {
            None => Ok(()),
            Some(key) => Err(attempt.forbidden(format!(
                "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {HOSTNAME} is allowed"
            ))),
        }
    }
}
