//! Editing documents by path.

use crate::doc::{Doc, Id, Node};

/// The places of a list's elements at a path, for editing.
pub fn items_at(doc: &Doc, path: &[&str]) -> Vec<Id> {
    let list = doc.root().path(path);
    list.into_iter()
        .flat_map(Node::children)
        .map(Node::id)
        .collect()
}

/// Puts back what was at a path.
pub fn keep(new: &mut Doc, old: &Doc, path: &[&str]) {
    match old.root().path(path) {
        Some(node) => {
            let copy = new.graft(node);
            put_path(new, path, copy);
        }
        None => remove_path(new, path),
    }
}

/// Puts a value that stands nowhere at a path.
pub fn put_path(doc: &mut Doc, path: &[&str], value: Id) {
    if let [parents @ .., last] = path {
        let top = doc.top();
        let parent = parents.iter().fold(top, |at, key| doc.object(at, key));
        doc.put(parent, last, value);
    }
}

/// Removes what is at a path.
pub fn remove_path(doc: &mut Doc, path: &[&str]) {
    if let [parents @ .., last] = path
        && let Some(parent) = doc.find_path(parents)
    {
        doc.remove(parent, last);
    }
}
