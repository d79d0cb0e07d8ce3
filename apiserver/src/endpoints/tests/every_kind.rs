//! Every kind is created, read in JSON and protobuf, listed, changed, applied, watched and deleted.

use api::codec::{Encoding, Incoming};
use api::conform::Unknown;
use api::doc::Doc;
use api::resources::{Resource, group_version};
use serde_json::Value;

use super::maximal::{NAMESPACE, Object, PARTS, objects, remove, write_part};
use crate::controllers::bootstrap::myself;
use crate::testing::{Server, eventually};

/// All that was sent is in what was kept.
fn assert_kept(sent: &Value, kept: &Value, place: &str) {
    match sent {
        Value::Object(fields) => {
            // A secret's `stringData` is only written.
            for (name, field) in fields.iter().filter(|(name, _)| *name != "stringData") {
                assert_kept(field, &kept[name], &format!("{place}.{name}"));
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                assert_kept(item, &kept[index], &format!("{place}[{index}]"));
            }
        }
        _ => assert_eq!(sent, kept, "{place}"),
    }
}

struct Life<'s> {
    server: &'s Server,
    object: &'s Object,
    resource: &'static Resource,
    collection: String,
    one: String,
}

impl Life<'_> {
    async fn ask(&self, method: &str, path: &str, body: &str) -> Doc {
        let answer = self.server.ask(method, path, body).await;
        let (resource, code) = (self.resource, answer.code);
        assert!(
            code < 300,
            "{method} {path} of {} {}: {code}: {}",
            resource.group,
            resource.name,
            answer.doc
        );
        answer.doc
    }

    async fn read_as_protobuf(&self) -> Doc {
        let headers = [("accept", "application/vnd.kubernetes.protobuf")];
        let (parts, bytes) = self
            .server
            .send(&myself(), "GET", &self.one, &headers, b"")
            .await;
        assert_eq!(parts.status, 200);
        let schema = self.object.schema();
        let read = Incoming::read(bytes.to_vec(), Encoding::Protobuf).unwrap();
        read.decode(schema, Unknown::Drop).unwrap().0
    }

    /// The same object as protobuf is the same object.
    async fn rewrite_as_protobuf(&self, doc: &Doc) -> Doc {
        let resource = self.resource;
        let schema = self.object.schema();
        let mut bytes = Vec::new();
        api::codec::protobuf::encode_enveloped(doc, schema, &mut bytes);
        let headers = [("content-type", "application/vnd.kubernetes.protobuf")];
        let (parts, body) = self
            .server
            .send(&myself(), "PUT", &self.one, &headers, &bytes)
            .await;
        let body = String::from_utf8_lossy(&body).into_owned();
        assert_eq!(
            parts.status, 200,
            "{} {}: {body}",
            resource.group, resource.name
        );
        api::codec::json::parse(body.into_bytes()).unwrap()
    }

    async fn apply(&self) {
        let resource = self.resource;
        let mut config = self.object.to_create();
        config["apiVersion"] = group_version(resource.group, resource.version).into();
        config["kind"] = resource.kind.into();
        config["metadata"]["labels"]["applied"] = "yes".into();
        // Creation has added to these, which are replaced as a whole and may not change.
        if resource.kind == "Pod" {
            for merged in ["affinity", "tolerations", "topologySpreadConstraints"] {
                remove(&mut config, &format!("/spec/{merged}"));
            }
        }
        let config = config.to_string();
        let headers = [("content-type", "application/apply-patch+yaml")];
        let path = format!("{}?fieldManager=tester&force=true", self.one);
        let (parts, body) = self
            .server
            .send(&myself(), "PATCH", &path, &headers, config.as_bytes())
            .await;
        let body = String::from_utf8_lossy(&body);
        assert_eq!(parts.status, 200, "apply {}: {body}", resource.name);
        assert!(
            body.contains(r#""applied":"yes""#) && body.contains("tester"),
            "{body}"
        );
    }

    /// What a watch from a version on sees, by type.
    async fn watched(&self, version: &str) -> Vec<String> {
        let path = format!("{}?watch=1&resourceVersion={version}", self.collection);
        let text = self.server.watch_until(&path, r#""type":"DELETED""#).await;
        let kind = |line: &str| line.split('"').nth(3).unwrap_or_default().to_string();
        text.lines().map(kind).collect()
    }

    fn is_definition(&self) -> bool {
        self.resource.name == "customresourcedefinitions"
    }

    /// Creates it, and writes what only subresources write.
    async fn create(&self) -> Doc {
        let Object { title, value, .. } = self.object;
        let sent = self.object.to_create().to_string();
        let mut made = self.ask("POST", &self.collection, &sent).await;
        for (part, subresource) in PARTS {
            if value.pointer(part).is_some() {
                let path = format!("{}/{subresource}", self.one);
                let (code, body) = write_part(self.server, &path, part, value).await;
                made = api::codec::json::parse(body.to_vec()).unwrap();
                assert_eq!(code, 200, "{title}: {made}");
            }
        }
        assert_kept(
            value,
            &serde_json::from_str(&made.to_string()).unwrap(),
            title,
        );
        // Servers complete the conditions of these kinds, which would conflict with the next write.
        let last_condition = match self.resource.name {
            "customresourcedefinitions" => "NamesAccepted",
            "apiservices" => "ServiceNotFound",
            "flowschemas" => r#""reason":"Found""#,
            _ => return made,
        };
        eventually("the status is complete", || async {
            let read = self.ask("GET", &self.one, "").await;
            read.to_string().contains(last_condition).then_some(read)
        })
        .await
    }

    async fn update(&self, doc: &Doc) {
        let mut sent: Value = serde_json::from_str(&doc.to_string()).unwrap();
        sent["metadata"]["labels"]["updated"] = "yes".into();
        let updated = self.ask("PUT", &self.one, &sent.to_string()).await;
        assert_eq!(
            updated.root().text(&["metadata", "labels", "updated"]),
            "yes"
        );
    }

    /// What finalizers hold goes once they are gone.
    async fn delete(&self) {
        let deleted = self
            .ask("DELETE", &self.one, r#"{"gracePeriodSeconds":0}"#)
            .await;
        if self.resource.name == "namespaces" {
            let mut sent: Value = serde_json::from_str(&deleted.to_string()).unwrap();
            remove(&mut sent, "/spec/finalizers");
            self.ask("PUT", &format!("{}/finalize", self.one), &sent.to_string())
                .await;
        } else if self.is_definition() {
            // Servers remove their own finalizer, which may have been the last.
            let patch = r#"{"metadata":{"finalizers":null}}"#;
            self.server.ask("PATCH", &self.one, patch).await;
        } else if self.server.ask("GET", &self.one, "").await.code == 200 {
            self.ask("PATCH", &self.one, r#"{"metadata":{"finalizers":null}}"#)
                .await;
        }
    }

    async fn live(&self) {
        let (resource, name) = (self.resource, &self.object.name);
        let made = self.create().await;
        let text_of = |doc: &Doc, key| doc.root().text(&["metadata", key]).to_string();
        let version = text_of(&made, "resourceVersion");
        assert!(!text_of(&made, "uid").is_empty() && !version.is_empty());
        let read = self.ask("GET", &self.one, "").await;
        assert_eq!(read, made, "{}", resource.name);
        // Protobuf has no place for the kind of a StatefulSet's claims.
        let claim = r#"[{"kind":"PersistentVolumeClaim","apiVersion":"v1","#;
        let carried = made.to_string().replace(claim, "[{");
        let carried = api::codec::json::parse(carried.into_bytes()).unwrap();
        assert_eq!(self.read_as_protobuf().await, carried, "{}", resource.name);
        // Writing back what was read changes nothing, in either encoding.
        let same = self.rewrite_as_protobuf(&made).await;
        assert_eq!(
            text_of(&same, "resourceVersion"),
            version,
            "{}: {same}\n{made}",
            resource.name
        );
        let same = self.ask("PUT", &self.one, &made.to_string()).await;
        assert_eq!(
            text_of(&same, "resourceVersion"),
            version,
            "{}: {same}\n{made}",
            resource.name
        );
        let list = self.ask("GET", &self.collection, "").await;
        let items = list.root().get("items").unwrap();
        let is_listed = items
            .children()
            .any(|item| item.text(&["metadata", "name"]) == name);
        assert!(is_listed, "{}", resource.name);
        self.update(&made).await;
        let changed = self
            .ask("PATCH", &self.one, r#"{"metadata":{"labels":{"l":"v"}}}"#)
            .await;
        assert_eq!(changed.root().text(&["metadata", "labels", "l"]), "v");
        self.apply().await;
        self.delete().await;
        assert_eq!(
            self.server.ask("GET", &self.one, "").await.code,
            404,
            "{}",
            resource.name
        );
        let seen = self.watched(&version).await;
        assert_eq!(
            seen.first().map(String::as_str),
            Some("MODIFIED"),
            "{}",
            resource.name
        );
        assert_eq!(
            seen.last().map(String::as_str),
            Some("DELETED"),
            "{}",
            resource.name
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_lives_and_dies() {
    let server = Server::start().await;
    server.namespace(NAMESPACE).await;
    for object in &objects() {
        let life = Life {
            server: &server,
            object,
            resource: object.resource,
            collection: object.collection(),
            one: object.path(),
        };
        life.live().await;
    }
}
