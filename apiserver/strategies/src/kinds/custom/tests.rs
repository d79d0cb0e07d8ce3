//! Tests of custom kinds, through the steps that the generic path takes.

mod needs_shared;

use api::conform::{Unknown, conform, conform_stored};
use api::minor::Minor;
use serde_json::{Value, json};

use super::*;
use crate::kinds::apiextensions::DEFINITION;
use crate::kinds::testing::{with_cx, with_warnings};

type Written = Result<Doc, Vec<String>>;

/// Creates an object, or updates one through a subresource.
fn write(strategy: &dyn Strategy, of: &Type, mut new: Doc, old: Option<(&Doc, &str)>) -> Written {
    conform(&mut new, of, Unknown::Drop).map_err(|error| vec![error.to_string()])?;
    api::defaults::apply(&mut new, of, "", Minor::NEWEST);
    let errors = with_cx(old.map_or("", |old| old.1), |cx| {
        match old {
            Some((old, _)) => strategy.prepare_update(cx, &mut new, old),
            None => strategy.prepare_create(cx, &mut new),
        }
        conform_stored(&mut new, of).unwrap();
        api::defaults::apply(&mut new, of, "", Minor::NEWEST);
        match old {
            Some((old, _)) => strategy.validate_update(cx, &new, old),
            None => strategy.validate_create(cx, &new),
        }
    });
    match errors.is_empty() {
        true => Ok(new),
        false => Err(errors.iter().map(ToString::to_string).collect()),
    }
}

fn write_definition(new: Doc, old: Option<&Doc>) -> Written {
    let of = api::schema::kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    write(&DEFINITION, of.unwrap(), new, old.map(|old| (old, "")))
}

fn compiled(definition: &Doc, version: &str) -> CustomKind {
    let tasks = seams::Seams::real().tasks();
    CustomKind::compile(definition.root(), version, &tasks).unwrap()
}

impl CustomKind {
    fn write(&self, new: Doc, old: Option<(&Doc, &str)>) -> Written {
        write(self, &self.schema, new, old)
    }
}

/// A definition with the status and scale subresources.
fn definition(spec: &Value) -> Doc {
    let status = json!({"type": "object", "properties": {"r": {"type": "integer", "maximum": 9}}});
    let schema = json!({"type": "object", "properties": {"spec": spec, "status": status}});
    let scale = json!({"specReplicasPath": ".spec.r", "statusReplicasPath": ".status.r"});
    let definition = json!({
        "kind": "CustomResourceDefinition",
        "apiVersion": "apiextensions.k8s.io/v1",
        "metadata": {"name": "foos.a.b"},
        "spec": {"group": "a.b", "scope": "Cluster", "names": {"plural": "foos", "kind": "Foo"}, "versions": [{
            "name": "v1", "served": true, "storage": true,
            "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}, "scale": scale},
        }]},
    });
    Doc::literal(&definition.to_string())
}

/// An accepted kind whose `spec` has these properties.
fn kind(properties: Value) -> CustomKind {
    let spec = json!({"type": "object", "properties": properties});
    compiled(&write_definition(definition(&spec), None).unwrap(), "v1")
}

fn foo(spec: Value) -> Doc {
    Doc::literal(
        &json!({"kind": "Foo", "apiVersion": "a.b/v1", "metadata": {}, "spec": spec}).to_string(),
    )
}

fn errors(written: Written) -> Vec<String> {
    written.err().unwrap_or_default()
}

/// The errors of a definition, relative to the schema of its `spec`.
fn definition_errors(spec: &Value) -> Vec<String> {
    let found = errors(write_definition(definition(spec), None)).into_iter();
    found
        .map(|error| error.replace("spec.validation.openAPIV3Schema.properties[spec]", ""))
        .collect()
}

fn with_rule(mut schema: Value, rule: Value) -> Value {
    schema["x-kubernetes-validations"] = json!([rule]);
    schema
}

fn integer(rule: Value) -> Value {
    with_rule(json!({"type": "integer"}), rule)
}

#[test]
fn status_and_generation_are_separate() {
    let kind = kind(json!({"r": {"type": "integer"}}));
    let sent = |spec: i64, status: i64| {
        let mut doc = foo(json!({"r": spec}));
        doc.set_path(&["status", "r"], status);
        doc
    };
    let tail = |doc: &Doc| {
        doc.to_string()
            .split_once("generation\":")
            .unwrap()
            .1
            .to_string()
    };
    let created = kind.write(sent(1, 1), None).unwrap();
    assert_eq!(tail(&created), r#"1},"spec":{"r":1}}"#);
    let reported = kind.write(sent(2, 2), Some((&created, "status"))).unwrap();
    assert_eq!(tail(&reported), r#"1},"spec":{"r":1},"status":{"r":2}}"#);
    let same = kind.write(sent(1, 3), Some((&reported, ""))).unwrap();
    assert_eq!(same, reported);
    let changed = kind.write(sent(3, 3), Some((&reported, ""))).unwrap();
    assert_eq!(tail(&changed), r#"2},"spec":{"r":3},"status":{"r":2}}"#);
    assert_eq!(
        errors(kind.write(sent(-1, 10), Some((&changed, "status")))),
        ["status.r: Invalid value: 10: r in body should be less than or equal to 9"]
    );
    assert_eq!(
        errors(kind.write(sent(-1, 10), Some((&changed, "")))),
        [".spec.r: Invalid value: -1: should be a non-negative integer"]
    );
}

#[test]
fn embedded_resources_are_validated() {
    let embedded = json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
    let kind = kind(json!({"e": embedded}));
    let good =
        json!({"e": {"kind": "Pod", "apiVersion": "v1", "metadata": {"labels": {"a": "b"}}}});
    assert_eq!(errors(kind.write(foo(good), None)), [""; 0]);
    assert_eq!(
        errors(kind.write(
            foo(json!({"e": {"apiVersion": "a/b/c", "metadata": {"name": "a/b"}}})),
            None
        )),
        [
            r#"spec.e.apiVersion: Invalid value: "a/b/c": unexpected GroupVersion string: a/b/c"#,
            "spec.e.kind: Required value",
            r#"spec.e.metadata.name: Invalid value: "a/b": may not contain '/'"#,
        ]
    );
}

#[test]
fn new_finalizers_without_a_domain_get_a_warning() {
    let with = |names: &str| Doc::literal(&format!(r#"{{"metadata":{{"finalizers":[{names}]}}}}"#));
    let (new, old) = (with(r#""a","b","orphan","a.b/c""#), with(r#""a""#));
    let warnings = with_cx("", |cx| kind(json!({})).warnings(cx, &new, Some(&old)));
    assert!(
        matches!(&warnings[..], [one] if one.starts_with(r#"metadata.finalizers: "b": prefer"#))
    );
}

#[test]
fn violated_rules_have_their_message_reason_and_field() {
    let map = json!({"type": "object", "additionalProperties": {"type": "integer"}});
    let kind = kind(json!({
        "a": integer(json!({"rule": " self > 0 "})),
        "b": integer(json!({"rule": "self > 0", "message": "m", "messageExpression": "'not' + ' positive'"})),
        "c": integer(json!({"rule": "self > 0", "message": "m", "messageExpression": "' '", "reason": "FieldValueForbidden"})),
        "d": with_rule(map.clone(), json!({"rule": "false", "fieldPath": "['x.y']"})),
        "e": with_rule(map, json!({"rule": "self.x > 0"})),
    }));
    assert_eq!(
        errors(kind.write(foo(json!({"a": 0, "b": 0, "c": 0, "d": {}, "e": {}})), None)),
        [
            "spec.a: Invalid value: 0: failed rule: self > 0",
            "spec.b: Invalid value: 0: not positive",
            "spec.c: Forbidden: m",
            "spec.d.[x.y]: Invalid value: failed rule: false",
            r#"spec.e: Invalid value: "object": no such key: x evaluating rule: self.x > 0"#,
        ]
    );
    let blocked = errors(kind.write(foo(json!({"a": 0, "b": "x"})), None));
    assert!(
        matches!(&blocked[..], [_, last] if last.contains("rules were not checked")),
        "{blocked:?}"
    );
}

#[test]
fn transition_rules_need_an_old_value_and_are_never_ratcheted() {
    let kind = kind(json!({
        "grows": integer(json!({"rule": "self > oldSelf"})),
        "starts": integer(json!({"rule": "oldSelf.hasValue() || self == 0", "optionalOldSelf": true})),
        "small": integer(json!({"rule": "self < 5"})),
    }));
    let fields = |new: Value, old: Option<Value>| -> Vec<String> {
        let old = old.map(foo);
        let found = errors(kind.write(foo(new), old.as_ref().map(|old| (old, ""))));
        found
            .iter()
            .map(|error| error.split(':').next().unwrap().to_string())
            .collect()
    };
    let all = json!({"grows": 1, "starts": 1, "small": 7});
    assert_eq!(fields(all.clone(), None), ["spec.small", "spec.starts"]);
    assert_eq!(fields(all.clone(), Some(all)), ["spec.grows"]);
    assert_eq!(
        fields(json!({"small": 7}), Some(json!({"small": 6}))),
        ["spec.small"]
    );
    let stored = foo(json!({"small": 7}));
    let warnings = with_warnings(|cx| assert_eq!(kind.validate_update(cx, &stored, &stored), []));
    assert_eq!(
        warnings,
        ["spec.small: Invalid value: 7: failed rule: self < 5"]
    );
}

/// Older releases stored rules without compiling them.
#[test]
fn stored_rules_that_are_broken_or_too_costly_fail_only_their_objects() {
    let strings = json!({"type": "array", "items": {"type": "string"}});
    let spec = json!({"type": "object", "properties": {
        "broken": integer(json!({"rule": "self +"})),
        "costly": with_rule(strings, json!({"rule": "self.all(a, !a.contains(a + 'x'))"})),
        "pattern": {"type": "string", "pattern": "("},
    }});
    let mut stored = write_definition(definition(&json!({"type": "object"})), None).unwrap();
    api::edit::keep(&mut stored, &definition(&spec), &["spec", "versions"]);
    conform_stored(
        &mut stored,
        api::schema::kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition").unwrap(),
    )
    .unwrap();
    assert_eq!(
        errors(write_definition(stored.clone(), Some(&stored))),
        [""; 0]
    );
    let kind = compiled(&stored, "v1");
    assert_eq!(errors(kind.write(foo(json!({})), None)), [""; 0]);
    for (spec, want) in [
        (
            json!({"broken": 1}),
            "rule compile error: compilation failed",
        ),
        (
            json!({"costly": ["a".repeat(20_000)]}),
            "call cost exceeds limit",
        ),
        (json!({"pattern": ""}), "but pattern is invalid"),
    ] {
        let found = errors(kind.write(foo(spec), None));
        assert!(
            matches!(&found[..], [one] if one.contains(want)),
            "{found:?}"
        );
    }
}

#[test]
fn an_object_has_one_budget_for_all_rules() {
    let item = with_rule(
        json!({"type": "string"}),
        json!({"rule": "self.contains(self)"}),
    );
    let stored = definition(&json!({"type": "array", "items": item}));
    let mut kind = compiled(&stored, "v1");
    kind.scale = None;
    // Each item costs 810 000 and a little.
    let found = errors(kind.write(foo(json!(vec!["a".repeat(9_000); 20])), None));
    let want =
        r#"spec[12]: Invalid value: "string": validation failed due to running out of cost budget"#;
    assert!(
        matches!(&found[..], [one] if one.starts_with(want)),
        "{found:?}"
    );
}

#[test]
fn definitions_with_bad_patterns_defaults_or_rules_are_rejected() {
    let list = |items: Value| json!({"type": "array", "items": items});
    let rule = ".x-kubernetes-validations[0]";
    for (spec, want) in [
        (
            json!({"type": "string", "pattern": "(a"}),
            r#".pattern: Invalid value: "(a": must be a valid regular expression, but isn't: error parsing regexp: missing closing ): `(a`"#.to_string(),
        ),
        (
            json!({"type": "integer", "default": "a"}),
            r#".default: Invalid value: "string":  in body must be of type integer: "string""#.to_string(),
        ),
        (
            json!({"type": "object", "default": {"a": 1}}),
            r#".default: Invalid value: {"a":1}: must not have unknown fields"#.to_string(),
        ),
        (
            json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": {
                "metadata": {"type": "object", "properties": {"name": {"type": "string", "default": "a/b"}}}}}),
            r#".properties[metadata].properties[name].default: Invalid value: "a/b": must result in valid metadata: metadata.name"#.to_string(),
        ),
        (
            with_rule(json!({"type": "integer", "default": 0}), json!({"rule": "self > 0"})),
            ".default: Invalid value: 0: failed rule: self > 0".to_string(),
        ),
        (
            integer(json!({"rule": "self"})),
            format!(r#"{rule}.rule: Invalid value: {{"Rule":"self","Message":"","MessageExpression":"","Reason":null,"FieldPath":"","OptionalOldSelf":null}}: cel expression must evaluate to a bool"#),
        ),
        (
            integer(json!({"rule": "true", "messageExpression": "1"})),
            format!("{rule}.messageExpression: Invalid value: {{"),
        ),
        (
            integer(json!({"rule": "true", "optionalOldSelf": false})),
            format!("{rule}.optionalOldSelf: Invalid value: false: may not be set if oldSelf is not used in rule"),
        ),
        (
            list(integer(json!({"rule": "self == oldSelf"}))),
            format!(r#".items{rule}.rule: Invalid value: "self == oldSelf": oldSelf cannot be used on the uncorrelatable portion of the schema within "#),
        ),
        (
            json!({"type": "array", "maxItems": 6_000_000, "items": integer(json!({"rule": "self > 0"}))}),
            format!(".items{rule}.rule: Forbidden: estimated rule cost exceeds budget by factor of 1.200000x (try"),
        ),
        (
            (0..api::structural::MAX_DEPTH).fold(json!({"type": "string"}), |items, _| list(items)),
            "spec.validation.openAPIV3Schema: Forbidden: must not be nested more than 128 levels deep".to_string(),
        ),
    ] {
        let found = definition_errors(&spec);
        assert!(matches!(&found[..], [one] if one.starts_with(&want)), "{found:#?}\nwant {want}");
    }
}

#[test]
fn the_costliest_rules_of_a_schema_over_its_limit_are_named() {
    let item = integer(json!({"rule": "self > 0"}));
    let list = json!({"type": "array", "maxItems": 5_000_000, "items": item});
    let properties: serde_json::Map<_, _> =
        (0..11).map(|at| (format!("p{at}"), list.clone())).collect();
    let found = definition_errors(&json!({"type": "object", "properties": properties}));
    assert_eq!(
        found
            .iter()
            .filter(|one| one.contains("contributed to"))
            .count(),
        4
    );
    assert!(
        found[4].contains("OpenAPIv3 schema exceeds budget by factor of 1.100000x"),
        "{found:?}"
    );
}

/// Test threads have the 2 MiB of the server's threads.
#[test]
fn the_deepest_accepted_schema_fits_the_stack() {
    let levels = api::structural::MAX_DEPTH - 3;
    let leaf = with_rule(
        json!({"type": "integer", "default": 1}),
        json!({"rule": "self > 0"}),
    );
    let object = |inner| json!({"type": "object", "properties": {"a": inner}});
    let schema = with_rule(
        (0..levels).fold(leaf, |inner, _| object(inner)),
        json!({"rule": "self == oldSelf"}),
    );
    let kind = kind(json!({"a": schema}));
    let deep = foo((0..=levels).fold(json!(0), |inner, _| json!({"a": inner})));
    assert_eq!(errors(kind.write(deep.clone(), None)).len(), 1);
    assert_eq!(errors(kind.write(deep.clone(), Some((&deep, "")))), [""; 0]);
}
