//! Webhooks and policies from a `staticManifestsDir`.

use apiserver::testing::webhooks::*;
use apiserver::testing::{Server, until};
use apiserver_access::admission::ConfigFile;
use seams::{Disk, RealDisk};
use serde_json::json;
use tempfile::TempDir;

const POLICIES: &str = "ValidatingAdmissionPolicy";
const WEBHOOKS: &str = "MutatingAdmissionWebhook";
const POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: p.static.k8s.io}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: ["*"], apiVersions: [v1], operations: [CREATE, DELETE], resources: ["*"]}]
  validations: [{expression: "request.name != 'first'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: b.static.k8s.io}
spec: {policyName: p.static.k8s.io, validationActions: [Deny]}
"#;
const MUTATING_POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: z.static.k8s.io}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
  reinvocationPolicy: Never
  mutations:
  - patchType: JSONPatch
    jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/data', value: {'by': 'static'}}]"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: z.static.k8s.io}
spec: {policyName: z.static.k8s.io}
"#;

fn write(dir: &TempDir, name: &str, text: &str) {
    RealDisk
        .write_atomic(&dir.path().join(name), text.as_bytes())
        .unwrap();
}

/// Configures a plugin with a directory whose `a.yaml` has the manifest.
fn load(plugin: &str, manifest: &str) -> Result<(TempDir, ConfigFile), String> {
    let dir = tempfile::tempdir().unwrap();
    let version = "apiserver.config.k8s.io/v1";
    let kind = match plugin {
        WEBHOOKS => "WebhookAdmissionConfiguration".to_string(),
        _ => format!("{plugin}Configuration"),
    };
    let inline = json!({"apiVersion": version, "kind": kind, "staticManifestsDir": dir.path()});
    let plugins = json!([{"name": plugin, "configuration": inline}]);
    let file = json!({"apiVersion": version, "kind": "AdmissionConfiguration", "plugins": plugins});
    write(&dir, "config", &file.to_string());
    write(&dir, "a.yaml", manifest);
    ConfigFile::load(&dir.path().join("config"), &RealDisk).map(|file| (dir, file))
}

async fn serve(first: &Server, file: ConfigFile) -> Server {
    let server = first.another_with("two", |parts| {
        parts.options.admission.manifests = file.manifests
    });
    server.await
}

#[test]
fn an_invalid_manifest_fails_the_start() {
    for (from, to, want) in [
        ("b.static.k8s.io", "b", "must end with"),
        ("validations:", "validation:", "unknown field"),
        ("request.name", "nothing", "undeclared reference"),
        ("policyName: p", "policyName: q", "not in this directory"),
        ("[Deny]", "[Deny], paramRef: {}", "not supported for static"),
        ("kind: Validating", "kind: Mutating", "expected Validating"),
        ("---", "", "already set"),
        (POLICY, "", "is empty"),
        (POLICY, "# nothing\n", "is empty"),
        ("---", &format!("---{POLICY}---"), "already used"),
    ] {
        let error = load(POLICIES, &POLICY.replace(from, to)).err().unwrap();
        assert!(error.contains(want) && error.contains("a.yaml"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_guards_stored_policies_and_survives_a_bad_reload() {
    let first = Server::start().await;
    enforce(&first, "first", "secrets", [requiring("true"), json!({})]).await;
    let (dir, file) = load(POLICIES, POLICY).unwrap();
    let server = serve(&first, file).await;
    let is_denied = async |name| {
        let path = format!("{MAPS}?dryRun=All");
        server
            .create(&path, &config_map(name, &json!({})))
            .await
            .code
            == 422
    };
    assert!(is_denied("first").await && !is_denied("second").await);
    let stored = format!("{GROUP}/validatingadmissionpolicies/first");
    assert_eq!(server.ask("DELETE", &stored, "").await.code, 422);

    write(&dir, "a.yaml", "{");
    let failures = server
        .api
        .metrics
        .manifest_reloads
        .of(&["failure", POLICIES]);
    until("the reload fails", || async { failures.get() == 1 }).await;
    assert!(is_denied("first").await);

    write(&dir, "a.yaml", &POLICY.replace("first", "second"));
    until("the new policy is enforced", || is_denied("second")).await;
    server.ask("DELETE", &stored, "").await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mutating_policy_runs_before_stored_ones() {
    let first = Server::start().await;
    let (_dir, file) = load("MutatingAdmissionPolicy", MUTATING_POLICY).unwrap();
    let server = serve(&first, file).await;
    let map = value(try_config_map(&server, &json!({})).await);
    assert_eq!(map["data"], json!({"by": "static"}));

    let append = "[JSONPatch{op: 'add', path: '/data/by', value: object.data.by + ', stored'}]";
    let mutation = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": append}});
    let policy = json!({"mutations": [mutation]});
    enforce(&server, "a", "configmaps", [policy, json!({})]).await;
    let map = value(try_config_map(&server, &json!({})).await);
    assert_eq!(map["data"], json!({"by": "static, stored"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_runs_first_and_sees_webhook_configurations() {
    let backend = Backend::start(|_, _| allow()).await;
    let rules = json!({"rules": [rule("configmaps"), rule(VALIDATING)], "objectSelector": {"matchLabels": {"a": "b"}}});
    let list = |more| {
        let item = json!({"metadata": {"name": "z.static.k8s.io"}, "webhooks": [backend.webhook("static", "", more)]});
        let kind = "MutatingWebhookConfigurationList";
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "items": [item]})
            .to_string()
    };
    let service = json!({"clientConfig": {"service": {"namespace": "n", "name": "s"}}});
    let error = load(WEBHOOKS, &list(&service)).err().unwrap();
    assert!(error.contains("clientConfig.service: Forbidden"), "{error}");

    // A configured check is never skipped, even in a cluster that is not finalized.
    let first = Server::start_at(api::minor::Minor::V1_36).await;
    configure(&first, MUTATING, &[backend.webhook("stored", "", &rules)]).await;
    let (_dir, file) = load(WEBHOOKS, &list(&rules)).unwrap();
    let server = serve(&first, file).await;
    let object = r#"{"metadata":{"name":"a","labels":{"a":"b"}}}"#;
    server.create(MAPS, object).await.ok();
    assert_eq!(backend.take_paths(), ["/static", "/stored"]);
    server
        .create(&format!("{GROUP}/{VALIDATING}"), object)
        .await
        .ok();
    assert_eq!(backend.take_paths(), ["/static"]);
}
