//! Tests of the documents of custom resources and aggregated APIs.

use std::sync::Arc;

use api::minor::Minor;
use serde_json::{Value, json};

use crate::catalog::{Catalog, Row};
use crate::document::Ask;
use crate::openapi::{Aggregated, Custom, OpenApi, PROTOBUF};

const KEY: &str = "apis/stable.example.com/v1";
const KIND: &str = "com.example.stable.v1.CronTab";
const PATH: &str = "/apis/stable.example.com/v1/namespaces/{namespace}/crontabs/{name}";

fn serving(definition: String, generation: i64) -> OpenApi {
    let mut row = Row::from(api::resources::resource("apps", "v1", "deployments").unwrap());
    row.group = "stable.example.com".into();
    (row.resource.name, row.resource.singular) = ("crontabs".into(), "crontab".into());
    (row.resource.kind, row.resource.list_kind) = ("CronTab".into(), "CronTabList".into());
    row.resource.subresources.clear();
    let custom = Custom {
        group: "stable.example.com".into(),
        plural: "crontabs".into(),
        uid: "u".to_string(),
        generation,
        json: definition.into(),
    };
    OpenApi::new(Arc::new(Catalog::new([row])), vec![custom], Minor::NEWEST)
}

fn with_schema(schema: &Value) -> OpenApi {
    let version = json!({"name": "v1", "schema": {"openAPIV3Schema": schema}});
    serving(json!({"spec": {"versions": [version]}}).to_string(), 1)
}

fn get(open: &OpenApi, path: &str, aggregated: &[Aggregated]) -> Value {
    let ask = Ask {
        path,
        ..Ask::default()
    };
    serde_json::from_slice(&open.respond_with(&ask, aggregated).unwrap().body).unwrap()
}

fn example() -> OpenApi {
    with_schema(
        &json!({"type": "object", "description": "ours", "required": ["null", "port"], "properties": {
            "null": {"type": "array", "items": {"type": "string"}, "nullable": true},
            "open": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": {"type": "string"}}},
            "port": {"x-kubernetes-int-or-string": true, "default": 1, "minimum": 1},
            "inner": {"type": "object", "x-kubernetes-embedded-resource": true, "properties": {"a": {"type": "string"}}},
        }}),
    )
}

#[test]
fn version_3_has_the_whole_schema() {
    let document = get(&example(), &format!("/openapi/v3/{KEY}"), &[]);
    let patch = &document["paths"][PATH]["patch"];
    assert_eq!(
        patch["operationId"],
        "patchStableExampleComV1NamespacedCronTab"
    );
    let patches = patch["requestBody"]["content"].as_object().unwrap();
    assert!(patches.len() == 3 && !patches.contains_key("application/strategic-merge-patch+json"));
    assert_eq!(document["paths"].as_object().unwrap().len(), 3);
    let schemas = &document["components"]["schemas"];
    let (kind, properties) = (&schemas[KIND], &schemas[KIND]["properties"]);
    assert_eq!(kind["description"], "ours");
    assert_eq!(
        kind["x-kubernetes-group-version-kind"][0]["kind"],
        "CronTab"
    );
    assert_eq!(properties["null"]["items"]["type"], "string");
    assert_eq!(properties["port"]["anyOf"][1]["type"], "string");
    assert_eq!(properties["port"]["default"], 1);
    assert_eq!(
        properties["inner"]["required"],
        json!(["kind", "apiVersion"])
    );
    let metadata = properties["metadata"]["allOf"][0]["$ref"].as_str().unwrap();
    assert!(schemas[metadata.rsplit('/').next().unwrap()]["properties"]["name"].is_object());
    let items = &schemas[format!("{KIND}List")]["properties"]["items"]["items"];
    assert_eq!(items["$ref"], format!("#/components/schemas/{KIND}"));
}

#[test]
fn version_2_leaves_out_what_kubectl_would_misread() {
    let document = get(&example(), "/openapi/v2", &[]);
    let kind = &document["definitions"][KIND];
    assert_eq!(kind["required"], json!(["port"]));
    assert_eq!(kind["properties"]["null"], json!({}));
    assert_eq!(
        kind["properties"]["open"],
        json!({"x-kubernetes-preserve-unknown-fields": true})
    );
    assert_eq!(
        kind["properties"]["port"],
        json!({"x-kubernetes-int-or-string": true, "minimum": 1})
    );
}

#[test]
fn hashes_follow_the_generation_and_read_no_definition() {
    let url =
        |open: &OpenApi| get(open, "/openapi/v3", &[])["paths"][KEY]["serverRelativeURL"].clone();
    let unreadable = serving("{".to_string(), 1);
    assert_eq!(url(&example()), url(&unreadable));
    assert_ne!(url(&example()), url(&serving("{".to_string(), 2)));
    let url = url(&unreadable);
    let (path, query) = url.as_str().unwrap().split_once('?').unwrap();
    let ask = Ask {
        path,
        query,
        ..Ask::default()
    };
    assert_eq!(unreadable.respond(&ask).unwrap().status, 200);
    assert_eq!(
        get(&unreadable, path, &[])["components"]["schemas"][KIND]["type"],
        "object"
    );
}

#[test]
fn the_deepest_stored_schema_fits_the_stack() {
    let schema = format!(
        "{}{{}}{}",
        r#"{"type":"array","items":"#.repeat(990),
        "}".repeat(990)
    );
    let version = format!(r#"{{"name":"v1","schema":{{"openAPIV3Schema":{schema}}}}}"#);
    let ask = Ask {
        path: "/openapi/v2",
        accept: PROTOBUF,
        ..Ask::default()
    };
    let open = serving(format!(r#"{{"spec":{{"versions":[{version}]}}}}"#), 1);
    assert_eq!(open.respond(&ask).unwrap().status, 200);
}

#[test]
fn aggregated_documents_add_only_their_own_paths_and_new_names() {
    let v2 = json!({
        "paths": {"/apis/a.b/v1/things": {}, "/apis/other/v1/": {}},
        "definitions": {"a.Thing": {"type": "object"}, KIND: {"description": "theirs"}},
    });
    let aggregated = [Aggregated {
        key: "apis/a.b/v1".to_string(),
        hash: "AB".to_string(),
        v2: Some(v2.to_string().into()),
    }];
    let open = example();
    let index = get(&open, "/openapi/v3", &aggregated);
    assert_eq!(
        index["paths"]["apis/a.b/v1"]["serverRelativeURL"],
        "/openapi/v3/apis/a.b/v1?hash=AB"
    );
    assert!(get(&open, "/openapi/v2", &[])["definitions"]["a.Thing"].is_null());
    let merged = get(&open, "/openapi/v2", &aggregated);
    assert_eq!(merged["definitions"]["a.Thing"]["type"], "object");
    assert_eq!(merged["definitions"][KIND]["description"], "ours");
    assert!(merged["paths"]["/apis/a.b/v1/things"].is_object());
    assert!(merged["paths"]["/apis/other/v1/"].is_null());
}
