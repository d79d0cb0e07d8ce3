//! Several versions, changes of the schema, and objects that were stored before.

use super::*;

#[tokio::test]
async fn objects_read_by_the_current_schema() {
    let server = serving().await;
    let created = create(&server, V1, "a", r#"{"size":1}"#).await.ok();
    let a = format!("{V1}/a");
    get(&server, &a).await;
    add_field(&server, "color", r#"{"type":"string","default":"red"}"#).await;
    let read = get(&server, &a).await;
    assert_eq!(part(&read, "spec"), r#"{"color":"red","size":1}"#);
    assert_eq!(revision(&read), revision(&created));
    // The next unchanged PUT stores the default.
    let written = server.ask("PUT", &a, &read.to_string()).await.ok();
    assert_ne!(revision(&written), revision(&created));
    assert!(
        stored(&server, &format!("{PREFIX}default/a"))
            .await
            .contains(r#""color":"red""#)
    );
}

#[tokio::test]
async fn each_version_prunes_by_its_own_schema() {
    let server = serving().await;
    let created = create(&server, V2, "a", r#"{"size":11,"shape":"round"}"#)
        .await
        .ok();
    // Version 1, which is stored, has no shape; its maximum does not apply to requests in version 2.
    assert_eq!(part(&created, "spec"), r#"{"size":11}"#);
    create(&server, V1, "b", r#"{"color":"red"}"#).await.ok();
    store_in_v2(&server).await;
    create(&server, V2, "c", r#"{"shape":"round"}"#).await.ok();
    for (name, version) in [("a", "v1"), ("c", "v2")] {
        let value = stored(&server, &format!("{PREFIX}default/{name}")).await;
        let head = format!(r#"{{"kind":"Widget","apiVersion":"example.com/{version}""#);
        assert!(value.starts_with(&head), "{value}");
    }
    for (path, version, want) in [
        (V1, "example.com/v1", r#"{"size":11} {"color":"red"} {}"#),
        (V2, "example.com/v2", r#"{"size":11} {} {"shape":"round"}"#),
    ] {
        let list = get(&server, path).await;
        let items = list.root().get("items").unwrap().children();
        assert!(
            items
                .clone()
                .all(|item| item.text(&["apiVersion"]) == version)
        );
        let specs: Vec<_> = items
            .map(|item| item.get("spec").unwrap().to_string())
            .collect();
        assert_eq!(specs.join(" "), want);
    }
}

#[tokio::test]
async fn fields_keep_their_managers_across_versions() {
    let server = serving().await;
    apply(&server, V1, "a", "old", r#"{"size":1}"#).await.ok();
    let conflict = apply(&server, V2, "a", "new", r#"{"size":2}"#).await;
    assert!(
        conflict.refusal().1.contains(r#"conflict with "old""#),
        "{conflict:?}"
    );
    let dropped = apply(&server, V2, "a", "old", "{}").await.ok();
    assert!(!part(&dropped, "spec").contains("size"), "{dropped}");
}

#[tokio::test]
async fn deprecated_versions_warn() {
    let server = serving().await;
    edit_crd(&server, &[("/spec/versions/0/deprecated", "true")]).await;
    let want = "example.com/v1 Widget is deprecated; use example.com/v2 Widget";
    assert_eq!(server.ask("GET", V1, "").await.warnings, [want]);
    assert!(server.ask("GET", V2, "").await.warnings.is_empty());
    edit_crd(
        &server,
        &[("/spec/versions/0/deprecationWarning", r#""old""#)],
    )
    .await;
    assert_eq!(server.ask("GET", V1, "").await.warnings, ["old"]);
}

#[tokio::test]
async fn only_a_change_of_how_objects_read_ends_watches() {
    let server = serving().await;
    let start = create(&server, V1, "a", "{}").await.ok();
    let resume = |from: &Doc| format!("{V1}?watch=1&resourceVersion={}", revision(from));
    let mut watch = server.watch(&resume(&start)).await;
    edit_crd(
        &server,
        &[("/spec/versions/0/additionalPrinterColumns/0/name", r#""S""#)],
    )
    .await;
    create(&server, V1, "b", "{}").await.ok();
    assert_eq!(events(&mut watch, 1).await, ["ADDED b{}"]);
    assert_eq!(
        events(&mut server.watch(&resume(&start)).await, 1).await,
        ["ADDED b{}"]
    );

    let mut idle = server
        .watch(&format!("{V1}?watch=1&fieldSelector=metadata.name=x"))
        .await;
    let before = create(&server, V1, "c", "{}").await.ok();
    add_field(&server, "color", r#"{"type":"string","default":"red"}"#).await;
    let after = create(&server, V1, "d", "{}").await.ok();
    get(&server, V1).await;
    assert_eq!(events(&mut watch, 9).await, ["ADDED c{}"]);
    assert!(events(&mut idle, 1).await.is_empty());
    assert_eq!(
        events(&mut server.watch(&resume(&before)).await, 9).await,
        ["ERROR 410"]
    );

    // Another server knows as much, though it started later.
    let two = server.another("two").await;
    assert_eq!(
        events(&mut two.watch(&resume(&before)).await, 9).await,
        ["ERROR 410"]
    );
    create(&server, V1, "e", "{}").await.ok();
    let resumed = events(&mut two.watch(&resume(&after)).await, 1).await;
    assert_eq!(resumed, [r#"ADDED e{"color":"red"}"#]);
}

/// The CRD is as releases stored it that did not serve it; the object is as kube-apiserver stores it.
#[tokio::test]
async fn what_is_in_the_store_already_is_served() {
    let first = Server::start().await;
    let mut crd = first
        .create(&format!("{CRDS}?dryRun=All"), WIDGETS)
        .await
        .ok();
    let status =
        r#"{"conditions":null,"acceptedNames":{"plural":"","kind":""},"storedVersions":["v1"]}"#;
    let status = crd.absorb(Doc::literal(status));
    crd.put(crd.top(), "status", status);
    let object = r#"{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"creationTimestamp":"2025-01-01T00:00:00Z","generation":1,"name":"a","namespace":"default","uid":"u"},"spec":{"size":1}}"#;
    first
        .put_raw(&format!("{PREFIX}default/a"), &format!("{object}\n"))
        .await;
    let key = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
    first.put_raw(key, &crd.to_string()).await;

    let server = first.another("two").await;
    until("it is served", || async {
        server.ask("GET", V1, "").await.code == 200
    })
    .await;
    let a = format!("{V1}/a");
    let read = get(&server, &a).await;
    assert_eq!(part(&read, "spec"), r#"{"size":1}"#);
    let unchanged = server.ask("PUT", &a, &read.to_string()).await.ok();
    assert_eq!(revision(&unchanged), revision(&read));

    first
        .put_raw(&format!("{PREFIX}default/b"), "garbage")
        .await;
    assert_eq!(server.ask("GET", V1, "").await.code, 500);
    first.put_raw(key, "garbage").await;
    assert_eq!(server.ask("GET", &a, "").await.code, 500);
    assert_eq!(server.ask("GET", &format!("{V1}/c"), "").await.code, 500);
}

#[tokio::test]
async fn imported_objects_lose_only_their_malformed_metadata() {
    let server = serving().await;
    let object = r#"{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"annotations":{"port":80},
        "clusterName":"c","labels":{"app":"x"},"name":"a","namespace":"default"},"spec":{"size":1}}"#;
    server.put_raw(&format!("{PREFIX}default/a"), object).await;
    let path = format!("{V1}/a");
    let mut read = get(&server, &path).await;
    api::edit::remove_path(&mut read, &["metadata", "resourceVersion"]);
    let want = r#"{"name":"a","namespace":"default","generation":1,"labels":{"app":"x"}}"#;
    assert_eq!(part(&read, "metadata"), want);
    assert_eq!(part(&read, "spec"), r#"{"size":1}"#);
    server.ask("DELETE", &path, "").await.ok();
}
