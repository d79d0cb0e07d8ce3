//! The syntax tree. Its nodes are in one vector, and its height is bounded, so that every later
//! pass may recurse.

mod lexer;
mod literal;
mod macros;
mod parser;

use std::ops::Index;
use std::sync::Arc;

pub(crate) use macros::Macros;
pub(crate) use parser::parse;

use crate::value::Value;

/// The index of a node.
pub(crate) type Id = usize;

pub(crate) type Name = Arc<str>;

#[derive(Default)]
pub(crate) struct Tree {
    pub(crate) nodes: Vec<Expr>,
    pub(crate) root: Id,
}

#[derive(Clone)]
pub(crate) struct Expr {
    /// The byte offset that errors point to.
    pub(crate) at: usize,
    height: usize,
    /// Shared, so that a pass can hold it while it changes the tree.
    pub(crate) kind: Arc<Kind>,
}

#[derive(Clone)]
pub(crate) enum Kind {
    Literal(Value<'static>),
    Ident(Name),
    Select(Id, Name, Selection),
    Call(Call),
    List(Vec<Entry>),
    Map(Vec<Entry>),
    /// The keys are string literals.
    Struct(Name, Vec<Entry>),
    Loop(Loop),
    /// A name, its lazy value, and the expression that sees it.
    Bind(Name, Id, Id),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Selection {
    Plain,
    /// `a.?b`
    Optional,
    /// `has(a.b)`
    Test,
}

/// A function or an operator. `&&` and `||` take any number of arguments.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) name: Name,
    /// The first argument is the receiver.
    pub(crate) member: bool,
    pub(crate) args: Vec<Id>,
}

#[derive(Clone, Copy)]
pub(crate) struct Entry {
    /// None in a list.
    pub(crate) key: Option<Id>,
    pub(crate) value: Id,
    pub(crate) optional: bool,
}

/// A comprehension. cel-go expands these to folds over an accumulator; here each pass accounts for
/// the types and costs of that expansion.
#[derive(Clone)]
pub(crate) struct Loop {
    pub(crate) form: Form,
    pub(crate) range: Id,
    pub(crate) first: Name,
    pub(crate) second: Option<Name>,
    pub(crate) filter: Option<Id>,
    pub(crate) body: Id,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    All,
    Exists,
    ExistsOne,
    /// `map`, `filter` and `transformList`.
    List,
    /// `transformMap`
    Map,
    /// `transformMapEntry`
    Entries,
}

impl Kind {
    fn children_mut(&mut self) -> Vec<&mut Id> {
        match self {
            Self::Literal(_) | Self::Ident(_) => Vec::new(),
            Self::Select(operand, ..) => vec![operand],
            Self::Call(call) => call.args.iter_mut().collect(),
            Self::List(entries) | Self::Map(entries) | Self::Struct(_, entries) => entries
                .iter_mut()
                .flat_map(|entry| entry.key.iter_mut().chain([&mut entry.value]))
                .collect(),
            Self::Loop(each) => [&mut each.range]
                .into_iter()
                .chain(&mut each.filter)
                .chain([&mut each.body])
                .collect(),
            Self::Bind(_, value, body) => vec![value, body],
        }
    }

    pub(crate) fn children(&self) -> Vec<Id> {
        let mut copy = self.clone();
        copy.children_mut().into_iter().map(|id| *id).collect()
    }
}

impl Tree {
    /// The text of `a.b.c`.
    pub(crate) fn qualified_name(&self, mut id: Id) -> Option<String> {
        let mut parts = Vec::new();
        while let Kind::Select(operand, field, Selection::Plain) = &self[id] {
            parts.push(&**field);
            id = *operand;
        }
        let Kind::Ident(first) = &self[id] else {
            return None;
        };
        parts.push(first);
        parts.reverse();
        Some(parts.join("."))
    }

    pub(crate) fn literal(&self, id: Id) -> Option<&Value<'static>> {
        match &self[id] {
            Kind::Literal(value) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn at(&self, id: Id) -> usize {
        self.nodes[id].at
    }
}

impl Index<Id> for Tree {
    type Output = Kind;

    fn index(&self, id: Id) -> &Kind {
        &self.nodes[id].kind
    }
}
