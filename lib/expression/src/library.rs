//! All functions. One row for each overload has its signature, its cost, its implementation, and
//! the version of Kubernetes that introduced it.

mod authorizer;
mod conversions;
pub(crate) mod formatting;
mod lists;
mod named_formats;
mod network;
mod opaque;
mod operators;
mod optional;
mod quantity;
mod regex;
mod semver;
mod strings;
mod time;
mod url;

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) use authorizer::Stage;
pub use authorizer::{AccessCheck, Decision, Decisions};
pub(crate) use conversions::double_text;
pub(crate) use opaque::Opaque;
pub(crate) use quantity::Amount;
pub(crate) use semver::Semver;
pub(crate) use time::Timestamp;

use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::types::Type;
use crate::value::Value;

/// An implementation. The receiver of a method is the first argument.
type Run = for<'a> fn(&[Value<'a>], &mut Meter) -> Result<Value<'a>>;

/// Adds the functions of a library.
type Declare = fn(&mut Catalog);

/// The libraries, each with the minor version that introduced it.
const LIBRARIES: [(u8, Declare); 20] = [
    (0, operators::declare),
    (0, conversions::declare),
    (0, time::declare),
    (0, url::declare),
    (0, regex::declare),
    (0, lists::declare_kubernetes),
    (0, strings::declare),
    (27, authorizer::declare),
    (28, optional::declare),
    (28, quantity::declare),
    (29, formatting::declare),
    (29, lists::declare_sets),
    (30, network::declare_addresses),
    (30, network::declare_blocks),
    (31, named_formats::declare),
    (31, authorizer::declare_selectors),
    (32, strings::declare_json_patch),
    (33, semver::declare),
    (34, lists::declare_extensions),
    (37, lists::declare_includes),
];

pub(crate) struct Overload {
    name: &'static str,
    pub(crate) member: bool,
    pub(crate) parameters: Vec<Type>,
    pub(crate) result: Type,
    /// The number of type variables.
    pub(crate) variables: usize,
    pub(crate) since: u8,
    pub(crate) cost: Cost,
    pub(crate) run: Run,
    /// Whether `run` needs arguments of the declared types. If not, it serves all overloads.
    is_guarded: bool,
}

#[derive(Default)]
struct Catalog {
    functions: HashMap<&'static str, Vec<Overload>>,
    since: u8,
}

/// The overloads of a function in the order of their declaration, which type inference depends on.
pub(crate) fn overloads(name: &str) -> &'static [Overload] {
    static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
        let mut catalog = Catalog::default();
        for (since, declare) in LIBRARIES {
            catalog.since = since;
            declare(&mut catalog);
        }
        catalog
    });
    CATALOG.functions.get(name).map_or(&[], Vec::as_slice)
}

impl Catalog {
    /// A signature is written `list(A), int -> A`.
    fn add(
        &mut self,
        name: &'static str,
        member: bool,
        signature: &str,
        cost: Cost,
        run: Run,
    ) -> &mut Overload {
        let (parameters, result) = signature.split_once("->").unwrap_or(("", signature));
        let has = |variable| {
            signature
                .split(|c: char| !c.is_alphanumeric())
                .any(|word| word == variable)
        };
        let overloads = self.functions.entry(name).or_default();
        overloads.push_mut(Overload {
            name,
            member,
            parameters: parse_types(parameters),
            result: parse_type(result.trim()),
            variables: usize::from(has("A")) + usize::from(has("B")),
            since: self.since,
            cost,
            run,
            is_guarded: true,
        })
    }

    fn global(&mut self, name: &'static str, signature: &str, cost: Cost, run: Run) {
        self.add(name, false, signature, cost, run);
    }

    fn member(&mut self, name: &'static str, signature: &str, cost: Cost, run: Run) {
        self.add(name, true, signature, cost, run);
    }

    /// Overloads with one implementation that checks its arguments. A semicolon separates signatures.
    fn shared(&mut self, name: &'static str, member: bool, signatures: &str, cost: Cost, run: Run) {
        for signature in signatures.split(';') {
            self.add(name, member, signature, cost, run).is_guarded = false;
        }
    }

    /// Overloads of a function that the evaluator implements, because it skips arguments.
    fn built_in(&mut self, name: &'static str, member: bool, signatures: &str) {
        self.shared(name, member, signatures, Cost::One, |_, _| {
            Err(Error::no_overload())
        });
    }
}

fn parse_types(text: &str) -> Vec<Type> {
    let mut depth = 0;
    let parts = text.split(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    });
    parts
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(parse_type)
        .collect()
}

/// The type of a name in a signature.
pub(crate) fn parse_type(text: &str) -> Type {
    if let Some((head, rest)) = text.split_once('(') {
        let mut parameters = parse_types(rest.strip_suffix(')').unwrap_or(rest));
        let first = parameters.remove(0);
        return match head {
            "list" => Type::list(first),
            "map" => Type::map(first, parameters.remove(0)),
            "optional" => Type::optional(first),
            _ => Type::type_of(first),
        };
    }
    match text {
        "A" => Type::Variable(0),
        "B" => Type::Variable(1),
        "dyn" => Type::Dyn,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "duration" => Type::Duration,
        "timestamp" => Type::Timestamp,
        _ => opaque::named(text).map_or(Type::Error, Type::Opaque),
    }
}

/// The target of a call.
#[derive(Clone, Copy)]
pub(crate) struct Function {
    /// The first overload whose parameters fit the arguments runs.
    candidates: &'static [Overload],
}

impl Function {
    /// The target and the cost class of a call that may mean some overloads.
    pub(crate) fn of(matching: &[&'static Overload]) -> Result<(Self, Cost)> {
        let (candidates, cost) = match matching {
            [] => return Err(Error::no_overload()),
            [only] => (std::slice::from_ref(*only), only.cost),
            [first, ..] => (overloads(first.name), first.cost.when_ambiguous()),
        };
        Ok((Self { candidates }, cost))
    }

    pub(crate) fn call<'a>(self, args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
        let fits = |overload: &&Overload| {
            let mut pairs = overload.parameters.iter().zip(args);
            overload.parameters.len() == args.len()
                && (!overload.is_guarded || pairs.all(|(of, arg)| is_instance(arg, of)))
        };
        if let Some(overload) = self.candidates.iter().find(fits) {
            return (overload.run)(args, meter);
        }
        let types: Vec<&str> = args.iter().map(Value::head).collect();
        let name = self.candidates[0].name;
        Err(Error::Failed(format!(
            "no such overload: {name}({})",
            types.join(", ")
        )))
    }
}

/// Of a list, only the first item is examined.
fn is_instance(value: &Value<'_>, of: &Type) -> bool {
    match (value, of.parameters()) {
        _ if matches!(of, Type::Dyn | Type::Variable(_)) => true,
        _ if value.head() != of.head() => false,
        (Value::List(list), [item]) => list
            .iter()
            .next()
            .is_none_or(|first| is_instance(&first, item)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signature_names_known_types() {
        let mut catalog = Catalog::default();
        LIBRARIES
            .iter()
            .for_each(|(_, declare)| declare(&mut catalog));
        assert!(catalog.functions.len() > 100);
        for overload in catalog.functions.values().flatten() {
            for of in overload.parameters.iter().chain([&overload.result]) {
                assert!(!of.to_string().contains("!error!"), "{}", overload.name);
            }
        }
    }
}
