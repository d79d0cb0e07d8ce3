//! The CEL types of the kinds that a policy names. Built-in kinds are known; the schemas of others
//! come from OpenAPI, which every user may read.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use api::resources::split_group_version;
use api::structural::{MAX_DEPTH, Schema};
use client::errors::if_found;
use expression::Type;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicySpec;
use serde_json::{Map, Value, json};

use crate::context::Context;
use crate::controller::Error;

const KINDS_MAX: usize = 10;

/// The combinations of group, version and resource that are examined.
const RESOURCES_MAX: usize = 100;

/// The subschemas of one kind, with references expanded.
const NODES_MAX: usize = 200_000;

/// The types to check a policy against.
pub(super) struct Kinds {
    pub(super) objects: BTreeMap<Kind, Type>,
    /// `dyn` if the kind of the parameters is unknown.
    pub(super) params: Option<Type>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    group: String,
    version: String,
    kind: String,
}

impl Kind {
    fn new(group: &str, version: &str, kind: &str) -> Self {
        let [group, version, kind] = [group, version, kind].map(str::to_string);
        Self {
            group,
            version,
            kind,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}, Kind={}", self.group, self.version, self.kind)
    }
}

/// Wildcards, subresources and kinds that are not served are left out.
pub(super) async fn resolve(
    context: &Context,
    spec: &ValidatingAdmissionPolicySpec,
) -> Result<Kinds, Error> {
    let mut objects = BTreeMap::new();
    for (group, version, resource) in resources(spec) {
        if objects.len() < KINDS_MAX
            && let Some(kind) = kind_of(context, group, version, resource).await?
            && !objects.contains_key(&kind)
            && let Some(of) = type_of(context, &kind).await?
        {
            objects.insert(kind, of);
        }
    }
    let mut params = None;
    if let Some(param) = &spec.param_kind {
        let api_version = param.api_version.as_deref().unwrap_or_default();
        let (group, version) = split_group_version(api_version);
        let kind = Kind::new(group, version, param.kind.as_deref().unwrap_or_default());
        params = Some(type_of(context, &kind).await?.unwrap_or(Type::Dyn));
    }
    Ok(Kinds { objects, params })
}

fn resources(spec: &ValidatingAdmissionPolicySpec) -> Vec<(&str, &str, &str)> {
    fn sorted(names: &Option<Vec<String>>) -> Vec<&str> {
        let mut names = Vec::from_iter(names.iter().flatten().map(String::as_str));
        names.sort_unstable();
        names
    }
    let mut all = Vec::new();
    let constraints = spec.match_constraints.iter();
    for rule in constraints.flat_map(|one| one.resource_rules.iter().flatten()) {
        let [groups, versions, mut resources] =
            [&rule.api_groups, &rule.api_versions, &rule.resources].map(sorted);
        resources.retain(|name| !name.contains(['*', '/']));
        if resources.is_empty()
            || groups
                .iter()
                .chain(&versions)
                .any(|name| name.contains('*'))
        {
            continue;
        }
        let pairs = groups
            .iter()
            .flat_map(|group| versions.iter().map(move |version| (*group, *version)));
        let triples = pairs
            .flat_map(|(group, version)| resources.iter().map(move |name| (group, version, *name)));
        all.extend(triples.take(RESOURCES_MAX - all.len()));
    }
    all
}

/// Whether an extension can have this group and version, which are then safe in a path.
fn is_extension(group: &str, version: &str) -> bool {
    api::name::dns_1123_subdomain(group).is_empty() && api::name::dns_1035_label(version).is_empty()
}

async fn kind_of(
    context: &Context,
    group: &str,
    version: &str,
    resource: &str,
) -> Result<Option<Kind>, Error> {
    if let Some(known) = api::resources::resource(group, version, resource) {
        return Ok(Some(Kind::new(group, version, known.kind)));
    }
    if !is_extension(group, version) {
        return Ok(None);
    }
    let served = context
        .client
        .list_api_group_resources(&format!("{group}/{version}"))
        .await;
    let mut served = if_found(served)?
        .into_iter()
        .flat_map(|list| list.resources);
    Ok(served
        .find(|one| one.name == resource)
        .map(|one| Kind::new(group, version, &one.kind)))
}

async fn type_of(context: &Context, kind: &Kind) -> Result<Option<Type>, Error> {
    let Kind { group, version, .. } = kind;
    if let Some(known) = api::schema::kind(group, version, &kind.kind)
        && api::resources::resources()
            .iter()
            .any(|one| one.group == group)
    {
        return Ok(Some(Type::of_built_in(known, &kind.kind)));
    }
    if !is_extension(group, version) {
        return Ok(None);
    }
    let request =
        http::Request::get(format!("/openapi/v3/apis/{group}/{version}")).body(Vec::new());
    let request = request.map_err(|error| Error::other(error.to_string()))?;
    let Some(document) = if_found(context.client.request_text(request).await)? else {
        return Ok(None);
    };
    let kind = kind.clone();
    let convert = move || Type::of_custom(&*published_schema(&document, &kind)?, &kind.kind);
    Ok(context.tasks.blocking(convert).await)
}

fn published_schema(document: &str, kind: &Kind) -> Option<Arc<Schema>> {
    let document: Value = serde_json::from_str(document).ok()?;
    let schemas = document.pointer("/components/schemas")?.as_object()?;
    let wanted = json!({"group": kind.group, "version": kind.version, "kind": kind.kind});
    let root = schemas.values().find(|schema| {
        let kinds = schema["x-kubernetes-group-version-kind"].as_array();
        kinds.is_some_and(|kinds| kinds.contains(&wanted))
    })?;
    let mut expansion = Expansion {
        schemas,
        above: Vec::new(),
        left: NODES_MAX,
    };
    let text = expansion.expand(root)?.to_string();
    Schema::compile(api::codec::json::parse(text.into_bytes()).ok()?.root()).ok()
}

/// Replaces references with their targets, and keeps only what decides types.
struct Expansion<'d> {
    schemas: &'d Map<String, Value>,
    above: Vec<&'d Value>,
    left: usize,
}

impl<'d> Expansion<'d> {
    /// None if the schema is too large.
    fn expand(&mut self, schema: &'d Value) -> Option<Value> {
        self.left = self
            .left
            .checked_sub(1)
            .filter(|_| self.above.len() < MAX_DEPTH)?;
        let reference = schema["$ref"]
            .as_str()
            .or(schema["allOf"][0]["$ref"].as_str());
        let target = reference.and_then(|path| self.schemas.get(path.rsplit('/').next()?));
        let schema = target.unwrap_or(schema);
        if self.above.iter().any(|outer| std::ptr::eq(*outer, schema)) {
            return Some(json!({"type": "object"}));
        }
        self.above.push(schema);
        let mut out = json!({});
        for (key, value) in schema.as_object().into_iter().flatten() {
            out[key] = match (&**key, value) {
                (
                    "type"
                    | "format"
                    | "x-kubernetes-int-or-string"
                    | "x-kubernetes-embedded-resource",
                    _,
                ) => value.clone(),
                ("items" | "additionalProperties", Value::Object(_)) => self.expand(value)?,
                ("properties", Value::Object(all)) => {
                    let all = all
                        .iter()
                        .map(|(name, one)| Some((name.clone(), self.expand(one)?)));
                    Value::Object(all.collect::<Option<_>>()?)
                }
                _ => continue,
            };
        }
        if schema["format"] == "int-or-string" {
            out["x-kubernetes-int-or-string"] = true.into();
        }
        self.above.pop();
        Some(out)
    }
}

#[cfg(test)]
mod tests {
    use expression::{Environment, Mode};

    use super::*;

    #[test]
    fn published_schemas_have_their_references_expanded() {
        let to = |name: &str| json!({"$ref": format!("#/components/schemas/{name}")});
        let (string, kind) = (json!({"type": "string"}), Kind::new("a.io", "v1", "Tree"));
        let document = json!({"components": {"schemas": {
            "Meta": {"type": "object", "properties": {"name": string, "generateName": string,
                "labels": {"type": "object", "additionalProperties": string}}},
            "Port": {"format": "int-or-string"},
            "Tree": {"type": "object",
                "x-kubernetes-group-version-kind": [{"group": "a.io", "version": "v1", "kind": "Tree"}],
                "properties": {"apiVersion": string, "kind": string, "metadata": {"allOf": [to("Meta")]},
                    "port": to("Port"), "branches": {"type": "array", "items": to("Tree")}}}}}});
        let schema = published_schema(&document.to_string(), &kind).unwrap();
        let of = Type::of_custom(&schema, "Tree").unwrap();
        let environment = Environment::new(Mode::Stored).variable("object", of);
        for (text, want) in [
            ("object.metadata.labels.app", "string"),
            ("object.port", "dyn"),
            ("object.branches", "list(Tree.branches.@idx)"),
        ] {
            assert_eq!(
                environment.compile(text).unwrap().output().to_string(),
                want
            );
        }
    }
}
