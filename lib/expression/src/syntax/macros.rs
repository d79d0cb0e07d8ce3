//! Macros: calls that the parser turns into presence tests, comprehensions and bindings.

use super::parser::{Parsed, Parser};
use super::{Form, Id, Kind, Loop, Name, Selection};

/// The macros that an environment has.
#[derive(Clone, Copy)]
pub(crate) struct Macros {
    /// The minor version of Kubernetes.
    pub(crate) version: u8,
    /// `cel.bind`
    pub(crate) bind: bool,
}

const NOT_A_NAME: &str = "argument must be a simple name";
const NOT_AN_IDENTIFIER: &str = "argument is not an identifier";

impl Parser<'_> {
    /// The receiver of a method is the first argument.
    pub(super) fn call_or_macro(
        &mut self,
        at: usize,
        name: &str,
        member: bool,
        args: &[Id],
    ) -> Parsed {
        let Macros { version, bind } = self.macros;
        let (form, variables) = match (member, name, args.len()) {
            (false, "has", 1) => return self.has(at, args[0]),
            (false, ..) => return self.call(at, name, member, args),
            (_, "all", 3) => (Form::All, 1),
            (_, "exists", 3) => (Form::Exists, 1),
            (_, "exists_one", 3) => (Form::ExistsOne, 1),
            (_, "map", 3 | 4) => (Form::List, 1),
            (_, "filter", 3) => {
                let item = self.copy(args[1])?;
                return self.each(at, Form::List, 1, &[args[0], args[1], args[2], item]);
            }
            (_, "optMap" | "optFlatMap", 3) if version >= 28 => {
                return self.opt_map(at, name, args);
            }
            (_, "all", 4) if version >= 32 => (Form::All, 2),
            (_, "exists", 4) if version >= 32 => (Form::Exists, 2),
            (_, "exists_one" | "existsOne", 4) if version >= 32 => (Form::ExistsOne, 2),
            (_, "transformList", 4 | 5) if version >= 32 => (Form::List, 2),
            (_, "transformMap", 4 | 5) if version >= 32 => (Form::Map, 2),
            (_, "transformMapEntry", 4 | 5) if version >= 32 => (Form::Entries, 2),
            (_, "sortBy", 3) if version >= 34 => return self.sort_by(at, args),
            (_, "bind", 4) if bind && self.name(args[0]).as_deref() == Some("cel") => {
                return match self.name(args[1]) {
                    Some(name) => self.add(at, Kind::Bind(name, args[2], args[3])),
                    None => self.reject(
                        args[1],
                        "cel.bind() variable names must be simple identifiers",
                    ),
                };
            }
            _ => return self.call(at, name, member, args),
        };
        self.each(at, form, variables, args)
    }

    fn name(&self, id: Id) -> Option<Name> {
        match &self.tree[id] {
            Kind::Ident(name) => Some(name.clone()),
            _ => None,
        }
    }

    fn reject(&mut self, id: Id, message: &str) -> Parsed {
        self.invalid(self.tree.at(id), message)
    }

    fn copy(&mut self, id: Id) -> Parsed {
        let mut kind = self.tree[id].clone();
        for child in kind.children_mut() {
            *child = self.copy(*child)?;
        }
        self.add(self.tree.at(id), kind)
    }

    fn has(&mut self, at: usize, argument: Id) -> Parsed {
        match self.tree[argument].clone() {
            Kind::Select(operand, field, Selection::Plain | Selection::Test) => {
                self.add(at, Kind::Select(operand, field, Selection::Test))
            }
            _ => self.reject(argument, "invalid argument to has() macro"),
        }
    }

    /// The arguments are the range, the variables, perhaps a filter, and the body.
    fn each(&mut self, at: usize, form: Form, variables: usize, args: &[Id]) -> Parsed {
        let mut names = Vec::new();
        for &variable in &args[1..=variables] {
            let message = match self.name(variable) {
                None if form == Form::List && variables == 1 => NOT_AN_IDENTIFIER.to_string(),
                None => NOT_A_NAME.to_string(),
                Some(name) if names.contains(&name) => format!("duplicate variable name: {name}"),
                Some(name) if &*name == "__result__" => {
                    "iteration variable overwrites accumulator variable".to_string()
                }
                Some(name) => {
                    names.push(name);
                    continue;
                }
            };
            return self.reject(variable, &message);
        }
        let each = Loop {
            form,
            range: args[0],
            first: names[0].clone(),
            second: names.get(1).cloned(),
            filter: (args.len() == variables + 3).then(|| args[variables + 1]),
            body: args[args.len() - 1],
        };
        self.add(at, Kind::Loop(each))
    }

    /// The receiver is evaluated twice, and so it is charged twice.
    fn opt_map(&mut self, at: usize, function: &str, args: &[Id]) -> Parsed {
        let Some(name) = self.name(args[1]) else {
            let message = format!("{function}() variable name must be a simple identifier");
            return self.reject(args[1], &message);
        };
        let present = self.call(at, "hasValue", true, &[args[0]])?;
        let receiver = self.copy(args[0])?;
        let value = self.call(at, "value", true, &[receiver])?;
        let mut mapped = self.add(at, Kind::Bind(name, value, args[2]))?;
        if function == "optMap" {
            mapped = self.call(at, "optional.of", false, &[mapped])?;
        }
        let none = self.call(at, "optional.none", false, &[])?;
        self.call(at, "_?_:_", false, &[present, mapped, none])
    }

    fn sort_by(&mut self, at: usize, args: &[Id]) -> Parsed {
        if let Kind::Literal(_) | Kind::Map(_) | Kind::Struct(..) = self.tree[args[0]] {
            let message = "sortBy can only be applied to a list, identifier, comprehension, call \
                           or select expression";
            return self.reject(args[0], message);
        }
        let name = Name::from("@input");
        let items = self.add(at, Kind::Ident(name.clone()))?;
        let range = self.copy(items)?;
        let keys = self.each(at, Form::List, 1, &[range, args[1], args[2]])?;
        let sorted = self.call(at, "@sortByAssociatedKeys", true, &[items, keys])?;
        self.add(at, Kind::Bind(name, args[0], sorted))
    }
}
