//! CEL as Kubernetes uses it: parser, type checker, cost, evaluator and libraries, without IO and
//! without async. Results, error texts and costs are those of cel-go.
//!
//! An [`Environment`] compiles a text to a [`Program`], which is evaluated in a [`Scope`]. In
//! reading order:
//!
//! - `environment`, `program`, `variables`, `scope`, `error`: the interface
//! - `syntax`: text to tree, with macros
//! - `types`, `known_types`, `declared`, `escape`: types, and those that schemas declare, with sizes
//! - `check`: the type checker and the checks of literals
//! - `cost`, `estimate`: the cost of each function, and the worst case of an expression
//! - `plan`, `evaluate`: constant folding, and evaluation with counted cost
//! - `meter`: bounds on the time and memory that cost does not see
//! - `value`: values, which borrow documents
//! - `library`: all functions; `device`: the variable of device selectors
//! - `tests`: language cases, costs, bounds and fuzzing

#![allow(
    clippy::mutable_key_type,
    reason = "a `Pattern` is compared by its text, which never changes"
)]

mod check;
mod cost;
mod declared;
mod device;
mod environment;
mod error;
mod escape;
mod estimate;
mod evaluate;
mod known_types;
mod library;
mod meter;
mod plan;
mod program;
mod scope;
mod syntax;
#[cfg(test)]
mod tests;
mod types;
mod value;
mod variables;

pub use cost::{CALL_LIMIT, MATCH_BUDGET, OBJECT_BUDGET};
pub use device::{Attribute, Device, DeviceSelector, Selection};
pub use environment::{Environment, Mode};
pub use error::{CompileError, Error};
pub use escape::is_identifier;
pub use library::{AccessCheck, Decision, Decisions};
pub use program::{Evaluation, Program};
pub use scope::Scope;
pub use types::Type;
pub use value::Value;
pub use variables::Variables;
