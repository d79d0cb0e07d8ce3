//! The executable form of a checked expression.
//!
//! Counted cost is that after cel-go's optimizer, so the same parts are folded: lists, maps and
//! conversions of constants, and membership in a constant list.

use std::collections::BTreeSet;

use api::pattern::Pattern;

use crate::check::Checked;
use crate::cost::Cost;
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::evaluate;
use crate::library::Function;
use crate::syntax::{self, Entry, Form, Id, Kind, Name, Selection};
use crate::value::{Key, Text, Value};

const CONVERSIONS: [&str; 10] = [
    "bool",
    "bytes",
    "double",
    "duration",
    "dyn",
    "int",
    "string",
    "timestamp",
    "type",
    "uint",
];

pub(crate) enum Plan {
    Constant(Value<'static>),
    Attribute(Box<Attribute>),
    Call(Function, Cost, Vec<Plan>),
    /// `||` with true, `&&` with false: the value that decides.
    Logic(bool, Vec<Plan>),
    /// `orValue` with true, `or` with false.
    Fallback(bool, Vec<Plan>),
    Member(Box<Plan>, BTreeSet<Key<'static>>),
    Aggregate(Aggregate, Vec<Element>),
    Loop(Box<Loop>),
    /// A slot, then its lazy value and the body.
    Bind(usize, Vec<Plan>),
}

/// A value with a chain of fields and indexes, which is charged as a whole.
pub(crate) struct Attribute {
    pub(crate) base: Base,
    pub(crate) qualifiers: Vec<Qualifier>,
}

pub(crate) enum Base {
    Global(Name),
    Local(usize),
    Computed(Plan),
    /// The condition and both branches.
    Conditional(Vec<Plan>),
}

pub(crate) struct Qualifier {
    pub(crate) key: Plan,
    pub(crate) how: Selection,
}

pub(crate) enum Aggregate {
    List,
    Map,
    Struct(Name),
}

pub(crate) struct Element {
    pub(crate) key: Option<Plan>,
    pub(crate) value: Plan,
    pub(crate) optional: bool,
}

pub(crate) struct Loop {
    pub(crate) form: Form,
    pub(crate) range: Plan,
    /// The slot of the first variable; a second one has the next.
    pub(crate) slot: usize,
    pub(crate) has_second: bool,
    pub(crate) filter: Option<Plan>,
    pub(crate) body: Plan,
}

pub(crate) struct Planned {
    pub(crate) root: Plan,
    /// The number of local variables. None shares a slot, because bindings are lazy.
    pub(crate) slots: usize,
    pub(crate) globals: BTreeSet<Name>,
    /// The fields that are selected directly from a variable.
    pub(crate) fields: BTreeSet<(Name, Name)>,
}

struct Planner<'c> {
    checked: &'c Checked,
    environment: &'c Environment,
    locals: Vec<(&'c str, usize)>,
    slots: usize,
    globals: BTreeSet<Name>,
    fields: BTreeSet<(Name, Name)>,
}

pub(crate) fn plan(checked: &Checked, environment: &Environment) -> Result<Planned> {
    let mut planner = Planner {
        checked,
        environment,
        locals: Vec::new(),
        slots: 0,
        globals: BTreeSet::new(),
        fields: BTreeSet::new(),
    };
    let root = planner.plan(checked.tree.root)?;
    Ok(Planned {
        root,
        slots: planner.slots,
        globals: planner.globals,
        fields: planner.fields,
    })
}

impl Plan {
    pub(crate) fn is_constant(&self) -> bool {
        matches!(self, Self::Constant(_))
    }

    fn attribute(base: Base) -> Self {
        let qualifiers = Vec::new();
        Self::Attribute(Box::new(Attribute { base, qualifiers }))
    }

    fn qualified(self, key: Self, how: Selection) -> Self {
        let Self::Attribute(mut attribute) = self else {
            return Self::attribute(Base::Computed(self)).qualified(key, how);
        };
        attribute.qualifiers.push(Qualifier { key, how });
        Self::Attribute(attribute)
    }

    fn folded(self) -> Result<Self> {
        evaluate::constant(&self).map(Self::Constant)
    }
}

impl<'c> Planner<'c> {
    fn plan(&mut self, id: Id) -> Result<Plan> {
        let checked = self.checked;
        match &checked.tree[id] {
            Kind::Literal(value) => Ok(Plan::Constant(value.clone())),
            Kind::Ident(name) => Ok(self.ident(name)),
            Kind::Select(operand, field, how) => self.select(*operand, field, *how),
            Kind::Call(call) => self.call(id, call),
            Kind::List(entries) => self.aggregate(Aggregate::List, entries),
            Kind::Map(entries) => self.aggregate(Aggregate::Map, entries),
            Kind::Struct(name, entries) => self.aggregate(Aggregate::Struct(name.clone()), entries),
            Kind::Loop(each) => self.each(each),
            Kind::Bind(name, value, body) => self.bind(name, *value, *body),
        }
    }

    fn ident(&mut self, name: &Name) -> Plan {
        if let Some((_, slot)) = self.locals.iter().rev().find(|local| local.0 == &**name) {
            return Plan::attribute(Base::Local(*slot));
        }
        if self.environment.variable_type(name).is_none() {
            return Plan::Constant(Value::Type(Text::Shared(name.clone())));
        }
        self.globals.insert(name.clone());
        Plan::attribute(Base::Global(name.clone()))
    }

    fn select(&mut self, operand: Id, field: &Name, how: Selection) -> Result<Plan> {
        if let Kind::Ident(variable) = &self.checked.tree[operand] {
            self.fields.insert((variable.clone(), field.clone()));
        }
        let key = Plan::Constant(Value::String(Text::Shared(field.clone())));
        self.plan(operand)
            .map(|operand| operand.qualified(key, how))
    }

    fn call(&mut self, id: Id, call: &syntax::Call) -> Result<Plan> {
        let mut args = Vec::new();
        for arg in &call.args {
            args.push(self.plan(*arg)?);
        }
        self.apply(id, &call.name, args)
    }

    fn apply(&self, id: Id, name: &str, mut args: Vec<Plan>) -> Result<Plan> {
        match name {
            "_&&_" | "_||_" => return Ok(Plan::Logic(name == "_||_", args)),
            "or" | "orValue" => return Ok(Plan::Fallback(name == "orValue", args)),
            "_?_:_" => return Ok(Plan::attribute(Base::Conditional(args))),
            "_[_]" => return Ok(args.remove(0).qualified(args.remove(0), Selection::Plain)),
            "_[?_]" => {
                return Ok(args
                    .remove(0)
                    .qualified(args.remove(0), Selection::Optional));
            }
            _ => {}
        }
        let (function, cost) = Function::of(&self.checked.overloads[id])?;
        match (name, args.as_mut_slice()) {
            ("matches" | "find" | "findAll", [_, Plan::Constant(Value::String(text)), ..]) => {
                *text = Text::Pattern(Pattern::new(text).map_err(Error::new)?);
            }
            (_, [_, Plan::Constant(Value::List(list))]) if cost == Cost::InList => {
                let is_primitive = |item: &Value<'_>| {
                    use Value::{Bool, Double, Int, String, Uint};
                    matches!(item, Bool(_) | Int(_) | Uint(_) | Double(_) | String(_))
                };
                if list.iter().next().is_none() {
                    return Ok(Plan::Constant(Value::Bool(false)));
                }
                if list.iter().all(|item| is_primitive(&item)) {
                    let set = list.iter().filter_map(|item| Key::of(&item)).collect();
                    return Ok(Plan::Member(Box::new(args.remove(0)), set));
                }
            }
            (_, [Plan::Constant(_)]) if CONVERSIONS.contains(&name) => {
                return Plan::Call(function, cost, args).folded();
            }
            _ => {}
        }
        Ok(Plan::Call(function, cost, args))
    }

    fn aggregate(&mut self, aggregate: Aggregate, entries: &[Entry]) -> Result<Plan> {
        let mut is_constant = !matches!(aggregate, Aggregate::Struct(_));
        let mut elements = Vec::new();
        for entry in entries {
            let element = Element {
                key: entry.key.map(|key| self.plan(key)).transpose()?,
                value: self.plan(entry.value)?,
                optional: entry.optional,
            };
            is_constant &= element.value.is_constant() && element.key.iter().all(Plan::is_constant);
            elements.push(element);
        }
        let plan = Plan::Aggregate(aggregate, elements);
        if is_constant { plan.folded() } else { Ok(plan) }
    }

    fn declare(&mut self, name: &'c str) -> usize {
        self.locals.push((name, self.slots));
        self.slots += 1;
        self.slots - 1
    }

    fn bind(&mut self, name: &'c str, value: Id, body: Id) -> Result<Plan> {
        let value = self.plan(value)?;
        let slot = self.declare(name);
        let body = self.plan(body)?;
        self.locals.pop();
        Ok(Plan::Bind(slot, vec![value, body]))
    }

    fn each(&mut self, each: &'c syntax::Loop) -> Result<Plan> {
        let range = self.plan(each.range)?;
        let outer = self.locals.len();
        let slot = self.declare(&each.first);
        let planned = Loop {
            form: each.form,
            range,
            slot,
            has_second: each
                .second
                .as_ref()
                .map(|name| self.declare(name))
                .is_some(),
            filter: each.filter.map(|filter| self.plan(filter)).transpose()?,
            body: self.plan(each.body)?,
        };
        self.locals.truncate(outer);
        Ok(Plan::Loop(Box::new(planned)))
    }
}
