//! Upstream's fixtures have nonsense in every field: it is judged, and nothing breaks over it. They
//! are in `$TEST_DATA/golden`.

use std::path::PathBuf;

use api::conform::{Unknown, conform};
use api::doc::Doc;
use api::minor::Minor;
use api::resources::{Resource, resources};
use api::{defaults, schema};
use apiserver_strategies::kinds::strategy;
use apiserver_strategies::kinds::testing::{changed, with_cx};

use crate::testing::Server;

/// What can be created, with metadata that is good.
#[allow(
    clippy::disallowed_methods,
    reason = "tests read fixtures from the disk"
)]
fn fixtures() -> Vec<(&'static Resource, Doc)> {
    let folder =
        PathBuf::from(std::env::var_os("TEST_DATA").expect("cargo sets TEST_DATA")).join("golden");
    let mut found = Vec::new();
    for resource in resources()
        .iter()
        .filter(|one| one.verbs.contains(&"create"))
    {
        let group = match resource.group {
            "" => "core",
            group => group,
        };
        let file = format!("{group}.{}.{}.json", resource.version, resource.kind);
        if let Ok(text) = std::fs::read_to_string(folder.join(file)) {
            let doc = changed(&Doc::literal(&text), "metadata", r#"{"name":"a"}"#);
            found.push((resource, doc));
        }
    }
    assert!(found.len() > 50, "{} fixtures in $TEST_DATA", found.len());
    found
}

#[tokio::test]
async fn no_fixture_is_answered_with_an_internal_error_needs_shared() {
    let server = Server::start().await;
    let fixtures = fixtures();
    let mut judged = 0;
    for (resource, doc) in &fixtures {
        let mut path = match resource.group {
            "" => "/api/v1".to_string(),
            group => format!("/apis/{group}/{}", resource.version),
        };
        if resource.namespaced {
            path.push_str("/namespaces/default");
        }
        let path = format!("{path}/{}?dryRun=All", resource.name);
        let answer = server.create(&path, &doc.to_string()).await;
        assert!(answer.code < 500, "{path}: {}", answer.doc);
        judged += usize::from(matches!(answer.code, 201 | 422));
    }
    assert!(judged >= fixtures.len() * 3 / 4, "{judged} were validated");
}

/// Requests do not get everywhere: admission refuses the pod, and what is invalid is never updated.
#[test]
fn no_strategy_panics_over_a_fixture_needs_shared() {
    for (resource, mut sent) in fixtures() {
        let schema = schema::kind(resource.group, resource.version, resource.kind).unwrap();
        conform(&mut sent, schema, Unknown::Drop).unwrap();
        defaults::apply(&mut sent, schema, "2024-01-01T00:00:00Z", Minor::NEWEST);
        let strategy = strategy(resource.group, resource.name);
        let mut made = sent.clone();
        with_cx("", |cx| {
            strategy.prepare_create(cx, &mut made);
            strategy.validate_create(cx, &made);
            strategy.warnings(cx, &made, None);
        });
        let all = resource.subresources.iter();
        let written = all.filter(|sub| sub.kind == resource.kind && sub.verbs.contains(&"update"));
        for subresource in written.map(|sub| sub.name).chain([""]) {
            let mut new = sent.clone();
            with_cx(subresource, |cx| {
                strategy.prepare_update(cx, &mut new, &made);
                strategy.validate_update(cx, &new, &made);
                strategy.warnings(cx, &new, Some(&made));
            });
        }
    }
}
