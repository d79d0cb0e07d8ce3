//! Paths by which a definition points into its own schema: of selectable fields, and of what a rule blames.

use std::collections::HashSet;

use api::field::FieldError;

use super::previous::Previous;
use crate::kinds::custom::field_path;
use crate::validation::{At, Errors};

const SELECTABLE_MAX: usize = 8;

/// The schema of the field at a path such as `.a.b` or, with `brackets`, `.a['b.c']`.
pub(super) fn follow<'d>(mut schema: At<'d>, path: &str, brackets: bool) -> Result<At<'d>, String> {
    for name in field_path::keys(path, brackets)? {
        let found = match schema.get("properties") {
            named if !named.is_empty() => named.entry(&name),
            _ => Some(schema.get("additionalProperties")).filter(|any| any.is_set()),
        };
        schema = found.ok_or("does not refer to a valid field")?;
    }
    Ok(schema)
}

/// The selectable fields of a version.
pub(super) fn selectable(errors: &mut Errors, version: At<'_>, previous: &Previous<'_>) {
    let list = version.get("selectableFields");
    let schema = version.path(&["schema", "openAPIV3Schema"]);
    if !list.is_empty() && !schema.is_set() {
        return errors.invalid_value(
            list,
            "",
            "may only be set when validations.schema is included",
        );
    }
    let mut seen = HashSet::new();
    for path in list.items().map(|field| field.get("jsonPath")) {
        if !errors.need(path, "") {
            continue;
        }
        let field = match follow(schema, path.str(), false) {
            Ok(field) => field,
            Err(why) => {
                errors.invalid(path, format!("is an invalid path: {why}"));
                continue;
            }
        };
        if path.str().split('.').nth(1) == Some("metadata") {
            errors.invalid(path, "must not point to fields in metadata");
        }
        if !["string", "boolean", "integer"].contains(&field.get("type").str()) {
            let detail = "must point to a field of type string, boolean or integer. Enum string \
                          fields and strings with formats are allowed.";
            errors.invalid(path, detail);
        }
        if !seen.insert(path.str()) {
            errors.duplicate(path);
        }
    }
    if seen.len() > SELECTABLE_MAX && !previous.keeps(version, &["selectableFields"]) {
        let place = errors.path(list);
        errors.push(FieldError::too_many(place, seen.len(), SELECTABLE_MAX));
    }
}

#[cfg(test)]
mod tests {
    use api::doc::Doc;

    use super::*;

    #[test]
    fn paths_lead_through_properties_and_maps() {
        let schema =
            Doc::literal(r#"{"properties":{"a":{"additionalProperties":{"type":"string"}}}}"#);
        for (path, brackets, wanted) in [
            (".a.b", false, "string"),
            (".a['b.c']", true, "string"),
            (".a['b.c']", false, "array notation is not allowed"),
            (".a[0]", true, "expected single quoted string"),
            (".a.b.c", true, "does not refer to a valid field"),
            (".a.", true, "unexpected end of JSON path"),
            ("a.b", true, "expected [ or . but got: a"),
        ] {
            let found = follow(At::root(&schema), path, brackets);
            let told = found.map_or_else(|why| why, |at| at.get("type").str().to_string());
            assert_eq!(told, wanted, "{path}");
        }
    }
}
