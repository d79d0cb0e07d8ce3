//! Compiles the CEL expressions of webhooks and policies when they are written.

use std::collections::HashSet;

use api::doc::Node;
use expression::{Environment, Mode, Type, Variables};

use crate::validation::{At, Errors};

/// The fields that hold expressions.
const FIELDS: [&str; 3] = ["expression", "messageExpression", "valueExpression"];

/// Compiles the expressions of one object.
pub(super) struct Compiler<'d> {
    /// The old object's expressions. They may use libraries that new ones may not use yet.
    stored: HashSet<&'d str>,
    base: Environment,
    variables: Option<Variables>,
}

impl<'d> Compiler<'d> {
    pub(super) fn new(old: Option<At<'d>>, has_params: bool) -> Self {
        let mut stored = HashSet::new();
        if let Some(old) = old.and_then(At::node) {
            collect(old, &mut stored);
        }
        let base = Environment::for_admission(Mode::New);
        Self {
            stored,
            base: if has_params { base.with_params() } else { base },
            variables: None,
        }
    }

    /// Compiles a variable, which later expressions can then read.
    pub(super) fn variable(&mut self, errors: &mut Errors, name: &str, at: At<'_>) {
        let environment = self.in_mode(at).with_authorizer();
        let variables = self.variables.get_or_insert_default();
        if let Err(error) = variables.define(&environment, name, at.str()) {
            errors.invalid(at, error.to_string());
        }
    }

    /// A match condition or a validation.
    pub(super) fn condition(&self, errors: &mut Errors, at: At<'_>) {
        let environment = self.environment(at).with_authorizer();
        check(errors, &environment, at, &[Type::Bool]);
    }

    pub(super) fn message(&self, errors: &mut Errors, at: At<'_>) {
        check(errors, &self.environment(at), at, &[Type::String]);
    }

    pub(super) fn annotation(&self, errors: &mut Errors, at: At<'_>) {
        let environment = self.environment(at).with_authorizer();
        check(errors, &environment, at, &[Type::String, Type::Null]);
    }

    pub(super) fn mutation(&self, errors: &mut Errors, at: At<'_>, output: Type) {
        let environment = self.environment(at).with_authorizer().with_patch_types();
        check(errors, &environment, at, &[output]);
    }

    fn in_mode(&self, at: At<'_>) -> Environment {
        match self.stored.contains(at.str()) {
            true => self.base.clone().in_mode(Mode::Stored),
            false => self.base.clone(),
        }
    }

    fn environment(&self, at: At<'_>) -> Environment {
        match &self.variables {
            Some(variables) => self.in_mode(at).with_variables(variables),
            None => self.in_mode(at),
        }
    }
}

fn check(errors: &mut Errors, environment: &Environment, at: At<'_>, types: &[Type]) {
    if errors.is_full() {
        return;
    }
    let program = environment.compile(at.str());
    let program = program.map_err(|error| error.to_string());
    if let Err(detail) = program.and_then(|program| program.expect(types)) {
        errors.invalid(at, detail);
    }
}

fn collect<'d>(node: Node<'d>, found: &mut HashSet<&'d str>) {
    match node.as_str() {
        Some(text) if FIELDS.contains(&node.key()) => found.extend([text]),
        Some(_) => {}
        None => node.children().for_each(|child| collect(child, found)),
    }
}
