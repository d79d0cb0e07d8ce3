//! The conformance cases of google/cel-spec (Apache-2.0).

use std::path::PathBuf;

use super::textproto::Message;
use crate::meter::Meter;
use crate::syntax::{self, Macros};
use crate::value::{Entries, List, Text, equal};
use crate::{Environment, Mode, Program, Scope, Type, Value, check, library, plan};

/// The other files test protobuf, unknown values, or libraries that Kubernetes lacks.
const FILES: &str = "basic bindings_ext comparisons conversions fields fp_math integer_math lists \
                     logic macros macros2 namespace network_ext optionals parse plumbing string \
                     string_ext timestamps type_deduction";

/// Prefixes of the names of the cases that fail, as they do in Kubernetes 1.36.
const EXCEPTIONS: &[&str] = &[
    // They need evaluation without a type check.
    "basic/variables/unbound_is_runtime_error",
    "basic/functions/unbound_is_runtime_error",
    "comparisons/eq_literal/not_eq_list_length",
    "comparisons/eq_literal/eq_mixed_types",
    "comparisons/eq_literal/eq_list_elem_mixed_types",
    "comparisons/ne_literal/ne_mixed_types",
    "logic/conditional/mixed_type",
    "logic/AND/short_circuit_type_",
    "logic/OR/short_circuit_type_",
    "parse/receiver_function_names/",
    // Kubernetes enables neither backticks nor errors for presence tests on scalars.
    "fields/quoted_map_fields/",
    "optionals/optionals/map_null_entry_no_such_key",
    "optionals/optionals/map_present_key_invalid_field",
    // Kubernetes rejects IPv4-mapped addresses in every notation.
    "network_ext/ipv4/ipv4_equals_ipv6",
    "network_ext/ipv4/ipv4_not_equals_ipv6",
    // cel-go 0.26 accepts any key, also twice; prefers qualified names to local variables; gives
    // -1 for a position beyond the end; and joins an optional with `null` to `null`.
    "fields/qualified_identifier_resolution/map_key_",
    "fields/qualified_identifier_resolution/map_value_repeat_key",
    "namespace/namespace_shadowing/comprehension_shadowing_selector",
    "string_ext/value_errors/indexof_out_of_range",
    "string_ext/value_errors/lastindexof_out_of_range",
    "type_deduction/legacy_nullable_types/null_assignable_to_abstract_parameter_candidate",
    // They need version 3 or 4 of the string library.
    "string_ext/reverse/",
    "string_ext/format/scientific notation",
    "string_ext/format/default precision for fixed-point clause with",
    "string_ext/format/default precision for scientific notation",
    "string_ext/format/positive infinity support",
    "string_ext/format/negative infinity support",
    "string_ext/format/NaN support for decimal",
    "string_ext/format/list support",
    "string_ext/format/map support",
    "string_ext/format/dyntype NaN/infinity",
    "string_ext/format/dyntype support for scientific",
    "string_ext/format/dyntype support for lists",
    "string_ext/format/dyntype support for maps",
];

/// None for a protobuf message.
fn value(message: &Message) -> Option<Value<'_>> {
    let (kind, content) = &message.fields[0];
    Some(match kind.as_str() {
        "null_value" => Value::Null,
        "bool_value" => Value::Bool(content.text() == "true"),
        "int64_value" => Value::Int(content.text().parse().unwrap()),
        "uint64_value" => Value::Uint(content.text().parse().unwrap()),
        "double_value" => Value::Double(content.text().parse().unwrap()),
        "string_value" => content.text().into(),
        "bytes_value" => Value::Bytes(content.bytes.as_slice().into()),
        "type_value" => Value::Type(Text::Borrowed(content.text())),
        "list_value" => {
            List::build(content.all("values").map(value).collect::<Option<_>>()?).unwrap()
        }
        "map_value" => {
            let mut entries = Entries::default();
            for entry in content.all("entries") {
                entries.set(value(&entry["key"])?, value(&entry["value"])?);
            }
            entries.into()
        }
        _ => return None,
    })
}

/// None for a protobuf type.
fn declared(message: &Message) -> Option<Type> {
    let (kind, content) = &message.fields[0];
    Some(match kind.as_str() {
        "primitive" | "well_known" => {
            library::parse_type(content.text().to_lowercase().trim_end_matches("64"))
        }
        "dyn" => Type::Dyn,
        "null" => Type::Null,
        "list_type" => Type::list(declared(&content["elem_type"])?),
        "map_type" => Type::map(
            declared(&content["key_type"])?,
            declared(&content["value_type"])?,
        ),
        "abstract_type" if content["name"].text() == "optional_type" => {
            Type::optional(declared(&content["parameter_types"])?)
        }
        _ => return None,
    })
}

/// Compiles with `cel.bind`, and without Kubernetes' demand for homogeneous literals.
fn compile(environment: &Environment, text: &str) -> Result<Program, String> {
    let tree = syntax::parse(
        text,
        Macros {
            version: 36,
            bind: true,
        },
    );
    let checked = tree.and_then(|tree| check::check(tree, environment));
    let checked = checked.map_err(|issues| issues.into_error(text).to_string())?;
    let planned = plan::plan(&checked, environment).map_err(|error| error.to_string())?;
    Ok(Program::new(
        planned,
        checked.types[checked.tree.root].clone(),
        0,
    ))
}

/// None if the case needs protobuf, containers or functions of its own.
fn verdict(case: &'static Message) -> Option<Result<(), String>> {
    let text = case["expr"].text();
    let needs_messages =
        text.contains("TestAllTypes") || text.contains("google.protobuf.") && text.contains('{');
    if needs_messages || case.get("container").is_some() {
        return None;
    }
    let (mut environment, mut scope) = (Environment::new(Mode::Stored), Scope::new());
    for declaration in case.all("type_env") {
        let of = declared(&declaration.get("ident")?["type"])?;
        environment = environment.variable(declaration["name"].text(), of);
    }
    for binding in case.all("bindings") {
        scope.bind(binding["key"].text(), value(&binding["value"]["value"])?);
    }
    let program = compile(&environment, text);
    let typed = case.get("typed_result");
    if let Some(typed) = typed {
        let (want, found) = (
            declared(&typed["deduced_type"])?,
            program.as_ref().map(Program::output),
        );
        if found != Ok(&want) || case.get("check_only").is_some() {
            return Some(if found == Ok(&want) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            });
        }
    }
    let result = program.and_then(|program| {
        program
            .evaluate(&mut scope)
            .result
            .map_err(|e| e.to_string())
    });
    let want = case
        .get("value")
        .or_else(|| typed?.get("result"))
        .map_or(Some(true.into()), value)?;
    let is_nan = |value: &Value<'_>| matches!(value, Value::Double(number) if number.is_nan());
    let holds = match &result {
        _ if case.get("eval_error").is_some() => result.is_err(),
        Ok(found) if is_nan(found) => is_nan(&want),
        Ok(found) => {
            found.head() == want.head() && equal(found, &want, &mut Meter::started()) == Ok(true)
        }
        Err(_) => false,
    };
    Some(if holds {
        Ok(())
    } else {
        Err(format!("{text}: {result:?}"))
    })
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the cases are files")]
fn the_language_conforms_needs_shared() {
    let folder = PathBuf::from(std::env::var_os("TEST_DATA").expect("cargo sets TEST_DATA"))
        .join("corpus/cel-spec");
    let (mut passed, mut failed) = (0, Vec::new());
    for file in FILES.split(' ') {
        let text = std::fs::read_to_string(folder.join(format!("{file}.textproto"))).unwrap();
        let suite: &'static Message = Box::leak(Box::new(Message::parse(&mut text.as_str())));
        for section in suite.all("section") {
            for case in section.all("test") {
                let name = format!("{file}/{}/{}", section["name"].text(), case["name"].text());
                match verdict(case) {
                    Some(Ok(())) => passed += 1,
                    Some(Err(found)) => failed.push(format!("{name}: {found:.230}")),
                    None => {}
                }
            }
        }
    }
    println!("{passed} cases pass, {} fail", failed.len());
    for exception in EXCEPTIONS {
        let before = failed.len();
        failed.retain(|failure| !failure.starts_with(exception));
        assert!(failed.len() < before, "{exception} is no exception");
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(passed > 1400, "only {passed} cases passed");
}
