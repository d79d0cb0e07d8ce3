//! The strategy of custom resources: one version of one generation of a definition, compiled.

pub(super) mod embedded;
mod evaluate;
pub(super) mod field_path;
pub(super) mod rules;
mod scale;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::doc::{Doc, Node};
use api::edit::{keep, remove_path};
use api::field::{FieldError, FieldErrorKind};
use api::schema::Type;
use api::structural::Schema;
use api::values::go;
use futures::{FutureExt as _, future};
use seams::Tasks;

use self::rules::Rules;
use self::scale::ScalePaths;
use crate::strategy::{Cx, Strategy};
use crate::validation::{At, Raw};

/// The work of validation is bounded by the product of the sizes of definition and object. Above
/// this product, it leaves the runtime's threads.
const INLINE_PRODUCT_MAX: usize = 1 << 26;

/// Patterns of this weight take some tens of milliseconds to compile.
const INLINE_PATTERN_WEIGHT_MAX: u64 = 100_000;

const STANDARD_FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];

/// A custom kind in one version. Its documents are of that version, pruned and defaulted.
pub struct CustomKind {
    /// The type of its objects.
    pub schema: Arc<Type>,
    structural: Arc<Schema>,
    rules: Rules,
    api_version: String,
    has_status: bool,
    scale: Option<ScalePaths>,
    definition_bytes: usize,
    tasks: Tasks,
}

impl CustomKind {
    /// Compiles a version of a CustomResourceDefinition. Rules are compiled at their first use.
    ///
    /// # Errors
    ///
    /// If there is no such version, or its schema exceeds a limit.
    pub fn compile(crd: Node<'_>, version: &str, tasks: &Tasks) -> Result<Self, String> {
        let (name, spec) = (crd.text(&["metadata", "name"]), At::of(crd).get("spec"));
        let found = spec.get("versions").find("name", version);
        let found = found.ok_or_else(|| format!("{name} has no version {version}"))?;
        let structural = match found.path(&["schema", "openAPIV3Schema"]).node() {
            None => Ok(Schema::any_object()),
            Some(node) if spec.get("preserveUnknownFields").flag() => {
                Schema::compile_preserving(node)
            }
            Some(node) => Schema::compile(node),
        };
        let structural = structural.map_err(|error| format!("the schema of {name} {error}"))?;
        let kind = match crd.text(&["status", "acceptedNames", "kind"]) {
            "" => spec.path(&["names", "kind"]).str(),
            accepted => accepted,
        };
        Ok(Self {
            schema: Arc::new(Type::custom(kind, structural.clone())),
            rules: Rules::new(structural.clone()),
            structural,
            api_version: format!("{}/{version}", spec.get("group").str()),
            has_status: found.path(&["subresources", "status"]).is_set(),
            scale: ScalePaths::of(found.path(&["subresources", "scale"])),
            definition_bytes: crd.doc().size_hint(),
            tasks: tasks.clone(),
        })
    }

    fn validate(&self, cx: &Cx<'_>, new: &Doc, old: Option<&Doc>) -> Vec<FieldError> {
        let product = self.definition_bytes.saturating_mul(new.size_hint());
        let is_long = self.structural.has_rules
            || product > INLINE_PRODUCT_MAX
            || self.structural.pattern_weight > INLINE_PATTERN_WEIGHT_MAX;
        let work = future::lazy(|_| self.errors(cx, new, old));
        let errors = self.tasks.computing(is_long, work).now_or_never();
        errors.expect("validation does not wait")
    }

    fn errors(&self, cx: &Cx<'_>, new: &Doc, old: Option<&Doc>) -> Vec<FieldError> {
        let (new, old) = (new.root(), old.map(Doc::root));
        let mut errors = self.type_errors(new);
        if errors.is_empty() {
            errors = self.schema_errors(cx, new, old);
        }
        if !self.structural.has_rules {
            return errors;
        }
        if errors.iter().any(blocks_rules) {
            let detail = "some validation rules were not checked because the object was \
                              invalid; correct the existing errors to complete validation";
            errors.push(FieldError::invalid("<nil>", Raw("null".into()), detail));
            return errors;
        }
        let outcome = self.rules.validate(new, old);
        for error in outcome.ratcheted.iter() {
            cx.warnings.add(error.to_string());
        }
        errors.extend(outcome.errors.into_vec());
        errors
    }

    fn type_errors(&self, new: Node<'_>) -> Vec<FieldError> {
        let expected = [
            ("kind", &*self.schema.name),
            ("apiVersion", &self.api_version),
        ];
        let wrong = expected
            .into_iter()
            .filter(|(key, want)| new.text(&[key]) != *want);
        wrong
            .map(|(key, want)| {
                FieldError::invalid(key, new.text(&[key]), format!("must be {want}"))
            })
            .collect()
    }

    fn schema_errors(&self, cx: &Cx<'_>, new: Node<'_>, old: Option<Node<'_>>) -> Vec<FieldError> {
        let (schema, is_status) = (&self.structural, cx.subresource == "status");
        let mut errors = match schema.property("status").zip(new.get("status")) {
            _ if !is_status => schema.validate("", new, old),
            Some((schema, status)) => {
                schema.validate("status", status, old.and_then(|old| old.get("status")))
            }
            None => Vec::new(),
        };
        if let Some(scale) = &self.scale {
            errors.extend(scale.validate(new, is_status));
        }
        if !is_status {
            errors.extend(embedded::validate(schema, new, ""));
        }
        // Duplicates are ratcheted as a whole: an object that has any may have others.
        let duplicates = schema.validate_list_types(new);
        if !duplicates.is_empty()
            && old.is_none_or(|old| schema.validate_list_types(old).is_empty())
        {
            errors.extend(duplicates);
        }
        errors
    }
}

impl Strategy for CustomKind {
    fn updates_unconditionally(&self) -> bool {
        false
    }

    fn prepare_create(&self, _: &Cx<'_>, new: &mut Doc) {
        if self.has_status {
            remove_path(new, &["status"]);
        }
        new.set_path(&["metadata", "generation"], 1);
    }

    fn prepare_update(&self, cx: &Cx<'_>, new: &mut Doc, old: &Doc) {
        if cx.subresource == "status" {
            let sent = std::mem::replace(new, old.clone());
            keep(new, &sent, &["status"]);
            return keep(new, &sent, &["metadata", "managedFields"]);
        }
        if self.has_status {
            keep(new, old, &["status"]);
        }
        let counts = |field: &Node<'_>| match field.key() {
            "metadata" => false,
            key => key != "status" || !self.has_status,
        };
        let [now, before] = [&*new, old].map(|doc| {
            let fields = doc.root().children().filter(counts);
            let mut fields: Vec<_> = fields.map(|field| (field.key(), field)).collect();
            fields.sort_unstable_by_key(|field| field.0);
            fields
        });
        let generation = At::root(old).path(&["metadata", "generation"]).int();
        let generation = generation.saturating_add((now != before).into());
        new.set_path(&["metadata", "generation"], generation);
    }

    fn validate_create(&self, cx: &Cx<'_>, new: &Doc) -> Vec<FieldError> {
        self.validate(cx, new, None)
    }

    fn validate_update(&self, cx: &Cx<'_>, new: &Doc, old: &Doc) -> Vec<FieldError> {
        self.validate(cx, new, Some(old))
    }

    fn warnings(&self, _: &Cx<'_>, new: &Doc, old: Option<&Doc>) -> Vec<String> {
        let known = old.map(finalizers).unwrap_or_default();
        let added = finalizers(new);
        let added = added.difference(&known);
        let unqualified =
            added.filter(|name| !name.contains('/') && !STANDARD_FINALIZERS.contains(name));
        let warning = |name: &&str| {
            let path = if name.contains('.') {
                " including a path (/)"
            } else {
                ""
            };
            format!(
                "metadata.finalizers: {}: prefer a domain-qualified finalizer name{path} to avoid \
                 accidental conflicts with other finalizer writers",
                go::quote(name)
            )
        };
        unqualified.map(warning).collect()
    }

    fn reset_fields(&self, subresource: &str) -> &'static [&'static [&'static str]] {
        match subresource {
            "status" => &[&["metadata"], &["spec"]],
            _ if self.has_status => &[&["status"]],
            _ => &[],
        }
    }
}

fn finalizers(doc: &Doc) -> BTreeSet<&str> {
    let list = At::root(doc).path(&["metadata", "finalizers"]);
    list.items().map(At::str).collect()
}

/// Rules rely on the types and sizes that the schema declares, also for their estimated cost.
fn blocks_rules(error: &FieldError) -> bool {
    use FieldErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
    matches!(
        error.kind,
        NotSupported | Required | TooLong | TooMany | TypeInvalid
    )
}
