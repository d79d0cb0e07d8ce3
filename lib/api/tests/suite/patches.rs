//! Random patches do what their definitions say: small models over `serde_json` values, which share
//! no code with `api::patch`. What is no patch at all is left to `fuzz`.

use std::collections::BTreeSet;

use api::doc::Doc;
use api::patch;
use api::status::Status;
use serde_json::{Value, json};

use crate::support::generate::Random;

const CASES: usize = 3_000;

/// Few, so that patches meet what is there; some need escapes or look like indices.
const KEYS: [&str; 6] = ["a", "", "0", "-", "a/b", "~1"];

const OPERATIONS: [&str; 6] = ["add", "remove", "replace", "move", "copy", "test"];

#[test]
fn random_merge_patches_equal_their_definition() {
    let mut random = Random(7386);
    for _ in 0..CASES {
        let (target, change) = (any_object(&mut random, 3), any_object(&mut random, 3));
        let mut doc = doc_of(&target);
        patch::merge::apply(&mut doc, doc_of(&change).root()).unwrap();
        assert_eq!(
            value_of(&doc),
            merged(&target, &change),
            "{target} {change}"
        );
    }
}

#[test]
fn random_json_patches_equal_their_definition() {
    let mut random = Random(6902);
    let mut met = BTreeSet::new();
    for _ in 0..CASES {
        let target = any_object(&mut random, 3);
        let mut want = Some(target.clone());
        let mut operations = Vec::new();
        for _ in 0..8 {
            let Some(before) = &want else { break };
            let operation = any_operation(&mut random, before);
            let after = operated(before.clone(), &operation);
            // Most misfits are left out, or hardly a patch would apply.
            if after.is_some() || random.below(8) == 0 {
                met.insert((operation["op"].to_string(), after.is_some()));
                operations.push(operation);
                want = after;
            }
        }
        let change = Value::Array(operations);
        let mut doc = doc_of(&target);
        let got = patch::json::apply(&mut doc, doc_of(&change).root())
            .map(|()| value_of(&doc))
            .map_err(|error| Status::patch(&error).code);
        assert_eq!(got, want.ok_or(422), "{target} {change}");
    }
    // Each operation was both applied and refused.
    assert_eq!(met.len(), 2 * OPERATIONS.len(), "{met:?}");
}

#[test]
fn random_strategic_patches_of_keyed_lists_equal_their_definition() {
    let schema = api::schema::kind("", "v1", "Pod").unwrap();
    let pod = |env: &[Value]| json!({"spec": {"containers": [{"name": "main", "env": env}]}});
    let mut random = Random(0x57a7);
    for _ in 0..CASES {
        let live = any_variables(&mut random, &json!("old"));
        let value = random.one_of(&[Some("new"), None]);
        let mut changes = any_variables(&mut random, &json!(value));
        for _ in 0..random.below(3) {
            let deletion = json!({"name": random.one_of(&KEYS), "$patch": "delete"});
            changes.insert(random.below(changes.len() + 1), deletion);
        }
        let (target, change) = (pod(&live), pod(&changes));
        let mut doc = doc_of(&target);
        patch::strategic::apply(&mut doc, doc_of(&change).root(), schema).unwrap();
        let want = pod(&merged_by_name(live, &changes));
        assert_eq!(value_of(&doc), want, "{target} {change}");
    }
}

/// RFC 7386.
fn merged(target: &Value, change: &Value) -> Value {
    match change {
        Value::Object(changes) => {
            let mut entries = target.as_object().cloned().unwrap_or_default();
            for (key, change) in changes {
                let old = entries.remove(key).unwrap_or_default();
                if !change.is_null() {
                    entries.insert(key.clone(), merged(&old, change));
                }
            }
            Value::Object(entries)
        }
        // Beyond the RFC: objects in a list lose their nulls too, unless it replaces an object.
        Value::Array(items) if !target.is_object() => items
            .iter()
            .map(|item| merged(&Value::Null, item))
            .collect(),
        other => other.clone(),
    }
}

/// One operation of RFC 6902; none if it is refused. Comments mark where upstream differs.
fn operated(mut root: Value, operation: &Value) -> Option<Value> {
    let (path, from) = (operation["path"].as_str()?, operation["from"].as_str()?);
    let value = operation["value"].clone();
    let new = match (operation["op"].as_str()?, path) {
        // Only these two know the whole document, and no scalar takes its place.
        ("test", "") => return (root == value).then_some(root),
        ("replace", "") if value.is_object() || value.is_array() => return Some(value),
        ("replace", "") => return Some(root),
        ("test", _) => return (read(&mut root, path)? == value).then_some(root),
        ("remove", _) => return take(&mut root, path).and(Some(root)),
        ("replace", _) => {
            // A key need not be there, an element must.
            read(&mut root, path)?;
            take(&mut root, path);
            value
        }
        // A move into itself is not looked for: it fails only if the path is gone.
        ("move", _) => take(&mut root, from)?,
        ("copy", _) => read(&mut root, from)?,
        _ => value,
    };
    match parent(&mut root, path)? {
        (Value::Array(items), key) if key == "-" => items.push(new),
        (Value::Array(items), key) => items.insert(index(&key, items.len() + 1)?, new),
        (other, key) => drop(other.as_object_mut()?.insert(key, new)),
    }
    Some(root)
}

/// Beyond the RFC: a key that is not there reads as null.
fn read(root: &mut Value, path: &str) -> Option<Value> {
    let (within, key) = parent(root, path)?;
    let absent = within.is_object().then_some(Value::Null);
    child(within, &key).cloned().or(absent)
}

fn take(root: &mut Value, path: &str) -> Option<Value> {
    match parent(root, path)? {
        (Value::Array(items), key) => Some(items.remove(index(&key, items.len())?)),
        (other, key) => other.as_object_mut()?.remove(&key),
    }
}

/// What the last token of a pointer (RFC 6901) is about, and that token.
fn parent<'v>(mut at: &'v mut Value, path: &str) -> Option<(&'v mut Value, String)> {
    let unescaped = |token: &str| token.replace("~1", "/").replace("~0", "~");
    let (above, last) = path.rsplit_once('/')?;
    for token in above.split('/').skip(1) {
        at = child(at, &unescaped(token))?;
    }
    Some((at, unescaped(last)))
}

fn child<'v>(within: &'v mut Value, key: &str) -> Option<&'v mut Value> {
    match within.as_array().map(Vec::len) {
        Some(places) => within.get_mut(index(key, places)?),
        None => within.get_mut(key),
    }
}

/// Beyond the RFC: negative indices count from the end.
fn index(key: &str, places: usize) -> Option<usize> {
    (0..places).find(|at| key == format!("{at}") || key == format!("-{}", places - at))
}

/// Deletions come first, wherever they stand. The other changes follow in the patch's order, each
/// after the untouched elements that stood before it.
fn merged_by_name(mut live: Vec<Value>, changes: &[Value]) -> Vec<Value> {
    let same = |one: &Value, other: &Value| one["name"] == other["name"];
    let (deletions, changes): (Vec<&Value>, Vec<&Value>) = changes
        .iter()
        .partition(|change| change["$patch"] == "delete");
    live.retain(|old| !deletions.iter().any(|deletion| same(old, deletion)));
    let is_untouched = |old: &&Value| !changes.iter().any(|change| same(old, change));
    let (mut list, mut passed) = (Vec::new(), 0);
    for change in &changes {
        let Some(at) = live.iter().position(|old| same(old, change)) else {
            list.push(merged(&Value::Null, change));
            continue;
        };
        if at > passed {
            list.extend(live[passed..at].iter().filter(is_untouched).cloned());
            passed = at;
        }
        list.push(merged(&live[at], change));
    }
    list.extend(live[passed..].iter().filter(is_untouched).cloned());
    list
}

fn any_value(random: &mut Random, depth: usize) -> Value {
    match random.below(if depth == 0 { 4 } else { 9 }) {
        0 => Value::Null,
        1 => Value::from(random.below(2) == 0),
        2 => Value::from(random.below(100)),
        3 => Value::from(random.one_of(&KEYS)),
        4 | 5 => (0..random.below(4))
            .map(|_| any_value(random, depth - 1))
            .collect(),
        _ => any_object(random, depth - 1),
    }
}

fn any_object(random: &mut Random, depth: usize) -> Value {
    (0..random.below(5))
        .map(|_| (random.one_of(&KEYS), any_value(random, depth)))
        .collect()
}

fn any_operation(random: &mut Random, root: &Value) -> Value {
    let (path, from) = (any_pointer(random, root), any_pointer(random, root));
    let op = random.one_of(&OPERATIONS);
    let value = match root.pointer(&path) {
        Some(found) if op == "test" && random.below(2) == 0 => found.clone(),
        _ => any_value(random, 2),
    };
    json!({"op": op, "path": path, "from": from, "value": value})
}

/// Mostly to something that is there, or right beside it.
fn any_pointer(random: &mut Random, at: &Value) -> String {
    let key = match at {
        _ if random.below(6) == 0 => return String::new(),
        Value::Array(_) => random.one_of(&["0", "1", "2", "-", "-1", "-2", "-3", "a"]),
        Value::Object(entries) => match entries.keys().nth(random.below(entries.len() + 1)) {
            Some(key) => key.as_str(),
            None => random.one_of(&KEYS),
        },
        _ if random.below(10) == 0 => "a",
        _ => return String::new(),
    };
    let below = child(&mut at.clone(), key).cloned().unwrap_or_default();
    let token = key.replace('~', "~0").replace('/', "~1");
    format!("/{token}{}", any_pointer(random, &below))
}

/// Some variables of a container, in any order, in which some fields have a value.
fn any_variables(random: &mut Random, value: &Value) -> Vec<Value> {
    let mut list = Vec::new();
    for name in KEYS {
        let variable = match random.below(5) {
            0 => json!({"name": name, "value": value}),
            1 => json!({"name": name, "valueFrom": {"secretKeyRef": {"name": value}}}),
            2 => json!({"name": name, "valueFrom": {"secretKeyRef": {"key": value}}}),
            _ => continue,
        };
        list.insert(random.below(list.len() + 1), variable);
    }
    list
}

fn doc_of(value: &Value) -> Doc {
    Doc::literal(&value.to_string())
}

fn value_of(doc: &Doc) -> Value {
    serde_json::from_str(&doc.to_string()).expect("documents are written as JSON")
}
