//! Two servers, of which the second has not heard of what the first acknowledged.

use std::sync::Arc;

use futures::future::join_all;

use super::*;
use crate::testing::Lossy;

struct Pair {
    one: Server,
    two: Server,
    stream: Arc<Lossy>,
}

impl Pair {
    /// The second server has compiled whatever the first serves, and hears nothing from now on.
    async fn beside(one: Server) -> Self {
        let (two, stream) = one.another_with_losses("two").await;
        two.ask("GET", V1, "").await;
        two.create(&format!("{V1}?dryRun=All"), &widget(V1, "x", "{}"))
            .await;
        stream.silence(true);
        Self { one, two, stream }
    }

    /// The request is routed by the stale cache; only then may the stream go on.
    async fn stale<T>(&self, request: impl Future<Output = T>) -> T {
        let resume = async { self.stream.silence(false) };
        let (response, ()) = tokio::join!(biased; request, resume);
        response
    }
}

/// The garbage collector would take a 404 for a missing owner, and delete its dependents.
#[tokio::test]
async fn a_new_crd_and_its_objects_are_never_not_found() {
    let pair = Pair::beside(Server::start().await).await;
    pair.one.create(CRDS, WIDGETS).await.ok();
    create(&pair.one, V1, "owner", "{}").await.ok();
    let owner = format!("{V1}/owner");
    pair.stream.cut_off(true);
    assert_eq!(pair.two.ask("GET", &owner, "").await.code, 503);
    pair.stream.cut_off(false);
    pair.stale(get(&pair.two, &owner)).await;
}

#[tokio::test]
async fn discovery_has_a_new_crd() {
    for path in ["/apis", "/apis/example.com/v1", "/openapi/v3"] {
        let pair = Pair::beside(Server::start().await).await;
        pair.one.create(CRDS, WIDGETS).await.ok();
        let page = pair.stale(page(&pair.two, path)).await;
        assert!(page.contains("example.com/v1"), "{path}: {page}");
    }
}

#[tokio::test]
async fn a_new_field_is_not_pruned() {
    const SPEC: &str = r#"{"new":"x"}"#;
    for verb in ["create", "dry run", "strict", "patch"] {
        let one = serving().await;
        create(&one, V1, "old", "{}").await.ok();
        let pair = Pair::beside(one).await;
        add_field(&pair.one, "new", r#"{"type":"string"}"#).await;
        let (method, path, body) = match verb {
            "create" => ("POST", V1.to_string(), widget(V1, "a", SPEC)),
            "dry run" => ("POST", format!("{V1}?dryRun=All"), widget(V1, "a", SPEC)),
            "strict" => (
                "POST",
                format!("{V1}?fieldValidation=Strict"),
                widget(V1, "a", SPEC),
            ),
            // By the old schema this changes nothing.
            _ => (
                "PATCH",
                format!("{V1}/old"),
                format!(r#"{{"spec":{SPEC}}}"#),
            ),
        };
        let written = pair.stale(pair.two.ask(method, &path, &body)).await;
        assert!(written.warnings.is_empty(), "{verb}: {written:?}");
        assert_eq!(part(&written.ok(), "spec"), SPEC, "{verb}");
    }
}

#[tokio::test]
async fn the_new_schema_validates() {
    for (maximum, size, code) in [(5, 7, 422), (20, 15, 201)] {
        let pair = Pair::beside(serving().await).await;
        add_field(
            &pair.one,
            "size",
            &format!(r#"{{"type":"integer","maximum":{maximum}}}"#),
        )
        .await;
        let spec = format!(r#"{{"size":{size}}}"#);
        assert_eq!(
            pair.stale(create(&pair.two, V1, "a", &spec)).await.code,
            code
        );
    }
}

#[tokio::test]
async fn a_consistent_read_has_the_new_defaults() {
    let one = serving().await;
    create(&one, V1, "a", "{}").await.ok();
    let pair = Pair::beside(one).await;
    add_field(&pair.one, "color", r#"{"type":"string","default":"red"}"#).await;
    let read = pair.stale(get(&pair.two, &format!("{V1}/a"))).await;
    assert_eq!(part(&read, "spec"), r#"{"color":"red"}"#);
}

#[tokio::test]
async fn nothing_is_stored_in_the_old_storage_version() {
    let pair = Pair::beside(serving().await).await;
    store_in_v2(&pair.one).await;
    pair.stale(create(&pair.two, V1, "a", "{}")).await.ok();
    let value = stored(&pair.one, &format!("{PREFIX}default/a")).await;
    assert!(
        value.starts_with(r#"{"kind":"Widget","apiVersion":"example.com/v2""#),
        "{value}"
    );
}

#[tokio::test]
async fn no_object_outlives_its_crd() {
    let pair = Pair::beside(serving().await).await;
    pair.one.ask("DELETE", CRD, "").await.ok();
    is_gone(&pair.one, CRD).await;
    assert_eq!(pair.stale(create(&pair.two, V1, "a", "{}")).await.code, 404);
    assert_eq!(stored(&pair.one, &format!("{PREFIX}default/a")).await, "");
}

#[tokio::test]
async fn a_name_has_one_owner() {
    let one = Server::start().await;
    let two = one.another("two").await;
    let crds: Vec<String> = (0..6).map(|at| rival(&format!("rivals{at}"))).collect();
    let servers = [&one, &two].into_iter().cycle();
    let creates = crds
        .iter()
        .zip(servers)
        .map(|(crd, server)| server.create(CRDS, crd));
    let created = join_all(creates).await.into_iter().map(Answer::ok);
    let owners = created.filter(|crd| condition(crd, "NamesAccepted").starts_with("True"));
    assert_eq!(owners.count(), 1);

    let pair = Pair::beside(Server::start().await).await;
    pair.one.create(CRDS, WIDGETS).await.ok();
    let late = pair.stale(pair.two.create(CRDS, &crds[0])).await.ok();
    assert_eq!(condition(&late, "Established"), "False NotAccepted");
}

#[tokio::test]
async fn only_crds_with_a_common_name_fail_each_other() {
    let gadgets = WIDGETS
        .replace("widget", "gadget")
        .replace("Widget", "Gadget");
    for (second, failed_writes, established) in [
        (gadgets, 0, "True InitialNamesAccepted"),
        (rival("rivals"), 1, "False NotAccepted"),
    ] {
        let one = Server::start().await;
        let (two, store) = one.another_with_losses("two").await;
        let held = store.hold_request("/customresourcedefinitions/");
        let overtake = async {
            held.wait().await;
            one.create(CRDS, WIDGETS).await.ok();
            held.wait().await;
        };
        let (created, ()) = tokio::join!(two.create(CRDS, &second), overtake);
        assert_eq!(condition(&created.ok(), "Established"), established);
        assert_eq!(
            store.failed_writes("/customresourcedefinitions/"),
            failed_writes
        );

        for (short_names, has_key) in [(r#"["wdg"]"#, true), ("null", false)] {
            let patch = format!(r#"{{"spec":{{"names":{{"shortNames":{short_names}}}}}}}"#);
            one.ask("PATCH", CRD, &patch).await.ok();
            let key = one.get_raw("/trireme/crd-groups/example.com/wdg/").await;
            assert_eq!(key.is_some(), has_key);
        }
        one.ask("DELETE", CRD, "").await.ok();
        is_gone(&one, CRD).await;
        let key = "/trireme/crd-groups/example.com/widgets/";
        assert!(one.get_raw(key).await.is_none());
    }
}
