//! The switch from one Kubernetes minor to the next, while servers run.

use std::pin::pin;

use api::doc::Doc;
use api::minor::Minor;
use http::Request;
use serde_json::json;

use super::{call, whole};
use crate::instance::peers;
use crate::registry::myself;
use crate::testing::{Server, until};
use crate::{announced_level, announced_minor};

const RULES: &str = "/apis/resource.k8s.io/v1/devicetaintrules";
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const MAX_UNAVAILABLE: [&str; 4] = ["spec", "updateStrategy", "rollingUpdate", "maxUnavailable"];

/// With a beta field of 1.37, and optionally an alpha one.
fn stateful_set(name: &str, has_alpha_field: bool) -> String {
    let mut mount = json!({"name": "v", "mountPath": "/v"});
    if has_alpha_field {
        mount["bindMountOptions"] = json!(["noexec"]);
    }
    let container = json!({"name": "c", "image": "i", "volumeMounts": [mount]});
    let spec = json!({
        "selector": {"matchLabels": {"a": "b"}},
        "updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}},
        "template": {
            "metadata": {"labels": {"a": "b"}},
            "spec": {"containers": [container], "volumes": [{"name": "v"}]},
        },
    });
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec}).to_string()
}

async fn get(server: &Server, path: &str) -> String {
    let response = call(server, myself(), Request::get(path), "").await;
    String::from_utf8(whole(response.into_body()).await.into()).unwrap()
}

fn max_unavailable(set: &Doc) -> Option<i64> {
    set.root().path(&MAX_UNAVAILABLE)?.as_i64()
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_documents_and_roles_follow_the_level() {
    let server = Server::start_at(Minor::V1_36).await;
    let check = async |server: &Server, is_new: bool| {
        for (path, text) in [
            (RULES, "DeviceTaintRuleList"),
            ("/version", r#""emulationMinor": "37""#),
            ("/apis", "storagemigration.k8s.io"),
            ("/apis/resource.k8s.io/v1", "devicetaintrules"),
            (
                "/apis/resource.k8s.io/v1/resourceslices?fieldSelector=spec.pool.name=p",
                "ResourceSliceList",
            ),
            (
                "/apis/rbac.authorization.k8s.io/v1/clusterroles",
                "clustertrustbundles",
            ),
            ("/openapi/v3/apis/apps/v1", r#""bindMountOptions":"#),
        ] {
            let body = get(server, path).await;
            assert_eq!(body.contains(text), is_new, "{path}");
        }
    };
    // It could serve the newer minor.
    let upgraded = server.another("upgraded").await;
    check(&upgraded, false).await;
    upgraded.finalize().await;
    check(&upgraded, true).await;
    assert_eq!(server.another("later").await.api.minor(), Minor::V1_37);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_alpha_field_is_unknown_before_the_switch_and_never_stored() {
    let server = Server::start_at(Minor::V1_36).await;
    let strict = format!("{SETS}?fieldValidation=Strict");
    let rejected = server.create(&strict, &stateful_set("a", true)).await;
    let path = "spec.template.spec.containers[0].volumeMounts[0].bindMountOptions";
    assert!(
        rejected
            .refusal()
            .1
            .ends_with(&format!("unknown field {path:?}"))
    );
    let lenient = server.create(SETS, &stateful_set("a", true)).await.ok();
    assert!(!lenient.to_string().contains("bindMountOptions"));
    let patched = server
        .ask("PATCH", &format!("{SETS}/a"), &stateful_set("a", true))
        .await;
    assert_eq!(patched.ok(), lenient);

    server.finalize().await;
    let accepted = server.create(&strict, &stateful_set("b", true)).await.ok();
    let spec = accepted.root().get("spec").unwrap();
    assert!(!spec.to_string().contains("noexec"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_default_is_no_new_generation() {
    let server = Server::start_at(Minor::V1_36).await;
    let before = server.create(SETS, &stateful_set("a", false)).await.ok();
    assert_eq!(max_unavailable(&before), None);
    server.finalize().await;
    let label = r#"{"metadata":{"labels":{"x":"y"}}}"#;
    let after = server.ask("PATCH", &format!("{SETS}/a"), label).await.ok();
    assert_eq!(max_unavailable(&after), Some(1));
    for path in [["metadata", "generation"], ["spec", "template"]] {
        assert_eq!(after.root().path(&path), before.root().path(&path));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_server_neither_denies_a_new_kind_nor_drops_a_new_field() {
    let server = Server::start_at(Minor::V1_36).await;
    let (lagging, store) = server.another_with_losses("lagging").await;
    store.silence(true);
    server.finalize().await;
    let beta = stateful_set("a", false);
    let alpha = stateful_set("b", true);
    let strict = format!("{SETS}?fieldValidation=Strict");
    let mut requests = pin!(futures::future::join4(
        lagging.ask("GET", RULES, ""),
        get(&lagging, "/apis/resource.k8s.io/v1"),
        lagging.create(SETS, &beta),
        lagging.create(&strict, &alpha),
    ));
    assert!(futures::poll!(&mut requests).is_pending());
    assert_eq!(lagging.api.minor(), Minor::V1_36);
    store.silence(false);
    let (rules, discovery, beta, alpha) = requests.await;
    assert_eq!(rules.code, 200);
    assert!(discovery.contains("devicetaintrules"));
    assert_eq!(max_unavailable(&beta.ok()), Some(2));
    assert_eq!(alpha.code, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_announcement_ends_when_an_older_release_renews_the_lease() {
    let server = Server::start().await;
    let leases = || peers::leases(server.api.objects());
    until("the server has a Lease", || async { !leases().is_empty() }).await;
    let (_, mut lease) = leases().remove(0);
    assert_eq!(announced_minor(&lease), Some(37));
    assert_eq!(announced_level(&lease), Some(6));
    lease.set_path(&["spec", "renewTime"], "2100-01-01T00:00:00.000000Z");
    assert_eq!(announced_minor(&lease), None);
    assert_eq!(announced_level(&lease), None);
}
