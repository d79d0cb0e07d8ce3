//! ValidatingAdmissionPolicy: evaluates validations and audit annotations.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use api::at::At;
use api::doc::Doc;
use api::status::{Cause, Status};
use apiserver_protocol::error::Outcome;
use apiserver_storage::Along;
use expression::{Environment, OBJECT_BUDGET, Type};
use serde_json::json;
use tokio::time::Instant;

use super::{Denial, Invocation, Plan, Programs};
use crate::admission::evaluation::{Evaluator, Expression, Failure, Input, Interrupt, Run};
use crate::admission::subject::{Subject, Subjects};
use crate::admission::{Attempt, Plugin};

/// A longer result of a `messageExpression` is not used.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;
/// A longer audit annotation is cut.
const ANNOTATION_BYTES_MAX: usize = 10 * 1024;
const FAILURE_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";
/// The reasons that a validation can give, with their status codes. The first is the default.
const REASONS: [(&str, u16); 4] = [
    ("Invalid", 422),
    ("Forbidden", 403),
    ("Unauthorized", 401),
    ("RequestEntityTooLarge", 413),
];

/// One of a policy's `validations`.
pub(super) struct Validation {
    expression: Expression,
    message_expression: Option<Expression>,
    message: String,
    reason: Option<&'static str>,
}

impl Validation {
    pub(super) fn compile(
        at: At<'_>,
        environment: &Environment,
        of_messages: &Environment,
    ) -> Self {
        let (text, message) = (
            at.get("expression").str(),
            at.get("messageExpression").str(),
        );
        let mut reasons = REASONS.into_iter().map(|(reason, _)| reason);
        Self {
            expression: Expression::compile(environment, text, &[Type::Bool]),
            message_expression: (!message.is_empty())
                .then(|| Expression::compile(of_messages, message, &[Type::String])),
            message: match at.get("message").str().trim() {
                "" => format!("failed expression: {}", text.trim()),
                message => message.to_string(),
            },
            reason: reasons.find(|reason| *reason == at.get("reason").str()),
        }
    }

    pub(super) fn expressions(&self) -> impl Iterator<Item = &Expression> {
        std::iter::once(&self.expression).chain(&self.message_expression)
    }

    /// The message of a validation that is false.
    fn message(&self, run: &mut Run<'_>) -> Result<String, Interrupt> {
        let expression = self.message_expression.as_ref();
        let value = expression.map(|one| run.evaluate(one)).transpose()?;
        let value = value.and_then(Result::ok);
        let message = value
            .as_ref()
            .and_then(|value| value.as_str())
            .map(str::trim);
        let is_usable = |text: &&str| {
            !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n')
        };
        Ok(message
            .filter(is_usable)
            .unwrap_or(&self.message)
            .to_string())
    }
}

/// A validation that is false or could not be evaluated.
struct Violation {
    index: usize,
    message: String,
    reason: Option<&'static str>,
    /// The class of the error, if it is one.
    error: Option<&'static str>,
}

impl Violation {
    fn of_error(index: usize, failure: Failure) -> Self {
        Self {
            index,
            message: failure.message,
            reason: None,
            error: Some(failure.class),
        }
    }
}

/// The result of one invocation.
#[derive(Default)]
struct Findings {
    violations: Vec<Violation>,
    /// Keys and values.
    annotations: Vec<(String, String)>,
    /// Errors of audit annotations. They deny whatever the binding's actions are.
    annotation_errors: Vec<String>,
}

fn evaluate(programs: &Programs, run: &mut Run<'_>) -> Result<Findings, Interrupt> {
    let mut findings = Findings::default();
    for (index, validation) in programs.validations.iter().enumerate() {
        let violation = match run.evaluate(&validation.expression)? {
            Ok(value) if value.as_bool() == Some(true) => continue,
            Ok(_) => Violation {
                index,
                message: validation.message(run)?,
                reason: validation.reason,
                error: None,
            },
            Err(failure) => Violation::of_error(index, failure),
        };
        findings.violations.push(violation);
    }
    run.budget = OBJECT_BUDGET;
    for (key, expression) in &programs.annotations {
        match run.evaluate(expression)? {
            Ok(value) => {
                let text = value.as_str().unwrap_or_default().trim();
                let text = &text[..text.floor_char_boundary(ANNOTATION_BYTES_MAX)];
                if !text.is_empty() {
                    findings.annotations.push((key.clone(), text.to_string()));
                }
            }
            Err(failure) => findings.annotation_errors.push(failure.message),
        }
    }
    Ok(findings)
}

pub(in crate::admission) struct ValidatingAdmissionPolicy;

impl Plugin for ValidatingAdmissionPolicy {
    fn applies(&self, attempt: &Attempt<'_>) -> bool {
        let policies = &attempt.configuration.validating.policies;
        !attempt.is_review() && policies.has_candidates(attempt.resource().1)
    }

    async fn validate(
        &self,
        attempt: &mut Attempt<'_>,
        new: Option<&Doc>,
        old: Option<&Doc>,
        _along: &mut Along,
    ) -> Outcome<()> {
        let attempt = &*attempt;
        let policies = &attempt.configuration.validating.policies;
        let plan = Plan::new(attempt, policies, new, old).await?;
        let mut report = Report {
            denial: plan.denials.into_iter().next(),
            annotations: BTreeMap::new(),
        };
        if !plan.invocations.is_empty() {
            // One change of threads serves all evaluations.
            let all = pin!(invoke_all(
                attempt,
                &plan.invocations,
                new,
                old,
                &mut report
            ));
            attempt.server.tasks.computing(true, all).await?;
        }
        for (key, values) in report.annotations {
            attempt.annotate(key, values.join(", "));
        }
        report
            .denial
            .map_or(Ok(()), |denial| Err(rejection(attempt, &denial)))
    }
}

async fn invoke_all<'c>(
    attempt: &Attempt<'_>,
    invocations: &[Invocation<'c>],
    new: Option<&Doc>,
    old: Option<&Doc>,
    report: &mut Report<'c>,
) -> Outcome<()> {
    let (mut subjects, mut evaluator) = (Subjects::new(new, old), Evaluator::new(attempt));
    for invocation in invocations {
        let position = subjects.add(attempt, invocation.matched()).await?;
        let started = Instant::now();
        let found = invoke(attempt, &mut evaluator, invocation, subjects.get(position)).await?;
        let findings = found.unwrap_or_else(|failure| Findings {
            violations: vec![Violation::of_error(0, failure)],
            ..Findings::default()
        });
        report.add(attempt, invocation, findings, started.elapsed());
    }
    Ok(())
}

async fn invoke(
    attempt: &Attempt<'_>,
    evaluator: &mut Evaluator,
    invocation: &Invocation<'_>,
    subject: &Subject<'_>,
) -> Outcome<Result<Findings, Failure>> {
    let programs = invocation.policy.programs(attempt).await?;
    let input = Input {
        subject,
        params: invocation.params(),
        namespace: programs.namespace(attempt).await?,
        variables: Some(&programs.variables),
    };
    let matches = evaluator.matches(attempt, input, &programs.conditions);
    match matches.await? {
        Ok(true) => {
            let work = |run: &mut Run<'_>| evaluate(programs, run);
            evaluator.run(attempt, input, OBJECT_BUDGET, work).await
        }
        Ok(false) => Ok(Ok(Findings::default())),
        Err(failure) => Ok(Err(failure)),
    }
}

/// The results of all invocations.
struct Report<'c> {
    /// The first one.
    denial: Option<Denial<'c>>,
    /// The distinct values by `policy/key`.
    annotations: BTreeMap<String, Vec<String>>,
}

impl<'c> Report<'c> {
    /// Carries out the binding's `validationActions`.
    fn add(
        &mut self,
        attempt: &Attempt<'_>,
        invocation: &Invocation<'c>,
        findings: Findings,
        took: Duration,
    ) {
        let (policy, binding) = (invocation.policy, invocation.binding);
        let mut deny = |message: &str, reason| {
            self.denial.get_or_insert_with(|| Denial {
                policy,
                binding: Some(binding),
                message: message.to_string(),
                reason,
            });
        };
        for violation in &findings.violations {
            let observe = |action: &str| {
                let error_type = violation.error.unwrap_or("no_error");
                let labels = [&*policy.name, &binding.name, error_type, action];
                let metrics = &attempt.server.metrics;
                metrics.validation_checks.of(&labels).inc();
                let durations = metrics.validation_durations.of(&labels);
                durations.observe(took.as_secs_f64());
            };
            if violation.error.is_some() && policy.ignores_failure {
                observe("allow");
                continue;
            }
            for action in &binding.actions {
                match &**action {
                    "Warn" => attempt.warn(format!(
                        "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                        policy.name, binding.name, violation.message
                    )),
                    "Audit" => attempt.annotate(FAILURE_ANNOTATION, audited(invocation, violation)),
                    _ => deny(&violation.message, violation.reason),
                }
                observe(&action.to_lowercase());
            }
        }
        if let (Some(error), false) = (findings.annotation_errors.first(), policy.ignores_failure) {
            deny(error, None);
        }
        for (key, value) in findings.annotations {
            let values = self.annotations.entry(format!("{}/{key}", policy.name));
            let values = values.or_default();
            if !values.contains(&value) {
                values.push(value);
            }
        }
    }
}

fn audited(invocation: &Invocation<'_>, violation: &Violation) -> String {
    let failure = json!({
        "message": violation.message,
        "policy": invocation.policy.name,
        "binding": invocation.binding.name,
        "expressionIndex": violation.index,
        "validationActions": invocation.binding.actions,
    });
    json!([failure]).to_string()
}

fn rejection(attempt: &Attempt<'_>, denial: &Denial<'_>) -> Box<Status> {
    let binding = denial
        .binding
        .map(|one| format!(" with binding '{}'", one.name));
    let message = format!(
        "ValidatingAdmissionPolicy '{}'{} denied request: {}",
        denial.policy.name,
        binding.unwrap_or_default(),
        denial.message
    );
    let mut status = attempt.forbidden(&message);
    let known = REASONS.into_iter().find(|one| Some(one.0) == denial.reason);
    (status.reason, status.code) = known.unwrap_or(REASONS[0]);
    status.details.causes.push(Cause {
        message,
        ..Cause::default()
    });
    status
}
