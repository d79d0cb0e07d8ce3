//! Comprehensions.
//!
//! The charges are those of cel-go's expansions, where each read of the accumulator and each
//! operator costs 1. An error does not end a loop: `all` and `exists` may still find their answer.

use super::{Evaluator, Slot, boolean, caught};
use crate::cost::NEW_LIST;
use crate::error::{Error, Result};
use crate::plan::{Loop, Plan};
use crate::syntax::Form;
use crate::value::{Entries, List, Value};

type Range<'a> = Box<dyn Iterator<Item = (Value<'a>, Value<'a>)> + 'a>;

/// The state of a loop; each form uses a part of it.
#[derive(Default)]
struct Accumulator<'a> {
    failure: Option<Error>,
    /// `all` or `exists` has its answer.
    is_decided: bool,
    count: usize,
    items: Vec<Value<'a>>,
    entries: Entries<'a>,
}

/// The values of the first and the second variable.
fn pairs(range: Result<Value<'_>>, has_second: bool) -> Result<Range<'_>> {
    Ok(match range? {
        Value::Map(map) => map.iter(),
        Value::List(list) if has_second => Box::new((0..).map(Value::Int).zip(list.iter())),
        Value::List(list) => Box::new(list.iter().map(|item| (item, Value::Null))),
        other => {
            return Err(Error::Failed(format!(
                "got '{}', expected iterable type",
                other.head()
            )));
        }
    })
}

impl<'p, 'a> Evaluator<'p, '_, 'a> {
    pub(super) fn each(&mut self, each: &'p Loop) -> Result<Value<'a>> {
        let mut range = pairs(self.evaluate(&each.range), each.has_second)?;
        let mut accumulator = Box::<Accumulator<'a>>::default();
        while self.advance(each, &mut range, &accumulator)? {
            if let Some(filter) = &each.filter
                && !self.passes(filter, &mut accumulator)?
            {
                continue;
            }
            let value = self.evaluate(&each.body);
            self.accumulate(each, value, &mut accumulator)?;
        }
        self.finish(each.form, &mut accumulator)
    }

    /// Sets the variables to the next item, and tells whether the loop goes on.
    fn advance(
        &mut self,
        each: &Loop,
        range: &mut Range<'a>,
        accumulator: &Accumulator<'a>,
    ) -> Result<bool> {
        let Some((first, second)) = range.next() else {
            return Ok(false);
        };
        self.scope
            .meter
            .allocate(first.owned_len() + second.owned_len())?;
        self.slots[each.slot] = Slot::Ready(first.valid());
        if each.has_second {
            self.slots[each.slot + 1] = Slot::Ready(second.valid());
        }
        self.charge(match each.form {
            Form::All => 2,
            Form::Exists => 3,
            _ => 0,
        })?;
        Ok(!accumulator.is_decided)
    }

    fn passes(&mut self, filter: &'p Plan, accumulator: &mut Accumulator<'a>) -> Result<bool> {
        let verdict = caught(boolean(self.evaluate(filter)))?;
        Ok(verdict.unwrap_or_else(|error| {
            accumulator.failure = Some(error);
            false
        }))
    }

    fn accumulate(
        &mut self,
        each: &Loop,
        value: Result<Value<'a>>,
        accumulator: &mut Accumulator<'a>,
    ) -> Result<()> {
        let value = caught(value)?;
        let (cost, outcome) = match each.form {
            Form::All | Form::Exists => {
                let decisive = each.form == Form::Exists;
                (
                    1,
                    boolean(value).map(|value| accumulator.is_decided = value == decisive),
                )
            }
            Form::ExistsOne => match boolean(value) {
                Ok(value) => {
                    accumulator.count += usize::from(value);
                    (2 * u64::from(value), Ok(()))
                }
                Err(error) => {
                    accumulator.failure = Some(error);
                    (0, Ok(()))
                }
            },
            Form::List => {
                self.scope.meter.allocate_values(1)?;
                let list = if each.body.is_constant() { 0 } else { NEW_LIST };
                (2 + list, value.map(|value| accumulator.items.push(value)))
            }
            Form::Map => {
                let entry = self.local(each.slot).and_then(|key| Ok((key, value?)));
                (
                    3,
                    entry.and_then(|entry| self.insert([entry], &mut accumulator.entries)),
                )
            }
            Form::Entries => match value {
                Ok(Value::Map(map)) => (2, self.insert(map.iter(), &mut accumulator.entries)),
                other => (2, other.and(Err(Error::no_overload()))),
            },
        };
        if let Err(error) = caught(outcome)? {
            accumulator.failure.get_or_insert(error);
        }
        self.charge(cost)
    }

    fn insert(
        &mut self,
        new: impl IntoIterator<Item = (Value<'a>, Value<'a>)>,
        entries: &mut Entries<'a>,
    ) -> Result<()> {
        for (key, value) in new {
            if !entries.insert(key.clone(), value.valid()?, &mut self.scope.meter)? {
                return Err(Error::Failed(format!(
                    "insert failed: key {key} already exists"
                )));
            }
        }
        Ok(())
    }

    fn finish(&mut self, form: Form, accumulator: &mut Accumulator<'a>) -> Result<Value<'a>> {
        let done = std::mem::take(accumulator);
        self.charge(if form == Form::ExistsOne { 2 } else { 1 })?;
        match (done.failure, form) {
            _ if done.is_decided => Ok(Value::Bool(form == Form::Exists)),
            (Some(error), _) => Err(error),
            (None, Form::All | Form::Exists) => Ok(Value::Bool(form == Form::All)),
            (None, Form::ExistsOne) => Ok(Value::Bool(done.count == 1)),
            (None, Form::List) => List::build(done.items),
            (None, Form::Map | Form::Entries) => Ok(done.entries.into()),
        }
    }
}
