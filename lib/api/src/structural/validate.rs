//! Validation of values against a schema, with ratcheting.
//!
//! Error types, texts and the choice among the failed alternatives of `anyOf` and `oneOf` are those
//! of kube-openapi, as the API server turns them into field errors.

use std::collections::HashSet;
use std::fmt::{Display, Write as _};
use std::sync::Arc;

use super::formats::Format;
use super::numbers::{self, Violation};
use super::{Additional, Constraints, FieldPath, Schema, ValueType, shown};
use crate::bounded::{Bounded, Told};
use crate::doc::{Kind, Node};
use crate::field::{FieldError, FieldErrorKind};
use crate::values::go;

/// The work that one validation may take, in visits of a value. The largest object has about a
/// million values; only thousands of alternatives or patterns for each of them reach this.
const MAX_STEPS: usize = 30_000_000;

/// So many bytes are scanned or copied in one step.
const BYTES_PER_STEP: usize = 16;

/// In the worst case, matching visits every state of a pattern for every byte. So many visits are
/// one step.
const MATCHES_PER_STEP: u64 = 128;

impl Schema {
    /// Validates a normalised value, whose fields are reported below `prefix`. With an `old` value,
    /// errors in values that did not change are ignored.
    pub fn validate(&self, prefix: &str, new: Node<'_>, old: Option<Node<'_>>) -> Vec<FieldError> {
        self.validate_within(MAX_STEPS, prefix, new, old)
    }

    pub(super) fn validate_within(
        &self,
        steps: usize,
        prefix: &str,
        new: Node<'_>,
        old: Option<Node<'_>>,
    ) -> Vec<FieldError> {
        let run = |old| {
            let mut pass = Pass {
                prefix: FieldPath::new(prefix),
                path: String::new(),
                steps_left: steps,
                outcome: Outcome::default(),
            };
            pass.value(self, new, old);
            pass.finish()
        };
        // Most values are valid, and then nothing needs to be paired or compared.
        match run(None) {
            errors if errors.is_empty() || old.is_none() => errors,
            _ => run(old),
        }
    }
}

#[derive(Default)]
struct Outcome {
    errors: Bounded<FieldError>,
    /// The number of checks made: of failed alternatives, the one with the most is reported.
    checks: usize,
}

struct Pass {
    prefix: FieldPath,
    /// The current value as messages name it.
    path: String,
    steps_left: usize,
    outcome: Outcome,
}

impl Pass {
    fn finish(self) -> Vec<FieldError> {
        if self.steps_left == 0 {
            let detail = "validating this value against its schema takes too much work";
            return vec![FieldError::forbidden(self.prefix.to_string(), detail)];
        }
        let (mut errors, mut seen) = (self.outcome.errors.into_vec(), HashSet::new());
        errors.retain(|error| seen.insert(error.to_string()));
        errors
    }

    /// Takes steps from the budget, and returns whether any are left.
    fn spend(&mut self, steps: usize) -> bool {
        self.steps_left = self.steps_left.saturating_sub(steps);
        self.steps_left > 0
    }

    fn value(&mut self, schema: &Schema, node: Node<'_>, old: Option<Node<'_>>) {
        if !self.spend(1) || self.outcome.errors.is_full() {
            return;
        }
        if old.is_some_and(|old| schema.is_unchanged(node, old)) {
            return;
        }
        let constraints = schema.constraints();
        self.value_type(schema, node);
        if !node.is_null() {
            self.outcome.checks += 5;
            self.alternatives(constraints, node);
        }
        match node.kind() {
            Kind::String => self.string(schema, node),
            Kind::Int | Kind::Number => self.number(schema, node),
            Kind::List => self.list(schema, node, old),
            _ => {}
        }
        self.enumeration(constraints, node);
        if node.kind() == Kind::Object {
            self.object(schema, node, old);
        }
    }

    fn value_type(&mut self, schema: &Schema, node: Node<'_>) {
        let allows = |one: ValueType| match schema.int_or_string {
            true => matches!(one, ValueType::Integer | ValueType::String),
            false => schema.value_type == Some(one),
        };
        let expected = match schema.int_or_string {
            true => "integer,string",
            false => schema.value_type.map_or("", ValueType::name),
        };
        let has_format = schema.known_format.is_some();
        let (found, go_type) = match node.kind() {
            Kind::Null if expected.is_empty() || schema.nullable => {
                return self.outcome.checks += 1;
            }
            Kind::Null => return self.wrong_type(expected, "null"),
            _ if expected.is_empty() && !has_format => return,
            Kind::False | Kind::True => (ValueType::Boolean, ""),
            Kind::Int => (ValueType::Integer, "int64"),
            Kind::Number => (ValueType::Number, "float64"),
            Kind::String => (ValueType::String, ""),
            Kind::List => (ValueType::Array, ""),
            Kind::Object => (ValueType::Object, ""),
        };
        let is_numeric = allows(ValueType::Integer) || allows(ValueType::Number);
        let fits = match found {
            _ if allows(found) => true,
            ValueType::Integer => is_numeric,
            ValueType::Number => is_numeric && node.as_f64().is_some_and(numbers::is_integer),
            // Upstream accepts a list in place of a string that has a format.
            ValueType::String | ValueType::Array => has_format && !is_numeric,
            ValueType::Boolean | ValueType::Object => false,
        };
        self.outcome.checks += 1 + usize::from(fits);
        match found {
            _ if fits => {}
            ValueType::String | ValueType::Array => self.wrong_type(expected, found.name()),
            _ if has_format => self.wrong_type(&schema.format, go_type),
            _ => self.wrong_type(expected, found.name()),
        }
    }

    fn alternatives(&mut self, constraints: &Constraints, node: Node<'_>) {
        if !constraints.any_of.is_empty() {
            let (valid, outcome) = self.choose(&constraints.any_of, node, 1);
            if valid == 0 {
                self.composite("must validate at least one schema (anyOf)");
            }
            self.merge(outcome);
        }
        if !constraints.one_of.is_empty() {
            let text = "must validate one and only one schema (oneOf). Found";
            let (valid, outcome) = self.choose(&constraints.one_of, node, usize::MAX);
            match valid {
                0 => self.composite(format_args!("{text} none valid")),
                1 => {}
                _ => self.composite(format_args!("{text} {valid} valid alternatives")),
            }
            self.merge(outcome);
        }
        let mut valid = 0;
        for schema in constraints.all_of.iter() {
            let Some(outcome) = self.separately(schema, node) else {
                return;
            };
            valid += usize::from(outcome.errors.is_empty());
            self.merge(outcome);
        }
        if valid < constraints.all_of.len() {
            let none = if valid == 0 { ". None validated" } else { "" };
            self.composite(format_args!("must validate all the schemas (allOf){none}"));
        }
        let negated = constraints.not.as_ref();
        let negated = negated.and_then(|schema| self.separately(schema, node));
        if negated.is_some_and(|outcome| outcome.errors.is_empty()) {
            self.composite("must not validate the schema (not)");
        }
    }

    /// Counts valid alternatives up to `enough`. The outcome is that of the first valid one, or of
    /// the closest.
    fn choose(&mut self, all: &[Arc<Schema>], node: Node<'_>, enough: usize) -> (usize, Outcome) {
        let (mut valid, mut best) = (0, None::<Outcome>);
        for schema in all {
            let Some(outcome) = self.separately(schema, node) else {
                break;
            };
            let is_valid = outcome.errors.is_empty();
            let is_closer = best
                .as_ref()
                .is_none_or(|best| outcome.checks > best.checks);
            if valid == 0 && (is_valid || is_closer) {
                best = Some(outcome);
            }
            valid += usize::from(is_valid);
            if valid == enough {
                break;
            }
        }
        (valid, best.unwrap_or_default())
    }

    /// Validates against an alternative, which is never ratcheted. None without budget.
    fn separately(&mut self, schema: &Schema, node: Node<'_>) -> Option<Outcome> {
        let outer = std::mem::take(&mut self.outcome);
        self.value(schema, node, None);
        let outcome = std::mem::replace(&mut self.outcome, outer);
        (self.steps_left > 0).then_some(outcome)
    }

    fn merge(&mut self, outcome: Outcome) {
        self.outcome.checks += outcome.checks;
        self.outcome.errors.extend(outcome.errors.into_vec());
    }

    fn string(&mut self, schema: &Schema, node: Node<'_>) {
        let (text, constraints) = (node.as_str().unwrap_or_default(), schema.constraints());
        self.outcome.checks += 1;
        self.spend(text.len() / BYTES_PER_STEP);
        let length = || count(text.chars().count());
        if let Some(most) = constraints.max_length.filter(|most| length() > *most) {
            self.push(FieldError::too_long(self.field(), size(most)));
        } else if let Some(least) = constraints.min_length.filter(|least| length() < *least) {
            let detail = format_args!("should be at least {least} chars long");
            self.invalid(shown(node), detail);
        } else if let Some(pattern) = &constraints.pattern {
            let failed = match pattern {
                Ok(pattern) => {
                    let visits = pattern.size().saturating_mul(text.len() as u64);
                    let steps = visits / MATCHES_PER_STEP + pattern.pending_weight();
                    let steps = usize::try_from(steps).unwrap_or(usize::MAX);
                    (self.spend(steps) && !pattern.is_match(text)).then(|| pattern.as_str())
                }
                Err(text) => Some(text.as_str()),
            };
            if let Some(pattern) = failed {
                self.invalid(shown(node), format_args!("should match '{pattern}'"));
            }
        }
        if let Some(Format::Text(format)) = schema.known_format {
            self.outcome.checks += 1;
            if self.spend(text.len() / 2) && !format.accepts(text) {
                self.wrong_type(&schema.format, text);
            }
        }
    }

    fn number(&mut self, schema: &Schema, node: Node<'_>) {
        self.outcome.checks += 2;
        for violation in numbers::violations(schema, node) {
            match violation {
                Violation::Value(detail) => self.invalid(shown(node), detail),
                Violation::Range(text) => self.unplaced(format!("{text} {}", self.path)),
                Violation::Factor(factor) => {
                    let path = &self.path;
                    let detail =
                        format!("factor MultipleOf declared for {path} must be positive: {factor}");
                    self.push_with(FieldErrorKind::Invalid, factor, detail);
                }
            }
        }
    }

    fn enumeration(&mut self, constraints: &Constraints, node: Node<'_>) {
        let Some(values) = &constraints.enumeration else {
            return;
        };
        let is_left = self.spend(values.size_hint() / (4 * BYTES_PER_STEP));
        let values = values.root().children();
        // Upstream finds `null` in no enumeration.
        if !is_left || !node.is_null() && values.clone().any(|value| value == node) {
            return;
        }
        let quoted = values.map(|value| match value.as_str() {
            Some(text) => go::quote(text),
            None => go::quote(&value.to_string()),
        });
        let detail = format!("supported values: {}", Vec::from_iter(quoted).join(", "));
        self.push_with(FieldErrorKind::NotSupported, shown(node), detail);
    }

    fn list(&mut self, schema: &Schema, node: Node<'_>, old: Option<Node<'_>>) {
        self.outcome.checks += 2;
        let length = node.len();
        self.spend(length);
        if let Some(items) = &schema.items {
            let (correlation, mark) = (schema.correlate(node, old), self.path.len());
            for (index, item) in node.children().enumerate() {
                // Writing to a string does not fail.
                let _ = write!(self.path, "[{index}]");
                self.value(items, item, correlation.old_of(item));
                self.path.truncate(mark);
            }
        }
        let constraints = schema.constraints();
        self.cardinality(
            length,
            [constraints.min_items, constraints.max_items],
            "items",
        );
    }

    fn object(&mut self, schema: &Schema, node: Node<'_>, old: Option<Node<'_>>) {
        self.outcome.checks += 1;
        let (length, constraints) = (node.len(), schema.constraints());
        let limits = [constraints.min_properties, constraints.max_properties];
        self.cardinality(length, limits, "properties");
        let (correlation, mark) = (schema.correlate(node, old), self.path.len());
        for child in node.children() {
            let key = child.key();
            if !self.spend(1 + key.len() / BYTES_PER_STEP) {
                return;
            }
            let property = schema.property(key);
            if let Some(below) = property.or(schema.additional.schema()) {
                let is_type_meta = mark == 0 && matches!(key, "kind" | "apiVersion");
                let dot = if mark == 0 && property.is_some() {
                    ""
                } else {
                    "."
                };
                self.path.extend([dot, key]);
                self.value(
                    below,
                    child,
                    correlation.old_of(child).filter(|_| !is_type_meta),
                );
                self.path.truncate(mark);
            } else if matches!(schema.additional, Additional::Bool(false)) {
                let detail = format!("{}.{key} in body is a forbidden property", self.path);
                self.push_with(FieldErrorKind::Invalid, go::quote(key), detail);
            }
        }
        for name in constraints.required.iter() {
            if !self.spend(1 + (length + name.len()) / BYTES_PER_STEP) {
                return;
            }
            if node.get(name).is_none() {
                self.path.extend([".", &**name]);
                self.push(FieldError::required(self.field(), ""));
                self.path.truncate(mark);
            }
        }
    }

    fn cardinality(&mut self, found: usize, [least, most]: [Option<i64>; 2], unit: &str) {
        if let Some(least) = least.filter(|least| count(found) < *least) {
            let detail = format_args!("should have at least {least} {unit}");
            self.invalid(found.to_string(), detail);
        }
        if let Some(most) = most.filter(|most| count(found) > *most) {
            self.push(FieldError::too_many(self.field(), found, size(most)));
        }
    }

    fn field(&self) -> String {
        match self.path.strip_prefix('.').unwrap_or(&self.path) {
            "" => self.prefix.to_string(),
            path => self.prefix.field(path),
        }
    }

    fn wrong_type(&mut self, expected: &str, found: &str) {
        let (path, found) = (&self.path, go::quote(found));
        let detail = format!("{path} in body must be of type {expected}: {found}");
        self.push_with(FieldErrorKind::TypeInvalid, found, detail);
    }

    fn invalid(&mut self, value: String, detail: impl Display) {
        let detail = format!("{} in body {detail}", self.path);
        self.push_with(FieldErrorKind::Invalid, value, detail);
    }

    fn composite(&mut self, detail: impl Display) {
        self.unplaced(format!("{} {detail}", go::quote(&self.path)));
    }

    /// An error that upstream reports for the validated value as a whole.
    fn unplaced(&mut self, detail: String) {
        self.push(FieldError::invalid(self.prefix.to_string(), "", detail));
    }

    fn push_with(&mut self, kind: FieldErrorKind, value: String, detail: String) {
        self.push(FieldError {
            kind,
            field: self.field(),
            value: Some(value),
            detail,
        });
    }

    fn push(&mut self, error: FieldError) {
        self.spend(8 + error.bytes() / BYTES_PER_STEP);
        self.outcome.errors.add(|| error);
    }
}

fn count(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

fn size(limit: i64) -> usize {
    usize::try_from(limit).unwrap_or_default()
}
