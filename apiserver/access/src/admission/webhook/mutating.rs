//! MutatingAdmissionWebhook: calls the matching webhooks one after the other.

use api::doc::Doc;
use api::patch;
use api::status::Status;
use apiserver_protocol::error::Outcome;
use serde_json::Value;

use super::Webhook;
use crate::admission::evaluation::Evaluator;
use crate::admission::mutation::{self, UnknownFields};
use crate::admission::subject::Subject;
use crate::admission::{Attempt, Plugin};
use crate::audit::event::PATCH_ANNOTATION_PREFIX;

const MUTATION_ANNOTATION_PREFIX: &str = "mutation.webhook.admission.k8s.io/";

pub(in crate::admission) struct MutatingAdmissionWebhook;

impl Plugin for MutatingAdmissionWebhook {
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        let webhooks = &attempt.configuration.mutating.webhooks;
        webhooks.has_candidates(attempt.resource().1)
    }

    fn reports_changes(&self) -> bool {
        true
    }

    async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        mut new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let configuration = attempt.configuration.clone();
        let webhooks = &configuration.mutating.webhooks;
        let mut evaluator = Evaluator::new(attempt);
        for (index, webhook) in webhooks.candidates(attempt.resource().1) {
            let key = format!("webhook {index}");
            if !attempt.reinvocation.is_due(&key) {
                continue;
            }
            let Some(matched) = webhook.matches(attempt, new.as_deref(), old).await? else {
                continue;
            };
            let subject = Subject::new(attempt, matched, new.as_deref(), old).await?;
            let conditions = webhook.meets_conditions(attempt, &mut evaluator, &subject);
            if !conditions.await? {
                continue;
            }
            let round = u8::from(attempt.reinvocation.is_second_round);
            let place = format!("round_{round}_index_{index}");
            let changed = invoke(attempt, webhook, &subject, &place).await;
            drop(subject);
            let is_mutated = matches!(changed, Ok(Some(_)));
            let annotation = describe(webhook, &format!(r#""mutated":{is_mutated}"#));
            attempt.annotate(format!("{MUTATION_ANNOTATION_PREFIX}{place}"), annotation);
            if let (Some(changed), Some(object)) = (changed?, new.as_deref_mut()) {
                mutation::replace(attempt, object, changed).await?;
            }
            if webhook.reinvokes {
                attempt.reinvocation.note_invocation(key);
            }
        }
        Ok(())
    }
}

/// Calls a webhook, and returns the object if its patch changed it.
async fn invoke(
    attempt: &Attempt<'_>,
    webhook: &Webhook,
    subject: &Subject<'_>,
    place: &str,
) -> Outcome<Option<Doc>> {
    let name = &webhook.name;
    let Some(response) = webhook.call(attempt, subject).await? else {
        attempt.annotate(
            format!("failed-open.{MUTATION_ANNOTATION_PREFIX}{place}"),
            name,
        );
        return Ok(None);
    };
    let Some(operations) = &response.patch else {
        return Ok(None);
    };
    let Some(original) = subject.new.as_deref() else {
        return Err(Status::internal(format!(
            "admission webhook {name:?} attempted to modify the object, which is not supported for \
             this operation"
        ))
        .into());
    };
    let schema = mutation::schema_of(attempt, original).await?;
    let apply = || {
        let mut patched = original.clone();
        patch::json::apply(&mut patched, operations.root()).map_err(Status::internal)?;
        mutation::normalize(attempt, &schema, original, patched, UnknownFields::Drop)
    };
    let changed = attempt.computing(response.bytes, apply).await?;
    let members = format!(r#""patch":{operations},"patchType":"JSONPatch""#);
    let key = format!("{PATCH_ANNOTATION_PREFIX}{place}");
    attempt.annotate(key, describe(webhook, &members));
    Ok(changed)
}

/// The value of an audit annotation: the webhook's names and further JSON members.
fn describe(webhook: &Webhook, members: &str) -> String {
    let [configuration, name] = [&webhook.configuration, &webhook.name].map(|s| Value::from(&**s));
    format!(r#"{{"configuration":{configuration},"webhook":{name},{members}}}"#)
}
