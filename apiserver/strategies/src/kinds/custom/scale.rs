//! Validation of the fields that the scale subresource reads.

use api::doc::{Kind, Node};
use api::field::FieldError;
use api::values::go;

use crate::validation::At;

/// The paths of a definition's `subresources.scale`, such as `.spec.replicas`.
pub(super) struct ScalePaths {
    spec_replicas: String,
    status_replicas: String,
    label_selector: String,
}

impl ScalePaths {
    pub(super) fn of(scale: At<'_>) -> Option<Self> {
        scale.is_set().then(|| Self {
            spec_replicas: scale.get("specReplicasPath").str().to_string(),
            status_replicas: scale.get("statusReplicasPath").str().to_string(),
            label_selector: scale.get("labelSelectorPath").str().to_string(),
        })
    }

    pub(super) fn validate(&self, object: Node<'_>, only_status: bool) -> Vec<FieldError> {
        let spec = (!only_status).then(|| replicas(object, &self.spec_replicas));
        let selector = find(object, &self.label_selector, Kind::String, "string").err();
        let selector = selector.map(|detail| FieldError::invalid(&self.label_selector, "", detail));
        let all = [
            spec.flatten(),
            replicas(object, &self.status_replicas),
            selector,
        ];
        all.into_iter().flatten().collect()
    }
}

fn replicas(object: Node<'_>, path: &str) -> Option<FieldError> {
    let (value, detail) = match find(object, path, Kind::Int, "int64") {
        Err(detail) => (0, detail),
        Ok(found) => match found?.as_i64()? {
            value if value < 0 => (value, "should be a non-negative integer".to_string()),
            value if value > i32::MAX.into() => (
                value,
                format!("should be less than or equal to {}", i32::MAX),
            ),
            _ => return None,
        },
    };
    Some(FieldError::invalid(path, value, detail))
}

/// The value at a path, which must be of a kind if it is there.
fn find<'d>(
    mut node: Node<'d>,
    path: &str,
    kind: Kind,
    go_type: &str,
) -> Result<Option<Node<'d>>, String> {
    let mismatch = |end: usize, node: Node<'_>, expected: &str| {
        let (path, value, found) = (&path[..end], go::plain(node), go::type_name(node));
        format!("{path} accessor error: {value} is of the type {found}, expected {expected}")
    };
    let Some(keys) = path.strip_prefix('.') else {
        return Ok(None);
    };
    let mut end = 0;
    for key in keys.split('.') {
        end += 1 + key.len();
        node = match (node.kind(), node.get(key)) {
            (_, Some(child)) => child,
            (Kind::Object | Kind::Null, None) => return Ok(None),
            _ => return Err(mismatch(end, node, "map[string]interface{}")),
        };
    }
    match node.kind() == kind {
        true => Ok(Some(node)),
        false => Err(mismatch(end, node, go_type)),
    }
}
