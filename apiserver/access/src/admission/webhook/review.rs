//! The AdmissionReview that is sent to a webhook, and the verification of its response.

use std::fmt::Write;

use api::doc::{Doc, Kind, Node};
use api::status::{Cause, Details, Status};
use api::values::base64;
use bytes::Bytes;
use seams::Rng;
use sha2::{Digest, Sha256};

use super::Webhook;
use crate::admission::subject::Subject;

/// The versions of AdmissionReview.
pub(super) const VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// The reasons of a Status that clients know. Others are dropped.
const REASONS: [&str; 19] = [
    "Unauthorized",
    "Forbidden",
    "NotFound",
    "AlreadyExists",
    "Conflict",
    "Gone",
    "Invalid",
    "ServerTimeout",
    "StorageReadError",
    "Timeout",
    "TooManyRequests",
    "BadRequest",
    "MethodNotAllowed",
    "NotAcceptable",
    "RequestEntityTooLarge",
    "UnsupportedMediaType",
    "InternalError",
    "Expired",
    "ServiceUnavailable",
];

/// A new UID for a review.
pub(super) fn uid(rng: &dyn Rng) -> String {
    let random = (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64());
    let uid = uuid::Builder::from_random_bytes(random.to_be_bytes());
    uid.into_uuid().to_string()
}

/// The members of an AdmissionRequest other than `uid`, as JSON without the braces.
pub(super) struct Review(String);

impl Review {
    pub(super) fn new(subject: &Subject<'_>) -> Self {
        let mut json = subject.request.to_string();
        json.pop();
        json.remove(0);
        for (key, doc) in [("object", &subject.new), ("oldObject", &subject.old)] {
            // Writing to a string does not fail.
            let _ = match doc {
                Some(doc) => write!(json, ",\"{key}\":{doc}"),
                None => write!(json, ",\"{key}\":null"),
            };
        }
        Self(json)
    }

    /// Identifies the call of one revision of a webhook with this input.
    pub(super) fn digest(&self, webhook: &Webhook, is_second_round: bool) -> [u8; 32] {
        let (configuration, position) = &webhook.source;
        let identity = (
            webhook.is_mutating,
            &webhook.configuration,
            configuration.revision,
            position,
            &webhook.name,
            is_second_round,
        );
        let digest = Sha256::new_with_prefix(format!("{identity:?}"));
        digest.chain_update(&self.0).finalize().into()
    }

    pub(super) fn body(&self, version: &str, uid: &str) -> Bytes {
        let members = &self.0;
        let head = format!(r#""kind":"AdmissionReview","apiVersion":"admission.k8s.io/{version}""#);
        format!(r#"{{{head},"request":{{"uid":"{uid}",{members}}}}}"#).into()
    }
}

/// A well-formed response.
pub(in crate::admission) struct Response {
    /// The error for the client, unless the request is allowed.
    pub(super) denial: Option<Box<Status>>,
    /// A JSON patch with at least one operation.
    pub(super) patch: Option<Doc>,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: Vec<(String, String)>,
    /// About the memory that it takes.
    pub(in crate::admission) bytes: usize,
}

impl Response {
    pub(super) fn read(
        review: &Doc,
        webhook: &Webhook,
        version: &str,
        uid: &str,
    ) -> Result<Self, String> {
        let invalid = |why: String| format!("received invalid webhook response: {why}");
        let response = field(review.root(), "response", Kind::Object).map_err(invalid)?;
        let response = response.ok_or_else(|| invalid("webhook response was absent".into()))?;
        let get = |key, kind| field(response, key, kind).map_err(invalid);
        let patch = patch_bytes(response).map_err(invalid)?;
        let mut patch_type = get("patchType", Kind::String)?.and_then(Node::as_str);
        if version == "v1" {
            verify_identity(review.root(), uid).map_err(invalid)?;
            verify_patch(webhook, !patch.is_empty(), patch_type).map_err(invalid)?;
        } else {
            patch_type = Some("JSONPatch");
        }
        let is_allowed = get("allowed", Kind::True)?.and_then(Node::as_bool) == Some(true);
        let status = get("status", Kind::Object)?;
        let children = |node: Option<Node<'_>>| {
            let entry = |one: Node<'_>| Some((one.key().to_string(), one.as_str()?.to_string()));
            Vec::from_iter(node.into_iter().flat_map(Node::children).filter_map(entry))
        };
        let warnings = children(get("warnings", Kind::List)?).into_iter();
        let has_patch = is_allowed && webhook.is_mutating && !patch.is_empty();
        Ok(Self {
            denial: (!is_allowed).then(|| denial(&webhook.name, status)),
            bytes: review.size_hint(),
            patch: match has_patch {
                true => decode_patch(patch, patch_type.unwrap_or_default())?,
                false => None,
            },
            warnings: warnings.map(|(_, text)| text).collect(),
            annotations: children(get("auditAnnotations", Kind::Object)?),
        })
    }
}

/// A member of an object, which must be absent, null or of the JSON type of `kind`.
fn field<'d>(object: Node<'d>, key: &str, kind: Kind) -> Result<Option<Node<'d>>, String> {
    let value = (object.kind() == Kind::Object).then(|| object.get(key));
    match value.flatten().filter(|value| !value.is_null()) {
        Some(value) if value.kind().go_name() != kind.go_name() => {
            let (found, wanted) = (value.kind().go_name(), kind.go_name());
            Err(format!("{key} is of type {found}, not {wanted}"))
        }
        value => Ok(value),
    }
}

/// Go reads bytes from base64, and from a list of numbers, which kube-rs sends.
fn patch_bytes(response: Node<'_>) -> Result<Vec<u8>, String> {
    if let Ok(Some(list)) = field(response, "patch", Kind::List) {
        let bytes = list
            .children()
            .map(|item| u8::try_from(item.as_i64()?).ok());
        let bytes: Option<Vec<u8>> = bytes.collect();
        return bytes.ok_or_else(|| "response.patch: an element is not a byte".to_string());
    }
    let text = field(response, "patch", Kind::String)?.and_then(Node::as_str);
    base64::decode(text.unwrap_or_default()).map_err(|error| format!("response.patch: {error}"))
}

fn verify_identity(review: Node<'_>, uid: &str) -> Result<(), String> {
    const EXPECTED: &str = "admission.k8s.io/v1, Kind=AdmissionReview";
    let found = review.text(&["response", "uid"]);
    if found != uid {
        return Err(format!("expected response.uid={uid:?}, got {found:?}"));
    }
    let (api_version, kind) = (review.text(&["apiVersion"]), review.text(&["kind"]));
    let slash = if api_version.contains('/') { "" } else { "/" };
    let found = format!("{slash}{api_version}, Kind={kind}");
    match found == EXPECTED {
        true => Ok(()),
        false => Err(format!(
            "expected webhook response of {EXPECTED}, got {found}"
        )),
    }
}

fn verify_patch(webhook: &Webhook, has_patch: bool, of_type: Option<&str>) -> Result<(), String> {
    let why = match (webhook.is_mutating, has_patch, of_type) {
        (false, true, _) => "validating webhook may not return response.patch",
        (false, false, Some(_)) => "validating webhook may not return response.patchType",
        (true, true, None) => "webhook returned response.patch but not response.patchType",
        (true, false, Some(_)) => "webhook returned response.patchType but not response.patch",
        (true, true, Some("")) => "webhook returned invalid response.patchType of \"\"",
        _ => return Ok(()),
    };
    Err(why.to_string())
}

fn decode_patch(patch: Vec<u8>, patch_type: &str) -> Result<Option<Doc>, String> {
    let undecodable =
        |why: String| format!("received undecodable patch in webhook response: {why}");
    let (patch, _) = api::patch::read(patch).map_err(|error| undecodable(error.to_string()))?;
    let root = patch.root();
    let is_list =
        root.kind() == Kind::List && root.children().all(|one| one.kind() == Kind::Object);
    if !is_list && !root.is_null() {
        return Err(undecodable("it is not a list of operations".to_string()));
    }
    if root.children().next().is_none() {
        return Ok(None);
    }
    match patch_type {
        "JSONPatch" => Ok(Some(patch)),
        other => Err(format!("unsupported patch type {other:?}")),
    }
}

/// The client's error for a request that a webhook denied.
fn denial(webhook: &str, status: Option<Node<'_>>) -> Box<Status> {
    let find = |path: &[&str]| status.and_then(|status| status.path(path));
    let text = |path: &[&str]| find(path).and_then(Node::as_str).unwrap_or_default();
    let number = |path: &[&str]| find(path).and_then(Node::as_i64).unwrap_or_default();
    let denied = format!("admission webhook {webhook:?} denied the request");
    let reason = text(&["reason"]);
    let causes = find(&["details", "causes"]).into_iter();
    let causes = causes.flat_map(Node::children).map(|cause| Cause {
        kind: cause.text(&["reason"]).to_string(),
        message: cause.text(&["message"]).to_string(),
        field: cause.text(&["field"]).to_string(),
    });
    let code = u16::try_from(number(&["code"])).ok();
    let known = REASONS.into_iter().find(|known| *known == reason);
    Box::new(Status {
        code: code
            .filter(|code| (400..1000).contains(code))
            .unwrap_or(400),
        reason: known.unwrap_or_default(),
        message: match (text(&["message"]), reason) {
            ("", "") => format!("{denied} without explanation"),
            ("", why) | (why, _) => format!("{denied}: {why}"),
        },
        details: Details {
            group: text(&["details", "group"]).to_string(),
            kind: text(&["details", "kind"]).to_string(),
            name: text(&["details", "name"]).to_string(),
            causes: causes.collect(),
            retry_after_seconds: u32::try_from(number(&["details", "retryAfterSeconds"]))
                .unwrap_or_default(),
            ..Details::default()
        },
        ..Status::default()
    })
}
