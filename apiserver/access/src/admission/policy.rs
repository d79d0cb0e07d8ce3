//! Admission policies and their bindings: what the mutating and the validating plugin share.

mod mutating;
mod parameter_access;
mod parameters;
mod validating;

use std::sync::Arc;

use api::at::At;
use api::doc::Doc;
use api::metadata::text;
use apiserver_protocol::error::Outcome;
use apiserver_storage::Object;
use expression::{Environment, Mode, Type, Variables};

use super::Attempt;
use super::configuration::Index;
use super::evaluation::Expression;
use super::lazy::Lazy;
use super::matching::{Fault, Matched, Matcher};
pub(super) use mutating::MutatingAdmissionPolicy;
use mutating::Mutation;
pub(super) use parameter_access::PolicyParameterAccess;
use parameters::{ParamKind, ParamRef};
pub(super) use validating::ValidatingAdmissionPolicy;
use validating::Validation;

/// A policy of either kind.
pub(super) struct Policy {
    pub(super) matcher: Matcher,
    source: Arc<Object>,
    name: String,
    param_kind: Option<ParamKind>,
    ignores_failure: bool,
    reinvokes: bool,
    programs: Lazy<Programs>,
}

/// The compiled expressions of a policy.
struct Programs {
    variables: Variables,
    conditions: Vec<Expression>,
    validations: Vec<Validation>,
    /// Audit annotations by key.
    annotations: Vec<(String, Expression)>,
    mutations: Vec<Mutation>,
    uses_namespace: bool,
}

/// A binding of either kind.
pub(super) struct Binding {
    /// The name of its policy.
    pub(super) policy: String,
    name: String,
    matcher: Matcher,
    param_ref: Option<ParamRef>,
    actions: Vec<String>,
}

/// A policy that has bindings.
#[derive(Clone)]
pub(super) struct Bound {
    pub(super) policy: Arc<Policy>,
    pub(super) bindings: Vec<Arc<Binding>>,
}

impl Policy {
    pub(super) fn parse(source: &Arc<Object>) -> Arc<Self> {
        let doc = source.kept_doc();
        let spec = At::root(doc).get("spec");
        Arc::new(Self {
            matcher: Matcher::of_resources(spec.get("matchConstraints")),
            source: source.clone(),
            name: text(doc, "name").to_string(),
            param_kind: ParamKind::parse(spec.get("paramKind")),
            ignores_failure: spec.get("failurePolicy").str() == "Ignore",
            reinvokes: spec.get("reinvocationPolicy").str() == "IfNeeded",
            programs: Lazy::default(),
        })
    }

    async fn programs(&self, attempt: &Attempt<'_>) -> Outcome<&Programs> {
        let prepare = || {
            let source = self.source.clone();
            move || Programs::compile(At::root(source.kept_doc()).get("spec"))
        };
        self.programs.get(attempt, prepare).await
    }
}

impl Programs {
    fn compile(spec: At<'_>) -> Self {
        let mut base = Environment::for_admission(Mode::Stored);
        if spec.has("paramKind") {
            base = base.with_params();
        }
        let mut variables = Variables::default();
        let of_variables = base.clone().with_authorizer();
        for variable in spec.get("variables").items() {
            let (name, text) = (variable.get("name").str(), variable.get("expression").str());
            // The error is kept, and fails the expressions that read the variable.
            let _ = variables.define(&of_variables, name, text);
        }
        let of_messages = base.with_variables(&variables);
        let environment = of_messages.clone().with_authorizer();
        let validations = spec.get("validations").items();
        let validations: Vec<_> = validations
            .map(|one| Validation::compile(one, &environment, &of_messages))
            .collect();
        let annotation = |one: At<'_>| {
            let text = one.get("valueExpression").str();
            let value = Expression::compile(&environment, text, &[Type::String, Type::Null]);
            (one.get("key").str().to_string(), value)
        };
        let annotations: Vec<_> = spec
            .get("auditAnnotations")
            .items()
            .map(annotation)
            .collect();
        let mutations = spec.get("mutations").items();
        let mutations: Vec<_> = mutations
            .map(|one| Mutation::compile(one, &environment))
            .collect();
        let uses_namespace = (validations.iter().flat_map(Validation::expressions))
            .chain(annotations.iter().map(|(_, value)| value))
            .chain(mutations.iter().map(|mutation| &mutation.expression))
            .any(|expression| expression.uses("namespaceObject"));
        Self {
            conditions: Expression::conditions(&environment, spec.get("matchConditions")),
            variables,
            validations,
            annotations,
            mutations,
            uses_namespace,
        }
    }

    /// The value of `namespaceObject`. It is read only if needed: the write then depends on it.
    async fn namespace<'a>(&self, attempt: &'a Attempt<'_>) -> Outcome<Option<&'a Doc>> {
        match self.uses_namespace {
            true => attempt.namespace_object().await,
            false => Ok(None),
        }
    }
}

impl Binding {
    pub(super) fn parse(source: &Arc<Object>) -> Arc<Self> {
        let doc = source.kept_doc();
        let spec = At::root(doc).get("spec");
        let actions = spec.get("validationActions").items();
        Arc::new(Self {
            policy: spec.get("policyName").str().to_string(),
            name: text(doc, "name").to_string(),
            matcher: Matcher::of_resources(spec.get("matchResources")),
            param_ref: ParamRef::parse(spec.get("paramRef")),
            actions: actions.map(|action| action.str().to_string()).collect(),
        })
    }
}

/// One evaluation of a policy: for one binding and one parameter object.
struct Invocation<'c> {
    policy: &'c Policy,
    binding: &'c Binding,
    /// Group and version.
    matched: (String, String),
    params: Option<Arc<Object>>,
}

impl Invocation<'_> {
    fn matched(&self) -> Matched<'_> {
        Matched {
            group: &self.matched.0,
            version: &self.matched.1,
        }
    }

    fn params(&self) -> Option<&Doc> {
        self.params.as_deref().map(Object::kept_doc)
    }
}

/// A reason to reject the request.
struct Denial<'c> {
    policy: &'c Policy,
    binding: Option<&'c Binding>,
    message: String,
    /// The reason of the Status, if the policy gives one.
    reason: Option<&'static str>,
}

/// The policies that match a request, in order.
#[derive(Default)]
struct Plan<'c> {
    invocations: Vec<Invocation<'c>>,
    /// Of misconfigured policies and bindings whose `failurePolicy` is `Fail`.
    denials: Vec<Denial<'c>>,
}

impl<'c> Plan<'c> {
    async fn new(
        attempt: &Attempt<'_>,
        policies: &'c Index<Bound>,
        new: Option<&Doc>,
        old: Option<&Doc>,
    ) -> Outcome<Self> {
        let mut plan = Self::default();
        for (_, bound) in policies.candidates(attempt.resource().1) {
            if let Err(fault) = plan.add_policy(attempt, bound, new, old).await {
                plan.note(fault, &bound.policy, None)?;
            }
        }
        Ok(plan)
    }

    async fn add_policy(
        &mut self,
        attempt: &Attempt<'_>,
        bound: &'c Bound,
        new: Option<&Doc>,
        old: Option<&Doc>,
    ) -> Result<(), Fault> {
        let policy = &*bound.policy;
        let Some(matched) = policy.matcher.matches(attempt, new, old).await? else {
            return Ok(());
        };
        let source = match &policy.param_kind {
            Some(kind) => Some(kind.resolve(attempt).await?),
            None => None,
        };
        for binding in &bound.bindings {
            let matches = binding.matcher.matches(attempt, new, old).await;
            let params = match (matches, &source, &binding.param_ref) {
                (Ok(None), ..) => continue,
                (Ok(_), Some(source), Some(reference)) => reference.collect(attempt, source).await,
                (Ok(_), ..) => Ok(vec![None]),
                (Err(fault), ..) => Err(fault),
            };
            let invocation = |params| Invocation {
                policy,
                binding,
                matched: (matched.group.to_string(), matched.version.to_string()),
                params,
            };
            match params {
                Ok(params) => self.invocations.extend(params.into_iter().map(invocation)),
                Err(fault) => self.note(fault, policy, Some(binding))?,
            }
        }
        Ok(())
    }

    fn note(
        &mut self,
        fault: Fault,
        policy: &'c Policy,
        binding: Option<&'c Binding>,
    ) -> Outcome<()> {
        let what = binding.map_or("policy", |_| "binding");
        match fault {
            Fault::Request(status) => return Err(status),
            Fault::Configuration(_) if policy.ignores_failure => {}
            Fault::Configuration(error) => self.denials.push(Denial {
                policy,
                binding,
                message: format!("failed to configure {what}: {error}"),
                reason: None,
            }),
        }
        Ok(())
    }
}
