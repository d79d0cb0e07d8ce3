//! Sends the same random applies and updates to our API server and to upstream's, and compares status codes, conflicts,
//! objects, managed fields and whether they wrote. `APPLY_SEEDS=100..200` selects other sequences.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::{Value, json};

use super::servers::{Pair, Server};
use super::writes::{Templates, Verb, Write};
use crate::support::until;

const WRITES_PER_SEED: usize = 12;

#[test]
fn random_writes_give_the_same_results_as_on_a_stock_cluster() {
    let seeds = std::env::var("APPLY_SEEDS").unwrap_or("0..40".into());
    let (from, to) = seeds.split_once("..").expect("APPLY_SEEDS is FROM..TO");
    compare_seeds(from.parse().unwrap()..to.parse().unwrap());
}

#[test]
#[ignore = "takes minutes"]
fn soak_random_writes_give_the_same_results_as_on_a_stock_cluster() {
    compare_seeds(40..400);
}

fn compare_seeds(seeds: Range<u64>) {
    let pair = Pair::start();
    let templates = Templates::load();
    let servers = &pair.servers;
    for server in servers {
        server.define(&templates.definition);
    }
    let (mut counts, mut failures) = (BTreeMap::<_, usize>::new(), Vec::new());
    for seed in seeds {
        for write in templates.sequence(seed, WRITES_PER_SEED) {
            let [ours, theirs] = servers.each_ref().map(|server| server.observe(&write));
            let verdict = compare(&write, &ours, &theirs);
            match &verdict {
                Ok(verdict) => *counts.entry(*verdict).or_default() += 1,
                Err(difference) => failures.push(format!(
                    "seed {seed}: {:?} {}\n  ours != upstream's: {difference}\n  body: {}\n  before: {}",
                    write.verb, write.uri, write.body, ours.before
                )),
            }
            if matches!(verdict, Err(_) | Ok(Verdict::Deliberate)) {
                break;
            }
        }
    }
    assert!(failures.is_empty(), "{}\n{counts:?}", failures.join("\n"));
    let count = |verdict| counts.get(&verdict).copied().unwrap_or(0);
    assert!(
        count(Verdict::Conflict) > 0 && count(Verdict::Unchanged) > 0,
        "{counts:?}"
    );
    assert!(
        count(Verdict::Written) > 10 * count(Verdict::Deliberate),
        "{counts:?}"
    );
    println!("{counts:?}");
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Written,
    Unchanged,
    Conflict,
    Rejected,
    /// A difference that docs/reference/compatibility.md lists. The objects differ from here on.
    Deliberate,
}

struct Observation {
    code: u16,
    message: String,
    before: Value,
    after: Value,
    wrote: bool,
}

impl Observation {
    /// The earlier value of a JSON pointer into `after`. List items may have moved, so they are found by their keys.
    fn before_at(&self, path: &str) -> &Value {
        let (mut old, mut new) = (&self.before, &self.after);
        for step in path.split('/').skip(1) {
            (old, new) = match (old.as_array(), step.parse::<usize>()) {
                (Some(items), Ok(at)) => {
                    let item = &new[at];
                    let is_same = |one: &&Value| {
                        one["name"] == item["name"] && one["protocol"] == item["protocol"]
                    };
                    (items.iter().find(is_same).unwrap_or(&Value::Null), item)
                }
                _ => (&old[step], &new[step]),
            };
        }
        old
    }
}

fn compare(write: &Write, ours: &Observation, theirs: &Observation) -> Result<Verdict, String> {
    let is_apply = matches!(write.verb, Verb::Apply | Verb::ForceApply);
    if is_apply && ours.code < 300 && theirs.code == 422 && theirs.message.contains(r#": "null""#) {
        return Ok(Verdict::Deliberate);
    }
    if ours.code != theirs.code || ours.code == 409 && ours.message != theirs.message {
        return Err(format!(
            "{} {:?} != {} {:?}",
            ours.code, ours.message, theirs.code, theirs.message
        ));
    }
    let found = differences("", &ours.after, &theirs.after);
    let keeps_emptied = |(path, mine, its): &(String, &Value, &Value)| {
        let old = ours.before_at(path);
        let was_filled = old != *mine && !old.is_null();
        !path.starts_with("/metadata") && was_filled && **mine == json!({}) && its.is_null()
    };
    if is_apply && found.iter().any(keeps_emptied) {
        return Ok(Verdict::Deliberate);
    }
    if !found.is_empty() {
        let shown = found
            .iter()
            .map(|(path, mine, its)| format!("{path}: {mine} != {its}"));
        return Err(Vec::from_iter(shown).join("; "));
    }
    // Depending on the clock, upstream also writes when only a time in the managed fields changes.
    if ours.wrote != (theirs.wrote && theirs.before != theirs.after) {
        return Err(format!("wrote: {} != {}", ours.wrote, theirs.wrote));
    }
    Ok(match ours.code {
        409 => Verdict::Conflict,
        300.. => Verdict::Rejected,
        _ if ours.wrote => Verdict::Written,
        _ => Verdict::Unchanged,
    })
}

/// The innermost values that differ, each with its JSON pointer. An absent value is shown as null.
fn differences<'v>(
    path: &str,
    one: &'v Value,
    other: &'v Value,
) -> Vec<(String, &'v Value, &'v Value)> {
    match (one, other) {
        (Value::Object(mine), Value::Object(its)) if mine != its => {
            let keys: BTreeSet<_> = mine.keys().chain(its.keys()).collect();
            let below = |key: &String| match mine.contains_key(key) == its.contains_key(key) {
                true => differences(&format!("{path}/{key}"), &one[key], &other[key]),
                false => vec![(format!("{path}/{key}"), &one[key], &other[key])],
            };
            keys.into_iter().flat_map(below).collect()
        }
        (Value::Array(mine), Value::Array(its)) if mine.len() == its.len() => (0..mine.len())
            .flat_map(|at| differences(&format!("{path}/{at}"), &mine[at], &its[at]))
            .collect(),
        _ if one == other => Vec::new(),
        _ => vec![(path.to_string(), one, other)],
    }
}

/// An object without what depends on the server or the clock.
fn normalized(mut object: Value) -> Value {
    let metadata = &mut object["metadata"];
    for key in ["uid", "resourceVersion", "creationTimestamp"] {
        metadata[key].take();
    }
    for entry in metadata["managedFields"]
        .take()
        .as_array()
        .into_iter()
        .flatten()
    {
        let id = ["manager", "operation", "apiVersion", "subresource"]
            .map(|key| entry[key].as_str().unwrap_or_default());
        // After a write to `scale`, a manager can have a second entry.
        let mut id = id.join(" ");
        while !metadata["managedFields"][&id].is_null() {
            id.push('+');
        }
        metadata["managedFields"][id] = entry["fieldsV1"].clone();
    }
    object
}

impl Server {
    /// Creates what the kinds need.
    fn define(&self, definition: &Value) {
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let (code, response) = self.send("POST", path, "json", definition.to_string());
        assert_eq!(code, 201, "{response}");
        until("the custom resource is served", || {
            !self.get("/apis/example.com/v2/apps").is_null()
        });
    }

    fn observe(&self, write: &Write) -> Observation {
        let before = self.get(&write.object);
        let (method, format, body) = match write.verb {
            Verb::Apply | Verb::ForceApply => ("PATCH", "apply-patch+yaml", write.body.clone()),
            Verb::MergePatch => ("PATCH", "merge-patch+json", write.body.clone()),
            Verb::Update if before["kind"] != write.body["kind"] => {
                ("PUT", "json", write.body.clone())
            }
            Verb::Update => {
                let mut body = before.clone();
                body.as_object_mut()
                    .unwrap()
                    .extend(write.body.as_object().unwrap().clone());
                body["metadata"] = before["metadata"].clone();
                ("PUT", "json", body)
            }
        };
        let (code, response) = self.send(method, &write.uri, format, body.to_string());
        let after = self.get(&write.object);
        Observation {
            code,
            message: response["message"].as_str().unwrap_or_default().to_string(),
            wrote: before["metadata"]["resourceVersion"] != after["metadata"]["resourceVersion"],
            before: normalized(before),
            after: normalized(after),
        }
    }

    /// Null if there is no such object.
    fn get(&self, path: &str) -> Value {
        match self.send("GET", path, "json", String::new()) {
            (200, object) => object,
            (404 | 429, _) => Value::Null,
            (code, response) => panic!("GET {path}: {code} {response}"),
        }
    }
}
