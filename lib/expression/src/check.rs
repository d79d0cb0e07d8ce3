//! The type checker. It resolves names and overloads as cel-go does, because cost depends on them.

mod aggregate;
mod literals;
mod unify;

use std::fmt::Write;
use std::sync::Arc;

pub(crate) use literals::check_literals;
use unify::Unifier;

use crate::environment::Environment;
use crate::error::Issues;
use crate::library::Overload;
use crate::syntax::{Call, Id, Kind, Name, Selection, Tree};
use crate::types::{Constructor, Type};
use crate::value::Value;

/// The length at which the argument types in a message are cut.
const MAX_SIGNATURE: usize = 4096;

/// A tree in which qualified names are identifiers and global calls, with the facts of each node.
pub(crate) struct Checked {
    pub(crate) tree: Tree,
    pub(crate) types: Vec<Type>,
    /// The overloads that a call may mean.
    pub(crate) overloads: Vec<Vec<&'static Overload>>,
}

struct Checker<'e> {
    environment: &'e Environment,
    checked: Checked,
    unifier: Unifier,
    locals: Vec<(Name, Type)>,
    issues: Issues,
}

pub(crate) fn check(tree: Tree, environment: &Environment) -> Result<Checked, Issues> {
    let (root, count) = (tree.root, tree.nodes.len());
    let mut checker = Checker {
        environment,
        checked: Checked {
            tree,
            types: vec![Type::Error; count],
            overloads: vec![Vec::new(); count],
        },
        unifier: Unifier::default(),
        locals: Vec::new(),
        issues: Issues::default(),
    };
    checker.check(root);
    let Checker {
        mut checked,
        mut unifier,
        mut issues,
        ..
    } = checker;
    for of in &mut checked.types {
        *of = unifier.finish(of);
    }
    if unifier.is_exhausted() {
        issues = Issues::default();
        issues.add(None, "expression has a type that is too complex");
    }
    issues.or(checked)
}

fn literal_type(value: &Value<'_>) -> Type {
    match value {
        Value::Bool(_) => Type::Bool,
        Value::Int(_) => Type::Int,
        Value::Uint(_) => Type::Uint,
        Value::Double(_) => Type::Double,
        Value::String(_) => Type::String,
        Value::Bytes(_) => Type::Bytes,
        _ => Type::Null,
    }
}

fn mismatch(issues: &mut Issues, at: usize, expected: &Type, found: &Type) {
    issues.add(
        at,
        format_args!("expected type '{expected:#}' but found '{found:#}'"),
    );
}

impl Checker<'_> {
    fn check(&mut self, id: Id) -> Type {
        let kind = self.checked.tree.nodes[id].kind.clone();
        let of = match &*kind {
            Kind::Literal(value) => literal_type(value),
            Kind::Ident(name) => self
                .lookup(name)
                .unwrap_or_else(|| self.undeclared(id, name)),
            Kind::Select(operand, field, how) => self.select(id, *operand, field, *how),
            Kind::Call(call) => self.call(id, call),
            Kind::List(entries) => self.list(entries),
            Kind::Map(entries) => self.map(entries),
            Kind::Struct(name, entries) => self.structure(id, name, entries),
            Kind::Loop(each) => self.each(id, each),
            Kind::Bind(name, value, body) => self.bind(name, *value, *body),
        };
        self.checked.types[id] = self.unifier.bounded(of);
        self.checked.types[id].clone()
    }

    fn at(&self, id: Id) -> usize {
        self.checked.tree.at(id)
    }

    fn report(&mut self, id: Id, message: std::fmt::Arguments<'_>) -> Type {
        self.issues.add(self.at(id), message);
        Type::Error
    }

    fn undeclared(&mut self, id: Id, name: &str) -> Type {
        self.report(
            id,
            format_args!("undeclared reference to '{name}' (in container '')"),
        )
    }

    fn lookup(&self, name: &str) -> Option<Type> {
        let local = self.locals.iter().rev().find(|local| &*local.0 == name);
        let local = local.map(|local| &local.1);
        let variable = local.or_else(|| self.environment.variable_type(name));
        (variable.cloned()).or_else(|| self.environment.named_type(name).map(Type::type_of))
    }

    fn bind(&mut self, name: &Name, value: Id, body: Id) -> Type {
        let value = self.check(value);
        self.locals.push((name.clone(), value));
        let result = self.check(body);
        self.locals.pop();
        self.unifier.resolve(&result)
    }

    fn select(&mut self, id: Id, operand: Id, field: &str, how: Selection) -> Type {
        if let Some(of) = self.qualified_ident(id) {
            return of;
        }
        let operand = self.check(operand);
        self.selected(id, &operand, field, how)
    }

    /// Turns `a.b` into an identifier if one of that name is declared.
    fn qualified_ident(&mut self, id: Id) -> Option<Type> {
        let name = self.checked.tree.qualified_name(id)?;
        let of = self.lookup(&name)?;
        self.checked.tree.nodes[id].kind = Arc::new(Kind::Ident(name.into()));
        Some(of)
    }

    fn selected(&mut self, id: Id, operand: &Type, field: &str, how: Selection) -> Type {
        let operand = self.unifier.resolve(operand);
        let inner = operand.optional_inner();
        let result = match inner.unwrap_or(&operand) {
            Type::Generic(Constructor::Map, parameters) => parameters[1].clone(),
            Type::Object(object) => (object.field(field))
                .unwrap_or_else(|| self.report(id, format_args!("undefined field '{field}'"))),
            Type::Opaque(name) if name.starts_with("kubernetes.") => {
                self.report(id, format_args!("unexpected failed resolution of '{name}'"))
            }
            open @ (Type::Variable(_) | Type::Dyn | Type::Any | Type::Error) => {
                self.unifier.assign(&Type::Dyn, open);
                Type::Dyn
            }
            other => {
                self.report(
                    id,
                    format_args!("type '{other:#}' does not support field selection"),
                );
                Type::Dyn
            }
        };
        match how {
            Selection::Test => Type::Bool,
            Selection::Plain if inner.is_none() => result,
            _ => Type::optional(result),
        }
    }

    fn call(&mut self, id: Id, call: &Call) -> Type {
        for &arg in &call.args[usize::from(call.member)..] {
            self.check(arg);
        }
        if let Some(of) = self.qualified_call(id, call) {
            return of;
        }
        if call.member {
            self.check(call.args[0]);
        }
        self.resolve(id, call)
    }

    /// Turns `a.f(x)` into a global call if there is a function `a.f`.
    fn qualified_call(&mut self, id: Id, call: &Call) -> Option<Type> {
        let (receiver, args) = call.args.split_first().filter(|_| call.member)?;
        let name = format!(
            "{}.{}",
            self.checked.tree.qualified_name(*receiver)?,
            call.name
        );
        self.environment.overloads(&name).next()?;
        let global = Call {
            name: name.into(),
            member: false,
            args: args.to_vec(),
        };
        let of = self.resolve(id, &global);
        self.checked.tree.nodes[id].kind = Arc::new(Kind::Call(global));
        Some(of)
    }

    fn expect_bool(&mut self, id: Id) -> bool {
        let (of, at) = (self.checked.types[id].clone(), self.at(id));
        let is_bool = self.unifier.assign(&of, &Type::Bool);
        if !is_bool {
            mismatch(&mut self.issues, at, &Type::Bool, &of);
        }
        is_bool
    }

    fn resolve(&mut self, id: Id, call: &Call) -> Type {
        if matches!(&*call.name, "_&&_" | "_||_") {
            let wrong = call.args.iter().filter(|arg| !self.expect_bool(**arg));
            return if wrong.count() == 0 {
                Type::Bool
            } else {
                Type::Error
            };
        }
        let environment = self.environment;
        if environment.overloads(&call.name).next().is_none() {
            return self.undeclared(id, &call.name);
        }
        let args = call.args.iter().map(|arg| self.checked.types[*arg].clone());
        let args: Vec<Type> = args.collect();
        let mut result: Option<Type> = None;
        for overload in environment.overloads(&call.name) {
            if overload.member == call.member
                && let Some(of) = self.unifier.apply(overload, &args)
            {
                self.checked.overloads[id].push(overload);
                result = match result {
                    Some(known) if known.is_dyn() => Some(known),
                    Some(known) if known != of => Some(Type::Dyn),
                    _ => Some(of),
                };
            }
        }
        result.unwrap_or_else(|| self.no_overload(id, &call.name, call.member, &args))
    }

    fn no_overload(&mut self, id: Id, name: &str, member: bool, args: &[Type]) -> Type {
        let (receiver, args) = args.split_at(usize::from(member));
        let mut signature = match receiver.first() {
            Some(receiver) => format!("{:#}.(", self.unifier.finish(receiver)),
            None => "(".to_string(),
        };
        for (index, arg) in args.iter().enumerate() {
            if signature.len() < MAX_SIGNATURE {
                let comma = if index == 0 { "" } else { ", " };
                let _ = write!(signature, "{comma}{:#}", self.unifier.finish(arg));
            }
        }
        self.report(
            id,
            format_args!("found no matching overload for '{name}' applied to '{signature})'"),
        )
    }
}
