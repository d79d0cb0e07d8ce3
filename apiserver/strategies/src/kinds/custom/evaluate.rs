//! Evaluation of a schema's rules over an object: cost budget, transition rules and ratcheting.

use std::cell::OnceCell;
use std::ops::ControlFlow;

use api::bounded::Bounded;
use api::doc::Node;
use api::field::{FieldError, FieldErrorKind};
use api::structural::{FieldPath, Rule, Schema, ValueType, shown};
use api::values::go;
use expression::{Error, OBJECT_BUDGET, Program, Scope, Value};

use super::rules::{CompiledRule, Rules};

/// A longer result of a `messageExpression` is not used.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

const OUT_OF_BUDGET: &str =
    "failed due to running out of cost budget, no further validation rules will be run";
const OVER_LIMIT: &str = "no further validation rules will be run due to call cost exceeds limit";

/// The result of evaluating rules.
#[derive(Default)]
pub(in crate::kinds) struct Outcome {
    pub(in crate::kinds) errors: Bounded<FieldError>,
    /// Failures of values that did not change; they are warnings.
    pub(super) ratcheted: Bounded<FieldError>,
}

impl Rules {
    /// Evaluates all rules over a resource.
    pub(super) fn validate(&self, new: Node<'_>, old: Option<Node<'_>>) -> Outcome {
        let mut pass = Pass::new(self, "", OBJECT_BUDGET, true);
        let _ = pass.value(&self.root, new, old, None);
        pass.outcome
    }

    /// Evaluates the rules of a subschema over its default, as an update to itself and as a create.
    /// The costlier of the two is taken from `budget`.
    pub(in crate::kinds) fn validate_default(
        &self,
        (schema, default): (&Schema, Node<'_>),
        path: &str,
        budget: &mut u64,
    ) -> Vec<FieldError> {
        let available = *budget;
        for old in [Some(default), None] {
            let mut pass = Pass::new(self, path, available, false);
            let flow = pass.value(schema, default, old, None);
            *budget = if flow.is_break() {
                0
            } else {
                pass.budget.min(*budget)
            };
            if !pass.outcome.errors.is_empty() {
                return pass.outcome.errors.into_vec();
            }
        }
        Vec::new()
    }
}

/// A value with its old one: the nearest such pair decides whether a failure is ratcheted.
struct Pair<'a> {
    schema: &'a Schema,
    new: Node<'a>,
    old: Node<'a>,
    is_unchanged: OnceCell<bool>,
}

impl Pair<'_> {
    fn is_unchanged(&self) -> bool {
        *self
            .is_unchanged
            .get_or_init(|| self.schema.is_unchanged(self.new, self.old))
    }
}

struct Pass<'a> {
    rules: &'a Rules,
    scope: Scope<'a>,
    path: FieldPath,
    budget: u64,
    /// Constant and skipped rules have no cost, so their number is bounded separately.
    visits_left: u64,
    ratchets: bool,
    outcome: Outcome,
}

/// `Break`: no further rule is run.
type Flow<T = ()> = ControlFlow<(), T>;

impl<'a> Pass<'a> {
    fn new(rules: &'a Rules, path: &str, budget: u64, ratchets: bool) -> Self {
        Self {
            rules,
            scope: Scope::new(),
            path: FieldPath::new(path),
            budget,
            visits_left: OBJECT_BUDGET,
            ratchets,
            outcome: Outcome::default(),
        }
    }

    fn value(
        &mut self,
        schema: &'a Schema,
        new: Node<'a>,
        old: Option<Node<'a>>,
        above: Option<&Pair<'a>>,
    ) -> Flow {
        if !schema.has_rules || new.is_null() {
            return Flow::Continue(());
        }
        let own = old.filter(|_| self.ratchets).map(|old| Pair {
            schema,
            new,
            old,
            is_unchanged: OnceCell::new(),
        });
        let pair = own.as_ref().or(above);
        if !schema.rules.is_empty() {
            self.own_rules(schema, new, old.filter(|old| !old.is_null()), pair)?;
        }
        let (correlation, mark) = (schema.correlate(new, old), self.path.mark());
        for (index, child) in new.children().enumerate() {
            let below = schema.enter(new, (index, child), &mut self.path);
            if let Some(below) = below.filter(|below| below.has_rules) {
                let old = correlation.old_of(child);
                // Conversion changes these two, so they say nothing about the stored object.
                if mark == 0 && matches!(child.key(), "kind" | "apiVersion") {
                    self.own_rules(below, child, old, None)?;
                } else {
                    self.value(below, child, old, pair)?;
                }
            }
            self.path.reset(mark);
        }
        Flow::Continue(())
    }

    fn own_rules(
        &mut self,
        schema: &'a Schema,
        new: Node<'a>,
        old: Option<Node<'a>>,
        pair: Option<&Pair<'a>>,
    ) -> Flow {
        let Some(compiled) = self.rules.of(schema) else {
            let detail = "rule compiler initialization error: failed to convert to declType for \
                          CEL validation rules";
            return self.fail(schema, detail.to_string());
        };
        if self.budget == 0 {
            return self.stop(schema, format!("validation {OUT_OF_BUDGET}"));
        }
        let is_resource = self.rules.is_resource(schema);
        let typed = |node| Value::typed(node, schema, is_resource);
        self.scope.bind("self", typed(new));
        for (rule, compiled) in schema.rules.iter().zip(&compiled.rules) {
            let Some(visits_left) = self.visits_left.checked_sub(1) else {
                return self.stop(schema, format!("validation {OUT_OF_BUDGET}"));
            };
            self.visits_left = visits_left;
            match (&compiled.program, old) {
                (Err(error), _) => {
                    self.fail(schema, format!("rule compile error: {error}"))?;
                    continue;
                }
                _ if rule.optional_old_self => {
                    self.scope.bind("oldSelf", Value::optional(old.map(typed)));
                }
                (_, Some(old)) => self.scope.bind("oldSelf", typed(old)),
                (_, None) if compiled.uses_old_self => continue,
                (_, None) => self.scope.unbind("oldSelf"),
            }
            if let Ok(program) = &compiled.program
                && self.is_violated(schema, rule, program)?
            {
                let pair = pair.filter(|_| !compiled.uses_old_self);
                self.violation((schema, new), (rule, compiled), pair)?;
            }
        }
        Flow::Continue(())
    }

    /// Runs a program and charges its cost; none if the budget does not cover it.
    fn run(&mut self, program: &Program) -> Option<Result<Value<'a>, Error>> {
        let evaluation = program.evaluate(&mut self.scope);
        self.budget = self.budget.checked_sub(evaluation.cost)?;
        Some(evaluation.result)
    }

    /// Whether a rule is false. If it cannot be evaluated, that is reported here.
    fn is_violated(&mut self, schema: &Schema, rule: &Rule, program: &Program) -> Flow<bool> {
        let name = if rule.message.is_empty() {
            &rule.rule
        } else {
            &rule.message
        };
        let name = name.trim();
        match self.run(program) {
            Some(Ok(value)) => return Flow::Continue(value.as_bool() != Some(true)),
            None => self.stop(schema, format!("validation {OUT_OF_BUDGET}"))?,
            Some(Err(error @ Error::CostLimit)) => {
                self.stop(schema, format!("'{error}': {OVER_LIMIT} for rule: {name}"))?;
            }
            Some(Err(error)) if error.to_string().starts_with("no such overload") => {
                let detail = format!(
                    "'{error}': call arguments did not match a supported operator, function or \
                     macro signature for rule: {name}"
                );
                self.fail(schema, detail)?;
            }
            Some(Err(error)) => self.fail(schema, format!("{error} evaluating rule: {name}"))?,
        }
        Flow::Continue(false)
    }

    fn violation(
        &mut self,
        (schema, node): (&Schema, Node<'_>),
        (rule, compiled): (&Rule, &CompiledRule),
        pair: Option<&Pair<'_>>,
    ) -> Flow {
        let is_ratcheted = pair.is_some_and(Pair::is_unchanged);
        if is_ratcheted && self.outcome.ratcheted.is_full() {
            return Flow::Continue(());
        }
        let field = match &compiled.field_path {
            Some(below) => self.path.field(below.as_str()),
            None => self.path.to_string(),
        };
        let detail = self.message(schema, rule, compiled)?;
        let is_composite = matches!(
            schema.value_type,
            Some(ValueType::Object | ValueType::Array)
        );
        let value = (!is_composite).then(|| shown(node));
        let (kind, value, detail) = match &*rule.reason {
            "FieldValueForbidden" => (FieldErrorKind::Forbidden, None, detail),
            "FieldValueRequired" => (FieldErrorKind::Required, None, detail),
            "FieldValueDuplicate" => (FieldErrorKind::Duplicate, value, String::new()),
            _ => (FieldErrorKind::Invalid, value, detail),
        };
        let error = FieldError {
            kind,
            field,
            value,
            detail,
        };
        if !is_ratcheted {
            return self.push(error);
        }
        self.outcome.ratcheted.add(|| error);
        Flow::Continue(())
    }

    /// The text for a violated rule. Running out of budget here is an error even where the
    /// violation is ratcheted, because the remaining rules do not run.
    fn message(&mut self, schema: &Schema, rule: &Rule, compiled: &CompiledRule) -> Flow<String> {
        if let Some(Ok(program)) = &compiled.message {
            match self.run(program) {
                None => self.stop(
                    schema,
                    format!("messageExpression evaluation {OUT_OF_BUDGET}"),
                )?,
                Some(Err(Error::CostLimit)) => {
                    let source = go::quote(&rule.message_expression);
                    self.stop(
                        schema,
                        format!("{OVER_LIMIT} for messageExpression: {source}"),
                    )?;
                }
                Some(result) => {
                    let text = result.as_ref().ok().and_then(Value::as_str);
                    let text = text.unwrap_or_default().trim();
                    if (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains('\n') {
                        return Flow::Continue(text.to_string());
                    }
                }
            }
        }
        Flow::Continue(match rule.message.is_empty() {
            true => format!("failed rule: {}", rule.rule.trim()),
            false => rule.message.trim().to_string(),
        })
    }

    /// Reports a rule that could not be evaluated.
    fn fail(&mut self, schema: &Schema, detail: String) -> Flow {
        let value = schema.value_type.map_or("", ValueType::name);
        self.push(FieldError::invalid(self.path.to_string(), value, detail))
    }

    fn stop(&mut self, schema: &Schema, detail: String) -> Flow {
        self.fail(schema, detail)?;
        Flow::Break(())
    }

    fn push(&mut self, error: FieldError) -> Flow {
        self.outcome.errors.add(|| error);
        match self.outcome.errors.is_full() {
            true => Flow::Break(()),
            false => Flow::Continue(()),
        }
    }
}
