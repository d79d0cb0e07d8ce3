//! What is recorded of one request: upstream's Event, written once per stage.

mod legacy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

use api::codec::{Encoding, json, protobuf, yaml};
use api::conform::{Unknown, conform};
use api::doc::{Doc, New, Node};
use api::resources::split_group_version;
use api::schema;
use api::status::Status;
use api::values::time::{Moment, Precision};
use apiserver_protocol::body::Body;
use apiserver_protocol::negotiate::body_encoding;
use apiserver_protocol::request::Peer;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::respond::Reply;
use apiserver_protocol::user::User;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderName};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::log::Mode;
use super::policy::{Level, Stage, Verdict, without_managed_fields};
use super::{Auditor, BACKLOG_TIMEOUT};
use crate::authorization::Decision;

/// The header that names a request in the audit log, in requests and responses.
pub const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// Agents with longer names are cut.
const AGENT_BYTES_MAX: usize = 1024;
/// Longer responses are left out.
pub const RESPONSE_BYTES_MAX: usize = 10 << 20;

/// The annotations with the patches of webhooks. They show the object, so they need level Request.
pub const PATCH_ANNOTATION_PREFIX: &str = "patch.webhook.admission.k8s.io/";

/// Stands for an error's message.
const WITHHELD: &str = "not recorded at this audit level, since it may quote the object";

/// What the endpoint of a request has to say of it: comes with the reply.
#[derive(Debug, Clone)]
pub struct Annotations(pub Vec<(String, String)>);

/// What is known of a request.
pub struct Event {
    auditor: Arc<Auditor>,
    verdict: Verdict,
    id: String,
    received: Moment,
    verb: String,
    uri: String,
    user: Option<User>,
    acting: Option<(User, String)>,
    addresses: Vec<String>,
    agent: String,
    /// The keys of an object reference that are not empty.
    object: Vec<(&'static str, String)>,
    annotations: BTreeMap<String, String>,
    /// Whether the request was authorized and read, so that errors can quote objects.
    is_read: bool,
    request: Option<Doc>,
    response: Option<Doc>,
    status: Option<Doc>,
}

impl Event {
    /// What is recorded of a request, if anything is; its first stage is.
    pub fn begin(
        auditor: &Arc<Auditor>,
        peer: &Peer,
        parts: &Parts,
        info: &RequestInfo,
        id: &str,
        user: Option<&User>,
    ) -> Option<Box<Self>> {
        let policy = auditor.policy();
        let verdict = policy.judge(info, user);
        let level = verdict.map_or(Level::None, |verdict| verdict.level);
        auditor.metrics.audit_levels.of(&[level.name()]).inc();
        let verdict = verdict.filter(|_| level > Level::None)?.clone();
        let keys = [
            ("resource", &info.resource),
            ("namespace", &info.namespace),
            ("name", &info.name),
            ("apiGroup", &info.group),
            ("apiVersion", &info.version),
            ("subresource", &info.subresource),
        ];
        let keys = keys
            .into_iter()
            .filter(|(_, text)| info.is_resource && !text.is_empty());
        let uri = parts.uri.path_and_query();
        Some(Box::new(Self {
            auditor: auditor.clone(),
            verdict,
            id: id.to_string(),
            received: auditor.clock.wall().into(),
            verb: info.verb.clone(),
            uri: uri.map_or_else(String::new, ToString::to_string),
            user: user.cloned(),
            acting: None,
            addresses: addresses(&parts.headers, peer.address.ip()),
            agent: agent(&parts.headers),
            object: keys.map(|(key, text)| (key, text.clone())).collect(),
            annotations: BTreeMap::new(),
            is_read: false,
            request: None,
            response: None,
            status: None,
        }))
    }

    /// Whether what is answered is recorded.
    pub fn wants_response(&self) -> bool {
        self.verdict.level == Level::RequestResponse
    }

    /// Adds an annotation.
    pub fn annotate(&mut self, key: &str, value: &str) {
        if self.verdict.level >= Level::Request || !key.starts_with(PATCH_ANNOTATION_PREFIX) {
            self.annotations.insert(key.to_string(), value.to_string());
        }
    }

    /// Somebody decided whether the request may go on.
    pub fn decided(&mut self, decision: &Decision) {
        let (word, reason) = match decision {
            Decision::Allow(reason) => ("allow", &**reason),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => ("forbid", &**reason),
            Decision::Failed(_) => ("", "internal error"),
        };
        if !word.is_empty() {
            self.annotate("authorization.k8s.io/decision", word);
        }
        self.annotate("authorization.k8s.io/reason", reason);
    }

    /// The request acts as another user.
    pub fn acts_as(&mut self, user: &User, constraint: &str) {
        self.acting = Some((user.clone(), constraint.to_string()));
    }

    /// What the request sends.
    pub fn sends(&mut self, headers: &HeaderMap, body: &[u8]) {
        self.is_read = true;
        if body.is_empty() {
            return;
        }
        let encoding = match body_encoding(headers) {
            Ok(encoding) => encoding,
            // Patches are JSON, or YAML, which JSON is too.
            Err(_) => Encoding::Yaml,
        };
        let Some(mut doc) = decode(encoding, body) else {
            return;
        };
        if self.verb == "create" || self.verb == "update" {
            for (key, path) in [
                ("name", "name"),
                ("uid", "uid"),
                ("resourceVersion", "resourceVersion"),
            ] {
                let text = doc.root().text(&["metadata", path]);
                let is_known = self.object.iter().any(|known| known.0 == key);
                if !text.is_empty() && !is_known && !self.object.is_empty() {
                    self.object.push((key, text.to_string()));
                }
            }
        }
        if self.verdict.level < Level::Request {
            return;
        }
        if self.verdict.omit_managed_fields {
            without_managed_fields(&mut doc);
        }
        self.request = Some(doc);
    }

    /// What is answered, as far as it is known when the response begins.
    pub fn answers(&mut self, reply: &Reply) {
        let code = reply.status().as_u16();
        let mut status = Doc::new();
        let top = status.top();
        status.object(top, "metadata");
        // Whoever deletes is answered with a Status, too.
        let may_be_status = code >= 400 || self.verb.starts_with("delete");
        if let Body::Whole(Some(bytes)) = reply.body()
            && (may_be_status || self.wants_response())
            && let Some(doc) = decode(media(reply.headers()), bytes)
        {
            if may_be_status && doc.root().text(&["kind"]) == "Status" {
                copy_status(&mut status, &doc);
                if self.may_quote_unrecorded(code) {
                    withhold_messages(&mut status);
                }
            }
            self.responds(doc);
        }
        status.set(top, "code", New::Int(i64::from(code)));
        self.status = Some(status);
    }

    /// Whether the message of a response may quote an object that this event's level leaves out.
    fn may_quote_unrecorded(&self, code: u16) -> bool {
        let records_object = match self.verb.as_str() {
            "create" | "update" => self.verdict.level >= Level::Request,
            // Their errors can quote the stored object.
            "patch" | "delete" | "deletecollection" => self.wants_response(),
            // A read fails with the message of a conversion webhook.
            _ if code == 500 => self.wants_response(),
            _ => return false,
        };
        let is_of = |(key, value): &(&str, String)| *key == "resource" && value == "secrets";
        let may_quote = match code {
            ..400 => false,
            // Denials and conflicts are a purpose of the log, but a webhook chooses both its code and its message.
            403 | 404 | 409 | 429 | 503 | 504 => self.object.iter().any(is_of),
            _ => true,
        };
        self.is_read && may_quote && !records_object
    }

    /// The bytes of a response that came in pieces.
    pub fn answered_in_pieces(&mut self, media: Encoding, bytes: Option<&[u8]>) {
        match bytes.map(|bytes| decode(media, bytes)) {
            Some(Some(doc)) => self.responds(doc),
            Some(None) => {}
            None => self.annotate("audit.k8s.io/truncated", "true"),
        }
    }

    fn responds(&mut self, mut doc: Doc) {
        if !self.wants_response() {
            return;
        }
        if self.verdict.omit_managed_fields {
            without_managed_fields(&mut doc);
        }
        self.response = Some(doc);
    }

    /// The request is answered with an error before it is looked at.
    pub fn fails(&mut self, error: &Status) {
        let mut status = Doc::new();
        let top = status.top();
        status.object(top, "metadata");
        copy_status(&mut status, &error.to_doc());
        status.set(top, "code", New::Int(i64::from(error.code)));
        self.status = Some(status);
    }

    /// The server failed.
    pub fn panicked(&mut self) {
        self.status = Some(Doc::literal(
            r#"{"metadata":{},"status":"Failure","message":"APIServer panic'd","reason":"InternalError","code":500}"#,
        ));
    }

    /// Waits while the audit log is behind. Call it before the request's first stage is recorded.
    ///
    /// # Errors
    ///
    /// If the log stays behind; the request must not be processed.
    pub async fn wait_for_log(&self) -> Result<(), Status> {
        self.auditor.room().await
    }

    /// Records the first stage of a request that is about to be processed.
    ///
    /// # Errors
    ///
    /// If the log stays behind, or a strict one has not taken the event; the request must not be processed.
    pub async fn record_received(&self) -> Result<(), Status> {
        self.wait_for_log().await?;
        let stage = Stage::RequestReceived;
        if self.auditor.mode != Mode::BlockingStrict || self.verdict.omit_stages.contains(&stage) {
            self.record(stage);
            return Ok(());
        }
        let (sender, written) = oneshot::channel();
        self.send(stage, Some(sender));
        match timeout(BACKLOG_TIMEOUT, written).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(Status::internal("failed to store audit event")),
        }
    }

    /// Records a stage, unless the policy leaves it out.
    pub fn record(&self, stage: Stage) {
        if !self.verdict.omit_stages.contains(&stage) {
            self.send(stage, None);
        }
    }

    fn send(&self, stage: Stage, written: Option<oneshot::Sender<()>>) {
        let legacy = self.auditor.is_legacy.then(|| legacy::line(self, stage));
        self.auditor.record(self.write(stage), legacy, written);
    }

    fn write(&self, stage: Stage) -> String {
        let mut doc = Doc::new();
        let top = doc.top();
        let mut set = |key: &str, value: &str| {
            if !value.is_empty() {
                doc.set(top, key, value);
            }
        };
        set("kind", "Event");
        set("apiVersion", "audit.k8s.io/v1");
        set("level", self.verdict.level.name());
        set("auditID", &self.id);
        set("stage", stage.name());
        set("requestURI", &self.uri);
        set("verb", &self.verb);
        let nobody = User::default();
        let user = self.user.as_ref().unwrap_or(&nobody);
        user.write(&mut doc, top, "user");
        if let Some((user, constraint)) = &self.acting {
            user.write(&mut doc, top, "impersonatedUser");
            if !constraint.is_empty() {
                let path = ["authenticationMetadata", "impersonationConstraint"];
                doc.set_path(&path, constraint);
            }
        }
        if !self.addresses.is_empty() {
            doc.set_list(top, "sourceIPs", &self.addresses);
        }
        if !self.agent.is_empty() {
            doc.set(top, "userAgent", &self.agent);
        }
        for (key, text) in &self.object {
            doc.set_path(&["objectRef", key], text);
        }
        let parts = [
            ("responseStatus", &self.status),
            ("requestObject", &self.request),
            ("responseObject", &self.response),
        ];
        for (key, part) in parts {
            if let Some(part) = part {
                let copy = doc.graft(part.root());
                doc.put(top, key, copy);
            }
        }
        let now = match stage {
            Stage::RequestReceived => self.received,
            _ => self.auditor.clock.wall().into(),
        };
        doc.set(
            top,
            "requestReceivedTimestamp",
            &self.received.text(Precision::Micros),
        );
        doc.set(top, "stageTimestamp", &now.text(Precision::Micros));
        if !self.annotations.is_empty() {
            let annotations = doc.object(top, "annotations");
            for (key, value) in &self.annotations {
                doc.set(annotations, key, value);
            }
        }
        doc.to_string()
    }
}

/// What an event says of a Status that was the answer.
fn copy_status(to: &mut Doc, from: &Doc) {
    let top = to.top();
    for key in ["status", "message", "reason", "details"] {
        if let Some(node) = from.root().get(key) {
            let copy = to.graft(node);
            to.put(top, key, copy);
        }
    }
}

/// Leaves of a Status its reason, its object and the names of the fields at fault.
fn withhold_messages(status: &mut Doc) {
    let top = status.top();
    status.set(top, "message", WITHHELD);
    let causes = status.root().path(&["details", "causes"]);
    let causes = causes.into_iter().flat_map(Node::children);
    let causes =
        Vec::from_iter(causes.map(|cause| (cause.id(), cause.text(&["field"]).to_owned())));
    for (cause, field) in causes {
        status.remove(cause, "message");
        // An invalid key can be a mistyped value.
        if field.starts_with("data[") {
            status.set(cause, "field", "data");
        }
    }
}

/// The encoding of a response.
pub fn media(headers: &HeaderMap) -> Encoding {
    let value = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    match value {
        Some(value) if value.starts_with(b"application/vnd.kubernetes.protobuf") => {
            Encoding::Protobuf
        }
        Some(value) if value.starts_with(b"application/yaml") => Encoding::Yaml,
        _ => Encoding::Json,
    }
}

/// A document from bytes, if they are one.
fn decode(encoding: Encoding, bytes: &[u8]) -> Option<Doc> {
    match encoding {
        Encoding::Json => json::parse(bytes.to_vec()).ok(),
        Encoding::Yaml => yaml::parse(bytes).ok().map(|parsed| parsed.0),
        Encoding::Protobuf => {
            let envelope = protobuf::Envelope::open(bytes).ok()?;
            let version = envelope.api_version;
            let (group, version) = split_group_version(version);
            let schema = schema::kind(group, version, envelope.kind)?;
            let inner = protobuf::decode(envelope.raw, schema).ok()?;
            let mut doc = Doc::of_kind(envelope.api_version, envelope.kind);
            let top = doc.top();
            for child in inner.root().children() {
                let copy = doc.graft(child);
                doc.put(top, child.key(), copy);
            }
            // Drops what protobuf writes of fields that are not there.
            conform(&mut doc, schema, Unknown::Keep).ok()?;
            Some(doc)
        }
    }
}

/// Where a request comes from: what proxies say, and who connected.
fn addresses(headers: &HeaderMap, peer: IpAddr) -> Vec<String> {
    let mut found: Vec<IpAddr> = Vec::new();
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    for part in text("x-forwarded-for").unwrap_or_default().split(',') {
        found.extend(part.trim().parse::<IpAddr>().ok());
    }
    let real = text("x-real-ip").and_then(|text| text.trim().parse().ok());
    for one in real.into_iter().chain([peer]) {
        if found.last() != Some(&one) {
            found.push(one);
        }
    }
    found.iter().map(ToString::to_string).collect()
}

fn agent(headers: &HeaderMap) -> String {
    let value = headers
        .get(USER_AGENT)
        .and_then(|value| value.to_str().ok());
    let value = value.unwrap_or_default();
    if value.len() <= AGENT_BYTES_MAX {
        return value.to_string();
    }
    let mut cut = String::new();
    // A header that is a text is ASCII.
    let _ = write!(cut, "{}...TRUNCATED", &value[..AGENT_BYTES_MAX]);
    cut
}
