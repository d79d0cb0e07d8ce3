//! Limits on the lists and maps of one object, which upstream does not have.
//!
//! Defaults multiply the size of an object, and some checks compare each element of one list with each of another. The
//! limits are far above real use and keep both small. Lists that are not named here cost linear time.

use std::collections::HashMap;
use std::fmt;

use crate::doc::{Kind, Node};
use crate::field::FieldError;
use crate::schema::{Field, Shape, Type};

/// Objects in all lists of a request body together. Each may get many default fields for its three bytes.
pub const LIST_OBJECTS_MAX: usize = 100_000;

/// The smallest limit of any field.
const SHORT: usize = 256;

/// A request body exceeds [`LIST_OBJECTS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooManyObjects(usize);

impl std::error::Error for TooManyObjects {}

impl fmt::Display for TooManyObjects {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = self.0;
        write!(
            out,
            "its lists hold {found} objects, and the limit is {LIST_OBJECTS_MAX}"
        )
    }
}

/// Checks a parsed body before it is normalised and defaulted.
///
/// # Errors
///
/// If it exceeds [`LIST_OBJECTS_MAX`].
pub fn check_body(root: Node<'_>) -> Result<(), TooManyObjects> {
    match list_objects(root) {
        found if found > LIST_OBJECTS_MAX => Err(TooManyObjects(found)),
        _ => Ok(()),
    }
}

/// The fields of a conformed object that exceed their limit. A field that is no longer than in `old` passes, so that
/// existing objects can still be updated and finalized.
pub fn check_fields(new: Node<'_>, old: Option<Node<'_>>, schema: &Type) -> Vec<FieldError> {
    if !has_long_value(new) {
        return Vec::new();
    }
    let excesses = |root| {
        let mut found = Vec::new();
        structure(root, schema, &mut String::new(), &mut found);
        found
    };
    let before = old.map(excesses).unwrap_or_default().into_iter();
    let before: HashMap<String, usize> = before.map(|one| (one.path, one.length)).collect();
    let grown = excesses(new).into_iter();
    let grown = grown.filter(|one| before.get(&one.path).is_none_or(|old| *old < one.length));
    grown
        .map(|one| FieldError::too_many(one.path, one.length, one.limit))
        .collect()
}

fn limit(owner: &Type, field: &Field) -> Option<usize> {
    let is_resource_list =
        matches!(&field.shape, Shape::Map(map) if matches!(map.item, Shape::Quantity));
    Some(match (&*owner.name, &*field.name) {
        ("ResourceRequirements" | "LimitRangeItem", _) if is_resource_list => SHORT,
        _ if is_resource_list => 5000,
        (_, "matchLabelKeys" | "mismatchLabelKeys") => SHORT,
        ("PodSpec", "containers" | "initContainers" | "ephemeralContainers" | "resourceClaims")
        | ("PodStatus" | "PodExtendedResourceClaimStatus", _)
        | ("ContainerStatus", "allocatedResourcesStatus")
        | ("ResourceRequirements", "claims")
        | ("StatefulSetSpec", "volumeClaimTemplates")
        | ("PodFailurePolicy", "rules")
        | ("ResourceClaimStatus", "devices")
        | (_, "conditions" | "tolerations") => 1000,
        ("ServiceAccount", "secrets")
        | ("ObjectMeta", "labels")
        | ("LabelSelector", _)
        | (_, "imagePullSecrets" | "nodeSelector" | "selector") => 5000,
        ("ObjectMeta", "annotations") => 20_000,
        _ => return None,
    })
}

/// A field above its limit.
struct Excess {
    path: String,
    length: usize,
    limit: usize,
}

fn list_objects(node: Node<'_>) -> usize {
    let is_list = node.kind() == Kind::List;
    let of = |child: Node<'_>| {
        usize::from(is_list && child.kind() == Kind::Object) + list_objects(child)
    };
    node.children().map(of).sum()
}

/// Whether any list or map could be above a limit. Nearly all objects end here.
fn has_long_value(node: Node<'_>) -> bool {
    let mut children = node.children().enumerate();
    children.any(|(at, child)| at >= SHORT || has_long_value(child))
}

fn structure(node: Node<'_>, schema: &Type, path: &mut String, found: &mut Vec<Excess>) {
    for child in node.children() {
        let Some(field) = schema.field(child.key()) else {
            continue;
        };
        let parent = path.len();
        if parent > 0 {
            path.push('.');
        }
        path.push_str(child.key());
        let is_collection = matches!(field.shape, Shape::List(_) | Shape::Map(_));
        let limit = limit(schema, field).filter(|_| is_collection);
        match limit.map(|limit| (limit, child.len())) {
            Some((limit, length)) if length > limit => found.push(Excess {
                path: path.clone(),
                length,
                limit,
            }),
            _ => value(child, &field.shape, path, found),
        }
        path.truncate(parent);
    }
}

fn value(node: Node<'_>, shape: &Shape, path: &mut String, found: &mut Vec<Excess>) {
    match shape {
        Shape::Struct(schema) => structure(node, schema, path, found),
        Shape::List(list) if matches!(list.item, Shape::Struct(_)) => {
            for (at, item) in node.children().enumerate() {
                let parent = path.len();
                path.push_str(&format!("[{at}]"));
                value(item, &list.item, path, found);
                path.truncate(parent);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc::Doc;
    use crate::schema;

    fn objects(count: usize) -> String {
        format!("[{}]", vec!["{}"; count].join(","))
    }

    #[test]
    fn objects_count_in_all_lists_together() {
        let half = objects(LIST_OBJECTS_MAX / 2);
        let body = |more: &str| {
            Doc::literal(&format!(
                r#"{{"a":{half},"b":{{"c":{half}}},"d":[{more}]}}"#
            ))
        };
        assert_eq!(check_body(body("1").root()), Ok(()));
        let too_many = TooManyObjects(LIST_OBJECTS_MAX + 1);
        assert_eq!(check_body(body("{}").root()), Err(too_many));
    }

    #[test]
    fn a_field_may_not_grow_beyond_its_limit() {
        let schema = schema::kind("apps", "v1", "Deployment").unwrap();
        let errors = |new: usize, old: Option<usize>| {
            let deployment = |count| {
                let list = objects(count);
                Doc::literal(&format!(
                    r#"{{"spec":{{"template":{{"spec":{{"containers":{list}}}}}}}}}"#
                ))
            };
            let old = old.map(deployment);
            let errors = check_fields(deployment(new).root(), old.as_ref().map(Doc::root), schema);
            errors.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let want = ["spec.template.spec.containers: Too many: 1001: must have at most 1000 items"];
        assert!(errors(1000, None).is_empty());
        assert_eq!(errors(1001, None), want);
        assert_eq!(errors(1001, Some(1000)), want);
        assert!(errors(1001, Some(1001)).is_empty());
    }
}
