//! Names, conditions, APIServices and deletion.

use std::sync::Arc;

use super::*;

const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v2.example.com";

#[tokio::test]
async fn a_status_write_owns_the_labels_that_it_sets() {
    let server = serving().await;
    let body = r#"{"metadata":{"labels":{"by-status":"x"}}}"#;
    let crd = server.ask("PATCH", &format!("{CRD}/status"), body).await;
    assert!(crd.ok().to_string().contains("f:by-status"));
}

async fn has_condition(server: &Server, path: &str, kind: &str, want: &str) {
    until(want, || async {
        condition(&get(server, path).await, kind) == want
    })
    .await;
}

#[tokio::test]
async fn a_name_goes_to_the_next_crd_when_it_is_free() {
    let server = Server::start().await;
    let first = server.create(CRDS, WIDGETS).await.ok();
    assert_eq!(condition(&first, "NamesAccepted"), "True NoConflicts");
    assert_eq!(
        condition(&first, "Established"),
        "True InitialNamesAccepted"
    );
    let second = server.create(CRDS, &rival("gadgets")).await.ok();
    assert_eq!(
        condition(&second, "NamesAccepted"),
        "False ListKindConflict"
    );
    assert_eq!(condition(&second, "Established"), "False NotAccepted");
    let gadgets = V1.replace("widgets", "gadgets");
    assert_eq!(server.ask("GET", &gadgets, "").await.code, 404);

    server.ask("DELETE", CRD, "").await.ok();
    let path = CRD.replace("widgets", "gadgets");
    has_condition(&server, &path, "Established", "True InitialNamesAccepted").await;
    get(&server, &gadgets).await;
}

#[tokio::test]
async fn invalid_names_are_reported_once() {
    let server = Server::start().await;
    let invalid = server
        .create(CRDS, &WIDGETS.replace("Widgets", "A B"))
        .await;
    let (code, message) = invalid.refusal();
    assert!(
        code == 422 && !message.contains("acceptedNames"),
        "{message}"
    );
}

#[tokio::test]
async fn overwritten_conditions_come_back_and_cause_no_404() {
    let server = serving().await;
    let patch = r#"{"status":{"conditions":[{"message":"patched"}]}}"#;
    let patched = server
        .ask("PATCH", &format!("{CRD}/status"), patch)
        .await
        .ok();
    assert_eq!(condition(&patched, "Established"), " ");
    get(&server, V1).await;
    has_condition(&server, CRD, "Established", "True InitialNamesAccepted").await;
    assert!(part(&get(&server, CRD).await, "status").contains("patched"));
}

#[tokio::test]
async fn an_imported_crd_lists_its_violations_until_they_are_repaired() {
    const KIND: &str = "NonStructuralSchema";
    let server = serving().await;
    let key = "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com";
    let imported = stored(&server, key)
        .await
        .replace(r#""scope":"#, r#""preserveUnknownFields":true,"scope":"#)
        .replace(r#""color":{"type":"string"}"#, r#""color":{}"#);
    server.put_raw(key, &imported).await;
    has_condition(&server, CRD, KIND, "True Violations").await;
    let untyped = "properties[spec].properties[color].type: Required value";
    assert!(part(&get(&server, CRD).await, "status").contains(untyped));

    add_field(&server, "color", r#"{"type":"string"}"#).await;
    let status = part(&get(&server, CRD).await, "status");
    assert!(
        status.contains("spec.preserveUnknownFields") && !status.contains(untyped),
        "{status}"
    );
    let repaired = edit_crd(&server, &[("/spec/preserveUnknownFields", "false")]).await;
    assert_eq!(condition(&repaired, KIND), " ");
}

#[tokio::test]
async fn observed_generations_stay_as_their_writer_set_them() {
    let server = serving().await;
    let patch = r#"{"status":{"observedGeneration":1,
        "conditions":[{"type":"StorageMigrating","status":"True","observedGeneration":1}]}}"#;
    server
        .ask("PATCH", &format!("{CRD}/status"), patch)
        .await
        .ok();
    store_in_v2(&server).await;
    let status = part(&get(&server, CRD).await, "status");
    assert_eq!(
        status.matches(r#""observedGeneration":1"#).count(),
        2,
        "{status}"
    );
}

#[tokio::test]
async fn an_invalid_bundle_delays_establishing_and_approval_is_reported() {
    let server = Server::start().await;
    let conversion = r#""conversion":{"strategy":"Webhook","webhook":{"conversionReviewVersions":["v1"],
        "clientConfig":{"service":{"namespace":"n","name":"s"},"caBundle":"Cg=="}}},"scope""#;
    let crd = WIDGETS
        .replace(r#""scope""#, conversion)
        .replace("example.com", "a.k8s.io");
    let annotated = r#""metadata":{"annotations":{"api-approved.kubernetes.io":"unapproved"},"#;
    let crd = server
        .create(CRDS, &crd.replace(r#""metadata":{"#, annotated))
        .await
        .ok();
    assert_eq!(condition(&crd, "Established"), "False InvalidCABundle");
    let approval = condition(&crd, "KubernetesAPIApprovalPolicyConformant");
    assert_eq!(approval, "False UnapprovedAnnotation");
    assert!(!page(&server, "/apis").await.contains(r#""a.k8s.io""#));
}

#[tokio::test]
async fn deletion_waits_for_finalizers_and_leaves_nothing() {
    let server = serving().await;
    let mut watch = server.watch(&format!("{V1}?watch=1")).await;
    create(&server, V1, "a", "{}").await.ok();
    let (held, finalizer) = (
        format!("{V1}/a"),
        r#"{"metadata":{"finalizers":["x.io/y"]}}"#,
    );
    server.ask("PATCH", &held, finalizer).await.ok();
    create(&server, V1, "b", "{}").await.ok();
    until("it has an APIService", || async {
        server.ask("GET", API_SERVICE, "").await.code == 200
    })
    .await;
    page(&server, V1).await;
    assert!(
        page(&server, "/metrics")
            .await
            .contains(r#"resource="widgets""#)
    );
    assert!(
        page(&server, "/openapi/v3/apis/example.com/v1")
            .await
            .contains("com.example.v1.Widget")
    );

    let deleted = server.ask("DELETE", CRD, "").await.ok();
    assert_eq!(
        condition(&deleted, "Terminating"),
        "True InstanceDeletionPending"
    );
    let want = "widgets.example.com \"c\" is forbidden: create not allowed while custom resource definition \
                is terminating";
    assert_eq!(create(&server, V1, "c", "{}").await.refusal(), (403, want));
    assert_eq!(
        apply(&server, V1, "c", "m", "{}").await.refusal(),
        (403, want)
    );
    has_condition(
        &server,
        CRD,
        "Terminating",
        "True InstanceDeletionInProgress",
    )
    .await;
    assert_eq!(names(&get(&server, V1).await), ["a"]);
    server.ask("DELETE", CRD, "").await.ok();

    let definition = server.api.registry.definitions().get("widgets.example.com");
    let definition = Arc::downgrade(&definition.unwrap().unwrap());
    server
        .ask("PATCH", &held, r#"{"metadata":{"finalizers":null}}"#)
        .await
        .ok();
    is_gone(&server, CRD).await;
    assert_eq!(server.ask("GET", V1, "").await.code, 404);
    assert_eq!(events(&mut watch, 99).await.last().unwrap(), "DELETED a{}");
    drop(watch);
    is_gone(&server, API_SERVICE).await;
    for path in ["/apis", "/openapi/v3"] {
        assert!(!page(&server, path).await.contains("example.com"), "{path}");
    }
    until("it is forgotten", || async {
        definition.strong_count() == 0 && !page(&server, "/metrics").await.contains("widgets")
    })
    .await;
    // A collection is dropped once it has been idle from one sweep to the next.
    let cache = &server.api.storage.cache;
    let collection = Arc::downgrade(&cache.custom_collection(PREFIX));
    cache.sweep_custom();
    assert_eq!(collection.strong_count(), 1);
    cache.sweep_custom();
    assert_eq!(collection.strong_count(), 0);

    server.create(CRDS, WIDGETS).await.ok();
    create(&server, V1, "new", "{}").await.ok();
    assert_eq!(names(&get(&server, V1).await), ["new"]);
}

#[tokio::test]
async fn a_crd_cannot_reach_the_objects_of_a_built_in_resource() {
    let server = serving().await;
    let crd = rival("customresourcedefinitions").replace("example.com", "apiextensions.k8s.io");
    let annotated = r#""metadata":{"annotations":{"api-approved.kubernetes.io":"unapproved"},"#;
    server
        .create(CRDS, &crd.replace(r#""metadata":{"#, annotated))
        .await
        .ok();
    assert_eq!(
        server.ask("GET", &CRDS.replace("v1", "v2"), "").await.code,
        404
    );
    let path = format!("{CRDS}/customresourcedefinitions.apiextensions.k8s.io");
    server.ask("DELETE", &path, "").await.ok();
    is_gone(&server, &path).await;
    assert_eq!(condition(&get(&server, CRD).await, "Terminating"), " ");
}
