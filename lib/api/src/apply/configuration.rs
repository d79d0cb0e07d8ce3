//! The `ApplyConfiguration` patch of mutating admission policies: apply's merge without owners.

use super::atom::{Atom, Place};
use super::set::{Step, path_text};
use super::walk;
use crate::bounded::Bounded;
use crate::doc::{Doc, Kind, Node};
use crate::schema::Type;

/// Merges a configuration into an object. The result does not conform yet.
///
/// # Errors
///
/// If the configuration does not fit the type, or would replace an atomic object or list and with
/// it values that its author did not see.
pub fn merge_configuration(live: &Doc, config: &Doc, schema: &Type) -> Result<Doc, String> {
    walk::validate(config.root(), schema)
        .map_err(|error| format!("failed to convert patch object to typed object: {error}"))?;
    let mut atomics = Bounded::default();
    find_atomics(
        config.root(),
        Place::root(schema),
        &mut Vec::new(),
        &mut atomics,
    );
    if !atomics.is_empty() {
        return Err(format!(
            "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}",
            atomics.join(", ")
        ));
    }
    Ok(walk::merge(live.root(), config.root(), schema))
}

/// As upstream, it descends into declared fields and items, but not into the values of maps.
fn find_atomics(
    node: Node<'_>,
    place: Place<'_>,
    path: &mut Vec<Step>,
    found: &mut Bounded<String>,
) {
    if !matches!(node.kind(), Kind::Object | Kind::List) {
        return;
    }
    let atom = place.atom(Some(node));
    if matches!(atom, Atom::Leaf) {
        return found.add(|| path_text(path));
    }
    for (index, child) in (0..).zip(node.children()) {
        let key = child.key();
        let (step, place) = match (atom, atom.child(key)) {
            (Atom::List(items), _) => (Step::Index(index), items.place()),
            (_, Some(place)) if atom.names(key) => (Step::Field(key.to_string().into()), place),
            _ => continue,
        };
        path.push(step);
        find_atomics(child, place, path, found);
        path.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyed_lists_merge_and_atomic_values_are_rejected() {
        let pod = crate::schema::kind("", "v1", "Pod").unwrap();
        let live = Doc::literal(r#"{"spec":{"containers":[{"name":"a","image":"i"}]}}"#);
        let merge = |config: &str| merge_configuration(&live, &Doc::literal(config), pod);
        assert_eq!(
            merge(r#"{"spec":{"containers":[{"name":"b"}]}}"#)
                .unwrap()
                .to_string(),
            r#"{"spec":{"containers":[{"name":"a","image":"i"},{"name":"b"}]}}"#
        );
        let error = merge(r#"{"spec":{"containers":[{"name":"a","args":[]}],"nodeSelector":{}}}"#);
        let error = error.unwrap_err();
        assert!(
            error.ends_with("structs: .spec.containers[0].args, .spec.nodeSelector"),
            "{error}"
        );
    }
}
