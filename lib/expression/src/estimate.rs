//! The worst-case cost of an expression, from the sizes that its variables declare.
//!
//! The estimate decides which definitions are accepted, so it repeats cel-go's where that is odd.

use crate::check::Checked;
use crate::cost::{Cost, NEW_LIST, NEW_MAP, NEW_STRUCT};
use crate::declared::Declared;
use crate::syntax::{Call, Entry, Form, Id, Kind, Loop, Selection};
use crate::types::{Constructor, Type};
use crate::value::Value;

/// The range of a number of characters, items or entries.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    pub(crate) min: u64,
    pub(crate) max: u64,
}

impl Size {
    const UNKNOWN: Self = Self::up_to(u64::MAX);

    pub(crate) const fn new(min: u64, max: u64) -> Self {
        Self { min, max }
    }

    pub(crate) const fn exactly(size: u64) -> Self {
        Self::new(size, size)
    }

    pub(crate) const fn up_to(max: u64) -> Self {
        Self::new(0, max)
    }

    pub(crate) fn with_max(self, max: u64) -> Self {
        Self::new(self.min, max)
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self::new(
            self.min.saturating_add(other.min),
            self.max.saturating_add(other.max),
        )
    }

    pub(crate) fn times(self, other: Self) -> Self {
        Self::new(
            self.min.saturating_mul(other.min),
            self.max.saturating_mul(other.max),
        )
    }

    fn union(self, other: Self) -> Self {
        Self::new(self.min.min(other.min), self.max.max(other.max))
    }
}

/// The sizes in a list or map that the expression builds.
#[derive(Clone, Copy)]
struct Contents {
    is_list: bool,
    key: Size,
    value: Size,
}

impl Contents {
    fn union(left: Option<Self>, right: Option<Self>) -> Option<Self> {
        left.zip(right).map(|(left, right)| Self {
            is_list: left.is_list,
            key: left.key.union(right.key),
            value: left.value.union(right.value),
        })
    }
}

/// The place of a value below a variable.
#[derive(Clone, Copy)]
enum Path<'c> {
    /// A computed value.
    Empty,
    Undeclared,
    At(&'c Declared),
}

impl Path<'_> {
    fn size(self) -> Option<Size> {
        match self {
            Self::At(declared) => Some(Size::up_to(declared.max_size)),
            _ => None,
        }
    }
}

enum Step<'n> {
    /// A variable or a field.
    Name(&'n str),
    Item,
    Key,
}

/// The estimate of a subexpression.
#[derive(Clone, Copy)]
pub(crate) struct Operand<'c> {
    cost: u64,
    pub(crate) of: &'c Type,
    pub(crate) known_size: Option<Size>,
    /// The value of an `int` literal.
    pub(crate) literal: Option<i64>,
    contents: Option<Contents>,
    path: Path<'c>,
}

impl Operand<'_> {
    pub(crate) fn size(&self) -> Size {
        self.known_size.unwrap_or(Size::UNKNOWN)
    }

    /// The size of a list's items, if they are declared.
    pub(crate) fn item_size(&self) -> Size {
        match self.path {
            Path::At(Declared {
                item: Some(item), ..
            }) => Size::up_to(item.max_size),
            _ => Size::UNKNOWN,
        }
    }

    /// The size that the path or the type implies.
    fn implied_size(&self) -> Option<Size> {
        let scalar = is_scalar(self.of).then_some(Size::exactly(1));
        self.path.size().or(scalar)
    }

    fn charge(&mut self, cost: u64) {
        self.cost = self.cost.saturating_add(cost);
    }
}

fn is_scalar(of: &Type) -> bool {
    use Type::{Bool, Double, Duration, Int, Timestamp, Uint};
    matches!(of, Bool | Int | Uint | Double | Duration | Timestamp)
        || of.optional_inner().is_some_and(is_scalar)
}

/// The variable whose sizes are declared.
#[derive(Clone)]
pub(crate) struct Sizes {
    /// None for rules, where upstream takes the first step of any path to mean `self`.
    pub(crate) variable: Option<&'static str>,
    pub(crate) root: Declared,
}

struct Estimator<'c> {
    checked: &'c Checked,
    sizes: &'c Sizes,
    locals: Vec<(&'c str, Operand<'c>)>,
}

pub(crate) fn max_cost(checked: &Checked, sizes: &Sizes) -> u64 {
    let locals = Vec::new();
    let mut estimator = Estimator {
        checked,
        sizes,
        locals,
    };
    estimator.estimate(checked.tree.root).cost
}

impl<'c> Estimator<'c> {
    fn follow(&self, path: Path<'c>, step: &Step<'_>) -> Path<'c> {
        let Sizes { variable, root } = self.sizes;
        let next = match (path, step) {
            (Path::Empty, Step::Name(name)) if Some(*name) == *variable => Some(root),
            (Path::Empty, _) => variable.is_none().then_some(root),
            (Path::Undeclared, _) => None,
            (Path::At(outer), Step::Item) => outer.item.as_deref(),
            (Path::At(outer), Step::Key) => outer.key.as_deref(),
            // Of all maps, only a device's attributes keep their size when they are selected.
            (Path::At(outer), Step::Name(name)) => (outer.field(name))
                .or_else(|| outer.item.as_deref().filter(|item| item.of == Type::Any)),
        };
        next.map_or(Path::Undeclared, Path::At)
    }

    fn estimate(&mut self, id: Id) -> Operand<'c> {
        let checked = self.checked;
        let mut this = Operand {
            cost: 0,
            of: &checked.types[id],
            known_size: None,
            literal: None,
            contents: None,
            path: Path::Empty,
        };
        match &checked.tree[id] {
            Kind::Literal(value) => literal(&mut this, value),
            Kind::Ident(name) => self.ident(&mut this, name),
            Kind::Select(operand, field, how) => self.select(&mut this, *operand, field, *how),
            Kind::Call(call) => self.call(&mut this, id, call),
            Kind::List(entries) => self.aggregate(&mut this, entries, NEW_LIST),
            Kind::Map(entries) => self.aggregate(&mut this, entries, NEW_MAP),
            Kind::Struct(_, entries) => self.aggregate(&mut this, entries, NEW_STRUCT),
            Kind::Loop(each) => self.each(&mut this, each),
            Kind::Bind(name, value, body) => self.bind(&mut this, name, *value, *body),
        }
        this.known_size = this.known_size.or(this.implied_size());
        this
    }

    fn ident(&self, this: &mut Operand<'c>, name: &str) {
        this.cost = 1;
        match self.locals.iter().rev().find(|local| local.0 == name) {
            Some((_, local)) => {
                (this.path, this.contents) = (local.path, local.contents);
                this.known_size = this.implied_size().or(local.known_size);
            }
            None => this.path = self.follow(Path::Empty, &Step::Name(name)),
        }
    }

    fn select(&mut self, this: &mut Operand<'c>, operand: Id, field: &str, how: Selection) {
        let operand = self.estimate(operand);
        this.cost = operand.cost;
        match how {
            Selection::Test => {}
            Selection::Optional => this.charge(1),
            Selection::Plain => {
                let has_fields = matches!(
                    operand.of,
                    Type::Object(_) | Type::Generic(Constructor::Map, _)
                );
                this.charge(has_fields.into());
                this.path = self.follow(operand.path, &Step::Name(field));
            }
        }
    }

    fn call(&mut self, this: &mut Operand<'c>, id: Id, call: &Call) {
        let mut args = Vec::new();
        for arg in &call.args {
            args.push(self.estimate(*arg));
        }
        self.apply(this, id, &call.name, &args);
    }

    fn apply(&self, this: &mut Operand<'c>, id: Id, name: &str, args: &[Operand<'c>]) {
        if let ("_?_:_", [condition, then, otherwise]) = (name, args) {
            this.cost = condition.cost.saturating_add(then.cost.max(otherwise.cost));
            this.known_size = Some(then.size().union(otherwise.size()));
            this.contents = Contents::union(then.contents, otherwise.contents);
            return;
        }
        let mut highest = 0;
        for overload in &self.checked.overloads[id] {
            let (cost, size) = overload.cost.estimated(args);
            highest = highest.max(cost);
            if let Some(size) = size {
                this.known_size = Some(this.known_size.map_or(size, |known| known.union(size)));
            }
            if let Cost::AddList | Cost::AddText = overload.cost {
                this.contents = Contents::union(args[0].contents, args[1].contents);
            }
            if name == "dyn" {
                (this.known_size, this.contents) = (args[0].known_size, args[0].contents);
            } else if name == "_[_]" && overload.parameters[0].optional_inner().is_none() {
                this.known_size = args[0].contents.map(|contents| contents.value);
                this.path = self.follow(args[0].path, &Step::Item);
            }
            this.known_size = this.known_size.or(this.implied_size());
        }
        this.cost = (args.iter()).fold(highest, |sum, arg| sum.saturating_add(arg.cost));
    }

    fn aggregate(&mut self, this: &mut Operand<'c>, entries: &[Entry], base: u64) {
        let none = Size::new(if entries.is_empty() { 0 } else { u64::MAX }, 0);
        let is_list = base == NEW_LIST;
        let (mut key, mut value) = (if is_list { Size::exactly(1) } else { none }, none);
        this.cost = base;
        for entry in entries {
            for (part, size) in [(entry.key, &mut key), (Some(entry.value), &mut value)] {
                if let Some(part) = part {
                    let part = self.estimate(part);
                    this.charge(part.cost);
                    *size = size.union(part.size());
                }
            }
        }
        if base != NEW_STRUCT {
            this.known_size = Some(Size::exactly(entries.len() as u64));
            this.contents = Some(Contents {
                is_list,
                key,
                value,
            });
        }
    }

    fn bind(&mut self, this: &mut Operand<'c>, name: &'c str, value: Id, body: Id) {
        let value = self.estimate(value);
        self.locals.push((name, value));
        let body = self.estimate(body);
        self.locals.pop();
        // cel-go's expansion iterates over an empty list.
        this.cost = NEW_LIST
            .saturating_add(value.cost)
            .saturating_add(body.cost);
        (this.known_size, this.contents) = (body.known_size, body.contents);
    }

    fn declare_variables(&mut self, each: &'c Loop, range: &Operand<'c>) {
        let contents = range.contents;
        let is_list = contents.map_or(range.of.constructor() == Some(Constructor::List), |c| {
            c.is_list
        });
        let variable = |step, known_size| Operand {
            known_size,
            contents: None,
            path: self.follow(range.path, &step),
            ..*range
        };
        let key_step = if is_list {
            Step::Name("@indices")
        } else {
            Step::Key
        };
        let key = variable(key_step, contents.map(|contents| contents.key));
        let item = variable(Step::Item, contents.map(|contents| contents.value));
        match &each.second {
            Some(second) => self.locals.extend([(&*each.first, key), (&**second, item)]),
            None => self
                .locals
                .push((&each.first, if is_list { item } else { key })),
        }
    }

    fn each(&mut self, this: &mut Operand<'c>, each: &'c Loop) {
        let range = self.estimate(each.range);
        let outer = self.locals.len();
        self.declare_variables(each, &range);
        let filter = each.filter.map_or(0, |filter| self.estimate(filter).cost);
        let body = self.estimate(each.body);
        self.locals.truncate(outer);
        // The reads of the accumulator and the operators of the expansion: once, and for each item.
        let (once, per_item) = match each.form {
            Form::All => (1, 3),
            Form::Exists => (1, 4),
            Form::ExistsOne => (2, 2),
            Form::List => (NEW_LIST + 1, NEW_LIST + 2),
            Form::Map => (NEW_MAP + 1, 3),
            Form::Entries => (NEW_MAP + 1, 2),
        };
        let step = body.cost.saturating_add(filter).saturating_add(per_item);
        this.cost = range.cost.saturating_add(once);
        this.charge(range.size().max.saturating_mul(step));
        if let Form::List | Form::Map | Form::Entries = each.form {
            this.known_size = Some(range.size());
        }
        this.contents = (each.form == Form::List).then_some(Contents {
            is_list: true,
            key: Size::exactly(1),
            value: Size::up_to(body.size().max),
        });
    }
}

fn literal(this: &mut Operand<'_>, value: &Value<'_>) {
    let size = match value {
        Value::String(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        _ => 1,
    };
    this.known_size = Some(Size::exactly(size as u64));
    this.literal = value.int().ok();
}
