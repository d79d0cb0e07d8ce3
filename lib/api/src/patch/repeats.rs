//! Fields that a patch names twice, which strict clients want to hear about.

use std::collections::HashSet;

use crate::conform::{MOST, Strict, dotted};
use crate::doc::{Kind, Node};

/// A step of the way to a value.
#[derive(Clone, Copy)]
enum Part<'d> {
    Key(&'d str),
    Index(usize),
}

/// The repeated fields of a patch, in the order in which they stand there.
pub(super) fn find(patch: Node<'_>) -> Vec<Strict> {
    let mut found = Vec::new();
    search(patch, &mut Vec::new(), &mut found);
    found
}

fn search<'d>(node: Node<'d>, path: &mut Vec<Part<'d>>, found: &mut Vec<Strict>) {
    let is_object = node.kind() == Kind::Object;
    let mut seen = HashSet::new();
    for (at, child) in node.children().enumerate() {
        path.push(match is_object {
            true => Part::Key(child.key()),
            false => Part::Index(at),
        });
        if is_object && !seen.insert(child.key()) && found.len() < MOST {
            let repeated = Strict::DuplicateField(text(path));
            if !found.contains(&repeated) {
                found.push(repeated);
            }
        }
        search(child, path, found);
        path.pop();
    }
}

/// `spec.containers[0].image` and the like.
fn text(path: &[Part<'_>]) -> String {
    let mut text = String::new();
    for part in path {
        match part {
            Part::Index(index) => text.push_str(&format!("[{index}]")),
            Part::Key(key) => dotted(&mut text, key),
        }
    }
    text
}
