//! One field of a maximal object is wrong at a time, and the answer is upstream's.
//! `testdata/maximal/README.md` explains the tables.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::maximal::{NAMESPACE, Object, PARTS, files, kind_of, objects, remove, write_part};
use crate::controllers::bootstrap::myself;
use crate::testing::Server;

const JUNK: &str = "../No good";

struct Case {
    /// As causes name it, such as `spec.ports[0].name`.
    field: String,
    change: String,
    outcome: String,
    /// We are known to answer otherwise.
    is_unmet: bool,
}

impl Case {
    fn pointer(&self) -> String {
        format!("/{}", self.field.replace(['.', '['], "/").replace(']', ""))
    }

    /// Which of [`PARTS`] it is in.
    fn part(&self) -> Option<(&'static str, &'static str)> {
        let pointer = self.pointer();
        PARTS
            .into_iter()
            .find(|(part, _)| pointer.starts_with(part))
    }

    fn spoil(&self, mut object: Value) -> Value {
        let pointer = self.pointer();
        let value = object.pointer_mut(&pointer).expect(&pointer);
        match (self.change.as_str(), value) {
            ("absent", _) => drop(remove(&mut object, &pointer).expect(&pointer)),
            ("twice", Value::Array(items)) => items.push(items[0].clone()),
            ("key", Value::Object(map)) => {
                let first = map.values().next().unwrap().clone();
                map.insert(JUNK.to_string(), first);
            }
            ("flip", Value::Bool(flag)) => *flag = !*flag,
            ("junk", value) => *value = JUNK.into(),
            ("long", value) => *value = "a".repeat(300).into(),
            ("max", value) => *value = i32::MAX.into(),
            (json, value) => *value = serde_json::from_str(json).expect(json),
        }
        object
    }

    /// An answer as the tables write it.
    fn told(&self, code: u16, body: &[u8]) -> String {
        if code < 300 {
            return "ok".to_string();
        }
        let status: Value = serde_json::from_slice(body).unwrap();
        let (422, Some(causes)) = (code, status["details"]["causes"].as_array()) else {
            return code.to_string();
        };
        let causes: BTreeSet<_> = causes.iter().map(|cause| self.cause(cause)).collect();
        Vec::from_iter(causes).join(", ")
    }

    fn cause(&self, cause: &Value) -> String {
        let text = |key| cause[key].as_str().unwrap_or_default();
        let (reason, field) = (
            text("reason").trim_start_matches("FieldValue"),
            text("field"),
        );
        let within = |outer: &str| {
            let rest = field.strip_prefix(outer)?;
            (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
        };
        let parent = self.field.rfind(['.', '[']).map(|at| &self.field[..at]);
        match (within(&self.field), parent.and_then(within)) {
            (Some(""), _) => reason.to_string(),
            (Some(rest), _) => format!("{reason} {rest}"),
            (None, Some(rest)) => format!("{reason} ^{rest}"),
            (None, None) => format!("{reason} {field}"),
        }
    }

    /// A complaint, unless the answer is as the table says.
    async fn run(&self, server: &Server, object: &Object) -> Option<String> {
        let (code, body) = if let Some((part, subresource)) = self.part() {
            let path = format!("{}/{subresource}?dryRun=All", object.path());
            write_part(server, &path, part, &self.spoil(object.value.clone())).await
        } else {
            let path = format!("{}?dryRun=All", object.collection());
            let sent = self.spoil(object.to_create()).to_string();
            let headers = [("content-type", "application/json")];
            let (head, body) = server
                .send(&myself(), "POST", &path, &headers, sent.as_bytes())
                .await;
            (head.status.as_u16(), body)
        };
        let Self {
            field,
            change,
            outcome,
            is_unmet,
        } = self;
        let (title, told) = (&object.title, self.told(code, &body));
        match (told == *outcome, is_unmet) {
            (true, true) => Some(format!("{title}: {field}: {change} is no longer unmet")),
            (false, false) => Some(format!(
                "{title}: {field}: {change} = {told}; not {outcome}"
            )),
            _ => None,
        }
    }
}

/// The cases of each object, by its title.
fn tables() -> BTreeMap<String, Vec<Case>> {
    let mut tables = BTreeMap::<_, Vec<_>>::new();
    let text = files("txt").concat();
    // The title, then the steps to a field.
    let mut trail = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let row = line.trim_start();
        let (step, groups) = row.split_once(": ").unwrap_or((row, ""));
        trail.truncate((line.len() - row.len()) / 2);
        trail.push(step);
        let cases = tables.entry(trail[0].to_string()).or_default();
        for group in groups.split_terminator("; ") {
            let (changes, outcome) = group.split_once(" = ").expect(line);
            let (outcome, note) = outcome.split_once(" (").unwrap_or((outcome, ""));
            cases.extend(changes.split(' ').map(|change| Case {
                field: trail[1..].join(".").replace(".[", "["),
                change: change.to_string(),
                outcome: outcome.to_string(),
                is_unmet: note.starts_with("unmet"),
            }));
        }
    }
    tables
}

async fn are_answered_as_upstream_does(is_chosen: fn(&Object) -> bool) {
    let server = Server::start().await;
    server.namespace(NAMESPACE).await;
    let tables = tables();
    let mut complaints = Vec::new();
    let chosen: Vec<_> = objects().into_iter().filter(is_chosen).collect();
    for object in &chosen {
        for case in tables[&object.title]
            .iter()
            .filter(|case| case.part().is_none())
        {
            complaints.extend(case.run(&server, object).await);
        }
    }
    // Only now is anything stored, which admission would have seen.
    for object in &chosen {
        let sent = object.to_create().to_string();
        server.create(&object.collection(), &sent).await.ok();
        for case in tables[&object.title]
            .iter()
            .filter(|case| case.part().is_some())
        {
            complaints.extend(case.run(&server, object).await);
        }
    }
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

#[tokio::test]
async fn wrong_fields_of_pods_are_answered_as_upstream_does() {
    are_answered_as_upstream_does(|object| object.resource.kind == "Pod").await;
}

#[tokio::test]
async fn wrong_fields_of_other_kinds_are_answered_as_upstream_does() {
    are_answered_as_upstream_does(|object| object.resource.kind != "Pod").await;
}

#[test]
fn every_field_that_a_kind_has_is_in_its_tables() {
    let mut tables = tables();
    let (mut set, mut spoiled) = (BTreeSet::new(), BTreeSet::new());
    for object in objects() {
        // One element of a list stands for all.
        let id = |pointer: &str| kind_of(object.resource) + &pointer.replace(char::is_numeric, "");
        object.fields(&mut |_, _, pointer| {
            if !["/metadata", "/status"].contains(&pointer) {
                set.insert(id(pointer));
            }
        });
        let cases = tables.remove(&object.title).unwrap_or_default();
        spoiled.extend(cases.iter().map(|case| id(&case.pointer())));
    }
    let missing: Vec<_> = set.difference(&spoiled).collect();
    assert!(missing.is_empty(), "{missing:#?}");
    assert!(tables.is_empty(), "without objects: {:?}", tables.keys());
}
