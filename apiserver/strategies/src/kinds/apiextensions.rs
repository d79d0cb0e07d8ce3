//! apiextensions.k8s.io: definitions of custom resources. What all versions have in common upstream
//! judges, and tells, as if it stood in the spec itself.

mod defaults;
mod formats;
mod paths;
mod previous;
mod rules;
mod schema;
pub mod status;
mod structural;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use api::doc::{Doc, New};
use api::field::FieldError;
use api::minor::Minor;
use api::name;
use api::url::Url;
use api::values::base64;

use self::previous::Previous;
use super::facts::{Facts, Generation, Status, dns_1035_label};
use super::webhook;
use crate::validation::{At, Errors, internal, pem, same};

const APPROVED: &str = "api-approved.kubernetes.io";
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = [
    "byte",
    "date",
    "date-time",
    "double",
    "float",
    "int32",
    "int64",
    "password",
];

/// What is particular about custom resource definitions.
pub const DEFINITION: Facts = Facts {
    unconditional: false,
    generation: Generation::Of(&["spec"]),
    status: Status::Own(
        r#"{"conditions":null,"acceptedNames":{"plural":"","kind":""},"storedVersions":null}"#,
    ),
    prepare_create: |_, new| record_version(new),
    prepare_update: |cx, new, _| {
        if cx.subresource.is_empty() {
            record_version(new);
        }
    },
    create: |cx, new, errors| definition(errors, new, None, cx.objects.minor()),
    update: |cx, new, old, errors| definition(errors, new, Some(old), cx.objects.minor()),
    sub_update: |_, new, _, errors| names(errors, new.path(&["status", "acceptedNames"])),
    warnings: |cx, new, old, told| {
        if cx.subresource.is_empty() {
            formats::warn(new, old, told);
        }
    },
    holds: status::is_held,
    mark_deleted: status::mark_deleted,
    ..Facts::PLAIN
};

/// What is written in a version must stay readable in it.
fn record_version(new: &mut Doc) {
    let path = ["status", "storedVersions"];
    let root = At::root(new);
    let versions = root.path(&["spec", "versions"]);
    let storage = versions
        .items()
        .find(|version| version.get("storage").flag());
    let Some(version) = storage.map(|version| version.get("name").str().to_string()) else {
        return;
    };
    if root.path(&path).contains(&version) {
        return;
    }
    let list = match new.find_path(&path) {
        Some(list) if !new.node(list).is_null() => list,
        _ => new.set_path(&path, New::List),
    };
    new.push(list, &version);
}

fn is_established(old: At<'_>) -> bool {
    let conditions = old.path(&["status", "conditions"]);
    let established = conditions.find("type", "Established");
    established.is_some_and(|condition| condition.get("status").str() == "True")
}

fn definition(errors: &mut Errors, new: At<'_>, old: Option<At<'_>>, minor: Minor) {
    let spec_at = new.get("spec");
    if old.is_none() {
        let object_name = new.path(&["metadata", "name"]).str();
        let plural = spec_at.path(&["names", "plural"]).str();
        let wanted = format!("{plural}.{}", spec_at.get("group").str());
        if !object_name.is_empty() && object_name != wanted {
            let detail = r#"must be spec.names.plural+"."+spec.group"#;
            errors.push(FieldError::invalid("metadata.name", object_name, detail));
        }
    }
    let previous = old.map(|old| Previous::of(old, new)).unwrap_or_default();
    spec(errors, spec_at, old, &previous, minor);
    if let Some(old) = old {
        let before = old.get("spec");
        if is_established(old) {
            errors.immutable(spec_at.get("scope"), before.get("scope"));
            let kind = ["names", "kind"];
            errors.immutable(spec_at.path(&kind), before.path(&kind));
        }
        errors.immutable(spec_at.get("group"), before.get("group"));
        let plural = ["names", "plural"];
        errors.immutable(spec_at.path(&plural), before.path(&plural));
    }
    names(errors, new.path(&["status", "acceptedNames"]));
    stored_versions(errors, new);
    approval(errors, new, old);
    let preserve = spec_at.get("preserveUnknownFields");
    let preserved = |old: At<'_>| old.path(&["spec", "preserveUnknownFields"]).flag();
    if preserve.flag() && !old.is_some_and(preserved) {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                      spec.versions[*].schema instead";
        errors.invalid(preserve, detail);
    }
}

fn spec(
    errors: &mut Errors,
    spec: At<'_>,
    old: Option<At<'_>>,
    previous: &Previous<'_>,
    minor: Minor,
) {
    group(errors, spec.get("group"));
    errors.need_one_of(spec.get("scope"), &["Cluster", "Namespaced"]);
    let versions = spec.get("versions");
    let prunes = !spec.get("preserveUnknownFields").flag();
    for version in versions.items() {
        let schema = schema::of_version(version);
        if !schema.is_set() && !previous.lacks_schema {
            errors.required(schema, "");
        } else if !schema.is_set() && prunes && version.get("served").flag() {
            errors.required(schema, "because otherwise all fields are pruned");
        }
    }
    if !prunes && schema::any(spec, |at| at.has("default")) {
        let detail = "must be false in order to use defaults in the schema";
        errors.invalid(spec.get("preserveUnknownFields"), detail);
    }
    each_version(errors, spec, previous, minor);
    let mut seen = HashSet::new();
    if !versions
        .items()
        .all(|version| seen.insert(version.get("name").str()))
    {
        invalid_versions(errors, spec, "must contain unique version names");
    }
    let storage = versions
        .items()
        .filter(|version| version.get("storage").flag());
    if storage.count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        invalid_versions(errors, spec, detail);
    }
    // Upstream has the first name once more, in a field from before v1.
    let first = versions.items().next().map(|version| version.get("name"));
    if let Some(first) = first.filter(|first| !first.is_empty()) {
        errors.renamed("versions[0].name", "version", |errors| label(errors, first));
    }
    for field in ["plural", "singular", "kind", "listKind"] {
        errors.need(spec.get("names").get(field), "");
    }
    names(errors, spec.get("names"));
    common_parts(errors, spec, previous, minor);
    conversion(errors, spec, old);
}

fn group(errors: &mut Errors, at: At<'_>) {
    if !errors.need(at, "") {
        return;
    }
    let complaints = name::dns_1123_subdomain(at.str());
    if !complaints.is_empty() {
        errors.invalid(at, complaints.join(","));
    } else if !at.str().contains('.') {
        errors.invalid(at, "should be a domain with at least one dot");
    }
}

/// A part of versions, and where it is told if all versions have the same.
const PARTS: [(&str, &str); 4] = [
    ("schema", "validation"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

fn is_common(spec: At<'_>, part: &'static str) -> bool {
    let mut parts = spec
        .get("versions")
        .items()
        .map(|version| version.get(part));
    parts
        .next()
        .is_none_or(|first| parts.all(|other| same(first, other)))
}

/// The versions are shown without what they have in common.
fn invalid_versions(errors: &mut Errors, spec: At<'_>, detail: &str) {
    const TYPE: &str = "apiextensions/v1.CustomResourceDefinitionVersion";
    let versions = spec.get("versions");
    if versions.is_empty() {
        return errors.invalid(versions, detail);
    }
    let mut common = PARTS.map(|(part, _)| part).to_vec();
    common.retain(|part| is_common(spec, part));
    let shown = |version| internal::without(TYPE, version, &common);
    errors.invalid_value(
        versions,
        internal::list(versions.items().map(shown)),
        detail,
    );
}

fn each_version(errors: &mut Errors, spec: At<'_>, previous: &Previous<'_>, minor: Minor) {
    let mut own = PARTS.to_vec();
    own.retain(|(part, _)| !is_common(spec, part));
    for version in spec.get("versions").items() {
        label(errors, version.get("name"));
        deprecation(errors, version);
        let has_status = version.path(&["subresources", "status"]).is_set();
        for (part, _) in &own {
            judge_part(errors, version, part, has_status, previous, minor);
        }
    }
}

fn common_parts(errors: &mut Errors, spec: At<'_>, previous: &Previous<'_>, minor: Minor) {
    let mut versions = spec.get("versions").items();
    let has_status = versions.any(|version| version.path(&["subresources", "status"]).is_set());
    let Some(version) = spec.get("versions").items().next() else {
        return;
    };
    for (part, told) in PARTS.iter().filter(|(part, _)| is_common(spec, part)) {
        let (from, to) = (format!("spec.versions[0].{part}"), format!("spec.{told}"));
        let mut found = Errors::default();
        judge_part(&mut found, version, part, has_status, previous, minor);
        for mut error in found.into_vec() {
            error.field = error.field.replacen(&from, &to, 1);
            error.detail = error.detail.replace(&from, &to);
            errors.push(error);
        }
    }
}

fn judge_part(
    errors: &mut Errors,
    version: At<'_>,
    part: &str,
    has_status: bool,
    previous: &Previous<'_>,
    minor: Minor,
) {
    match part {
        "schema" => schema::validate(errors, version, has_status, previous, minor),
        "selectableFields" => paths::selectable(errors, version, previous),
        "subresources" => scale(errors, version.path(&["subresources", "scale"])),
        _ => {
            for column in version.get("additionalPrinterColumns").items() {
                one_column(errors, column);
            }
        }
    }
}

fn deprecation(errors: &mut Errors, version: At<'_>) {
    let warning = version.get("deprecationWarning");
    if !warning.is_set() {
        return;
    }
    if !version.get("deprecated").flag() {
        return errors.invalid(warning, "can only be set for deprecated versions");
    }
    if warning.str().len() > 256 {
        errors.invalid(warning, "must be <= 256 characters long");
    }
    if warning.is_empty() {
        errors.invalid(warning, "must not be an empty string");
    }
    let mut letters = warning.str().char_indices();
    if let Some((at, _)) = letters.find(|(_, letter)| letter.is_control()) {
        errors.invalid(
            warning,
            format!(
                "must only contain printable UTF-8 characters; non-printable character found at \
                 index {at}"
            ),
        );
    }
}

fn names(errors: &mut Errors, at: At<'_>) {
    for field in ["plural", "singular"] {
        if !at.get(field).is_empty() {
            label(errors, at.get(field));
        }
    }
    for field in ["kind", "listKind"] {
        let complaints = dns_1035_label(&at.get(field).str().to_lowercase(), false);
        if !at.get(field).is_empty() && !complaints.is_empty() {
            let rest = complaints.join(",");
            let detail = format!("may have mixed case, but should otherwise match: {rest}");
            errors.invalid(at.get(field), detail);
        }
    }
    for short in at.get("shortNames").items() {
        label(errors, short);
    }
    let kind = at.get("kind");
    if !kind.is_empty() && kind.str() == at.get("listKind").str() {
        let detail = "kind and listKind may not be the same";
        errors.invalid(at.get("listKind"), detail);
    }
    for category in at.get("categories").items() {
        label(errors, category);
    }
}

fn label(errors: &mut Errors, at: At<'_>) {
    let complaints = dns_1035_label(at.str(), false);
    if !complaints.is_empty() {
        errors.invalid(at, complaints.join(","));
    }
}

/// Upstream calls the path by the name of its Go field.
fn one_column(errors: &mut Errors, column: At<'_>) {
    errors.need(column.get("name"), "");
    let kind = column.get("type");
    let detail = format!("must be one of {}", COLUMN_TYPES.join(","));
    if errors.need(kind, &detail) && !COLUMN_TYPES.contains(&kind.str()) {
        errors.invalid(kind, detail);
    }
    let format = column.get("format");
    if !format.is_empty() && !COLUMN_FORMATS.contains(&format.str()) {
        errors.invalid(
            format,
            format!("must be one of {}", COLUMN_FORMATS.join(",")),
        );
    }
    errors.renamed(".jsonPath", ".JSONPath", |errors| {
        if errors.need(column.get("jsonPath"), "") {
            simple_path(errors, column.get("jsonPath"));
        }
    });
}

fn simple_path(errors: &mut Errors, at: At<'_>) -> bool {
    let is_simple = at.str().starts_with('.');
    if !is_simple {
        errors.invalid(at, "must be a simple json path starting with .");
    }
    is_simple
}

fn scale(errors: &mut Errors, at: At<'_>) {
    if !at.is_set() {
        return;
    }
    for (field, is_needed, roots, detail) in [
        (
            "specReplicasPath",
            true,
            [".spec.", ".spec."],
            "should be a json path under .spec",
        ),
        (
            "statusReplicasPath",
            true,
            [".status.", ".status."],
            "should be a json path under .status",
        ),
        (
            "labelSelectorPath",
            false,
            [".spec.", ".status."],
            "should be a json path under either .spec or .status",
        ),
    ] {
        let path = at.get(field);
        if path.is_empty() {
            if is_needed {
                errors.required(path, "");
            }
        } else if simple_path(errors, path)
            && !roots.iter().any(|root| path.str().starts_with(root))
        {
            errors.invalid(path, detail);
        }
    }
}

/// Upstream knows the fields of v1 by their older names.
fn conversion(errors: &mut Errors, spec: At<'_>, old: Option<At<'_>>) {
    let at = spec.get("conversion");
    if !at.is_set() {
        return;
    }
    let strategy = at.get("strategy");
    if strategy.str() != "None" && spec.get("preserveUnknownFields").flag() {
        errors.invalid(
            strategy,
            "must be None if spec.preserveUnknownFields is true",
        );
    }
    errors.need_one_of(strategy, &["None", "Webhook"]);
    let (client, versions) = (
        at.path(&["webhook", "clientConfig"]),
        at.path(&["webhook", "conversionReviewVersions"]),
    );
    let judge = |errors: &mut Errors| {
        if strategy.str() != "Webhook" {
            let detail = "should not be set when strategy is not set to Webhook";
            errors.deny(client, detail);
            errors.deny(versions, detail);
            return;
        }
        if client.is_set() {
            webhook::client_config(errors, client);
            ca_bundle(errors, client.get("caBundle"), old);
        } else {
            errors.required(client, "required when strategy is set to Webhook");
        }
        if errors.need(versions, "") {
            let knew = old.is_none_or(|old| {
                let path = ["spec", "conversion", "webhook", "conversionReviewVersions"];
                let versions = old.path(&path);
                versions.is_empty() || webhook::has_known_version(versions)
            });
            webhook::review_versions(errors, versions, knew);
        }
    };
    errors.renamed("webhook.clientConfig", "webhookClientConfig", |errors| {
        errors.renamed(
            "webhook.conversionReviewVersions",
            "conversionReviewVersions",
            judge,
        );
    });
}

/// Installers create a definition with a placeholder and inject the bundle later, so a malformed
/// one is rejected only once the definition is established without one.
fn ca_bundle(errors: &mut Errors, at: At<'_>, old: Option<At<'_>>) {
    let path = ["spec", "conversion", "webhook", "clientConfig", "caBundle"];
    if is_malformed_bundle(at)
        && old.is_some_and(|old| is_established(old) && !is_malformed_bundle(old.path(&path)))
    {
        errors.invalid(
            at,
            "unable to load root certificates: unable to parse bytes as PEM block",
        );
    }
}

fn is_malformed_bundle(at: At<'_>) -> bool {
    let blocks = pem::blocks(&base64::decode(at.str()).unwrap_or_default());
    !at.is_empty() && !blocks.iter().any(|block| block.kind == "CERTIFICATE")
}

fn stored_versions(errors: &mut Errors, new: At<'_>) {
    let stored = new.path(&["status", "storedVersions"]);
    if stored.is_empty() {
        return errors.invalid(stored, "must have at least one stored version");
    }
    let versions = new.path(&["spec", "versions"]);
    let mut known = HashSet::new();
    for version in versions.items() {
        let name = version.get("name").str();
        // A stored version answers for the first of its name only.
        let is_stored = known.insert(name) && stored.contains(name);
        if version.get("storage").flag() && !is_stored {
            errors.invalid(stored, format!("must have the storage version {name}"));
        }
    }
    for version in stored
        .items()
        .filter(|version| !known.contains(version.str()))
    {
        let v = version.str();
        errors.invalid(
            version,
            format!(
                "missing from spec.versions; {v} was previously a storage version, and must remain \
                 in spec.versions until a storage migration ensures no data remains persisted in \
                 {v} and removes {v} from status.storedVersions"
            ),
        );
    }
}

/// Groups of the community need a sign that somebody looked at the API.
fn approval(errors: &mut Errors, new: At<'_>, old: Option<At<'_>>) {
    let group = new.path(&["spec", "group"]).str();
    let sign = |at: At<'_>| {
        let annotations = at.path(&["metadata", "annotations"]);
        annotations.entry(APPROVED).map_or("", At::str).to_string()
    };
    let state = |sign: &str| match sign {
        "" => "missing",
        sign if sign.starts_with("unapproved") => "bypassed",
        sign if is_url(sign) => "approved",
        _ => "invalid",
    };
    let text = sign(new);
    if !is_protected(group) || old.is_some_and(|old| state(&sign(old)) == state(&text)) {
        return;
    }
    let path = format!("metadata.annotations[{APPROVED}]");
    match state(&text) {
        "missing" => errors.push(FieldError::required(
            path,
            format!(
                "protected groups must have approval annotation {APPROVED:?}, see \
                 https://github.com/kubernetes/enhancements/pull/1111"
            ),
        )),
        "invalid" => {
            let detail = format!(
                "protected groups must have approval annotation {APPROVED:?} with either a URL or a \
                 reason starting with \"unapproved\", see \
                 https://github.com/kubernetes/enhancements/pull/1111"
            );
            errors.push(FieldError::invalid(path, text.as_str(), detail));
        }
        _ => {}
    }
}

fn is_protected(group: &str) -> bool {
    let is_in = |domain: &&str| group == *domain || group.ends_with(&format!(".{domain}"));
    ["k8s.io", "kubernetes.io"].iter().any(is_in)
}

fn is_url(text: &str) -> bool {
    Url::parse_request(text).is_ok_and(|url| !url.scheme.is_empty() && !url.host.is_empty())
}
