//! Evaluation, with cost counted as cel-go counts it.
//!
//! The functions that recurse are small, because a debug build gives every temporary its own place
//! on the stack.

mod attribute;
mod comprehension;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cost::{CALL_LIMIT, Cost, NEW_LIST, NEW_MAP, NEW_STRUCT};
use crate::error::{Error, Result};
use crate::library::Function;
use crate::plan::{Aggregate, Element, Plan, Planned};
use crate::scope::Scope;
use crate::value::{Entries, Key, List, Value};

/// The levels of recursion, which variables and bindings add to those of one expression.
const MAX_DEPTH: usize = 300;

#[derive(Clone)]
enum Slot<'p, 'a> {
    Ready(Result<Value<'a>>),
    Lazy(&'p Plan),
}

struct Evaluator<'p, 's, 'a> {
    scope: &'s mut Scope<'a>,
    slots: Vec<Slot<'p, 'a>>,
    cost: u64,
    depth: usize,
}

/// The result and the cost, without that of variables.
pub(crate) fn run<'a>(
    planned: &Planned,
    scope: &mut Scope<'a>,
    depth: usize,
) -> (Result<Value<'a>>, u64) {
    let mut evaluator = Evaluator {
        scope,
        slots: vec![Slot::Ready(Ok(Value::Null)); planned.slots],
        cost: 0,
        depth,
    };
    let started = evaluator.scope.meter.spend(planned.slots);
    let result = started.and_then(|()| evaluator.evaluate(&planned.root));
    (result, evaluator.cost)
}

/// The value of a plan without variables.
pub(crate) fn constant(plan: &Plan) -> Result<Value<'static>> {
    let mut scope = Scope::new();
    scope.start();
    let mut evaluator = Evaluator {
        scope: &mut scope,
        slots: Vec::new(),
        cost: 0,
        depth: 0,
    };
    evaluator.evaluate(plan)
}

/// Separates the errors that end the evaluation from those that are values.
fn caught<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if error.is_fatal() => Err(error),
        other => Ok(other),
    }
}

fn boolean(result: Result<Value<'_>>) -> Result<bool> {
    result?.as_bool().ok_or_else(Error::no_overload)
}

impl<'p, 'a> Evaluator<'p, '_, 'a> {
    fn charge(&mut self, cost: u64) -> Result<()> {
        self.cost = self.cost.saturating_add(cost);
        match self.cost > CALL_LIMIT {
            true => Err(Error::CostLimit),
            false => Ok(()),
        }
    }

    /// Charges for a step whether or not it failed.
    fn charged<T>(&mut self, cost: u64, result: Result<T>) -> Result<T> {
        let result = caught(result)?;
        self.charge(cost).and(result)
    }

    fn evaluate(&mut self, plan: &'p Plan) -> Result<Value<'a>> {
        let result = self.resolve(plan);
        match plan {
            Plan::Attribute(attribute) if attribute.is_charged() => self.charged(1, result),
            _ => result,
        }
    }

    /// Like [`Self::evaluate`], without the charge for an attribute as a whole. An attribute that
    /// is an index or a branch of a conditional is not charged for.
    fn resolve(&mut self, plan: &'p Plan) -> Result<Value<'a>> {
        self.descend()?;
        let result = match plan {
            Plan::Constant(value) => Ok(value.clone()),
            Plan::Attribute(attribute) => self.attribute(attribute),
            Plan::Call(function, cost, args) => self.call(*function, *cost, args),
            Plan::Logic(decisive, terms) => self.logic(*decisive, terms),
            Plan::Fallback(unwraps, operands) => self.fallback(*unwraps, operands),
            Plan::Member(item, set) => self.member(item, set),
            Plan::Aggregate(aggregate, elements) => self.aggregate(aggregate, elements),
            Plan::Loop(each) => self.each(each),
            Plan::Bind(slot, parts) => self.bind(*slot, parts),
        };
        self.depth -= 1;
        result
    }

    fn descend(&mut self) -> Result<()> {
        if self.depth >= MAX_DEPTH {
            return Err(Error::new("max recursion depth exceeded"));
        }
        self.scope.meter.spend(1)?;
        self.depth += 1;
        Ok(())
    }

    fn call(&mut self, function: Function, cost: Cost, args: &'p [Plan]) -> Result<Value<'a>> {
        let (mut values, mut failure) = (Vec::with_capacity(args.len()), None);
        for arg in args {
            match self.evaluate(arg) {
                Ok(value) => values.push(value),
                // Of two arguments both are evaluated, of more only those up to the first error.
                Err(error)
                    if error.is_fatal() || args.len() > values.len() + 1 && args.len() > 2 =>
                {
                    return Err(error);
                }
                Err(error) => {
                    failure.get_or_insert(error);
                    values.push(Value::Null);
                }
            }
        }
        self.invoke(function, cost, &values, failure)
    }

    fn invoke(
        &mut self,
        function: Function,
        cost: Cost,
        args: &[Value<'a>],
        failure: Option<Error>,
    ) -> Result<Value<'a>> {
        let meter = &mut self.scope.meter;
        meter.scan(args.iter().map(Value::byte_len).sum())?;
        let mut result = failure.map_or_else(|| function.call(args, meter), Err);
        if let Err(Error::Pending(check)) = &result
            && let Some(decision) = self.scope.decision(check)
        {
            result = Ok(decision);
        }
        let result = caught(result)?;
        let meter = &mut self.scope.meter;
        let value = result.as_ref().unwrap_or(&Value::Null);
        meter.allocate(value.owned_len())?;
        let cost = cost.counted(args, value, meter)?;
        self.charge(cost).and(result)
    }

    fn logic(&mut self, decisive: bool, terms: &'p [Plan]) -> Result<Value<'a>> {
        let mut undecided = Ok(Value::Bool(!decisive));
        for term in terms {
            match boolean(self.evaluate(term)) {
                Ok(value) if value == decisive => return Ok(Value::Bool(decisive)),
                Err(error) if error.is_fatal() => return Err(error),
                Err(error) if undecided.is_ok() => undecided = Err(error),
                _ => {}
            }
        }
        undecided
    }

    fn fallback(&mut self, unwraps: bool, operands: &'p [Plan]) -> Result<Value<'a>> {
        match self.evaluate(&operands[0]) {
            Ok(Value::Optional(None)) => self.evaluate(&operands[1]),
            Ok(Value::Optional(Some(value))) if unwraps => Ok(Arc::unwrap_or_clone(value)),
            other => other,
        }
    }

    fn member(&mut self, item: &'p Plan, set: &BTreeSet<Key<'a>>) -> Result<Value<'a>> {
        let item = self.evaluate(item)?;
        self.scope.meter.scan(item.byte_len())?;
        Ok(Key::of(&item).is_some_and(|key| set.contains(&key)).into())
    }

    fn bind(&mut self, slot: usize, parts: &'p [Plan]) -> Result<Value<'a>> {
        self.slots[slot] = Slot::Lazy(&parts[0]);
        self.evaluate(&parts[1])
    }

    fn aggregate(&mut self, aggregate: &Aggregate, elements: &'p [Element]) -> Result<Value<'a>> {
        let mut values = Vec::new();
        let mut plans = elements
            .iter()
            .flat_map(|element| element.key.iter().chain([&element.value]));
        let outcome = loop {
            let Some(plan) = plans.next() else {
                break Ok(values);
            };
            match self.evaluate(plan) {
                Ok(value) => values.push(value),
                Err(error) => break Err(error),
            }
        };
        self.construct(aggregate, elements, outcome)
    }

    /// `values` has the keys and values of the elements in turn.
    fn construct(
        &mut self,
        aggregate: &Aggregate,
        elements: &[Element],
        values: Result<Vec<Value<'a>>>,
    ) -> Result<Value<'a>> {
        let meter = &mut self.scope.meter;
        let build = |values: Vec<Value<'a>>| {
            meter.allocate_values(2 + values.len())?;
            let mut values = values.into_iter();
            let (mut items, mut entries) = (Vec::new(), Entries::default());
            for element in elements {
                let key = element.key.as_ref().and_then(|_| values.next());
                let value = match values.next().unwrap_or(Value::Null) {
                    value if !element.optional => value,
                    Value::Optional(Some(value)) => Arc::unwrap_or_clone(value),
                    Value::Optional(None) => continue,
                    value => return Err(not_optional(key.as_ref(), &value)),
                };
                match key {
                    Some(key) => drop(entries.insert(key, value, meter)?),
                    None => items.push(value),
                }
            }
            match aggregate {
                Aggregate::List => List::build(items),
                Aggregate::Map => Ok(entries.into()),
                Aggregate::Struct(name) => structure(name, entries),
            }
        };
        let result = values.and_then(build);
        match aggregate {
            Aggregate::List => self.charged(NEW_LIST, result),
            Aggregate::Map => self.charged(NEW_MAP, result),
            Aggregate::Struct(_) => self.charged(NEW_STRUCT, result),
        }
    }
}

fn not_optional(key: Option<&Value<'_>>, value: &Value<'_>) -> Error {
    let what = key.map_or_else(
        || "list element".to_string(),
        |key| format!("entry '{key}'"),
    );
    Error::Failed(format!(
        "cannot initialize optional {what} from non-optional value {value}"
    ))
}

fn structure<'a>(name: &Arc<str>, fields: Entries<'a>) -> Result<Value<'a>> {
    let fields = fields.into_map();
    let is_wrong = |(key, value): &(Value<'_>, Value<'_>)| {
        key.as_str() != Some("value") && value.as_str().is_none()
    };
    if &**name == "JSONPatch"
        && let Some((key, value)) = fields.iter().find(is_wrong)
    {
        let found = value.head();
        return Err(Error::Failed(format!(
            "unexpected type {found} for JSONPatchType '{key}' field"
        )));
    }
    Ok(Value::Struct(Arc::new((name.clone(), fields))))
}
