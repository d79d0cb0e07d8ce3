//! Masters with their own directories against an API server. The tests drive each reading and each pass.
#![allow(clippy::disallowed_methods, reason = "manifests are real files")]

use std::fs;
use std::sync::Arc;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::reader::Reader;
use super::*;
use crate::testing::Cluster;

const ORDERS: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: orders}}";
const SYSTEM_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

struct Fixture {
    cluster: Cluster,
    home: TempDir,
}

impl Fixture {
    /// The masters `a` and `b`; those named have `orders.yaml`. `a` has applied its copy, in the returned term.
    async fn start(with_file: &[&str]) -> (Self, Term) {
        let fixture = Self {
            cluster: Cluster::start().await,
            home: tempfile::tempdir().unwrap(),
        };
        for name in ["a", "b"] {
            fs::create_dir(fixture.path(name)).unwrap();
            if with_file.contains(&name) {
                fs::write(fixture.path(name).join("orders.yaml"), ORDERS).unwrap();
            }
            fixture.read(&fixture.copy(name)).await;
        }
        let mut term = Term::default();
        assert_eq!(fixture.lead(fixture.copy("a"), &mut term).await, [""; 0]);
        assert!(fixture.has_orders().await);
        (fixture, term)
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.home.path().join(name)
    }

    fn copy(&self, name: &str) -> LocalCopy {
        let master = Master {
            name: name.into(),
            member: name.into(),
            cluster: 1,
            members: Arc::new(|| vec!["a".into(), "b".into()]),
        };
        LocalCopy::new(self.path(name), master)
    }

    fn reader<'a>(&'a self, copy: &'a LocalCopy) -> Reader<'a> {
        Reader::new(
            copy,
            &self.cluster.admin,
            &self.cluster.seams,
            &self.cluster.tasks,
        )
    }

    /// One reading of a directory at rest, by a new process.
    async fn read(&self, copy: &LocalCopy) {
        self.reader(copy)
            .read(Some(&files::stamp(&copy.dir)))
            .await
            .unwrap();
    }

    async fn remove_file(&self, name: &str) {
        fs::remove_file(self.path(name).join("orders.yaml")).unwrap();
        self.read(&self.copy(name)).await;
    }

    /// One reading and one pass. Returns the errors.
    async fn lead(&self, copy: LocalCopy, term: &mut Term) -> Vec<String> {
        self.read(&copy).await;
        self.pass(copy, term).await
    }

    async fn pass(&self, copy: LocalCopy, term: &mut Term) -> Vec<String> {
        let directory = copy.readings.borrow().clone().unwrap();
        let (client, seams) = (self.cluster.admin.clone(), self.cluster.seams.clone());
        Manifests {
            copy,
            client,
            seams,
        }
        .pass(&directory, term)
        .await
    }

    async fn fail_over_to(&self, name: &str) -> Vec<String> {
        self.lead(self.copy(name), &mut Term::default()).await
    }

    async fn has_orders(&self) -> bool {
        let path = "/api/v1/namespaces/default/configmaps/orders";
        self.cluster.server.ask("GET", path, "").await.code == 200
    }

    async fn warnings(&self) -> Vec<String> {
        let get = async |path: String| -> Value {
            let found = self.cluster.server.ask("GET", &path, "").await.ok();
            found.to_string().parse().unwrap()
        };
        let [inventory, records] = status_paths();
        warnings(&get(inventory).await, &get(records).await)
    }

    async fn overwrite(&self, name: &str, data: Value) {
        let maps = kube::Api::<k8s_openapi::api::core::v1::ConfigMap>::namespaced(
            self.cluster.admin.clone(),
            "kube-system",
        );
        let patch = kube::api::Patch::Merge(json!({"data": data}));
        maps.patch(name, &Default::default(), &patch).await.unwrap();
    }
}

#[tokio::test]
async fn a_leader_that_never_had_a_file_deletes_only_after_its_removal() {
    let (fixture, _) = Fixture::start(&["a"]).await;
    assert_eq!(fixture.fail_over_to("b").await, [""; 0]);
    assert!(fixture.has_orders().await);
    let warning = fixture.warnings().await.concat();
    let expected = "orders.yaml differs between masters: missing or unreadable on b; checksum";
    assert!(
        warning.starts_with(expected) && warning.ends_with(" on a"),
        "{warning}"
    );

    fixture.remove_file("a").await;
    fixture.fail_over_to("b").await;
    assert!(!fixture.has_orders().await);
    assert_eq!(fixture.warnings().await, [""; 0]);
}

#[tokio::test]
async fn only_a_removal_on_the_current_leader_outweighs_other_copies() {
    let (fixture, _) = Fixture::start(&["a", "b"]).await;
    fixture.remove_file("b").await;
    fixture.fail_over_to("b").await;
    assert!(fixture.has_orders().await);

    let (fixture, mut term) = Fixture::start(&["a", "b"]).await;
    fs::remove_file(fixture.path("a/orders.yaml")).unwrap();
    let copy = fixture.copy("a");
    assert_eq!(fixture.reader(&copy).read(None).await, Ok(true));
    fixture.pass(copy.clone(), &mut term).await;
    assert!(fixture.has_orders().await, "the directory is not at rest");
    fixture.lead(copy, &mut term).await;
    assert!(!fixture.has_orders().await);
}

#[tokio::test]
async fn missing_information_deletes_nothing() {
    for fault in ["directory", "restore", "member", "record", "old inventory"] {
        let (fixture, mut term) = Fixture::start(&["a"]).await;
        fs::remove_file(fixture.path("a/orders.yaml")).unwrap();
        let mut copy = fixture.copy("a");
        match fault {
            "directory" => {
                fs::rename(fixture.path("a"), fixture.path("unmounted")).unwrap();
                fixture.lead(copy.clone(), &mut term).await;
                fs::create_dir(fixture.path("a")).unwrap();
            }
            "restore" => copy.master.cluster = 2,
            "member" => {
                copy = fixture.copy("b");
                copy.master.members = Arc::new(|| vec!["b".into()]);
            }
            "record" => {
                fixture
                    .overwrite("trireme-manifests-a", json!({"copy": "{"}))
                    .await;
                assert!(
                    fixture
                        .fail_over_to("b")
                        .await
                        .concat()
                        .contains("cannot read")
                );
            }
            _ => {
                let line = r#"{"apiVersion":"v1","kind":"ConfigMap","name":"orders"}"#;
                fixture
                    .overwrite("trireme-manifests", json!({"objects": line}))
                    .await;
            }
        }
        let errors = fixture.lead(copy.clone(), &mut term).await;
        assert!(fixture.has_orders().await, "{fault}");
        assert!(
            errors.concat().starts_with("ConfigMap orders is kept"),
            "{fault}: {errors:?}"
        );

        let server = &fixture.cluster.server;
        let record = server
            .ask("GET", &format!("{SYSTEM_MAPS}/trireme-manifests-a"), "")
            .await;
        assert_eq!(record.code == 404, fault == "member");
        server
            .ask("DELETE", "/api/v1/namespaces/default/configmaps/orders", "")
            .await
            .ok();
        assert_eq!(fixture.lead(copy, &mut term).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_mistake_in_a_file_deletes_nothing() {
    let (fixture, mut term) = Fixture::start(&["a"]).await;
    for text in [
        "{".into(),
        ORDERS.replace("ConfigMap", "Configmap"),
        ORDERS.replace("v1", "core/v1"),
    ] {
        fs::write(fixture.path("a/orders.yaml"), &text).unwrap();
        assert_ne!(fixture.lead(fixture.copy("a"), &mut term).await, [""; 0]);
        assert!(fixture.has_orders().await, "{text}");
    }
    fixture.fail_over_to("b").await;
    assert!(fixture.has_orders().await, "b does not know of the mistake");
    fixture.remove_file("a").await;
    assert_eq!(fixture.lead(fixture.copy("a"), &mut term).await, [""; 0]);
    assert!(!fixture.has_orders().await);
}

#[tokio::test]
async fn a_truncated_file_deletes_nothing() {
    let (fixture, mut term) = Fixture::start(&["a"]).await;
    for file in ["a/orders.yaml", "a/placeholder.yaml"] {
        let empty = fs::File::create(fixture.path(file)).unwrap();
        empty.set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    fixture.lead(fixture.copy("a"), &mut term).await;
    fixture.fail_over_to("a").await;
    assert!(fixture.has_orders().await);
    let warnings = fixture.warnings().await.concat();
    assert!(
        warnings.contains("orders.yaml has become empty on a"),
        "{warnings}"
    );

    fixture.remove_file("a").await;
    fixture.fail_over_to("a").await;
    assert!(
        !fixture.has_orders().await,
        "the placeholder was always empty"
    );
}

#[tokio::test]
async fn a_directory_that_is_replaced_under_a_running_master_is_pruned() {
    let (fixture, mut term) = Fixture::start(&["a"]).await;
    let copy = fixture.copy("a");
    let mut reader = fixture.reader(&copy);
    reader.read(None).await.unwrap();
    fs::rename(fixture.path("a"), fixture.path("previous")).unwrap();
    fs::create_dir(fixture.path("a")).unwrap();
    fs::write(
        fixture.path("a/other.yaml"),
        ORDERS.replace("orders", "other"),
    )
    .unwrap();
    reader.read(None).await.unwrap();
    fixture.lead(copy, &mut term).await;
    assert!(!fixture.has_orders().await);
}
