//! Variables, fields, indexes and conditionals.

use std::sync::Arc;

use super::{Evaluator, Slot, boolean, caught};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::plan::{Attribute, Base, Plan, Qualifier};
use crate::syntax::Selection;
use crate::value::{Key, Value};

impl Attribute {
    fn is_test(&self) -> bool {
        self.qualifiers
            .last()
            .is_some_and(|last| last.how == Selection::Test)
    }

    /// Whether it costs 1 beyond its qualifiers.
    pub(super) fn is_charged(&self) -> bool {
        !self.is_test() && !matches!(self.base, Base::Conditional(_))
    }
}

impl<'p, 'a> Evaluator<'p, '_, 'a> {
    pub(super) fn attribute(&mut self, attribute: &'p Attribute) -> Result<Value<'a>> {
        let base = match &attribute.base {
            Base::Global(name) => self.scope.global(name),
            Base::Local(slot) => self.local(*slot),
            Base::Computed(plan) => self.evaluate(plan),
            Base::Conditional(parts) => self.conditional(parts),
        };
        match base {
            Ok(base) if !attribute.qualifiers.is_empty() => self.qualify(base, attribute),
            other => other,
        }
    }

    pub(super) fn local(&mut self, slot: usize) -> Result<Value<'a>> {
        match &self.slots[slot] {
            Slot::Ready(result) => self.scope.copy(result),
            &Slot::Lazy(plan) => {
                let result = self.evaluate(plan);
                self.slots[slot] = Slot::Ready(result.clone());
                result
            }
        }
    }

    fn conditional(&mut self, parts: &'p [Plan]) -> Result<Value<'a>> {
        let condition = boolean(self.evaluate(&parts[0]))?;
        self.resolve(&parts[if condition { 1 } else { 2 }])
    }

    fn qualify(&mut self, base: Value<'a>, attribute: &'p Attribute) -> Result<Value<'a>> {
        let mut is_optional = matches!(base, Value::Optional(_));
        let mut current = match base {
            Value::Optional(inner) => inner.map(Arc::unwrap_or_clone),
            value => Some(value),
        };
        for qualifier in &attribute.qualifiers {
            let Some(container) = &current else { break };
            is_optional |= qualifier.how == Selection::Optional;
            current = self.step(container, qualifier, is_optional)?;
        }
        Ok(match current {
            found if attribute.is_test() => Value::Bool(found.is_some()),
            Some(value) if !is_optional => value,
            found => Value::optional(found),
        })
    }

    /// Applies one qualifier. Only optional steps and tests give none.
    fn step(
        &mut self,
        container: &Value<'a>,
        qualifier: &'p Qualifier,
        is_optional: bool,
    ) -> Result<Option<Value<'a>>> {
        let may_lack = is_optional || qualifier.how == Selection::Test;
        let found = match (self.resolve(&qualifier.key), container) {
            (Ok(key), Value::Variables) => self.scope.variable(&key, may_lack, self.depth),
            (Ok(key), _) => find(container, &key, may_lack, &mut self.scope.meter),
            (Err(error), _) => Err(error),
        };
        self.settle(found, is_optional)
    }

    /// An optional step is free unless it finds something.
    fn settle(
        &mut self,
        found: Result<Option<Value<'a>>>,
        is_optional: bool,
    ) -> Result<Option<Value<'a>>> {
        let found = caught(found)?;
        if let Ok(Some(value)) = &found {
            self.scope.meter.allocate(value.owned_len())?;
        }
        let is_free = is_optional && !matches!(found, Ok(Some(_)));
        self.charge(u64::from(!is_free)).and(found)
    }
}

fn find<'a>(
    container: &Value<'a>,
    key: &Value<'a>,
    may_lack: bool,
    meter: &mut Meter,
) -> Result<Option<Value<'a>>> {
    meter.scan(key.byte_len())?;
    let found = match container {
        Value::Map(map) => map.get(key, meter)?,
        Value::Struct(parts) => match parts.1.get(key, meter)? {
            None if !may_lack && &*parts.0 == "JSONPatch" && key.as_str() != Some("value") => {
                Some("".into())
            }
            None if !may_lack => Some(Value::Null),
            found => found,
        },
        Value::List(list) => match usize::try_from(position(key)?)
            .ok()
            .and_then(|at| list.get(at, meter))
        {
            None if !may_lack => return Err(Error::Failed(format!("index out of bounds: {key}"))),
            found => found.map(Value::valid).transpose()?,
        },
        _ => None,
    };
    match found {
        None if !may_lack => Err(Error::Failed(format!("no such key: {key}"))),
        found => Ok(found),
    }
}

fn position(key: &Value<'_>) -> Result<i128> {
    match Key::of(key) {
        Some(Key::Whole(position)) => Ok(position),
        Some(Key::Fraction(_)) => Err(Error::Failed(format!(
            "unsupported index value {key} in list"
        ))),
        _ => Err(Error::Failed(format!(
            "unsupported index type '{}' in list",
            key.head()
        ))),
    }
}
