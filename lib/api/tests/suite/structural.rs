//! Properties of custom resources, over arbitrary and mostly malformed schemas, objects and paths.

use api::apply::FieldManager;
use api::conform::{Unknown, conform, conform_stored};
use api::doc::Doc;
use api::jsonpath::JsonPath;
use api::minor::Minor;
use api::schema::Type;
use api::structural::{Schema, Source};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Map, Value, json};

const KEYS: [&str; 6] = ["a", "b", "c", "kind", "metadata", "name"];

fn object_of(
    members: impl Strategy<Value = Vec<(&'static str, Value)>>,
) -> impl Strategy<Value = Value> {
    let named = |(key, value): (&str, Value)| (key.to_string(), value);
    members.prop_map(move |all| Value::Object(all.into_iter().map(named).collect::<Map<_, _>>()))
}

fn value() -> BoxedStrategy<Value> {
    let scalars = json!([
        null,
        true,
        0,
        -1,
        2,
        2.0,
        0.5,
        1e300,
        i64::MIN,
        i64::MAX,
        "",
        "a",
        "é(",
        "1h"
    ]);
    let scalar = select(scalars.as_array().cloned().unwrap_or_default());
    let nested = scalar.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::Array),
            object_of(vec((select(&KEYS[..]), inner), 0..4)),
        ]
    });
    nested.boxed()
}

fn keyword() -> BoxedStrategy<(&'static str, Value)> {
    let text = |values: &'static [&'static str]| select(values).prop_map(Value::from);
    let flags = &[
        "nullable",
        "exclusiveMinimum",
        "additionalProperties",
        "x-kubernetes-int-or-string",
        "x-kubernetes-embedded-resource",
        "x-kubernetes-preserve-unknown-fields",
    ];
    let valued = &[
        "default",
        "enum",
        "minimum",
        "maximum",
        "multipleOf",
        "maxLength",
        "minLength",
        "maxItems",
        "minProperties",
        "pattern",
        "required",
        "items",
        "properties",
    ];
    let keys = vec(text(&KEYS), 0..3).prop_map(Value::Array);
    prop_oneof![
        3 => (Just("type"), text(&["object", "array", "string", "integer", "number", "x"])),
        1 => (Just("format"), text(&["int32", "float", "duration", "date-time", "uri"])),
        1 => (Just("x-kubernetes-list-type"), text(&["set", "map"])),
        1 => (select(&["required", "x-kubernetes-list-map-keys"][..]), keys),
        2 => (select(&flags[..]), any::<bool>().prop_map(Value::from)),
        4 => (select(&valued[..]), value()),
    ]
    .boxed()
}

fn schema() -> impl Strategy<Value = Value> {
    object_of(vec(keyword(), 0..4)).prop_recursive(4, 32, 4, |inner| {
        let alternatives = vec(inner.clone(), 0..3).prop_map(Value::Array);
        let member = prop_oneof![
            3 => keyword(),
            3 => (Just("properties"), object_of(vec((select(&KEYS[..]), inner.clone()), 0..5))),
            2 => (select(&["items", "additionalProperties", "not"][..]), inner),
            1 => (select(&["allOf", "anyOf", "oneOf"][..]), alternatives),
        ];
        object_of(vec(member, 0..5))
    })
}

fn kind_with(spec: &Value) -> Type {
    let schema = Doc::literal(&json!({"type": "object", "properties": {"spec": spec}}).to_string());
    Type::custom(
        "Foo",
        Schema::compile(schema.root()).expect("the schema is structural"),
    )
}

fn resource(spec: &Value) -> Doc {
    Doc::literal(&json!({"kind": "Foo", "apiVersion": "a.b/v1", "spec": spec}).to_string())
}

fn stored(kind: &Type, spec: &Value) -> Doc {
    let mut doc = resource(spec);
    conform_stored(&mut doc, kind).expect("the document conforms");
    api::defaults::apply(&mut doc, kind, "", Minor::NEWEST);
    doc
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..Default::default() })]

    #[test]
    fn stored_objects_have_nothing_left_to_prune(schema in schema(), spec in value()) {
        let kind = kind_with(&schema);
        // The store keeps a null in a required field, which no reader sees.
        let mut read = stored(&kind, &spec);
        kind.structural.as_ref().unwrap().normalize(&mut read, Source::Read).unwrap();
        let text = read.to_string();
        let mut again = Doc::literal(&text);
        prop_assert_eq!(conform(&mut again, &kind, Unknown::Drop), Ok(Vec::new()));
        prop_assert_eq!(again.to_string(), text);
    }

    #[test]
    fn ratcheting_adds_no_errors(schema in schema(), new in value(), old in value()) {
        let kind = kind_with(&schema);
        let (new, old) = (stored(&kind, &new), stored(&kind, &old));
        let schema = kind.structural.unwrap();
        let all = schema.validate("", new.root(), None);
        for old in [&old, &new] {
            for error in schema.validate("", new.root(), Some(old.root())) {
                prop_assert!(all.contains(&error), "{}", error);
            }
        }
        let duplicates = schema.validate_list_types(new.root());
        prop_assert!(duplicates.iter().all(|error| error.field.starts_with("spec")));
    }

    #[test]
    fn applying_nothing_keeps_the_spec(schema in schema(), live in value(), config in value()) {
        let kind = kind_with(&schema);
        let fields = FieldManager {
            schema: &kind,
            api_version: "a.b/v1",
            kind: "Foo",
            subresource: "",
            reset: None,
            now: "2026-01-01T00:00:00Z",
            versions: None,
        };
        let live = stored(&kind, &live);
        let applied = fields.apply(&live, &resource(&config), "one", true);
        let live = applied.unwrap_or(live);
        let nothing = Doc::literal(r#"{"kind":"Foo","apiVersion":"a.b/v1"}"#);
        let new = fields.apply(&live, &nothing, "two", false).unwrap();
        prop_assert_eq!(new.root().get("spec"), live.root().get("spec"));
    }

    #[test]
    fn json_paths_select_values_of_the_document(
        path in r#"(\.[ab*é]?|\[|\]|\[[-01:*,]{1,4}\]|\[\?\(|\)\]|[@'"\\ ]|[=<!]=?|-?1|true){0,10}"#,
        value in value(),
    ) {
        let doc = Doc::literal(&value.to_string());
        let found = JsonPath::parse(&path).and_then(|path| path.find(doc.root()));
        match found {
            Ok(nodes) => prop_assert!(nodes.iter().all(|node| std::ptr::eq(node.doc(), &doc))),
            Err(text) => prop_assert!(!text.is_empty()),
        }
    }
}
