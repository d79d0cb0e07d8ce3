//! Server-side apply: emptied values, untyped values, other versions, subresources and the memory limit.

use apiserver_protocol::user::User;
use serde_json::{Value, json};

use crate::registry::myself;
use crate::testing::Server;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const APPLY: [(&str, &str); 1] = [("content-type", "application/apply-patch+yaml")];

/// An object and the version through which it is written.
struct Target<'s> {
    server: &'s Server,
    api_version: &'static str,
    kind: &'static str,
    path: String,
    name: String,
}

impl<'s> Target<'s> {
    fn new(server: &'s Server, api_version: &'static str, kind: &'static str, name: &str) -> Self {
        let root = if api_version == "v1" { "api" } else { "apis" };
        let path = format!(
            "/{root}/{api_version}/namespaces/default/{}s/{name}",
            kind.to_lowercase()
        );
        Self {
            server,
            api_version,
            kind,
            path,
            name: name.into(),
        }
    }

    /// `suffix` is the subresource and the query. Returns the object or a Status.
    async fn send(&self, user: &User, suffix: &str, mut body: Value) -> Value {
        (body["apiVersion"], body["kind"]) = (json!(self.api_version), json!(self.kind));
        body["metadata"]["name"] = json!(self.name);
        let (path, body) = (format!("{}{suffix}", self.path), body.to_string());
        let (_, body) = self
            .server
            .send(user, "PATCH", &path, &APPLY, body.as_bytes())
            .await;
        serde_json::from_slice(&body).unwrap()
    }

    async fn apply(&self, manager: &str, spec: Value) -> Value {
        let query = format!("?fieldManager={manager}&force=true");
        let object = self.send(&myself(), &query, json!({"spec": spec})).await;
        assert_eq!(object["kind"], self.kind, "{object}");
        object
    }

    async fn patch(&self, suffix: &str, patch: Value) -> Value {
        let path = format!("{}{suffix}", self.path);
        let doc = self
            .server
            .ask("PATCH", &path, &patch.to_string())
            .await
            .ok();
        serde_json::from_str(&doc.to_string()).unwrap()
    }
}

/// Serves the kind App, stored as `a.b/v1`. In `a.b/v2`, `retries` has a default, `new` exists and `old` does not.
async fn server_with_apps() -> Server {
    let object = json!({"type": "object", "properties": {"a": {"type": "integer"}}});
    let mut v1 = json!({
        "object": object,
        "map": {"type": "object", "additionalProperties": object},
        "nullable": {"type": "object", "nullable": true, "required": ["a"], "properties": object["properties"]},
        "keyed": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
            "items": {"type": "object", "required": ["k"], "properties": {"k": {"type": "integer"}, "object": object}}},
        "open": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        "retries": {"type": "integer"},
    });
    let mut v2 = v1.clone();
    v1["old"] = json!({"type": "integer"});
    v2["new"] = json!({"type": "integer", "default": 1});
    v2["retries"]["default"] = json!(1);
    let versions = [("v1", v1), ("v2", v2)].map(|(name, spec)| {
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": spec}, "status": object}});
        json!({"name": name, "served": true, "storage": name == "v1", "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema}})
    });
    let spec = json!({"group": "a.b", "scope": "Namespaced", "names": {"plural": "apps", "kind": "App"}, "versions": versions});
    let server = Server::start().await;
    let definition = json!({"metadata": {"name": "apps.a.b"}, "spec": spec});
    server.create(CRDS, &definition.to_string()).await.ok();
    server
}

fn versions<'s>(server: &'s Server, name: &str) -> [Target<'s>; 2] {
    ["a.b/v1", "a.b/v2"].map(|version| Target::new(server, version, "App", name))
}

/// Null if the manager owns nothing.
fn owned_by(object: &Value, manager: &str) -> Value {
    let mut entries = object["metadata"]["managedFields"]
        .as_array()
        .unwrap()
        .iter();
    let entry = entries.find(|entry| entry["manager"] == manager);
    entry
        .map(|entry| entry["fieldsV1"].clone())
        .unwrap_or_default()
}

#[tokio::test]
async fn an_emptied_object_stays_if_an_applier_sent_it() {
    let server = server_with_apps().await;
    let spec = |value: Value| json!({"object": value, "map": {"k": value}, "keyed": [{"k": 1, "object": value}], "open": {"x": value}});
    let (filled, empty) = (spec(json!({"a": 1})), spec(json!({})));
    let [v1, v2] = versions(&server, "a");
    for first in [&v1, &v2] {
        first.apply("one", filled.clone()).await;
        v1.patch("", json!({"spec": {"retries": null}})).await;
        assert_eq!(v1.apply("one", empty.clone()).await["spec"], empty);
    }
    v1.apply("two", filled).await;
    assert_eq!(v1.apply("two", json!({})).await["spec"], empty);

    let pod =
        |config: Value| json!({"containers": [{"name": "c", "image": "i"}], "dnsConfig": config});
    let controller = Target::new(&server, "v1", "ReplicationController", "a");
    for config in [json!({"searches": ["a"]}), json!({})] {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod(config.clone())});
        let object = controller.apply("one", json!({"template": template})).await;
        assert_eq!(object["spec"]["template"]["spec"]["dnsConfig"], config);
    }
}

#[tokio::test]
async fn an_emptied_nullable_object_that_no_applier_sent_becomes_null() {
    let server = server_with_apps().await;
    let [app, _] = versions(&server, "a");
    let null = json!({"nullable": null});
    app.apply("one", json!({"nullable": {"a": 1}})).await;
    assert_eq!(app.apply("one", null.clone()).await["spec"], null);
    app.apply("one", json!({})).await;
    app.patch("", json!({"spec": {"nullable": {"a": 1}}})).await;
    app.apply("one", json!({"nullable": {"a": 2}})).await;
    assert_eq!(app.apply("one", json!({})).await["spec"], null);
}

#[tokio::test]
async fn fields_of_untyped_objects_are_tracked_across_nulls_and_changes_of_type() {
    let server = server_with_apps().await;
    let [app, _] = versions(&server, "a");
    let spec = |value: Value| json!({"open": {"x": value}});
    app.apply("one", spec(json!({"a": 1}))).await;
    assert_eq!(
        app.apply("two", spec(Value::Null)).await["spec"],
        spec(json!({"a": 1}))
    );
    assert_eq!(
        owned_by(&app.apply("two", spec(json!(1))).await, "one"),
        Value::Null
    );
    let object = app
        .patch(
            "?fieldManager=three",
            json!({"spec": spec(json!({"b": 1}))}),
        )
        .await;
    assert_eq!(
        owned_by(&object, "three")["f:spec"]["f:open"]["f:x"],
        json!({".": {}, "f:b": {}})
    );
}

#[tokio::test]
async fn a_repeated_apply_at_another_version_does_not_write() {
    let server = server_with_apps().await;
    let [_, v2] = versions(&server, "a");
    for spec in [json!({}), json!({"new": 2}), json!({"object": null})] {
        let first = v2.apply("one", spec.clone()).await;
        assert_eq!(v2.apply("one", spec).await, first);
    }
}

#[tokio::test]
async fn a_repeated_apply_does_not_write_to_reorder_managers() {
    let server = server_with_apps().await;
    let [app, _] = versions(&server, "a");
    app.apply("one", json!({"object": null})).await;
    let mut object = app.apply("two", json!({"retries": 1})).await;
    for entry in object["metadata"]["managedFields"].as_array_mut().unwrap() {
        entry["time"] = json!("2020-01-01T00:00:00Z");
    }
    object["spec"]["old"] = json!(1);
    let aged = app.patch("", object).await;
    assert_eq!(app.apply("one", json!({"object": null})).await, aged);
}

#[tokio::test]
async fn another_version_neither_adds_its_defaults_nor_prunes_applied_fields() {
    let server = server_with_apps().await;
    let [v1, v2] = versions(&server, "a");
    let spec = json!({"object": {"a": 1}});
    v1.apply("one", spec.clone()).await;
    assert_eq!(
        v2.patch("/status", json!({"status": {"a": 1}})).await["spec"],
        spec
    );
    assert_eq!(v2.apply("one", spec.clone()).await["spec"], spec);
    assert_eq!(
        v1.apply("one", json!({"old": 1})).await["spec"],
        json!({"old": 1})
    );
}

#[tokio::test]
async fn conflicts_are_listed_in_upstreams_order() {
    let server = Server::start().await;
    let quota = Target::new(&server, "v1", "ResourceQuota", "a");
    let label = |value| json!({"metadata": {"labels": {"a": value}}});
    for suffix in ["?fieldManager=one", "/status?fieldManager=one"] {
        quota.send(&myself(), suffix, label("1")).await;
    }
    let conflict = quota.send(&myself(), "?fieldManager=two", label("2")).await;
    let want = "Apply failed with 2 conflicts: conflicts with \"one\" with subresource \"status\":\n\
                - .metadata.labels.a\nconflicts with \"one\":\n- .metadata.labels.a";
    assert_eq!(conflict["message"], want);
}

#[tokio::test]
async fn above_the_memory_limit_applies_and_updates_create_nothing() {
    let first = Server::start().await;
    let server = first
        .another_with("two", |parts| {
            parts.memory_limit = 1;
            parts.authorization = vec![apiserver_access::authorization::Wanted::AlwaysAllow];
        })
        .await;
    server.api.memory.look(&*server.api.seams.disk);
    let (user, query) = (User::new("anna", &[]), "?fieldManager=one");
    let map = Target::new(&server, "v1", "ConfigMap", "a");
    assert_eq!(map.send(&user, query, json!({})).await["code"], 429);
    let path = "/api/v1/namespaces/default/endpoints/a";
    assert_eq!(
        server
            .ask_as(&user, "PUT", path, r#"{"metadata":{"name":"a"}}"#)
            .await
            .code,
        429
    );
    assert_eq!(
        map.send(&myself(), query, json!({})).await["kind"],
        "ConfigMap"
    );
    assert_eq!(
        map.send(&user, query, json!({"data": {"a": "b"}})).await["data"]["a"],
        "b"
    );
    let lease = Target::new(&server, "coordination.k8s.io/v1", "Lease", "a");
    assert_eq!(lease.send(&user, query, json!({})).await["kind"], "Lease");
}
