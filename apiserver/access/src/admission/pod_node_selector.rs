//! PodNodeSelector: new pods get the node selector in an annotation of their namespace.

use api::doc::Doc;
use api::name;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;

use super::{Attempt, Operation, Plugin};

const ANNOTATION: &str = "scheduler.alpha.kubernetes.io/node-selector";

pub(super) struct PodNodeSelector;

impl Plugin for PodNodeSelector {
    fn resources(&self) -> &'static [(&'static str, &'static str)] {
        &[("", "pods")]
    }

    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        attempt.operation == Operation::Create && attempt.subresource().is_empty()
    }

    async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        _old: Option<&Doc>,
    ) -> Outcome<()> {
        let Some(pod) = new else { return Ok(()) };
        let selector = namespace_selector(attempt).await?;
        reject_conflicts(attempt, pod, &selector)?;
        for (key, value) in &selector {
            pod.set_path(&["spec", "nodeSelector", key], value);
        }
        Ok(())
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        _old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let Some(pod) = new else { return Ok(()) };
        let selector = namespace_selector(attempt).await?;
        reject_conflicts(attempt, pod, &selector)
    }
}

async fn namespace_selector(attempt: &Attempt<'_>) -> Outcome<Vec<(String, String)>> {
    let namespace = attempt.namespace_object().await?;
    let text = namespace.map_or("", |namespace| {
        namespace
            .root()
            .text(&["metadata", "annotations", ANNOTATION])
    });
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let labels: Option<Vec<_>> = text.split(',').map(label).collect();
    let invalid = || {
        Status::internal(format!(
            "invalid selector in the namespace's {ANNOTATION}: {text:?}"
        ))
    };
    Ok(labels.ok_or_else(invalid)?)
}

fn label(term: &str) -> Option<(String, String)> {
    let (key, value) = term.split_once('=')?;
    let (key, value) = (key.trim(), value.trim());
    let is_valid = name::label_key(key).is_empty() && name::label_value(value).is_empty();
    is_valid.then(|| (key.to_string(), value.to_string()))
}

fn reject_conflicts(
    attempt: &Attempt<'_>,
    pod: &Doc,
    selector: &[(String, String)],
) -> Outcome<()> {
    let conflicts = |(key, value): &(String, String)| {
        let own = pod.root().path(&["spec", "nodeSelector", key]);
        own.is_some_and(|own| own.as_str() != Some(value))
    };
    if selector.iter().any(conflicts) {
        return Err(attempt.forbidden(
            "pod node label selector conflicts with its namespace node label selector",
        ));
    }
    Ok(())
}
