//! Custom resources on whole servers, and what their tests share.

mod life_cycle;
mod serving;
mod stale_server;
mod versions;
mod webhooks;

use api::doc::Doc;
use apiserver_protocol::body::Body;
use http_body_util::BodyExt;
use raft_store::pb::etcdserverpb::RangeRequest;
use tokio::time::timeout;
use tower::Service;

use crate::registry::myself;
use crate::testing::{Answer, PATIENCE, Server, until};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com";
const V1: &str = "/apis/example.com/v1/namespaces/default/widgets";
const V2: &str = "/apis/example.com/v2/namespaces/default/widgets";
const PREFIX: &str = "/registry/example.com/widgets/";
const SPEC_FIELDS: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// Version 2 lacks `color` and adds `shape`.
const WIDGETS: &str = r#"{"kind":"CustomResourceDefinition","apiVersion":"apiextensions.k8s.io/v1",
"metadata":{"name":"widgets.example.com"},
"spec":{"group":"example.com","scope":"Namespaced",
 "names":{"plural":"widgets","kind":"Widget","listKind":"Widgets"},
 "versions":[
 {"name":"v1","served":true,"storage":true,
  "subresources":{"status":{},"scale":{"specReplicasPath":".spec.size","statusReplicasPath":".status.size","labelSelectorPath":".status.selector"}},
  "selectableFields":[{"jsonPath":".spec.color"},{"jsonPath":".spec.size"}],
  "additionalPrinterColumns":[{"name":"Size","type":"integer","jsonPath":".spec.size"},{"name":"Color","type":"string","jsonPath":".spec.color","priority":1}],
  "schema":{"openAPIV3Schema":{"type":"object","properties":{
   "spec":{"type":"object","properties":{"size":{"type":"integer","maximum":10},"color":{"type":"string"}}},
   "status":{"type":"object","properties":{"size":{"type":"integer"},"selector":{"type":"string"}}}}}}},
 {"name":"v2","served":true,"storage":false,
  "schema":{"openAPIV3Schema":{"type":"object","properties":{
   "spec":{"type":"object","properties":{"size":{"type":"integer"},"shape":{"type":"string"}}}}}}}]}}"#;

async fn serving() -> Server {
    let server = Server::start().await;
    server.create(CRDS, WIDGETS).await.ok();
    server
}

/// The same CRD under another plural, with the same kind.
fn rival(plural: &str) -> String {
    WIDGETS.replace("widgets", plural)
}

fn widget(path: &str, name: &str, spec: &str) -> String {
    let version = path.split('/').nth(3).unwrap();
    format!(
        r#"{{"kind":"Widget","apiVersion":"example.com/{version}","metadata":{{"name":"{name}"}},"spec":{spec}}}"#
    )
}

async fn create(server: &Server, path: &str, name: &str, spec: &str) -> Answer {
    server.create(path, &widget(path, name, spec)).await
}

async fn get(server: &Server, path: &str) -> Doc {
    server.ask("GET", path, "").await.ok()
}

async fn send(
    server: &Server,
    method: &str,
    path: &str,
    header: (&'static str, &str),
    body: &str,
) -> Answer {
    let (head, body) = server
        .send(&myself(), method, path, &[header], body.as_bytes())
        .await;
    Answer {
        code: head.status.as_u16(),
        doc: api::codec::json::parse(body.to_vec()).unwrap_or_default(),
        warnings: Vec::new(),
    }
}

async fn apply(server: &Server, path: &str, name: &str, manager: &str, spec: &str) -> Answer {
    let yaml = ("content-type", "application/apply-patch+yaml");
    let url = format!("{path}/{name}?fieldManager={manager}");
    send(server, "PATCH", &url, yaml, &widget(path, name, spec)).await
}

/// Sets values of the CRD by their JSON pointers.
async fn edit_crd(server: &Server, edits: &[(&str, &str)]) -> Doc {
    let add =
        |(path, value): &(&str, &str)| format!(r#"{{"op":"add","path":"{path}","value":{value}}}"#);
    let patch = format!("[{}]", edits.iter().map(add).collect::<Vec<_>>().join(","));
    let header = ("content-type", "application/json-patch+json");
    send(server, "PATCH", CRD, header, &patch).await.ok()
}

async fn add_field(server: &Server, name: &str, schema: &str) {
    edit_crd(server, &[(&format!("{SPEC_FIELDS}/{name}"), schema)]).await;
}

async fn store_in_v2(server: &Server) {
    let edits = [
        ("/spec/versions/0/storage", "false"),
        ("/spec/versions/1/storage", "true"),
    ];
    edit_crd(server, &edits).await;
}

/// A page that is no resource.
async fn page(server: &Server, path: &str) -> String {
    let request = http::Request::get(path).body(String::new()).unwrap();
    let Ok(response) = server.service(myself()).call(request).await;
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8_lossy(&body).into_owned()
}

async fn is_gone(server: &Server, path: &str) {
    until(path, || async {
        server.ask("GET", path, "").await.code == 404
    })
    .await;
}

/// The value at a key of the store; empty if there is none.
async fn stored(server: &Server, key: &str) -> String {
    let request = RangeRequest {
        key: key.to_string().into(),
        ..RangeRequest::default()
    };
    let found = server.store().range(request).await.unwrap().kvs.pop();
    String::from_utf8_lossy(&found.unwrap_or_default().value).into_owned()
}

fn part(doc: &Doc, key: &str) -> String {
    doc.root()
        .get(key)
        .map(|node| node.to_string())
        .unwrap_or_default()
}

fn revision(doc: &Doc) -> &str {
    api::metadata::text(doc, "resourceVersion")
}

fn names(list: &Doc) -> Vec<&str> {
    let items = list.root().get("items").unwrap().children();
    items.map(|item| item.text(&["metadata", "name"])).collect()
}

/// Status and reason of a condition.
fn condition(crd: &Doc, kind: &str) -> String {
    let found = api::at::At::root(crd)
        .path(&["status", "conditions"])
        .find("type", kind);
    let text = |key| found.map_or("", |found| found.get(key).str());
    format!("{} {}", text("status"), text("reason"))
}

/// Up to `count` events of a watch, fewer if it ends: their type, then the name and spec or the error's code.
async fn events(watch: &mut Body, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        let Some(frame) = timeout(PATIENCE, watch.frame()).await.unwrap() else {
            break;
        };
        let data = frame.unwrap().into_data().unwrap();
        all.extend(data.split_inclusive(|byte| *byte == b'\n').map(|line| {
            let event = api::codec::json::parse(line.to_vec()).unwrap();
            let object = event.root().get("object").unwrap();
            let rest = object.get("spec").or(object.get("code")).unwrap();
            let name = object.text(&["metadata", "name"]);
            format!("{} {name}{rest}", event.root().text(&["type"]))
        }));
    }
    all
}
