//! Tests of compilation, normalisation, defaulting and validation.

use super::*;
use crate::conform::{Unknown, conform, conform_stored};
use crate::minor::Minor;
use crate::schema::Type;

fn compiled(json: &str) -> Arc<Schema> {
    Schema::compile(Doc::literal(json).root()).unwrap()
}

/// A kind whose `spec` has a schema.
fn kind(spec: &str) -> Type {
    let schema = format!(r#"{{"type":"object","properties":{{"spec":{spec}}}}}"#);
    Type::custom("Foo", compiled(&schema))
}

fn with_spec(spec: &str) -> Doc {
    Doc::literal(&format!(r#"{{"spec":{spec}}}"#))
}

/// A client's `spec` after decoding and defaulting, and the findings of strict decoding.
fn decoded(schema: &str, spec: &str) -> (String, Vec<String>) {
    let (kind, mut doc) = (kind(schema), with_spec(spec));
    let found = conform(&mut doc, &kind, Unknown::Drop).unwrap();
    crate::defaults::apply(&mut doc, &kind, "", Minor::NEWEST);
    let spec = doc.root().get("spec").unwrap().to_string();
    (spec, found.iter().map(ToString::to_string).collect())
}

fn errors(schema: &str, new: &str, old: Option<&str>) -> Vec<String> {
    let schema = kind(schema).structural.unwrap();
    let (new, old) = (with_spec(new), old.map(with_spec));
    let mut found = schema.validate("", new.root(), old.as_ref().map(Doc::root));
    found.extend(schema.validate_list_types(new.root()));
    found.iter().map(ToString::to_string).collect()
}

#[test]
fn equal_subtrees_are_shared_while_in_use() {
    let one = compiled(r#"{"description":"a","items":{"title":"b","maxLength":4711}}"#);
    let other = compiled(r#"{"properties":{"p":{"maxLength":4711},"q":{"minLength":4711}}}"#);
    let shared = one.items.as_ref().unwrap();
    assert!(Arc::ptr_eq(shared, other.property("p").unwrap()));
    assert!(!Arc::ptr_eq(shared, other.property("q").unwrap()));
    let weak = Arc::downgrade(shared);
    drop((one, other));
    assert!(weak.upgrade().is_none());
}

#[test]
fn resources_become_canonical() {
    let mut doc = Doc::literal(
        r#"{"z":1,"spec":{"b":[1.0,1e2,1.50,-0.0,"",{},[]],"a":1,"a":2},"metadata":{"x":1,"name":"n"},"apiVersion":"a/v1","kind":"Foo"}"#,
    );
    let kind = kind(r#"{"x-kubernetes-preserve-unknown-fields":true}"#);
    let found = conform(&mut doc, &kind, Unknown::Drop).unwrap();
    assert_eq!(
        doc.to_string(),
        r#"{"kind":"Foo","apiVersion":"a/v1","metadata":{"name":"n"},"spec":{"a":2,"b":[1,100,1.5,0,"",{},[]]}}"#
    );
    assert_eq!(
        crate::codec::strict_decoding_error(&found),
        r#"strict decoding error: duplicate field "spec.a", unknown field "metadata.x", unknown field "z""#
    );
    let error = conform(&mut with_spec("1e999"), &kind, Unknown::Drop).unwrap_err();
    assert!(error.to_string().contains("number 1e999"), "{error}");
}

#[test]
fn pruning_resumes_below_declared_properties() {
    let schema = r#"{"x-kubernetes-preserve-unknown-fields":true,"properties":{
        "l":{"items":{"properties":{"a":{},"n":{"nullable":true}}}},
        "m":{"additionalProperties":{"properties":{"a":{}}}},
        "open":{"x-kubernetes-preserve-unknown-fields":true,"items":{}}}}"#;
    let (spec, found) = decoded(
        schema,
        r#"{"l":[{"a":null,"n":null,"x":1}],"m":{"k":{"a":1,"y":2},"gone":null},"open":[{"x":1}],"u":{"v":null}}"#,
    );
    assert_eq!(
        spec,
        r#"{"l":[{"n":null}],"m":{"k":{"a":1}},"open":[{"x":1}],"u":{"v":null}}"#
    );
    assert_eq!(
        found,
        [
            r#"unknown field "spec.l[0].x""#,
            r#"unknown field "spec.m.k.y""#
        ]
    );
}

#[test]
fn embedded_metadata_is_coerced() {
    let schema = r#"{"x-kubernetes-embedded-resource":true,"properties":{"a":{}}}"#;
    let (spec, found) = decoded(
        schema,
        r#"{"kind":"K","metadata":{"name":"n","labels":{},"x":1}}"#,
    );
    assert_eq!(spec, r#"{"kind":"K","metadata":{"name":"n"}}"#);
    assert_eq!(found, [r#"unknown field "spec.metadata.x""#]);

    let malformed = with_spec(r#"{"kind":1,"metadata":{"labels":1,"name":"n"}}"#);
    let error = conform(&mut malformed.clone(), &kind(schema), Unknown::Drop).unwrap_err();
    assert_eq!(
        error.to_string(),
        "spec.kind: Invalid value: 1: must be a string"
    );
    let mut stored = malformed;
    conform_stored(&mut stored, &kind(schema)).unwrap();
    assert_eq!(
        stored.to_string(),
        r#"{"metadata":{},"spec":{"metadata":{"name":"n"}}}"#
    );
}

#[test]
fn defaults_fill_absent_fields_and_nulls() {
    let schema = r#"{"properties":{
        "a":{"default":{},"properties":{"b":{"default":1.0}}},
        "l":{"items":{"default":"x"}},
        "n":{"default":1,"nullable":true},"p":{"default":2},"z":{"default":3}}}"#;
    let (spec, _) = decoded(schema, r#"{"l":[null,"y"],"n":null,"p":null,"z":0}"#);
    assert_eq!(spec, r#"{"a":{"b":1},"l":["x","y"],"n":null,"p":2,"z":0}"#);
}

#[test]
fn nested_defaults_cannot_fill_the_memory() {
    let level = r#"{"default":[null,null,null,null],"items":"#;
    let kind = kind(&format!("{}{{}}{}", level.repeat(40), "}".repeat(40)));
    let mut doc = Doc::new();
    crate::defaults::apply(&mut doc, &kind, "", Minor::NEWEST);
    assert_eq!(kind.structural.unwrap().default_bytes, usize::MAX);
    assert!((4 << 20..16 << 20).contains(&doc.size_hint()));
}

#[test]
fn errors_have_upstreams_texts() {
    for (schema, value, want) in [
        (
            r#"{"type":"integer"}"#,
            r#""1""#,
            &[r#"spec: Invalid value: "string": spec in body must be of type integer: "string""#][..],
        ),
        (
            r#"{"x-kubernetes-int-or-string":true}"#,
            "true",
            &[
                r#"spec: Invalid value: "boolean": spec in body must be of type integer,string: "boolean""#,
            ],
        ),
        (
            r#"{"type":"integer","format":"int32"}"#,
            "2147483648",
            &[
                r#"<nil>: Invalid value: "": Checked value must be of type integer with format int32 in spec"#,
            ],
        ),
        (
            r#"{"type":"string","format":"date"}"#,
            r#""x""#,
            &[r#"spec: Invalid value: "x": spec in body must be of type date: "x""#],
        ),
        (r#"{"type":"string","format":"other"}"#, r#""x""#, &[]),
        (r#"{"maxLength":1}"#, r#""é""#, &[]),
        (
            r#"{"maxLength":1}"#,
            r#""ab""#,
            &["spec: Too long: may not be more than 1 byte"],
        ),
        (
            r#"{"minLength":2,"pattern":"^a"}"#,
            r#""b""#,
            &[r#"spec: Invalid value: "b": spec in body should be at least 2 chars long"#],
        ),
        (
            r#"{"pattern":"^\\d$"}"#,
            r#""٣""#,
            &[r#"spec: Invalid value: "٣": spec in body should match '^\d$'"#],
        ),
        (
            r#"{"type":"integer","maximum":1000000,"multipleOf":2}"#,
            "1000001",
            &[
                "spec: Invalid value: 1000001: spec in body should be a multiple of 2",
                "spec: Invalid value: 1000001: spec in body should be less than or equal to 1000000",
            ],
        ),
        (
            r#"{"type":"number","minimum":1000000,"exclusiveMinimum":true,"multipleOf":0.1}"#,
            "0.3",
            &["spec: Invalid value: 0.3: spec in body should be greater than 1e+06"],
        ),
        (
            r#"{"enum":["a",1]}"#,
            r#""b""#,
            &[r#"spec: Unsupported value: "b": supported values: "a", "1""#],
        ),
        (
            r#"{"maxItems":1,"items":{"type":"string"}}"#,
            r#"["a",null]"#,
            &[
                r#"spec[1]: Invalid value: "null": spec[1] in body must be of type string: "null""#,
                "spec: Too many: 2: must have at most 1 item",
            ],
        ),
        (
            r#"{"minProperties":1,"required":["a"]}"#,
            "{}",
            &[
                "spec: Invalid value: 0: spec in body should have at least 1 properties",
                "spec.a: Required value",
            ],
        ),
        (
            r#"{"oneOf":[{"required":["a"]},{"required":["b"]}]}"#,
            "{}",
            &[
                r#"<nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found none valid"#,
                "spec.a: Required value",
            ],
        ),
        (
            r#"{"anyOf":[{"minimum":2},{}],"allOf":[{},{}],"not":{"maximum":1}}"#,
            "1",
            &[r#"<nil>: Invalid value: "": "spec" must not validate the schema (not)"#],
        ),
        (
            r#"{"x-kubernetes-list-type":"set"}"#,
            r#"["a","b","a","a"]"#,
            &[r#"spec[2]: Duplicate value: "a""#],
        ),
        (
            r#"{"x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["k","j"]}"#,
            r#"[{"j":1,"k":1},{"j":2,"k":1},{"j":1,"k":1,"v":1}]"#,
            &[r#"spec[2]: Duplicate value: {"j":1,"k":1}"#],
        ),
    ] {
        assert_eq!(errors(schema, value, None), want, "{schema}");
    }
}

#[test]
fn ratcheting_forgives_only_unchanged_values() {
    let item = r#"{"properties":{"k":{},"v":{"maximum":1}}}"#;
    let schema = format!(
        r#"{{"properties":{{"n":{{}},"atomic":{{"items":{item}}},
            "map":{{"items":{item},"x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["k"]}}}}}}"#
    );
    let old = r#"{"atomic":[{"v":2}],"map":[{"k":"a","v":2}]}"#;
    let fields = |new: &str| -> Vec<String> {
        let found = errors(&schema, new, Some(old)).into_iter();
        found
            .map(|error| error.split(':').next().unwrap().to_string())
            .collect()
    };
    let unchanged = r#"{"atomic":[{"v":2}],"map":[{"k":"b"},{"k":"a","v":2}],"n":1}"#;
    assert_eq!(fields(unchanged), [""; 0]);
    assert_eq!(
        fields(r#"{"atomic":[{"v":2},{}],"map":[{"k":"b","v":2},{"k":"a","v":3}]}"#),
        ["spec.atomic[0].v", "spec.map[0].v", "spec.map[1].v"]
    );
}

#[test]
fn validation_ends_when_its_budget_is_spent() {
    let alternatives = vec![r#"{"minimum":0}"#; 100].join(",");
    let schema = compiled(&format!(r#"{{"items":{{"allOf":[{alternatives}]}}}}"#));
    let list = Doc::literal(&format!("[{}]", vec!["1"; 100].join(",")));
    assert_eq!(schema.validate_within(20_000, "", list.root(), None), []);
    let errors = schema.validate_within(5_000, "", list.root(), None);
    assert!(errors[0].detail.ends_with("too much work"), "{errors:?}");
}

#[test]
fn compiling_a_pattern_is_charged_before_it_starts() {
    let schema = compiled(r#"{"items":{"pattern":"\\pL{900}"}}"#);
    assert!(schema.pattern_weight > 100_000);
    let errors = schema.validate_within(100_000, "", Doc::literal(r#"[""]"#).root(), None);
    assert!(errors[0].detail.ends_with("too much work"), "{errors:?}");
}

/// Test threads have the 2 MiB of the server's threads.
#[test]
fn the_deepest_schema_and_object_fit_the_stack() {
    let nested = |open: &str, inner: &str, close: &str, depth| {
        format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    let leaf = r#"{"x-kubernetes-preserve-unknown-fields":true,"type":"string"}"#;
    let schema = |depth| nested(r#"{"properties":{"a":"#, leaf, "}}", depth - 1);
    let too_deep = Doc::literal(&schema(MAX_DEPTH + 1));
    assert_eq!(
        Schema::compile(too_deep.root()).unwrap_err(),
        SchemaError::TooDeep
    );
    let schema = compiled(&schema(MAX_DEPTH));
    let mut doc = Doc::literal(&nested(r#"{"a":"#, "1", "}", 1_000));
    schema.normalize(&mut doc, Source::Client).unwrap();
    // Undeclared fields count as changed, so the error is not ratcheted.
    assert_eq!(schema.validate("", doc.root(), Some(doc.root())).len(), 1);
    let negations = compiled(&nested(r#"{"not":"#, "{}", "}", MAX_DEPTH - 1));
    assert_eq!(negations.validate("", doc.root(), None).len(), 1);
}
