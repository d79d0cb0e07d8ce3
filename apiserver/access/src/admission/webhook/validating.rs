//! ValidatingAdmissionWebhook: calls the matching webhooks concurrently.

use api::doc::Doc;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use futures::future::join_all;

use super::Webhook;
use crate::admission::evaluation::Evaluator;
use crate::admission::subject::{Subject, Subjects};
use crate::admission::{Attempt, Plugin};

pub(in crate::admission) struct ValidatingAdmissionWebhook;

impl Plugin for ValidatingAdmissionWebhook {
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        let webhooks = &attempt.configuration.validating.webhooks;
        webhooks.has_candidates(attempt.resource().1)
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let attempt = &*attempt;
        let webhooks = &attempt.configuration.validating.webhooks;
        let (mut subjects, mut evaluator) = (Subjects::new(new, old), Evaluator::new(attempt));
        let mut relevant = Vec::new();
        for (_, webhook) in webhooks.candidates(attempt.resource().1) {
            let Some(matched) = webhook.matches(attempt, new, old).await? else {
                continue;
            };
            let position = subjects.add(attempt, matched).await?;
            let subject = subjects.get(position);
            let conditions = webhook.meets_conditions(attempt, &mut evaluator, subject);
            if conditions.await? {
                relevant.push((webhook, position));
            }
        }
        let mut calls = Vec::new();
        for (index, (webhook, position)) in relevant.into_iter().enumerate() {
            calls.push(invoke(attempt, webhook, subjects.get(position), index));
        }
        join_all(calls).await.into_iter().collect()
    }
}

async fn invoke(
    attempt: &Attempt<'_>,
    webhook: &Webhook,
    subject: &Subject<'_>,
    index: usize,
) -> Outcome<()> {
    if webhook.call(attempt, subject).await?.is_none() {
        let key = format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{index}");
        attempt.annotate(key, &webhook.name);
    }
    Ok(())
}
