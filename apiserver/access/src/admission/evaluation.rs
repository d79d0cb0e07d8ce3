//! Evaluates the CEL expressions of policies and match conditions.
//!
//! Evaluation is synchronous. An `authorizer` check without a decision interrupts it; the
//! authorizer is asked, and the evaluation starts again. The cost of a check bounds the rounds.

use std::pin::pin;

use api::at::At;
use api::doc::Doc;
use api::field::aggregate;
use api::selector::{FieldSelector, LabelSelector};
use apiserver_protocol::error::Outcome;
use apiserver_protocol::user::{SERVICE_ACCOUNTS, User};
use apiserver_storage::failure;
use expression::{
    AccessCheck, Decision, Decisions, Environment, Error, MATCH_BUDGET, Program, Scope, Type,
    Value, Variables,
};
use tokio::time::Instant;

use super::Attempt;
use super::subject::Subject;
use crate::authorization::{self, Attributes};

const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// An expression. One that does not compile fails when it is evaluated.
pub(super) struct Expression {
    pub(super) text: String,
    program: Result<Program, String>,
}

impl Expression {
    pub(super) fn compile(environment: &Environment, text: &str, types: &[Type]) -> Self {
        let program = environment.compile(text).map_err(|error| error.to_string());
        Self {
            text: text.to_string(),
            program: program.and_then(|program| program.expect(types).map(|()| program)),
        }
    }

    /// Compiles a list of `matchConditions`.
    pub(super) fn conditions(environment: &Environment, list: At<'_>) -> Vec<Self> {
        let texts = list.items().map(|one| one.get("expression").str());
        texts
            .map(|text| Self::compile(environment, text, &[Type::Bool]))
            .collect()
    }

    pub(super) fn uses(&self, variable: &str) -> bool {
        let program = self.program.as_ref();
        program.is_ok_and(|program| program.uses(variable))
    }
}

/// Why an expression has no value.
#[derive(Clone)]
pub(super) struct Failure {
    /// The `error_type` label of metrics.
    pub(super) class: &'static str,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self {
            class: "invalid_error",
            message: message.into(),
        }
    }
}

/// A failure that ends the whole evaluation.
pub(super) enum Interrupt {
    Failed(Failure),
    Pending(Box<AccessCheck>),
}

/// The values of an evaluation's variables.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) subject: &'a Subject<'a>,
    pub(super) params: Option<&'a Doc>,
    pub(super) namespace: Option<&'a Doc>,
    pub(super) variables: Option<&'a Variables>,
}

/// Expressions that share their variables and one cost budget.
pub(super) struct Run<'a> {
    scope: Scope<'a>,
    pub(super) budget: u64,
}

impl<'a> Run<'a> {
    pub(super) fn evaluate(
        &mut self,
        expression: &Expression,
    ) -> Result<Result<Value<'a>, Failure>, Interrupt> {
        let program = match &expression.program {
            Ok(program) => program,
            Err(error) => {
                return Ok(Err(Failure {
                    class: "compile_error",
                    message: format!("compilation error: {error}"),
                }));
            }
        };
        let evaluation = program.evaluate(&mut self.scope);
        if let Err(Error::Pending(check)) = evaluation.result {
            return Err(Interrupt::Pending(check));
        }
        let Some(left) = self.budget.checked_sub(evaluation.cost) else {
            return Err(Interrupt::Failed(Failure {
                class: "out_of_budget",
                message: OUT_OF_BUDGET.to_string(),
            }));
        };
        self.budget = left;
        Ok(evaluation.result.map_err(|error| {
            let text = &expression.text;
            Failure::invalid(format!("expression '{text}' resulted in error: {error}"))
        }))
    }

    /// Whether all conditions hold. A false one outweighs the errors of others.
    fn conditions(&mut self, conditions: &[Expression]) -> Result<bool, Interrupt> {
        let mut errors = Vec::new();
        for condition in conditions {
            match self.evaluate(condition)? {
                Ok(value) if value.as_bool() == Some(false) => return Ok(false),
                Ok(_) => {}
                Err(failure) => errors.push(failure.message),
            }
        }
        match errors.is_empty() {
            true => Ok(true),
            false => Err(Interrupt::Failed(Failure::invalid(aggregate(&errors)))),
        }
    }
}

/// Runs evaluations for one step of admission, and keeps the authorizer's decisions.
pub(super) struct Evaluator {
    decisions: Decisions,
    /// The value of `authorizer.requestResource`.
    resource: AccessCheck,
}

impl Evaluator {
    pub(super) fn new(attempt: &Attempt<'_>) -> Self {
        let (group, resource) = attempt.resource();
        Self {
            decisions: Decisions::default(),
            resource: AccessCheck {
                group: group.to_string(),
                resource: resource.to_string(),
                subresource: attempt.subresource().to_string(),
                namespace: attempt.request_namespace().to_string(),
                name: attempt.name.clone(),
                ..AccessCheck::default()
            },
        }
    }

    /// Evaluates match conditions. As upstream, they see no `namespaceObject`.
    pub(super) async fn matches(
        &mut self,
        attempt: &Attempt<'_>,
        input: Input<'_>,
        conditions: &[Expression],
    ) -> Outcome<Result<bool, Failure>> {
        if conditions.is_empty() {
            return Ok(Ok(true));
        }
        let input = Input {
            namespace: None,
            ..input
        };
        let work = |run: &mut Run<'_>| run.conditions(conditions);
        self.run(attempt, input, MATCH_BUDGET, work).await
    }

    /// Runs `work` until it needs no further decision of the authorizer. It runs off the runtime's
    /// threads, because a budget lasts for about a second.
    pub(super) async fn run<T: Send>(
        &mut self,
        attempt: &Attempt<'_>,
        input: Input<'_>,
        budget: u64,
        work: impl Fn(&mut Run<'_>) -> Result<T, Interrupt> + Send + Sync,
    ) -> Outcome<Result<T, Failure>> {
        let rounds = pin!(async {
            loop {
                if Instant::now() >= attempt.request.deadline {
                    return Err(failure::of_deadline());
                }
                let check = match work(&mut self.start(input, budget)) {
                    Ok(result) => return Ok(Ok(result)),
                    Err(Interrupt::Failed(failure)) => return Ok(Err(failure)),
                    Err(Interrupt::Pending(check)) => check,
                };
                let decision = authorize(attempt, &check).await;
                self.decisions.insert(*check, decision);
            }
        });
        attempt.server.tasks.computing(true, rounds).await
    }

    fn start<'a>(&'a self, input: Input<'a>, budget: u64) -> Run<'a> {
        let mut scope = Scope::new();
        for (name, doc) in [
            ("object", input.subject.new.as_deref()),
            ("oldObject", input.subject.old.as_deref()),
            ("request", Some(&input.subject.request)),
            ("params", input.params),
            ("namespaceObject", input.namespace),
        ] {
            scope.bind(name, doc.map_or(Value::Null, |doc| Value::of(doc.root())));
        }
        scope.bind_authorizer(&self.decisions, &self.resource);
        if let Some(variables) = input.variables {
            scope.bind_variables(variables);
        }
        Run { scope, budget }
    }
}

async fn authorize(attempt: &Attempt<'_>, check: &AccessCheck) -> Decision {
    let account = check.service_account.as_ref().map(|(namespace, name)| {
        let group = format!("{SERVICE_ACCOUNTS}:{namespace}");
        let name = api::user_name::of_service_account(namespace, name);
        User::new(&name, &[SERVICE_ACCOUNTS, &group])
    });
    let user = account.as_ref().unwrap_or(attempt.request.user);
    // A selector that does not parse narrows nothing.
    let fields = FieldSelector::parse(&check.field_selector).ok();
    let labels = LabelSelector::parse(&check.label_selector).ok();
    let attributes = match &check.path {
        Some(path) => Attributes::path(user, &check.verb, path),
        None => Attributes {
            subresource: &check.subresource,
            namespace: &check.namespace,
            name: &check.name,
            field_selector: fields.as_ref().filter(|selector| !selector.is_empty()),
            label_selector: labels.as_ref().filter(|selector| !selector.is_empty()),
            ..Attributes::resource(user, &check.verb, &check.group, &check.resource)
        },
    };
    match attempt.server.authorizer.authorize(&attributes).await {
        authorization::Decision::Failed(error) => Decision {
            error: Some(error.to_string()),
            ..Decision::default()
        },
        decision => Decision {
            allowed: decision.is_allowed(),
            reason: decision.reason().to_string(),
            error: None,
        },
    }
}
