//! The verbs, subresources and response formats of one version.

use apiserver_storage::encryption::Encryption;

use super::*;

#[tokio::test]
async fn every_verb_is_served() {
    let server = serving().await;
    let mut watch = server.watch(&format!("{V1}?watch=1")).await;
    let created = create(&server, V1, "a", r#"{"size":1,"odd":1}"#).await;
    assert_eq!(created.warnings, [r#"unknown field "spec.odd""#]);
    let (created, a) = (created.ok(), format!("{V1}/a"));
    assert_eq!(part(&created, "spec"), r#"{"size":1}"#);
    assert_eq!(get(&server, &a).await, created);

    let unchanged = server.ask("PUT", &a, &created.to_string()).await.ok();
    assert_eq!(revision(&unchanged), revision(&created));
    server.ask("PATCH", &a, r#"{"spec":{"size":2}}"#).await.ok();
    assert_eq!(server.ask("PUT", &a, &created.to_string()).await.code, 409);
    let both = r#"{"spec":{"size":3},"status":{"size":3}}"#;
    let patched = server.ask("PATCH", &format!("{a}/status"), both).await.ok();
    assert_eq!(
        ["spec", "status"].map(|key| part(&patched, key)),
        [r#"{"size":2}"#, r#"{"size":3}"#]
    );
    assert_eq!(
        apply(&server, V1, "a", "m", r#"{"size":4}"#).await.code,
        409
    );
    assert_eq!(
        apply(&server, V1, "b", "m", r#"{"size":4}"#).await.code,
        201
    );

    let first = get(&server, &format!("{V1}?limit=1")).await;
    assert_eq!(first.root().text(&["kind"]), "Widgets");
    let item = first.root().get("items").unwrap().item(0).unwrap();
    assert_eq!(
        [item.text(&["kind"]), item.text(&["apiVersion"])],
        ["Widget", "example.com/v1"]
    );
    let deleted = server.ask("DELETE", &format!("{V1}/b"), "").await.ok();
    assert_eq!(deleted.root().text(&["status"]), "Success");
    let token = first.root().text(&["metadata", "continue"]);
    let rest = get(&server, &format!("{V1}?limit=1&continue={token}")).await;
    assert_eq!([names(&first), names(&rest)], [["a"], ["b"]]);
    assert_eq!(names(&server.ask("DELETE", V1, "").await.ok()), ["a"]);

    let want = [
        r#"ADDED a{"size":1}"#,
        r#"MODIFIED a{"size":2}"#,
        r#"MODIFIED a{"size":2}"#,
        r#"ADDED b{"size":4}"#,
        r#"DELETED b{"size":4}"#,
        r#"DELETED a{"size":2}"#,
    ];
    assert_eq!(events(&mut watch, 6).await, want);
}

#[tokio::test]
async fn bad_requests_get_upstreams_errors() {
    let server = serving().await;
    let too_big = create(&server, V1, "a", r#"{"size":11}"#).await;
    let want = "Widget.example.com \"a\" is invalid: spec.size: Invalid value: 11: spec.size in body should be \
                less than or equal to 10";
    assert_eq!(too_big.refusal(), (422, want));
    let untyped = server
        .create(
            V1,
            r#"{"apiVersion":"example.com/v1","metadata":{"name":"a"}}"#,
        )
        .await;
    assert!(
        untyped.refusal().1.contains("Object 'Kind' is missing in"),
        "{untyped:?}"
    );
    let other = server.create(V1, &widget(V2, "a", "{}")).await;
    let want = "the API version in the data (example.com/v2) does not match the expected API version \
                (example.com/v1)";
    assert_eq!(other.refusal(), (400, want));
    let other = server
        .create(V1, &widget(V1, "a", "{}").replace("Widget", "Other"))
        .await;
    let want = r#"Other.example.com "a" is invalid: kind: Invalid value: "Other": must be Widget"#;
    assert_eq!(other.refusal(), (422, want));
    for method in ["POST", "DELETE"] {
        let answer = server.ask(method, "/apis/example.com/v1/widgets", "").await;
        assert_eq!(answer.code, 404, "{method} without a namespace");
    }

    create(&server, V1, "a", "{}").await.ok();
    let a = format!("{V1}/a");
    let strategic = ("content-type", "application/strategic-merge-patch+json");
    let want = "the body of the request was in an unknown format - accepted media types include: \
                application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";
    assert_eq!(
        send(&server, "PATCH", &a, strategic, "{}").await.refusal(),
        (415, want)
    );
    let protobuf = "application/vnd.kubernetes.protobuf";
    assert_eq!(
        send(&server, "POST", V1, ("content-type", protobuf), "k8s\0")
            .await
            .code,
        415
    );
    assert_eq!(
        send(&server, "GET", V1, ("accept", protobuf), "")
            .await
            .code,
        406
    );
    let metadata = METADATA_LIST.replace("application/json", protobuf);
    assert_eq!(
        send(&server, "GET", V1, ("accept", &metadata), "")
            .await
            .code,
        200
    );
    for path in [
        &*format!("{V2}/a/status"),
        "/apis/example.com/v3/widgets",
        "/apis/example.com/v1/widgets/a",
    ] {
        assert_eq!(server.ask("GET", path, "").await.code, 404, "{path}");
    }
}

#[tokio::test]
async fn the_scale_follows_the_paths_of_the_definition() {
    let server = serving().await;
    create(&server, V1, "a", "{}").await.ok();
    let (a, scale) = (format!("{V1}/a"), format!("{V1}/a/scale"));
    let want = r#"Internal error occurred: the spec replicas field ".spec.size" does not exist"#;
    assert_eq!(server.ask("GET", &scale, "").await.refusal(), (500, want));
    let want = r#"the spec replicas field ".spec.size" cannot be empty"#;
    assert_eq!(
        server.ask("PATCH", &scale, "{}").await.refusal(),
        (400, want)
    );

    server.ask("PATCH", &a, r#"{"spec":{"size":1}}"#).await.ok();
    let status = r#"{"status":{"size":1,"selector":"a=b"}}"#;
    server
        .ask("PATCH", &format!("{a}/status"), status)
        .await
        .ok();
    let scaled = server
        .ask("PATCH", &scale, r#"{"spec":{"replicas":3}}"#)
        .await
        .ok();
    assert_eq!(
        part(&scaled, "status"),
        r#"{"replicas":1,"selector":"a=b"}"#
    );
    assert_eq!(part(&get(&server, &a).await, "spec"), r#"{"size":3}"#);
    let conflict = apply(&server, V1, "a", "m", r#"{"size":1}"#).await;
    assert!(
        conflict.refusal().1.contains(r#"with subresource "scale""#),
        "{conflict:?}"
    );

    assert_eq!(
        server
            .ask("PATCH", &scale, r#"{"spec":{"replicas":11}}"#)
            .await
            .code,
        422
    );
    let to_zero = r#"{"kind":"Scale","apiVersion":"autoscaling/v1","metadata":{"name":"a"}}"#;
    server.ask("PUT", &scale, to_zero).await.ok();
    assert_eq!(part(&get(&server, &a).await, "spec"), r#"{"size":0}"#);
    assert_eq!(
        server.ask("PUT", &scale, &scaled.to_string()).await.code,
        409
    );
}

#[tokio::test]
async fn tables_have_the_printer_columns() {
    let server = serving().await;
    create(&server, V1, "a", r#"{"size":2}"#).await.ok();
    let accept = ("accept", "application/json;as=Table;g=meta.k8s.io;v=v1");
    for (path, headings, cells) in [
        (V1, "Name Size Color", r#"["a",2,null]"#),
        (V2, "Name Age", r#"["a",""#),
    ] {
        let table = send(&server, "GET", path, accept, "").await.ok();
        let columns = table.root().get("columnDefinitions").unwrap().children();
        let found: Vec<_> = columns.map(|column| column.text(&["name"])).collect();
        assert_eq!(found.join(" "), headings);
        let row = table.root().get("rows").unwrap().item(0).unwrap();
        assert!(
            row.get("cells").unwrap().to_string().starts_with(cells),
            "{row}"
        );
    }
}

#[tokio::test]
async fn tables_and_metadata_come_in_the_requested_version() {
    use api::codec::protobuf::{Envelope, decode};
    const LIST: &str = "PartialObjectMetadataList";
    let server = serving().await;
    create(&server, V1, "a", "{}").await.ok();
    for version in ["v1", "v1beta1"] {
        let accept = |media: &str, kind: &str| {
            format!("application/{media};as={kind};g=meta.k8s.io;v={version}")
        };
        let protobuf = |kind: &str| accept("vnd.kubernetes.protobuf", kind);
        let table = [protobuf("Table"), accept("json", "Table")].join(",");
        for header in [table, accept("json", LIST)] {
            let list = send(&server, "GET", V1, ("accept", &header), "").await.ok();
            let want = format!(r#""apiVersion":"meta.k8s.io/{version}""#);
            assert_eq!(list.to_string().matches(&want).count(), 2, "{list}");
        }
        let header = protobuf(LIST);
        let headers = [("accept", header.as_str())];
        let (_, body) = server.send(&myself(), "GET", V1, &headers, b"").await;
        let schema = api::schema::kind("meta.k8s.io", version, LIST).unwrap();
        let list = decode(Envelope::open(&body).unwrap().raw, schema).unwrap();
        assert_eq!(names(&list), ["a"]);
    }
}

#[tokio::test]
async fn selectable_fields_select_after_defaulting() {
    let server = serving().await;
    create(&server, V1, "a", r#"{"size":1}"#).await.ok();
    create(&server, V1, "b", r#"{"size":2,"color":"blue"}"#)
        .await
        .ok();
    add_field(&server, "color", r#"{"type":"string","default":"red"}"#).await;
    for (selector, want) in [
        ("spec.color=red", &["a"][..]),
        ("spec.size!=1", &["b"]),
        ("spec.size=1,metadata.name=b", &[]),
    ] {
        let list = get(&server, &format!("{V1}?fieldSelector={selector}")).await;
        assert_eq!(names(&list), want, "{selector}");
    }
    let other = server
        .ask("GET", &format!("{V2}?fieldSelector=spec.size=1"), "")
        .await;
    assert_eq!(
        other.refusal(),
        (400, "field label not supported: spec.size")
    );

    let mut watch = server
        .watch(&format!("{V1}?watch=1&fieldSelector=spec.color=red"))
        .await;
    server
        .ask("PATCH", &format!("{V1}/b"), r#"{"spec":{"size":3}}"#)
        .await
        .ok();
    server
        .ask("PATCH", &format!("{V1}/a"), r#"{"spec":{"color":"green"}}"#)
        .await
        .ok();
    let want = ["ADDED", "DELETED"].map(|kind| format!(r#"{kind} a{{"color":"red","size":1}}"#));
    assert_eq!(events(&mut watch, 2).await, want);
}

#[tokio::test]
async fn a_custom_resource_is_not_taken_for_a_built_in_one_of_its_name() {
    let (plain, dir) = (Server::start().await, tempfile::tempdir().unwrap());
    let (seams, path) = (&plain.api.seams, dir.path().join("encryption.yaml"));
    let text = b"apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: ['*.example.com']
  providers: [{aesgcm: {keys: [{name: one, secret: MDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDA=}]}}]";
    seams.disk.write_atomic(&path, text).unwrap();
    let encryption = Encryption::load(path, seams, &plain.tasks).unwrap();
    let server = plain
        .another_with("two", |parts| parts.encryption = Some(encryption))
        .await;
    for plural in ["events", "pods", "services"] {
        let crd = rival(plural).replace("Widget", &format!("X{plural}"));
        server.create(CRDS, &crd).await.ok();
        let path = V1.replace("widgets", plural);
        let object = widget(V1, "a", r#"{"size":1}"#).replace("Widget", &format!("X{plural}"));
        let created = server.create(&path, &object).await.ok();
        assert_eq!(part(&created, "spec"), r#"{"size":1}"#);
        assert_eq!(names(&get(&server, &path).await), ["a"]);
        let request = RangeRequest {
            key: format!("/registry/example.com/{plural}/default/a").into(),
            ..RangeRequest::default()
        };
        let pair = &plain.store().range(request).await.unwrap().kvs[0];
        assert!(pair.value.starts_with(b"k8s:enc:aesgcm:v1:one:") && pair.lease == 0);
    }
}

#[tokio::test]
async fn listing_metadata_and_discovery_compile_nothing() {
    let one = serving().await;
    create(&one, V1, "a", "{}").await.ok();
    let two = one.another("two").await;
    assert_eq!(
        names(
            &send(&two, "GET", V2, ("accept", METADATA_LIST), "")
                .await
                .ok()
        ),
        ["a"]
    );
    assert!(
        page(&two, "/apis/example.com/v1")
            .await
            .contains("widgets/scale")
    );
    let definition = two.api.registry.definitions().get("widgets.example.com");
    let definition = definition.unwrap().unwrap();
    assert!(!definition.is_compiled());
    get(&two, V1).await;
    assert!(definition.is_compiled());
    let objects = two.api.objects().list("example.com", "widgets", "default");
    assert_eq!(objects.len(), 1);
}

#[tokio::test]
async fn a_quota_counts_custom_objects() {
    let server = serving().await;
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    let limit = r#"{"count/widgets.example.com":"1"}"#;
    let quota = format!(r#"{{"metadata":{{"name":"q"}},"spec":{{"hard":{limit}}}}}"#);
    server.create(quotas, &quota).await.ok();
    let status = format!(
        r#"{{"status":{{"hard":{limit},"used":{}}}}}"#,
        limit.replace('1', "0")
    );
    server
        .ask("PATCH", &format!("{quotas}/q/status"), &status)
        .await
        .ok();
    get(&server, quotas).await;
    create(&server, V1, "a", "{}").await.ok();
    let second = create(&server, V2, "b", "{}").await;
    assert!(
        second.refusal().1.contains("exceeded quota: q"),
        "{second:?}"
    );
}
