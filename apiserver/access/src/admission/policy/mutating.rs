//! MutatingAdmissionPolicy: applies the mutations of the matching policies one after the other.

use std::borrow::Cow;
use std::pin::pin;

use api::apply::merge_configuration;
use api::at::At;
use api::doc::Doc;
use api::metadata::text;
use api::patch;
use api::status::{Cause, Status};
use apiserver_protocol::error::Outcome;
use expression::{Environment, OBJECT_BUDGET, Type};
use tokio::time::Instant;

use super::{Denial, Invocation, Plan, Programs};
use crate::admission::evaluation::{Evaluator, Expression, Failure, Input, Interrupt, Run};
use crate::admission::mutation::{self, UnknownFields};
use crate::admission::subject::Subject;
use crate::admission::{Attempt, Plugin};

/// One of a policy's `mutations`.
pub(super) struct Mutation {
    pub(super) expression: Expression,
    is_json_patch: bool,
}

impl Mutation {
    pub(super) fn compile(at: At<'_>, environment: &Environment) -> Self {
        let is_json_patch = at.get("patchType").str() == "JSONPatch";
        let (field, output) = match is_json_patch {
            true => ("jsonPatch", Type::json_patch()),
            false => ("applyConfiguration", Type::apply_configuration()),
        };
        let environment = environment.clone().with_patch_types();
        let text = at.get(field).get("expression").str();
        Self {
            expression: Expression::compile(&environment, text, &[output]),
            is_json_patch,
        }
    }

    /// The JSON patch or the apply configuration.
    fn evaluate(&self, run: &mut Run<'_>) -> Result<Doc, Interrupt> {
        let value = run.evaluate(&self.expression)?.map_err(Interrupt::Failed)?;
        let patch = match self.is_json_patch {
            true => value.to_json_patch(),
            false => value.to_apply_configuration(),
        };
        patch.map_err(|error| Interrupt::Failed(Failure::invalid(error)))
    }

    /// The patched object; `None` if it is unchanged.
    async fn apply(
        &self,
        attempt: &Attempt<'_>,
        original: &Doc,
        mut patch: Doc,
    ) -> Outcome<Result<Option<Doc>, Failure>> {
        let schema = mutation::schema_of(attempt, original).await?;
        let patched = if self.is_json_patch {
            let mut patched = original.clone();
            match patch::json::apply(&mut patched, patch.root()) {
                Ok(()) => Ok(patched),
                // A failed `test` operation is how a patch is made conditional.
                Err(error) if error.message.ends_with(": test failed") => return Ok(Ok(None)),
                Err(error) => Err(format!("JSON Patch: {error}")),
            }
        } else {
            for key in ["apiVersion", "kind"] {
                patch.set_path(&[key], original.root().text(&[key]));
            }
            merge_configuration(original, &patch, &schema)
                .map_err(|error| format!("error applying patch: {error}"))
        };
        match patched {
            Ok(patched) => {
                mutation::normalize(attempt, &schema, original, patched, UnknownFields::Reject)
                    .map(Ok)
            }
            Err(error) => Ok(Err(Failure::invalid(error))),
        }
    }
}

pub(in crate::admission) struct MutatingAdmissionPolicy;

impl Plugin for MutatingAdmissionPolicy {
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        let policies = &attempt.configuration.mutating.policies;
        !attempt.is_review() && policies.has_candidates(attempt.resource().1)
    }

    fn reports_changes(&self) -> bool {
        true
    }

    async fn admit(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&mut Doc>,
        old: Option<&Doc>,
    ) -> Outcome<()> {
        let Some(new) = new else { return Ok(()) };
        let configuration = attempt.configuration.clone();
        let policies = &configuration.mutating.policies;
        let mut plan = Plan::new(attempt, policies, Some(new), old).await?;
        if !plan.invocations.is_empty() {
            let tasks = &attempt.server.tasks;
            // One change of threads serves all evaluations.
            let all = pin!(invoke_all(attempt, &mut plan, new, old));
            tasks.computing(true, all).await?;
        }
        match plan.denials.is_empty() {
            true => Ok(()),
            false => Err(rejection(attempt, &plan.denials)),
        }
    }
}

async fn invoke_all(
    attempt: &mut Attempt<'_>,
    plan: &mut Plan<'_>,
    new: &mut Doc,
    old: Option<&Doc>,
) -> Outcome<()> {
    let mut evaluator = Evaluator::new(attempt);
    let mut is_changed = false;
    for invocation in &plan.invocations {
        let (policy, binding) = (invocation.policy, invocation.binding);
        let params = invocation.params();
        let params = params.map(|doc| (text(doc, "namespace"), text(doc, "name")));
        let key = format!("binding {} {params:?}", binding.name);
        if !attempt.reinvocation.is_due(&key) {
            continue;
        }
        let subject = Subject::new(attempt, invocation.matched(), Some(new), old).await?;
        let result = invoke(attempt, &mut evaluator, invocation, subject).await?;
        if !policy.ignores_failure {
            let denials = result.failures.into_iter().map(|failure| Denial {
                policy,
                binding: Some(binding),
                message: failure.message,
                reason: Some("Invalid"),
            });
            plan.denials.extend(denials);
        }
        if let Some(changed) = result.changed {
            mutation::replace(attempt, new, changed).await?;
            is_changed = true;
        }
        if policy.reinvokes && result.is_matched {
            attempt.reinvocation.note_invocation(key);
        }
    }
    if is_changed {
        // As upstream, a policy is also reinvoked after a change of its own.
        attempt.reinvocation.note_change();
    }
    Ok(())
}

/// The result of one invocation.
#[derive(Default)]
struct Invoked {
    is_matched: bool,
    changed: Option<Doc>,
    failures: Vec<Failure>,
}

async fn invoke(
    attempt: &Attempt<'_>,
    evaluator: &mut Evaluator,
    invocation: &Invocation<'_>,
    mut subject: Subject<'_>,
) -> Outcome<Invoked> {
    let programs = invocation.policy.programs(attempt).await?;
    let namespace = programs.namespace(attempt).await?;
    let mut result = Invoked::default();
    let of_conditions = input(&subject, invocation, programs, namespace);
    let matches = evaluator.matches(attempt, of_conditions, &programs.conditions);
    match matches.await? {
        Ok(is_matched) => result.is_matched = is_matched,
        Err(failure) => result.failures.push(failure),
    }
    if !result.is_matched {
        return Ok(result);
    }
    let mut is_changed = false;
    for mutation in &programs.mutations {
        let Some(original) = subject.new.as_deref() else {
            break;
        };
        let started = Instant::now();
        let work = |run: &mut Run<'_>| mutation.evaluate(run);
        let input = input(&subject, invocation, programs, namespace);
        let applied = match evaluator.run(attempt, input, OBJECT_BUDGET, work).await? {
            Ok(patch) => mutation.apply(attempt, original, patch).await?,
            Err(failure) => Err(failure),
        };
        let error_type = applied
            .as_ref()
            .map_or_else(|one| one.class, |_| "no_error");
        let labels = [
            &*invocation.policy.name,
            &invocation.binding.name,
            error_type,
        ];
        let metrics = &attempt.server.metrics;
        metrics.mutation_checks.of(&labels).inc();
        let durations = metrics.mutation_durations.of(&labels);
        durations.observe(started.elapsed().as_secs_f64());
        match applied {
            Ok(Some(changed)) => {
                subject.new = Some(Cow::Owned(changed));
                is_changed = true;
            }
            Ok(None) => {}
            Err(failure) => result.failures.push(failure),
        }
    }
    result.changed = subject.new.filter(|_| is_changed).map(Cow::into_owned);
    Ok(result)
}

fn input<'a>(
    subject: &'a Subject<'a>,
    invocation: &'a Invocation<'_>,
    programs: &'a Programs,
    namespace: Option<&'a Doc>,
) -> Input<'a> {
    Input {
        subject,
        params: invocation.params(),
        namespace,
        variables: Some(&programs.variables),
    }
}

fn rejection(attempt: &Attempt<'_>, denials: &[Denial<'_>]) -> Box<Status> {
    let mut status = attempt.forbidden("admission request denied by policy");
    for denial in denials {
        let (policy, why) = (&denial.policy.name, &denial.message);
        let message = match denial.binding {
            Some(binding) => format!(
                "policy '{policy}' with binding '{}' denied request: {why}",
                binding.name
            ),
            None => format!("policy {policy:?} denied request: {why}"),
        };
        if status.details.causes.is_empty() {
            status.message.clone_from(&message);
            status.reason = denial.reason.unwrap_or(status.reason);
        }
        status.details.causes.push(Cause {
            message,
            ..Cause::default()
        });
    }
    status
}
