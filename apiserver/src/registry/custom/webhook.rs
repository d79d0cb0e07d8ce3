//! Conversion webhooks: the ConversionReview, and the checks on its response. Errors have upstream's texts.

use std::time::Duration;

use api::codec::json;
use api::doc::{Doc, Kind, Node};
use api::edit::keep;
use api::field::aggregate;
use api::metadata;
use api::status::Status;
use api::values::go;
use apiserver_access::outbound::webhook::Webhook;
use apiserver_protocol::error::Outcome;
use apiserver_strategies::validation::{At, Errors, labels};
use tokio::time::Instant;

use super::{Definition, GROUP};
use crate::registry::Context;

/// Upstream's limit for one call.
const TIMEOUT: Duration = Duration::from_secs(30);
const KIND: &str = "ConversionReview";

/// One call.
struct Review<'a> {
    /// `v1` or `v1beta1`.
    version: &'a str,
    uid: &'a str,
    /// `group/version`.
    desired: &'a str,
}

impl Definition {
    /// Replaces documents by their conversions to `desired`.
    pub(super) async fn call_webhook(
        &self,
        context: &Context,
        docs: &mut [&mut Doc],
        desired: &str,
        deadline: Instant,
    ) -> Outcome<()> {
        let from = docs
            .first()
            .map_or("", |doc| doc.root().text(&["apiVersion"]));
        let subject = format!("conversion webhook for {from}, Kind={}", self.names.kind);
        let fail = |what: String| Box::new(Status::internal(format!("{subject} {what}")));
        let client = self.compiled.webhook.get_or_init(|| self.client(context));
        let (webhook, version) = client
            .as_ref()
            .map_err(|error| fail(format!("failed: {error}")))?;
        let uid = context.uuid();
        let review = Review {
            version,
            uid: &uid,
            desired,
        };
        let timeout = deadline.saturating_duration_since(Instant::now());
        let response = webhook
            .post(review.request(docs).into(), timeout.min(TIMEOUT))
            .await;
        let response = response.map_err(|error| fail(format!("failed: {error}")))?;
        review.accept(response.root(), docs).map_err(fail)
    }

    /// The client, and the first version of the review that both sides know.
    fn client(&self, context: &Context) -> Result<(Webhook, &'static str), String> {
        let doc = self.object.doc();
        let webhook = At::root(&doc).path(&["spec", "conversion", "webhook"]);
        let known = |one: At<'_>| {
            ["v1", "v1beta1"]
                .into_iter()
                .find(|known| *known == one.str())
        };
        let version = webhook
            .get("conversionReviewVersions")
            .items()
            .find_map(known);
        let version = version.ok_or("no supported conversion review versions")?;
        let config = webhook.get("clientConfig").node();
        Ok((
            context.webhooks.client(config.ok_or("no clientConfig")?)?,
            version,
        ))
    }
}

impl Review<'_> {
    fn request(&self, docs: &[&mut Doc]) -> Vec<u8> {
        let Self { version, uid, .. } = self;
        let mut out = format!(
            r#"{{"kind":"{KIND}","apiVersion":"{GROUP}/{version}","request":{{"uid":"{uid}","desiredAPIVersion":"#
        )
        .into_bytes();
        json::write_string(self.desired, &mut out);
        out.extend_from_slice(br#","objects":["#);
        for (at, doc) in docs.iter().enumerate() {
            if at > 0 {
                out.push(b',');
            }
            json::write(doc.root(), &mut out);
        }
        out.extend_from_slice(b"]}}");
        out
    }

    /// Checks the response and replaces the documents. An error continues "conversion webhook for KIND".
    fn accept(&self, review: Node<'_>, docs: &mut [&mut Doc]) -> Result<(), String> {
        let objects = self
            .objects(review)
            .map_err(|why| format!("failed: {why}"))?;
        let (found, wanted) = (objects.len(), docs.len());
        if found != wanted {
            return Err(format!("returned {found} objects, expected {wanted}"));
        }
        for (at, (doc, object)) in docs.iter_mut().zip(objects).enumerate() {
            self.check_identity(doc.root(), object)
                .map_err(|why| format!("returned invalid converted object at index {at}: {why}"))?;
            **doc = with_metadata(doc, object).map_err(|why| {
                format!("returned invalid metadata in object at index {at}: {why}")
            })?;
        }
        Ok(())
    }

    fn objects<'d>(&self, review: Node<'d>) -> Result<Vec<Node<'d>>, String> {
        // Upstream never checked the type and UID of v1beta1.
        let is_strict = self.version == "v1";
        let (api_version, kind) = (review.text(&["apiVersion"]), review.text(&["kind"]));
        if is_strict && (api_version, kind) != (&*format!("{GROUP}/v1"), KIND) {
            return Err(format!(
                "expected webhook response of {GROUP}/v1, Kind={KIND}, got {api_version}, Kind={kind}"
            ));
        }
        let response = review.get("response").filter(|node| !node.is_null());
        let response = response.ok_or("no response provided")?;
        let uid = response.text(&["uid"]);
        if is_strict && uid != self.uid {
            return Err(format!("expected response.uid={:?}, got {uid:?}", self.uid));
        }
        let result = |key| response.text(&["result", key]);
        match (result("status"), result("message")) {
            ("Success", _) => {}
            (status, "") => {
                return Err(format!(
                    "response.result.status was '{status}', not 'Success'"
                ));
            }
            (_, message) => return Err(message.to_string()),
        }
        let objects = response.get("convertedObjects");
        let objects = objects.filter(|list| list.kind() == Kind::List);
        Ok(objects.into_iter().flat_map(Node::children).collect())
    }

    fn check_identity(&self, sent: Node<'_>, received: Node<'_>) -> Result<(), String> {
        for (what, wanted, key) in [
            ("groupVersion", self.desired, "apiVersion"),
            ("kind", sent.text(&["kind"]), "kind"),
        ] {
            let found = received.text(&[key]);
            if found != wanted {
                return Err(format!(
                    "invalid {what} (expected {wanted}, received {found})"
                ));
            }
        }
        for (what, key) in [("name", "name"), ("namespace", "namespace"), ("UID", "uid")] {
            let [wanted, found] = [sent, received].map(|object| object.text(&["metadata", key]));
            if found != wanted {
                return Err(format!("must have the same {what}: {wanted} != {found}"));
            }
        }
        Ok(())
    }
}

/// The converted object with the original's metadata; only its labels and annotations count.
fn with_metadata(original: &Doc, converted: Node<'_>) -> Result<Doc, String> {
    let theirs = converted.get("metadata");
    let theirs = theirs.ok_or("missing metadata in converted object")?;
    let mut doc = Doc::new();
    let root = doc.graft(converted);
    doc.set_root(root);
    doc.drop_duplicates();
    keep(&mut doc, original, &["metadata"]);
    type Check = fn(&mut Errors, At<'_>);
    let checks: [(&'static str, Check); 2] = [
        ("labels", labels::labels),
        ("annotations", labels::annotations),
    ];
    for (key, check) in checks {
        metadata::clear(&mut doc, key);
        let Some(map) = theirs.get(key).filter(|map| !map.is_null()) else {
            continue;
        };
        if map.kind() != Kind::Object {
            let found = go::type_name(map);
            return Err(format!(
                "invalid metadata.{key} of type {found} in converted object"
            ));
        }
        if let Some(value) = map.children().find(|value| value.as_str().is_none()) {
            let (name, found) = (value.key(), go::type_name(value));
            return Err(format!(
                "metadata.{key}[{name}] must be a string, but is {found} in converted object"
            ));
        }
        let copy = doc.graft(map);
        api::edit::put_path(&mut doc, &["metadata", key], copy);
        if original.root().path(&["metadata", key]) != Some(map) {
            let mut errors = Errors::default();
            check(&mut errors, At::root(&doc).path(&["metadata", key]));
            if !errors.is_empty() {
                return Err(aggregate(&errors.into_vec()));
            }
        }
    }
    Ok(doc)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENT: &str = r#"{"kind":"A","apiVersion":"a.b/v1","metadata":{"name":"n","uid":"u","generation":3,"annotations":{"a":"b"}}}"#;
    const RESPONSE: &str = r#"{"kind":"ConversionReview","apiVersion":"apiextensions.k8s.io/v1","response":{"uid":"1",
        "result":{"status":"Success"},"convertedObjects":[
        {"kind":"A","apiVersion":"a.b/v2","metadata":{"name":"n","uid":"u","generation":9,"labels":{"x":"y"}},"size":2}]}}"#;

    fn accept(version: &str, response: &str) -> Result<Doc, String> {
        let review = Review {
            version,
            uid: "1",
            desired: "a.b/v2",
        };
        let mut doc = Doc::literal(SENT);
        review.accept(Doc::literal(response).root(), &mut [&mut doc])?;
        Ok(doc)
    }

    #[test]
    fn only_labels_and_annotations_are_taken_from_the_metadata() {
        let doc = accept("v1", RESPONSE).unwrap();
        let want = r#"{"name":"n","uid":"u","generation":3,"labels":{"x":"y"}}"#;
        assert_eq!(doc.root().get("metadata").unwrap().to_string(), want);
        assert_eq!(doc.root().get("size").unwrap().as_i64(), Some(2));
    }

    #[test]
    fn invalid_responses_are_rejected() {
        for (from, to, want) in [
            (
                "k8s.io/v1",
                "k8s.io/v2",
                "failed: expected webhook response of",
            ),
            (
                r#""response""#,
                r#""other""#,
                "failed: no response provided",
            ),
            (
                r#""uid":"1""#,
                r#""uid":"2""#,
                r#"expected response.uid="1", got "2""#,
            ),
            ("Success", "Failed", "status was 'Failed', not 'Success'"),
            (r#""Success""#, r#""Failed","message":"no""#, "failed: no"),
            ("2}]", "2},{}]", "returned 2 objects, expected 1"),
            (
                "a.b/v2",
                "a.b/v1",
                "invalid groupVersion (expected a.b/v2, received a.b/v1)",
            ),
            (r#""A""#, r#""B""#, "invalid kind (expected A, received B)"),
            (
                r#""n""#,
                r#""m""#,
                "at index 0: must have the same name: n != m",
            ),
            (r#""u""#, r#""v""#, "must have the same UID: u != v"),
            (
                r#""y""#,
                "1",
                "metadata.labels[x] must be a string, but is int64",
            ),
            (
                r#""y""#,
                r#""y y""#,
                r#"metadata.labels: Invalid value: "y y""#,
            ),
        ] {
            let error = accept("v1", &RESPONSE.replace(from, to)).unwrap_err();
            assert!(error.contains(want), "{error}");
        }
        let old = RESPONSE.replace(r#""uid":"1""#, r#""uid":"""#);
        assert!(accept("v1beta1", &old).is_ok());
    }
}
