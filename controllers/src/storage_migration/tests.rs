//! Migrations on a real API server, checked against the bytes in its store.

use api::minor::Minor;
use apiserver::testing::{Server, until};
use apiserver_storage::encryption::Encryption;
use client::dynamic::{condition, text};
use serde_json::{Value, json};

use super::*;
use crate::controller::Row;
use crate::testing::{Cluster, eventually, from};

const ROW: Row = Row::of::<Migrator>(NAME, NAME);
const MIGRATIONS: &str = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const WIDGETS: &str = "widgets.a.io";

/// The value and revision of a key below `/registry/`, without decryption.
async fn stored(server: &Server, key: &str) -> Option<(String, i64)> {
    let pair = server.get_raw(&format!("/registry/{key}")).await?;
    Some((
        String::from_utf8_lossy(&pair.value).into(),
        pair.mod_revision,
    ))
}

async fn migrate(cluster: &Cluster, name: &str, group: &str, resource: &str) {
    let migration = json!({"metadata": {"name": name}, "spec": {"resource": {"group": group, "resource": resource}}});
    cluster.request("POST", MIGRATIONS, migration).await;
}

/// Waits until a condition is true and its message contains a text.
async fn reports(cluster: &Cluster, name: &str, kind: &str, message: &str) {
    seams::wait::within(apiserver::testing::PATIENCE, || async {
        let found = cluster
            .request("GET", &format!("{MIGRATIONS}/{name}"), json!({}))
            .await;
        let matching =
            condition(&found["status"], kind).filter(|one| text(&one["message"]).contains(message));
        matching.map(|_| ()).ok_or(found.to_string())
    })
    .await;
}

/// The preferred version, `v3`, prunes every field.
fn versions(storage: &str) -> Value {
    let version = |name| {
        let mut schema = json!({"type": "object"});
        if name != "v3" {
            schema["properties"] = json!({"size": {"type": "integer"}});
        }
        json!({"name": name, "served": true, "storage": name == storage, "schema": {"openAPIV3Schema": schema}})
    };
    json!(["v1", "v2", "v3"].map(version))
}

async fn store_as(cluster: &Cluster, version: &str) {
    let patch = json!({"spec": {"versions": versions(version)}});
    cluster
        .request("PATCH", &format!("{CRDS}/{WIDGETS}"), patch)
        .await;
}

async fn stored_versions(cluster: &Cluster) -> Value {
    let mut crd = cluster
        .request("GET", &format!("{CRDS}/{WIDGETS}"), json!({}))
        .await;
    crd["status"]["storedVersions"].take()
}

/// Widgets that are stored as `v1`, and the migration `m` to `v2`.
async fn widgets(count: usize) -> Cluster {
    let cluster = Cluster::start().await;
    let crd = json!({"metadata": {"name": WIDGETS}, "spec": {"group": "a.io", "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"}, "versions": versions("v1")}});
    cluster.request("POST", CRDS, crd).await;
    for n in 0..count {
        let widget = json!({"apiVersion": "a.io/v1", "kind": "Widget", "metadata": {"name": format!("w{n:03}")}, "size": 1});
        cluster
            .request("POST", "/apis/a.io/v1/widgets", widget)
            .await;
    }
    store_as(&cluster, "v2").await;
    migrate(&cluster, "m", "a.io", "widgets").await;
    cluster
}

/// A new leader that has migrated one page.
async fn after_first_page(cluster: &Cluster) -> Migrator {
    let context = cluster.context(&ROW);
    let migrator = Migrator::start(&context, &Queue::new(NAME, cluster.seams.rng.clone()));
    until("the migration is cached", || async {
        !migrator.migrations.is_empty()
    })
    .await;
    sync(&migrator).await;
    migrator
}

async fn sync(migrator: &Migrator) {
    eventually("a page is migrated", || async {
        migrator.sync(&WIDGETS.into()).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn custom_objects_are_converted_across_a_failover_and_concurrent_writes() {
    let cluster = &widgets(103).await;
    let widget = async |n: usize| stored(&cluster.server, &format!("a.io/widgets/w{n:03}")).await;
    drop(after_first_page(cluster).await);
    reports(cluster, "m", "Running", "100 objects migrated, 3 remaining").await;
    assert_eq!(stored_versions(cluster).await, json!(["v1", "v2"]));
    let first = widget(0).await;
    // A newer revision does not make it current.
    let (old, _) = widget(100).await.unwrap();
    cluster
        .server
        .put_raw("/registry/a.io/widgets/w100", &old)
        .await;

    let successor = after_first_page(cluster).await;
    cluster
        .request("PATCH", "/apis/a.io/v2/widgets/w101", json!({"size": 2}))
        .await;
    cluster
        .request("DELETE", "/apis/a.io/v2/widgets/w102", json!({}))
        .await;
    sync(&successor).await;
    reports(cluster, "m", "Succeeded", "").await;
    assert_eq!(stored_versions(cluster).await, json!(["v2"]));
    assert_eq!(widget(0).await, first);
    assert_eq!(
        widget(100).await.unwrap().0,
        old.replacen("a.io/v1", "a.io/v2", 1)
    );
    assert_eq!(widget(102).await, None);
    for n in 0..102 {
        let value: Value = serde_json::from_str(&widget(n).await.unwrap().0).unwrap();
        assert_eq!(value["apiVersion"], "a.io/v2");
        assert_eq!(value["size"], if n == 101 { 2 } else { 1 });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_versions_are_kept_if_the_crd_changed_meanwhile() {
    let cluster = &widgets(101).await;
    let migrator = after_first_page(cluster).await;
    store_as(cluster, "v1").await;
    store_as(cluster, "v2").await;
    sync(&migrator).await;
    reports(cluster, "m", "Succeeded", "").await;
    assert_eq!(stored_versions(cluster).await, json!(["v1", "v2"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_running_migration_clears_the_condition_of_its_crd() {
    let cluster = &widgets(101).await;
    let migrator = after_first_page(cluster).await;
    let is_migrating = async || {
        let crd = cluster
            .request("GET", &format!("{CRDS}/{WIDGETS}"), json!({}))
            .await;
        condition(&crd["status"], "StorageMigrating").is_some()
    };
    assert!(is_migrating().await);
    cluster
        .request("DELETE", &format!("{MIGRATIONS}/m"), json!({}))
        .await;
    sync(&migrator).await;
    assert!(!is_migrating().await);
    assert_eq!(stored_versions(cluster).await, json!(["v1", "v2"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_object_blocks_the_migration_until_it_is_repaired() {
    let cluster = &widgets(2).await;
    let key = "/registry/a.io/widgets/w001";
    let (intact, _) = stored(&cluster.server, "a.io/widgets/w001").await.unwrap();
    cluster.server.put_raw(key, "garbage").await;
    migrate(cluster, "next", "a.io", "widgets").await;
    cluster.run(&[ROW]);
    reports(cluster, "m", "Running", key).await;
    assert_eq!(stored_versions(cluster).await, json!(["v1", "v2"]));
    cluster.server.put_raw(key, &intact).await;
    reports(cluster, "m", "Succeeded", "").await;
    reports(cluster, "next", "Succeeded", "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_object_or_an_unsuitable_resource_fails_the_migration() {
    let cluster = &widgets(1).await;
    let rule = json!({"apiGroups": ["a.io"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["*"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (resource, spec) in [("policies", policy), ("policybindings", binding)] {
        let path = format!("/apis/admissionregistration.k8s.io/v1/validatingadmission{resource}");
        cluster
            .request(
                "POST",
                &path,
                json!({"metadata": {"name": "p"}, "spec": spec}),
            )
            .await;
    }
    migrate(cluster, "bindings", "", "bindings").await;
    cluster.run(&[ROW]);
    reports(cluster, "m", "Failed", "w000").await;
    assert_eq!(stored_versions(cluster).await, json!(["v1", "v2"]));
    reports(cluster, "bindings", "Failed", "does not support").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_get_the_current_encryption_key() {
    let plain = Server::start().await;
    let with_keys = async |names: &[&str]| {
        let keys: Value = names
            .iter()
            .map(|name| json!({"name": name, "secret": name.repeat(42) + "A="}))
            .collect();
        let config = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": keys}}]}]});
        let encryption = Encryption::from_text(
            config.to_string().as_bytes(),
            &seams::Seams::real(),
            &plain.tasks,
        )
        .unwrap();
        Cluster::around(
            plain
                .another_with(names[0], |parts| parts.encryption = Some(encryption))
                .await,
        )
    };
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = json!({"metadata": {"name": "s"}, "immutable": true, "stringData": {"k": "v"}});
    let mut before = with_keys(&["a"])
        .await
        .request("POST", secrets, secret)
        .await;
    let cluster = &with_keys(&["b", "a"]).await;
    let value = async || stored(&plain, "secrets/default/s").await.unwrap().0;
    assert!(value().await.starts_with("k8s:enc:aescbc:v1:a:"));
    cluster.run(&[ROW]);
    migrate(cluster, "m", "", "secrets").await;
    reports(cluster, "m", "Succeeded", "").await;
    assert!(value().await.starts_with("k8s:enc:aescbc:v1:b:"));
    let after = cluster
        .request("GET", &format!("{secrets}/s"), json!({}))
        .await;
    before["metadata"]["resourceVersion"] = after["metadata"]["resourceVersion"].clone();
    assert_eq!(after, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn built_in_objects_leave_an_old_version_after_finalize() {
    let cluster = &Cluster::start_at(Minor::V1_36).await;
    cluster.run(&[ROW]);
    let classes = "/apis/resource.k8s.io/v1/deviceclasses";
    cluster
        .request("POST", classes, json!({"metadata": {"name": "c"}}))
        .await;
    let value = async || stored(&cluster.server, "deviceclasses/c").await.unwrap().0;
    let current = value().await;
    let old = current.replacen("k8s.io/v1", "k8s.io/v1beta2", 1);
    cluster
        .server
        .put_raw("/registry/deviceclasses/c", &old)
        .await;
    cluster
        .request("PATCH", &format!("{classes}/c"), json!({}))
        .await;
    assert_eq!(value().await, old);
    cluster.server.finalize().await;
    migrate(cluster, "m", "resource.k8s.io", "deviceclasses").await;
    reports(cluster, "m", "Succeeded", "").await;
    assert_eq!(value().await, current);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_resource_of_a_new_cluster_can_be_migrated() {
    let cluster = &Cluster::start().await;
    cluster.run(&[ROW]);
    let discovery = Discovery::fetch(&cluster.admin).await.unwrap();
    for resource in discovery.allowing(&["patch"]) {
        let name = resource.qualified(&resource.name);
        migrate(cluster, &name, &resource.group, &resource.name).await;
        reports(cluster, &name, "Succeeded", "").await;
    }
}

#[test]
fn a_missing_resource_fails_only_after_the_grace_period_and_with_complete_discovery() {
    let mut discovery = Discovery::default();
    assert_eq!(
        plan::missing(&discovery, WIDGETS, Duration::ZERO),
        Phase::Starting
    );
    assert!(matches!(
        plan::missing(&discovery, WIDGETS, DISCOVERY_GRACE),
        Phase::Failed(_)
    ));
    discovery.stale.push(("a.io".into(), "v1".into()));
    assert_eq!(
        plan::missing(&discovery, WIDGETS, DISCOVERY_GRACE),
        Phase::Starting
    );
}

#[test]
fn an_expired_token_is_replaced() {
    let mut pass = Pass::default();
    for (status, token) in [
        (
            json!({"code": 410, "metadata": {"continue": "t"}}),
            Some("t"),
        ),
        (json!({"code": 500}), Some("t")),
        (json!({"code": 410}), None),
    ] {
        rewrite::reposition(&mut pass, &kube::Error::Api(from(status)));
        assert_eq!(pass.continue_token.as_deref(), token);
    }
}
