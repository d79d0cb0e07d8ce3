//! Validation of the CEL rules in a structural schema: they compile, their estimated cost is within
//! the limits, and `oldSelf` is used only where values can be paired with old ones.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use api::minor::Minor;
use api::structural::{Additional, ListType, Schema, ValueType};
use expression::Mode;

use crate::kinds::custom::rules::{self, Compiled, CompiledRule, address};
use crate::validation::{At, Errors, internal};

/// The limit on one expression, times the number of values that it runs for.
const EXPRESSION_COST_MAX: u64 = 10_000_000;
/// The limit on all expressions of a schema.
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// So many of the costliest expressions are named when a schema is over its limit.
const CONTRIBUTORS_MAX: usize = 4;

/// Expressions in `stored` may use libraries that new ones may not use yet.
pub(super) fn validate(
    errors: &mut Errors,
    at: At<'_>,
    schema: &Schema,
    stored: &HashSet<&str>,
    minor: Minor,
) {
    let mut pass = Pass {
        errors,
        stored,
        minor,
        root: address(schema),
        compiled: HashMap::new(),
        costs: Vec::new(),
    };
    let place = Place {
        cardinality: Some(1),
        uncorrelatable: None,
    };
    pass.schema(at, schema, place);
    let mut costs = pass.costs;
    let total = costs
        .iter()
        .fold(0_u64, |sum, one| sum.saturating_add(one.1));
    if total <= SCHEMA_COST_MAX {
        return;
    }
    costs.retain(|one| one.1 >= SCHEMA_COST_MAX / 100);
    costs.sort_by_key(|one| Reverse(one.1));
    for (expression, _) in costs.into_iter().take(CONTRIBUTORS_MAX) {
        let detail = "contributed to estimated rule cost total exceeding cost limit for entire \
                      OpenAPIv3 schema";
        errors.forbidden(expression, detail);
    }
    let name = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
    errors.forbidden(at, over_budget(name, total, SCHEMA_COST_MAX));
}

#[derive(Clone, Copy)]
struct Place<'d> {
    /// How many values one object can have here; none if a list or map above has no limit.
    cardinality: Option<u64>,
    /// The outermost list above whose items have no identity.
    uncorrelatable: Option<At<'d>>,
}

struct Pass<'p, 'd> {
    errors: &'p mut Errors,
    stored: &'p HashSet<&'p str>,
    minor: Minor,
    root: usize,
    /// Equal subschemas are compiled once.
    compiled: HashMap<usize, Option<Rc<Compiled>>>,
    costs: Vec<(At<'d>, u64)>,
}

impl<'d> Pass<'_, 'd> {
    fn schema(&mut self, at: At<'d>, schema: &Schema, place: Place<'d>) {
        if !schema.has_rules || self.errors.is_full() {
            return;
        }
        let counts = place.cardinality.zip(max_children(schema));
        let mut below = Place {
            cardinality: counts.map(|(above, each)| above.saturating_mul(each)),
            ..place
        };
        if let Some(values) = schema.additional.schema() {
            self.schema(at.get("additionalProperties"), values, below);
        }
        for property in at.get("properties").items() {
            if let Some(schema) = schema.property(property.key()) {
                self.schema(property, schema, below);
            }
        }
        if let Some(items) = &schema.items {
            if !matches!(schema.list_type, ListType::Map(_)) {
                below.uncorrelatable.get_or_insert(at);
            }
            self.schema(at.get("items"), items, below);
        }
        if !schema.rules.is_empty() {
            self.own_rules(at.get("x-kubernetes-validations"), schema, place);
        }
    }

    fn own_rules(&mut self, list: At<'d>, schema: &Schema, place: Place<'d>) {
        let is_resource = schema.embedded || address(schema) == self.root;
        let mode_of = |text: &str| match self.stored.contains(text) {
            true => Mode::Stored,
            false => Mode::New,
        };
        let compile = || rules::compile(schema, is_resource, self.minor, mode_of).map(Rc::new);
        let Some(compiled) = self
            .compiled
            .entry(address(schema))
            .or_insert_with(compile)
            .clone()
        else {
            let detail = "internal error: failed to construct type information for \
                          x-kubernetes-validations rules: unable to convert structural schema to \
                          CEL declarations";
            return self.errors.internal(list, detail);
        };
        let cardinality = place.cardinality.unwrap_or(compiled.max_cardinality);
        for (at, rule) in list.items().zip(&compiled.rules) {
            self.rule(at, rule, cardinality, place.uncorrelatable);
        }
    }

    fn rule(&mut self, at: At<'d>, rule: &CompiledRule, count: u64, within: Option<At<'d>>) {
        let message = rule
            .message
            .as_ref()
            .map(|one| ("messageExpression", one, 1));
        for (field, program, count) in [("rule", &rule.program, count)].into_iter().chain(message) {
            let cost = match program {
                Ok(program) => program.max_cost().saturating_mul(count),
                Err(detail) => {
                    let shown = internal::of_type("apiextensions/v1.ValidationRule", at);
                    self.errors.invalid_value(at.get(field), shown, detail);
                    continue;
                }
            };
            self.costs.push((at.get(field), cost));
            if cost > EXPRESSION_COST_MAX {
                let detail = over_budget(
                    &format!("estimated {field} cost"),
                    cost,
                    EXPRESSION_COST_MAX,
                );
                self.errors.forbidden(at.get(field), detail);
            }
        }
        if !rule.uses_old_self && at.has("optionalOldSelf") {
            let detail = "may not be set if oldSelf is not used in rule";
            self.errors.invalid(at.get("optionalOldSelf"), detail);
        }
        if let Some(list) = within.filter(|_| rule.uses_old_self) {
            let list = self.errors.path(list);
            let detail = format!(
                "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
            );
            self.errors.invalid(at.get("rule"), detail);
        }
    }
}

/// How many values one value of a schema has for each of its subschemas; none without a limit.
fn max_children(schema: &Schema) -> Option<u64> {
    let limit = match (schema.value_type, &schema.additional) {
        (Some(ValueType::Array), _) => schema.constraints().max_items?,
        (Some(ValueType::Object), Additional::Bool(_) | Additional::Schema(_)) => {
            schema.constraints().max_properties?
        }
        _ => 1,
    };
    Some(u64::try_from(limit).unwrap_or(0))
}

fn over_budget(name: &str, cost: u64, limit: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "a ratio for people")]
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100".to_string(),
        factor if factor < 1.5 => format!("{factor:.6}"),
        factor => format!("{factor:.1}"),
    };
    format!(
        "{name} exceeds budget by factor of {factor}x (try simplifying the rule, or adding \
         maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}
