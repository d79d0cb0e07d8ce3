//! No expression overflows the stack or takes unbounded time or memory.

use api::doc::Doc;

use super::{outcome, run, with_object};
use crate::{Environment, Mode, Scope, Value, Variables};

const COST_LIMIT: &str = "operation cancelled: actual cost limit exceeded";

/// Runs a test with half the stack of a runtime's thread.
#[expect(
    clippy::disallowed_methods,
    reason = "the size of the stack is under test"
)]
fn on_small_stack(test: fn()) {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    thread.unwrap().join().unwrap();
}

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

#[test]
fn the_deepest_expressions_fit_the_stack() {
    on_small_stack(|| {
        for (open, inner, close, want) in [
            ("(", "1", ")", "1"),
            ("", "object[0]", " + 1", "248"),
            ("dyn(", "object[0]", ")", "0"),
            ("object[", "0", "]", "0"),
            ("false ? 0 : ", "1", "", "1"),
            ("object.all(x, ", "true", ")", "true"),
            ("object.map(x, ", "1", ")", "too complex"),
            ("object.exists(x, ", "true", ")", "true"),
            ("object.filter(x, ", "true", ")", "no matching overload"),
            ("[", "object", "]", "too complex"),
            ("{1: ", "object", "}", "too complex"),
            (
                "false || true && 1 == 1 + 1 * (",
                "1",
                ")",
                "max recursion depth exceeded",
            ),
        ] {
            let found = with_object("[0]", &nest(open, inner, close, 248));
            assert!(found.contains(want), "{open}{inner}{close}: {found:.200}");
            let found = outcome(&nest(open, inner, close, 3000));
            assert!(
                found.contains("recursion"),
                "{open}{inner}{close}: {found:.200}"
            );
        }
        assert_eq!(
            outcome(&format!("{}true", "true && ".repeat(10_000))),
            "true"
        );
        assert!(outcome(&"!".repeat(100_001)).contains("code point size exceeds limit"));
    });
}

#[test]
fn deep_documents_and_chains_of_variables_fit_the_stack() {
    on_small_stack(|| {
        let deep = nest("[", "", "]", 990);
        assert_eq!(
            with_object(&deep, "object == object && object.flatten(999) == []"),
            "true"
        );
        assert!(with_object(&deep, "'%s'.format([object])").contains("nested too deeply"));
        for (step, error) in [
            ("variables.PREVIOUS", "max recursion depth exceeded"),
            (
                "[1].map(x, variables.PREVIOUS)[0]",
                "max recursion depth exceeded",
            ),
            (
                "[1].filter(x, {1: 1}[variables.PREVIOUS] == 1).size()",
                "max recursion depth exceeded",
            ),
        ] {
            let environment = Environment::new(Mode::New);
            let mut variables = Variables::default();
            variables.define(&environment, "v0", "1").unwrap();
            for at in 1..400 {
                let text = step.replace("PREVIOUS", &format!("v{}", at - 1));
                variables
                    .define(&environment, &format!("v{at}"), &text)
                    .unwrap();
            }
            let program = environment
                .with_variables(&variables)
                .compile("variables.v399")
                .unwrap();
            let mut scope = Scope::new();
            scope.bind_variables(&variables);
            assert!(run(&program, &mut scope).0.ends_with(error), "{step}");
        }
    });
}

#[test]
fn expressions_cannot_grow_exponentially_when_compiled() {
    let types = format!("[1]{}", ".map(x, {x: x})".repeat(60));
    assert!(outcome(&types).contains("too complex"));
    let macros = format!("optional.of(1){}", ".optMap(x, x)".repeat(60));
    assert!(outcome(&macros).contains("too large after macro expansion"));
    let values = format!("[1]{}", ".map(x, dyn([[[[x]]]]))".repeat(60));
    assert_eq!(outcome(&values), "value is nested too deeply");
}

#[test]
fn cheap_expressions_cannot_take_much_memory_or_time() {
    let object = format!("\"{}\"", "a".repeat(1 << 20));
    for text in [
        "object.replace('a', object)",
        "lists.range(1000).map(n, object).join()",
        "'%s'.format([lists.range(1000).map(n, bytes('x')).map(b, object)].map(l, l.join()))",
        "lists.range(9999).all(n, object.size() > 0)",
        "lists.range(9999).map(n, object).isSorted()",
        "matches(object, '(a?){1000}b')",
    ] {
        assert_eq!(with_object(&object, text), COST_LIMIT, "{text}");
    }
    // 2^60 comparisons at the price of one.
    let doubled = format!(
        "[object]{}.all(x, x == x)",
        ".map(x, dyn([x, x]))".repeat(60)
    );
    assert_eq!(with_object(&object, &doubled), COST_LIMIT);
    assert_eq!(outcome("lists.range(999999) == [] || true"), COST_LIMIT);
}

#[test]
fn a_scope_bounds_all_its_evaluations() {
    let object = Doc::literal(&format!("\"{}\"", "a".repeat(1 << 20)));
    let text = "lists.range(1000).all(n, object != '')";
    let program = Environment::for_admission(Mode::New).compile(text).unwrap();
    let mut scope = Scope::new();
    scope.bind("object", Value::of(object.root()));
    let results: Vec<String> = (0..8).map(|_| run(&program, &mut scope).0).collect();
    assert_eq!((&*results[0], &*results[7]), ("true", COST_LIMIT));
}

#[test]
fn large_lists_and_maps_are_indexed() {
    let entries: Vec<String> = (0..20_000).rev().map(|n| format!("\"{n}\":{n}")).collect();
    let items: Vec<String> = (0..20_000).map(|n| n.to_string()).collect();
    let object = format!(
        "{{\"map\":{{{}}},\"list\":[{}]}}",
        entries.join(","),
        items.join(",")
    );
    let text = "object.list.all(n, object.list[n] == object.map[string(n)] && n < object.map.size()) \
                && !('' in object.map) && !('x' in object.map)";
    assert_eq!(with_object(&object, text), "true");
}
