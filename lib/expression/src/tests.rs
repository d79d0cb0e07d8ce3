//! Tests of the crate as a whole, and their helpers.

mod admission;
mod costs;
mod fuzz;
mod language;
mod limits;
mod schemas;
mod specification;
mod textproto;

use api::doc::Doc;
use api::structural::Schema;

use crate::{Environment, Mode, Program, Scope, Value};

/// The result as text, or the error, and the counted cost.
fn run<'a>(program: &Program, scope: &mut Scope<'a>) -> (String, u64) {
    let evaluation = program.evaluate(scope);
    let text = match evaluation.result {
        Ok(value) => value
            .to_doc()
            .map_or_else(|_| value.to_string(), |doc| doc.to_string()),
        Err(error) => error.to_string(),
    };
    (text, evaluation.cost)
}

/// The outcome of an expression in which `object` is a document without a schema.
fn with_object(object: &str, text: &str) -> String {
    let object = Doc::literal(object);
    let mut scope = Scope::new();
    scope.bind("object", Value::of(object.root()));
    match Environment::for_admission(Mode::New).compile(text) {
        Ok(program) => run(&program, &mut scope).0,
        Err(error) => error.to_string(),
    }
}

fn outcome(text: &str) -> String {
    with_object("null", text)
}

/// The outcome of a rule, its counted cost and its estimated cost.
fn rule(schema: &str, object: &str, text: &str) -> (String, u64, u64) {
    let schema = Schema::compile(Doc::literal(schema).root()).unwrap();
    let is_root = schema.property("spec").is_some();
    let object = Doc::literal(object);
    let mut scope = Scope::new();
    scope.bind("self", Value::typed(object.root(), &schema, is_root));
    match Environment::for_rules(Mode::New, &schema, is_root, api::minor::Minor::NEWEST)
        .unwrap()
        .compile(text)
    {
        Ok(program) => {
            let (result, cost) = run(&program, &mut scope);
            (result, cost, program.max_cost())
        }
        Err(error) => (error.to_string(), 0, 0),
    }
}

/// Checks lines of `expression => part of the outcome`; without an arrow the outcome is `true`.
#[track_caller]
fn assert_cases(cases: &str, outcome: impl Fn(&str) -> String) {
    let lines = cases.lines().map(str::trim).filter(|line| !line.is_empty());
    let failure = |line: &str| {
        let (text, part) = line.split_once(" => ").unzip();
        let found = outcome(text.unwrap_or(line));
        // The quoted source of a compile error does not count.
        let first = found.lines().next().unwrap_or_default();
        let holds = part.map_or(found == "true", |part| first.contains(part));
        (!holds).then(|| format!("{line}\n    gave {found}"))
    };
    let failures: Vec<String> = lines.filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
