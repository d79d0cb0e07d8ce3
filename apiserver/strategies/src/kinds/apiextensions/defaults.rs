//! Validation of the defaults in a structural schema: each must be a valid value for its place.

use api::doc::{Doc, Id, New};
use api::field::{FieldError, aggregate};
use api::structural::{FieldPath, Schema, Source, is_resource_field, shown};
use expression::OBJECT_BUDGET;

use crate::kinds::custom::embedded;
use crate::kinds::custom::rules::Rules;
use crate::validation::{At, Errors, Raw};

pub(super) fn validate(errors: &mut Errors, at: At<'_>, schema: &Schema, rules: &Rules) {
    let mut pass = Pass {
        errors,
        rules,
        budget: OBJECT_BUDGET,
    };
    pass.schema(at, schema, &[]);
}

/// A step from a resource to a value: a key, or none for an item of a list.
type Step<'s> = Option<&'s str>;

struct Pass<'p> {
    errors: &'p mut Errors,
    rules: &'p Rules,
    /// One budget pays for the rules of all defaults.
    budget: u64,
}

impl Pass<'_> {
    /// `in_meta` is the path from the resource, within its `kind`, `apiVersion` or `metadata`.
    fn schema(&mut self, at: At<'_>, schema: &Schema, in_meta: &[Step<'_>]) {
        if self.budget == 0 || self.errors.is_full() {
            return;
        }
        if let Some(default) = &schema.default {
            for error in self.default(at, (schema, default), in_meta) {
                self.errors.push(error);
            }
        }
        let below = |step, starts: bool| match starts || !in_meta.is_empty() {
            true => [in_meta, &[step]].concat(),
            false => Vec::new(),
        };
        if let Some(items) = &schema.items {
            self.schema(at.get("items"), items, &below(None, false));
        }
        for property in at.get("properties").items() {
            let key = property.key();
            let starts = self.rules.is_resource(schema) && is_resource_field(key);
            if let Some(schema) = schema.property(key) {
                self.schema(property, schema, &below(Some(key), starts));
            }
        }
    }

    fn default(
        &mut self,
        at: At<'_>,
        (schema, default): (&Schema, &Doc),
        in_meta: &[Step<'_>],
    ) -> Vec<FieldError> {
        // Finding a path indexes the whole definition, so errors are moved to it afterwards.
        const PLACE: &str = "default";
        let invalid = |detail: &str| FieldError::invalid(PLACE, Raw(shown(default.root())), detail);
        let (mut errors, mut normalized) = (Vec::new(), default.clone());
        let mut is_pruned = true;
        if !in_meta.is_empty() {
            let complaint = metadata_error(default, in_meta);
            errors.extend(
                complaint.map(|why| invalid(&format!("must result in valid metadata: {why}"))),
            );
        } else {
            match schema.normalize_part(&mut normalized, PLACE) {
                Ok(found) => {
                    is_pruned = !found.has_pruned();
                    errors = embedded::validate(schema, normalized.root(), PLACE);
                }
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() {
            errors = schema.validate(PLACE, default.root(), None);
        }
        if errors.is_empty() {
            errors = self
                .rules
                .validate_default((schema, default.root()), PLACE, &mut self.budget);
        }
        if !is_pruned {
            errors.insert(0, invalid("must not have unknown fields"));
        }
        for error in &mut errors {
            error.field = format!("{}.{}", self.errors.path(at), error.field);
        }
        errors
    }
}

/// The complaint about a resource that has only this default.
fn metadata_error(default: &Doc, path: &[Step<'_>]) -> Option<String> {
    let mut resource = Doc::literal(r#"{"apiVersion":"validation/v1","kind":"Validation"}"#);
    let mut value: Id = resource.graft(default.root());
    for (depth, step) in path.iter().enumerate().rev() {
        let parent = if depth == 0 {
            resource.top()
        } else {
            resource.make(New::Null)
        };
        match step {
            Some(key) => resource.put(parent, key, value),
            None => resource.push_id(parent, value),
        }
        value = parent;
    }
    if let Err(error) = Schema::any_object().normalize(&mut resource, Source::Client) {
        return Some(error.to_string());
    }
    let errors = embedded::resource(resource.root(), &FieldPath::default());
    (!errors.is_empty()).then(|| aggregate(&errors))
}
