//! Fills a server with objects that are as extreme as it accepts, by seed, for property tests of its clients.
//!
//! Each of the `examples` gets random numbers, times, quantities and free-form values at places that the
//! schema offers. A change that the server rejects is undone.

mod examples;

use api::schema::{Shape, Type};
use seams::{Rng, SeededRng};
use serde_json::{Value, json};

use super::Server;

/// The changes that are tried on each object's spec, and again on its status.
const CHANGES: usize = 12;
/// How many levels of structs are added that an example does not have.
const ADDED_LEVELS_MAX: usize = 1;

/// The seeds of a test: those in `EXTREME_SEEDS`, such as `100..200`, or a few.
pub fn seeds() -> std::ops::Range<u64> {
    let text = std::env::var("EXTREME_SEEDS").unwrap_or_else(|_| "0..3".into());
    let (first, end) = text.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

/// Creates one object of each example in a new namespace. Returns how many changes the server accepted.
pub async fn populate(server: &Server, seed: u64) -> usize {
    let (rng, name) = (SeededRng::new(seed), format!("seed-{seed}"));
    server.namespace(&name).await;
    let (mut accepted, mut rejected) = (0, Vec::new());
    let mut uids = serde_json::Map::new();
    for (resource, mut object) in examples::all(&name) {
        let schema = api::schema::kind(resource.group, resource.version, resource.kind).unwrap();
        let path = collection(resource, &name);
        if let Some(owner) = object.pointer_mut("/metadata/ownerReferences/0") {
            owner["uid"] = uids[owner["kind"].as_str().unwrap()].clone();
        }
        let status = object.as_object_mut().unwrap().remove("status");
        let dry_run = format!("{path}?dryRun=All");
        accepted += mutate(server, ("POST", &dry_run), &mut object, schema, &rng).await;
        let created = server.create(&path, &object.to_string()).await;
        rejected.extend((created.code >= 300).then(|| created.doc.to_string()));
        let created = api::at::At::root(&created.doc).get("metadata");
        uids.insert(resource.kind.into(), created.get("uid").str().into());
        if let Some(status) = status {
            let path = format!("{path}/{}/status", created.get("name").str());
            let mut patch = json!({"status": status});
            let dry_run = format!("{path}?dryRun=All");
            accepted += mutate(server, ("PATCH", &dry_run), &mut patch, schema, &rng).await;
            let patched = server.ask("PATCH", &path, &patch.to_string()).await;
            rejected.extend((patched.code >= 300).then(|| patched.doc.to_string()));
        }
    }
    assert!(rejected.is_empty(), "invalid examples: {rejected:#?}");
    accepted
}

fn collection(resource: &api::resources::Resource, namespace: &str) -> String {
    let root = match resource.group {
        "" => format!("/api/{}", resource.version),
        group => format!("/apis/{group}/{}", resource.version),
    };
    match resource.namespaced {
        true => format!("{root}/namespaces/{namespace}/{}", resource.name),
        false => format!("{root}/{}", resource.name),
    }
}

/// Changes an object as far as a request with it succeeds. Returns how many changes were kept.
async fn mutate(
    server: &Server,
    (method, path): (&str, &str),
    object: &mut Value,
    schema: &Type,
    rng: &dyn Rng,
) -> usize {
    let mut places = Vec::new();
    for field in schema
        .fields
        .iter()
        .filter(|field| field.name != "metadata")
    {
        if let Some(value) = object.get(&*field.name) {
            find_places(
                &field.shape,
                value,
                &format!("/{}", field.name),
                0,
                &mut places,
            );
        }
    }
    let mut accepted = 0;
    for _ in 0..CHANGES.min(places.len()) {
        let (pointer, values) = places.swap_remove(pick(rng, places.len()));
        let mut changed = object.clone();
        *at(&mut changed, &pointer) = values[pick(rng, values.len())].clone();
        let code = server.ask(method, path, &changed.to_string()).await.code;
        assert!(code < 500, "{code} for {changed}");
        if code < 300 {
            (*object, accepted) = (changed, accepted + 1);
        }
    }
    accepted
}

fn pick(rng: &dyn Rng, count: usize) -> usize {
    usize::try_from(rng.below(count.try_into().unwrap())).unwrap()
}

/// The value at a JSON pointer, created if missing.
fn at<'v>(object: &'v mut Value, pointer: &str) -> &'v mut Value {
    pointer
        .split('/')
        .skip(1)
        .fold(object, |value, step| match step.parse::<usize>() {
            Ok(index) => &mut value[index],
            Err(_) => &mut value[step],
        })
}

/// Collects the JSON pointers below a value that can take extreme values, with those values.
fn find_places(
    shape: &Shape,
    value: &Value,
    pointer: &str,
    added: usize,
    places: &mut Vec<(String, Vec<Value>)>,
) {
    let mut below = |shape, step: &str, value: &Value, added| {
        find_places(shape, value, &format!("{pointer}/{step}"), added, places);
    };
    match shape {
        Shape::Struct(of) => {
            let added = added + usize::from(value.is_null());
            for field in of.fields.iter().filter(|_| added <= ADDED_LEVELS_MAX) {
                below(&field.shape, &field.name, &value[&*field.name], added);
            }
        }
        Shape::List(list) => {
            for (index, item) in value.as_array().into_iter().flatten().enumerate() {
                below(&list.item, &index.to_string(), item, added);
            }
        }
        Shape::Map(map) => {
            for (key, item) in value.as_object().into_iter().flatten() {
                below(&map.item, key, item, added);
            }
        }
        // Inside a struct that is absent, a lone field is nearly always rejected.
        _ if added > 0 && pointer.contains("/template/") => {}
        leaf => places.extend(extremes(leaf).map(|values| (pointer.to_owned(), values))),
    }
}

fn extremes(shape: &Shape) -> Option<Vec<Value>> {
    let times = |fraction: &str| {
        let days = [
            "9999-12-31T23:59:59",
            "9999-12-30T21:59:59",
            "0001-01-01T00:00:01",
            "0000-01-01T00:00:00",
        ];
        json!(days.map(|time| format!("{time}{fraction}Z")))
    };
    let values = match shape {
        Shape::Int32 => json!([i32::MAX, i32::MAX, 2_000_000_000, i32::MIN, 0]),
        Shape::Int64 => json!([i64::MAX, i64::MAX, i32::MAX, i64::MIN, 0]),
        Shape::IntOrString => json!([i32::MAX, "100%", "2000000000%", "9000000000000000000%", 0]),
        Shape::Quantity => json!(["9223372036854775807", "7Ei", "1e100", "1n", "0", "-7Ei"]),
        Shape::Time => times(""),
        Shape::MicroTime => times(".999999"),
        Shape::Raw => {
            let deep = (0..200).fold(json!({}), |inner, _| json!({"a": inner}));
            json!([deep, {"spec": {"template": "small"}}, {"spec": {"template": {"metadata": 1}}}])
        }
        _ => return None,
    };
    values.as_array().cloned()
}
