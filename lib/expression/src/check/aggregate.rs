//! The types of lists, maps, structs and comprehensions.

use super::unify::most_general;
use super::{Checker, mismatch};
use crate::syntax::{Entry, Form, Id, Loop};
use crate::types::{Constructor, Type};
use crate::value::Value;

impl Checker<'_> {
    /// The type of an entry's value; an optional entry contributes the content.
    fn entry(&mut self, entry: &Entry) -> Type {
        let of = self.check(entry.value);
        if !entry.optional || of.is_dyn() {
            return of;
        }
        of.optional_inner().cloned().unwrap_or_else(|| {
            let at = self.at(entry.value);
            mismatch(&mut self.issues, at, &Type::optional(of.clone()), &of);
            of
        })
    }

    fn join(&mut self, joined: &mut Option<Type>, next: Type) {
        *joined = Some(match joined.take() {
            None => next,
            Some(known) if self.unifier.assign(&known, &next) => {
                most_general(&known, &next).clone()
            }
            Some(_) => Type::Dyn,
        });
    }

    pub(super) fn list(&mut self, entries: &[Entry]) -> Type {
        let mut item = None;
        for entry in entries {
            let of = self.entry(entry);
            self.join(&mut item, of);
        }
        Type::list(item.unwrap_or_else(|| self.unifier.fresh()))
    }

    pub(super) fn map(&mut self, entries: &[Entry]) -> Type {
        let (mut key, mut value) = (None, None);
        for entry in entries {
            if let Some(id) = entry.key {
                let of = self.check(id);
                self.join(&mut key, of);
            }
            let of = self.entry(entry);
            self.join(&mut value, of);
        }
        let key = key.unwrap_or_else(|| self.unifier.fresh());
        Type::map(key, value.unwrap_or_else(|| self.unifier.fresh()))
    }

    pub(super) fn structure(&mut self, id: Id, name: &str, entries: &[Entry]) -> Type {
        let Some(of @ Type::Object(_)) = self.environment.named_type(name) else {
            return match self.lookup(name) {
                Some(_) => self.report(id, format_args!("'{name}' is not a message type")),
                None => self.undeclared(id, name),
            };
        };
        for entry in entries {
            let value = self.entry(entry);
            self.initialize(&of, entry.key.unwrap_or(id), &value);
        }
        of
    }

    fn initialize(&mut self, of: &Type, key: Id, value: &Type) {
        let name = self.checked.tree.literal(key).and_then(Value::as_str);
        let name = name.unwrap_or_default().to_string();
        let field = match of {
            Type::Object(object) => object.field(&name),
            _ => None,
        };
        let message = match field {
            None => format!("undefined field '{name}'"),
            Some(field) if self.unifier.assign(&field, value) => return,
            Some(field) => format!(
                "expected type of field '{name}' is '{field:#}' but provided type is '{value:#}'"
            ),
        };
        self.issues.add(self.at(key), message);
    }

    pub(super) fn each(&mut self, id: Id, each: &Loop) -> Type {
        self.check(each.range);
        let outer = self.locals.len();
        self.declare_variables(each);
        if let Some(filter) = each.filter {
            self.check(filter);
        }
        self.check(each.body);
        let first = self.locals[outer].1.clone();
        self.locals.truncate(outer);
        self.result(id, each, first)
    }

    fn declare_variables(&mut self, each: &Loop) {
        let range = self.unifier.resolve(&self.checked.types[each.range]);
        let (first, second) = match (&range, range.parameters()) {
            (Type::Generic(Constructor::List, _), [item]) if each.second.is_none() => {
                (item.clone(), Type::Error)
            }
            (Type::Generic(Constructor::List, _), [item]) => (Type::Int, item.clone()),
            (_, [key, value]) => (key.clone(), value.clone()),
            (Type::Dyn | Type::Error | Type::Variable(_), _) => {
                self.unifier.assign(&Type::Dyn, &range);
                (Type::Dyn, Type::Dyn)
            }
            _ => {
                let message = format_args!(
                    "expression of type '{range:#}' cannot be range of a comprehension (must be \
                     list, map, or dynamic)"
                );
                (self.report(each.range, message), Type::Error)
            }
        };
        self.locals.push((each.first.clone(), first));
        self.locals
            .extend(each.second.clone().map(|name| (name, second)));
    }

    /// The errors name the operators of cel-go's expansion.
    fn result(&mut self, id: Id, each: &Loop, first: Type) -> Type {
        let body = self.checked.types[each.body].clone();
        let (accumulator, condition) = match each.form {
            Form::All | Form::Exists => {
                self.expect_bool(each.body);
                return Type::Bool;
            }
            Form::ExistsOne => (Type::Int, Some(each.body)),
            Form::List => (Type::list(body), each.filter),
            Form::Map => (Type::map(first, body), each.filter),
            Form::Entries => {
                let map = Type::map(self.unifier.fresh(), self.unifier.fresh());
                if !self.unifier.assign(&body, &map) {
                    self.no_overload(id, "cel.@mapInsert", false, &[map.clone(), body]);
                }
                (map, each.filter)
            }
        };
        if let Some(condition) = condition.map(|id| self.checked.types[id].clone())
            && !self.unifier.assign(&condition, &Type::Bool)
        {
            let args = [condition, accumulator.clone(), accumulator.clone()];
            self.no_overload(id, "_?_:_", false, &args);
        }
        match each.form {
            Form::ExistsOne => Type::Bool,
            _ => self.unifier.resolve(&accumulator),
        }
    }
}
