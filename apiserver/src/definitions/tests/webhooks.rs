//! Conversion by a webhook: `color` in version 1 is `shape` in version 2.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::*;
use crate::testing::webhooks::{Backend, Reply};

struct Fixture {
    server: Server,
    backend: Backend,
    is_broken: Arc<AtomicBool>,
}

fn convert(request: &Value) -> Reply {
    let desired = &request["desiredAPIVersion"];
    let (from, to) = match desired == "example.com/v2" {
        true => ("color", "shape"),
        false => ("shape", "color"),
    };
    let mut objects = request["objects"].clone();
    for object in objects.as_array_mut().unwrap() {
        assert_ne!(object["apiVersion"], *desired);
        object["apiVersion"] = desired.clone();
        object["unknown"] = true.into();
        object["metadata"]["labels"]["as"] = to.into();
        if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut)
            && let Some(value) = spec.remove(from)
        {
            spec.insert(to.to_string(), value);
        }
    }
    Reply::Response(json!({"result": {"status": "Success"}, "convertedObjects": objects}))
}

async fn fixture() -> Fixture {
    let is_broken = Arc::new(AtomicBool::new(false));
    let fails = is_broken.clone();
    let backend = Backend::start(move |_, request| match fails.load(Ordering::Relaxed) {
        true => Reply::Response(json!({"result": {"status": "Failed", "message": "broken"}})),
        false => convert(request),
    });
    let (backend, server) = (backend.await, serving().await);
    let conversion = json!({"strategy": "Webhook", "webhook": {
        "conversionReviewVersions": ["v9", "v1"],
        "clientConfig": {"url": format!("https://{}/convert", backend.address), "caBundle": backend.ca_bundle},
    }});
    let edits = [
        ("/spec/conversion", &*conversion.to_string()),
        (
            "/spec/versions/1/selectableFields",
            r#"[{"jsonPath":".spec.shape"}]"#,
        ),
    ];
    edit_crd(&server, &edits).await;
    Fixture {
        server,
        backend,
        is_broken,
    }
}

#[tokio::test]
async fn a_list_of_mixed_versions_takes_one_call() {
    let Fixture {
        server, backend, ..
    } = &fixture().await;
    create(server, V1, "a", r#"{"color":"x"}"#).await.ok();
    assert!(backend.take_paths().is_empty());
    let created = create(server, V2, "b", r#"{"shape":"y"}"#).await.ok();
    assert_eq!(
        [part(&created, "spec"), part(&created, "unknown")],
        [r#"{"shape":"y"}"#, ""]
    );
    assert!(
        stored(server, &format!("{PREFIX}default/b"))
            .await
            .contains(r#""color":"y""#)
    );
    store_in_v2(server).await;
    create(server, V1, "c", r#"{"color":"x"}"#).await.ok();

    backend.take_paths();
    for (selector, want) in [
        ("", &["a", "b", "c"][..]),
        ("fieldSelector=spec.shape=x", &["a", "c"]),
        ("labelSelector=as=shape", &["a", "b", "c"]),
    ] {
        assert_eq!(names(&get(server, &format!("{V2}?{selector}")).await), want);
    }
    assert_eq!(backend.take_paths(), ["/convert"]);
    assert_eq!(
        part(&get(server, &format!("{V1}/c")).await, "spec"),
        r#"{"color":"x"}"#
    );
    let deleted = server
        .ask("DELETE", &format!("{V2}?fieldSelector=spec.shape=y"), "")
        .await;
    assert_eq!(names(&deleted.ok()), ["b"]);
}

#[tokio::test]
async fn a_change_of_the_crd_discards_the_webhooks_results() {
    let Fixture {
        server, backend, ..
    } = &fixture().await;
    create(server, V1, "a", "{}").await.ok();
    get(server, V2).await;
    let versions = "/spec/conversion/webhook/conversionReviewVersions";
    edit_crd(server, &[(versions, r#"["v1"]"#)]).await;
    backend.take_paths();
    get(server, V2).await;
    assert_eq!(backend.take_paths(), ["/convert"]);
}

#[tokio::test]
async fn watchers_share_one_conversion() {
    let Fixture {
        server, backend, ..
    } = &fixture().await;
    let mut all = server.watch(&format!("{V2}?watch=1")).await;
    let mut selected = server
        .watch(&format!("{V2}?watch=1&fieldSelector=spec.shape=x"))
        .await;
    create(server, V1, "a", r#"{"color":"x"}"#).await.ok();
    let added = tokio::join!(events(&mut all, 1), events(&mut selected, 1));
    assert_eq!([added.0, added.1], [[r#"ADDED a{"shape":"x"}"#]; 2]);
    assert_eq!(backend.take_paths().len(), 1);
    server
        .ask("PATCH", &format!("{V1}/a"), r#"{"spec":{"color":"y"}}"#)
        .await
        .ok();
    assert_eq!(events(&mut all, 1).await, [r#"MODIFIED a{"shape":"y"}"#]);
    assert_eq!(
        events(&mut selected, 1).await,
        [r#"DELETED a{"shape":"x"}"#]
    );
}

#[tokio::test]
async fn managers_own_their_fields_under_other_names() {
    let Fixture { server, .. } = &fixture().await;
    apply(server, V1, "a", "old", r#"{"color":"x","size":1}"#)
        .await
        .ok();
    let conflict = apply(server, V2, "a", "new", r#"{"shape":"y"}"#).await;
    assert!(
        conflict
            .refusal()
            .1
            .ends_with(r#"conflict with "old": .spec.color"#),
        "{conflict:?}"
    );
    let dropped = apply(server, V2, "a", "old", r#"{"size":1}"#).await.ok();
    assert_eq!(part(&dropped, "spec"), r#"{"size":1}"#);

    apply(server, V1, "b", "old", r#"{"color":"x","size":1}"#)
        .await
        .ok();
    let patched = server
        .ask("PATCH", &format!("{V2}/b"), r#"{"spec":{"shape":"y"}}"#)
        .await
        .ok();
    let managers = part(&patched, "metadata");
    assert!(
        managers.contains("f:size") && !managers.contains("f:color"),
        "{managers}"
    );
}

#[tokio::test]
async fn a_broken_webhook_blocks_neither_metadata_nor_deleting_the_crd() {
    let fixture = fixture().await;
    let server = &fixture.server;
    let mut watch = server.watch(&format!("{V2}?watch=1")).await;
    create(server, V1, "a", "{}").await.ok();
    fixture.is_broken.store(true, Ordering::Relaxed);
    let want = "Internal error occurred: conversion webhook for example.com/v1, Kind=Widget failed: broken";
    assert_eq!(server.ask("GET", V2, "").await.refusal(), (500, want));
    assert_eq!(events(&mut watch, 9).await, ["ERROR 500"]);
    assert_eq!(create(server, V2, "b", "{}").await.code, 500);
    let metadata = send(server, "GET", V2, ("accept", METADATA_LIST), "")
        .await
        .ok();
    assert_eq!(names(&metadata), ["a"]);

    store_in_v2(server).await;
    server.ask("DELETE", CRD, "").await.ok();
    is_gone(server, CRD).await;
    assert_eq!(stored(server, &format!("{PREFIX}default/a")).await, "");
}
