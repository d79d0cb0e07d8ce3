//! Tests of the planner, the requests' bodies and the reading of stored objects.

use std::collections::BTreeMap;

use api::codec::{json as documents, protobuf};
use client::errors::chain;
use raft_store::backup::{Header, Lease, Source};
use raft_store::pb::mvccpb::KeyValue;
use serde_json::{Value, json};

use super::history::{Outcome, Task};
use super::kinds::{CLAIM, Id, Kinds};
use super::observe::Route;
use super::plan::{Action, Edit, Facts, Object, Skip, Step, plan};
use super::snapshot::{Keys, Snapshot};
use super::summary::{PENDING, Summary};
use super::volumes::is_at_risk;
use super::{apply, manifest, namespace, report};
use crate::fate::{Keeper, Volume};

fn id(text: &str) -> Id {
    let (kind, name) = text.split_once('/').unwrap();
    Id::new(kind, name)
}

fn summary(name: &str, uid: &str, mut value: Value) -> Summary {
    value["metadata"]["name"] = id(name).name.into();
    value["metadata"]["uid"] = uid.into();
    Summary::of(&id(name).kind, &value)
}

/// Objects that are in the backup only.
fn deleted<const N: usize>(objects: [(&str, Value); N]) -> Facts {
    let objects = objects.map(|(name, value)| {
        let (then, is_custom) = (summary(name, "old", value), name.contains(".a.io/"));
        (
            id(name),
            Object {
                then,
                is_custom,
                ..Object::default()
            },
        )
    });
    Facts {
        objects: objects.into(),
        ..Facts::default()
    }
}

impl Facts {
    fn object(&mut self, name: &str) -> &mut Object {
        self.objects.get_mut(&id(name)).unwrap()
    }

    fn exists(&mut self, name: &str, uid: &str, value: Value) {
        self.object(name).now = Some(summary(name, uid, value));
    }

    fn step(&self, name: &str) -> Step {
        plan(self, false)
            .into_iter()
            .find(|step| step.id == id(name))
            .unwrap()
    }
}

fn owned(api_version: &str, kind: &str, name: &str) -> Value {
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": "old", "controller": true});
    json!({"metadata": {"ownerReferences": [owner]}})
}

fn definition() -> Value {
    json!({
        "kind": "CustomResourceDefinition", "apiVersion": "apiextensions.k8s.io/v1", "metadata": {"name": "widgets.a.io"},
        "spec": {
            "group": "a.io", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]},
            "versions": [{"name": "v2", "served": true, "storage": true, "subresources": {"status": {}}}],
        },
    })
}

#[test]
fn dependents_and_limits_come_before_controllers() {
    let objects = [
        ("namespace/shop", json!({})),
        ("serviceaccount/app", json!({})),
        ("secret/password", owned("a.io/v1", "Db", "z")),
        ("pod/bare", json!({})),
        (
            "resourcequota/pods",
            json!({"spec": {"hard": {"pods": "1"}}}),
        ),
        (
            "replicaset.apps/web-1",
            owned("apps/v1", "Deployment", "web"),
        ),
        ("deployment.apps/web", json!({})),
        ("db.a.io/z", owned("a.io/v1", "Db", "a")),
        ("db.a.io/a", json!({})),
        (
            "resourcequota/jobs",
            json!({"spec": {"hard": {"count/jobs.batch": "1"}}}),
        ),
    ];
    let order = Vec::from_iter(objects.iter().map(|(name, _)| id(name)));
    let facts = deleted(objects);
    assert_eq!(
        Vec::from_iter(plan(&facts, false).into_iter().map(|step| step.id)),
        order
    );
    assert_eq!(
        facts.step("db.a.io/z").needs,
        [id("secret/password"), id("namespace/shop")]
    );
}

#[test]
fn a_cycle_of_owners_waits_for_nothing() {
    let facts = deleted([
        ("db.a.io/a", owned("a.io/v1", "Db", "b")),
        ("db.a.io/b", owned("a.io/v1", "Db", "a")),
    ]);
    for name in ["db.a.io/a", "db.a.io/b"] {
        assert_eq!(
            (facts.step(name).action, facts.step(name).needs),
            (Action::Create, vec![])
        );
    }
}

#[test]
fn what_has_ended_or_belongs_to_a_controller_is_skipped() {
    let mut facts = deleted([
        ("pod/done", json!({"status": {"phase": "Succeeded"}})),
        ("pod/later", json!({})),
        ("pod/web", owned("apps/v1", "ReplicaSet", "pruned")),
        ("persistentvolumeclaim/scratch", owned("v1", "Pod", "web")),
        (
            "secret/going",
            json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}),
        ),
        (
            "replicaset.apps/pruned",
            owned("apps/v1", "Deployment", "web"),
        ),
        ("deployment.apps/web", json!({})),
        ("service/web", json!({"spec": {"selector": {"a": "b"}}})),
        ("endpoints/web", json!({})),
        ("endpoints/manual", json!({})),
        ("podcertificaterequest.certificates.k8s.io/r", json!({})),
    ]);
    facts.exists("deployment.apps/web", "old", json!({}));
    facts.object("pod/later").outcome = Outcome::Finished(json!({}));
    for (name, skip) in [
        ("pod/done", Skip::Finished),
        ("pod/later", Skip::Finished),
        ("pod/web", Skip::Generated),
        ("persistentvolumeclaim/scratch", Skip::OwnerSkipped),
        ("secret/going", Skip::Terminating),
        ("replicaset.apps/pruned", Skip::Generated),
        ("endpoints/web", Skip::Generated),
        (
            "podcertificaterequest.certificates.k8s.io/r",
            Skip::Generated,
        ),
    ] {
        assert_eq!(facts.step(name).action, Action::Skip(skip), "{name}");
    }
    assert_eq!(facts.step("endpoints/manual").action, Action::Create);
}

#[test]
fn existing_objects_are_overwritten_only_on_request() {
    use Action::{Keep, Overwrite, Resume, Unchanged};
    let then = json!({"data": 1});
    for (name, uid, now, wanted) in [
        ("secret/a", "new", then.clone(), [Unchanged, Unchanged]),
        ("secret/a", "old", json!({"data": 2}), [Keep, Overwrite]),
        (
            "secret/a",
            "new",
            json!({"metadata": {"labels": {PENDING: "true"}}}),
            [Resume, Resume],
        ),
        ("persistentvolumeclaim/a", "new", json!({}), [Keep, Keep]),
        (
            "serviceaccount/default",
            "new",
            json!({}),
            [Overwrite, Overwrite],
        ),
        (
            "serviceaccount/default",
            "old",
            json!({}),
            [Keep, Overwrite],
        ),
    ] {
        let mut facts = deleted([(name, then.clone())]);
        facts.exists(name, uid, now);
        assert_eq!(
            [false, true].map(|overwrite| plan(&facts, overwrite).remove(0).action),
            wanted,
            "{name} {uid}"
        );
    }
}

#[test]
fn a_stateful_set_is_blocked_by_its_claim_until_that_is_excluded() {
    let set = json!({"spec": {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
    let claim = "persistentvolumeclaim/data-db-0";
    let mut facts = deleted([
        (claim, json!({})),
        ("statefulset.apps/db", set.clone()),
        ("statefulset.apps/d", set),
    ]);
    // The garbage collector has yet to delete it.
    facts.exists(claim, "old", owned("apps/v1", "StatefulSet", "db"));
    assert_eq!(
        facts.step("statefulset.apps/db").action,
        Action::Blocked(format!("it needs {claim}"))
    );
    assert_eq!(facts.step("statefulset.apps/d").action, Action::Create);
    let mut exclude = |pattern: &str| {
        namespace::exclude(&mut facts, &Kinds::built_in(), &[pattern.into()]).is_ok()
    };
    assert_eq!(
        ["pvc/typo", "typo", "pvc/data-db-0"].map(&mut exclude),
        [false, false, true]
    );
    assert_eq!(facts.step("statefulset.apps/db").action, Action::Create);
}

#[test]
fn a_claim_gets_only_a_volume_that_is_its_own_or_free() {
    let volume = |policy: &str, namespace: &str, name: &str| {
        let reference = json!({"namespace": namespace, "name": name, "uid": "old"});
        json!({"spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": reference}})
    };
    for (then, now, is_reconnected, said) in [
        (
            "Delete",
            Some(volume("Retain", "shop", "data")),
            true,
            "retained; reconnected",
        ),
        ("Retain", Some(volume("Retain", "", "")), true, "unknown"),
        (
            "Retain",
            Some(volume("Retain", "other", "data")),
            false,
            "belongs to other/data",
        ),
        (
            "Retain",
            Some(volume("Delete", "shop", "data")),
            false,
            "GONE",
        ),
        ("Recycle", Some(volume("Recycle", "", "")), false, "GONE"),
        ("Delete", None, false, "GONE"),
        ("Retain", None, false, "if its storage remains"),
    ] {
        let (name, claim) = (
            "persistentvolumeclaim/data",
            json!({"spec": {"volumeName": "v"}}),
        );
        let mut facts = deleted([(name, claim.clone())]);
        facts.object(name).volume = Some(Volume::of(
            "shop",
            "data",
            &volume(then, "shop", "data"),
            now.as_ref(),
        ));
        let body = manifest::creation(CLAIM, &claim, &facts.step(name).edit);
        assert_eq!(body["spec"]["volumeName"] == "v", is_reconnected, "{said}");
        let text = report::describe(&facts, &plan(&facts, false));
        assert!(text.contains(said), "{text}");
    }
}

#[test]
fn a_deleted_volume_is_reconnected_by_the_report_of_its_node() {
    let then = json!({
        "metadata": {"name": "v", "uid": "v", "annotations": {
            "pv.kubernetes.io/provisioned-by": "trireme.io/local-path", "trireme.io/local-path-node": "n",
        }},
        "spec": {
            "persistentVolumeReclaimPolicy": "Delete", "hostPath": {"type": "DirectoryOrCreate"},
            "claimRef": {"namespace": "shop", "name": "data", "uid": "old"},
        },
        "status": {"phase": "Released"},
    });
    let agent = |claim: Option<&str>, unlisted: usize| {
        let volumes =
            BTreeMap::from_iter(claim.map(|claim| ("v", json!({"claim": claim, "deleted": ""}))));
        let list = json!({"volumes": volumes, "unlisted": unlisted}).to_string();
        json!({"trireme.io/local-path": "true", "trireme.io/kept-volumes": list})
    };
    let mut served = agent(None, 0);
    served["local-path.trireme.io/v"] = "deleted".into();
    let old_agent = json!({"trireme.io/local-path": "true"});
    for (annotations, now, is_reconnected, said) in [
        (
            Some(agent(Some("shop/data"), 0)),
            None,
            true,
            "kept on node n; reconnected",
        ),
        (
            Some(agent(Some("other/data"), 0)),
            None,
            false,
            "belongs to other/data",
        ),
        (Some(agent(None, 0)), None, false, "GONE"),
        (Some(agent(None, 0)), Some(&then), true, "kept on node n"),
        (Some(served), Some(&then), false, "GONE"),
        (Some(agent(None, 1)), None, true, "unknown"),
        (Some(json!({})), None, true, "unknown"),
        (Some(old_agent), Some(&then), false, "GONE"),
        (None, None, false, "has left the cluster"),
    ] {
        let (name, claim) = (
            "persistentvolumeclaim/data",
            json!({"spec": {"volumeName": "v"}}),
        );
        let mut facts = deleted([(name, claim.clone())]);
        let keeper = annotations.map(|all| Keeper::of(&json!({"metadata": {"annotations": all}})));
        let state = Volume::of("shop", "data", &then, now).on_node(&then, now, keeper.as_ref());
        facts.object(name).volume = Some(state);
        let body = manifest::creation(CLAIM, &claim, &facts.step(name).edit);
        assert_eq!(body["spec"]["volumeName"] == "v", is_reconnected, "{said}");
        let text = report::describe(&facts, &plan(&facts, false));
        assert!(text.contains(said), "{text}");
    }
    let revived = manifest::revived_volume(&then, &json!({"metadata": {"uid": "new"}}));
    assert_eq!(revived["spec"]["claimRef"]["uid"], "new");
    assert_eq!(revived["spec"]["hostPath"]["type"], "Directory");
}

#[test]
fn a_volume_is_at_risk_while_its_claim_is_being_deleted() {
    let name = "persistentvolumeclaim/data";
    for (policy, wanted) in [("Delete", true), ("Retain", false)] {
        let reference = json!({"namespace": "shop", "name": "data", "uid": "old"});
        let volume = json!({
            "spec": {"persistentVolumeReclaimPolicy": policy, "claimRef": reference}, "status": {"phase": "Bound"},
        });
        assert_eq!(
            ["shop", "other"].map(|namespace| is_at_risk(&volume, namespace)),
            [wanted, false]
        );
        let mut claim = json!({"spec": {"volumeName": "v"}});
        let mut facts = deleted([(name, claim.clone())]);
        facts.object(name).volume = Some(Volume::of("shop", "data", &volume, Some(&volume)));
        let warns = |facts: &Facts| {
            report::describe(facts, &plan(facts, false)).contains("kubectl patch pv v ")
        };
        facts.exists(name, "old", claim.clone());
        assert!(!warns(&facts));
        claim["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z".into();
        facts.exists(name, "old", claim);
        assert_eq!(warns(&facts), wanted);
    }
}

#[test]
fn a_service_loses_only_the_addresses_that_are_taken() {
    let service = json!({"spec": {"clusterIP": "10.0.0.1", "ports": [{"nodePort": 30001}, {"nodePort": 30002}]}});
    let mut facts = deleted([("service/a", service.clone())]);
    facts.addresses.insert("30002".into());
    let body = manifest::creation("service", &service, &facts.step("service/a").edit);
    assert_eq!(
        body["spec"],
        json!({"clusterIP": "10.0.0.1", "ports": [{"nodePort": 30001}, {}]})
    );
    let refused = |message| Vec::from_iter(apply::refused_addresses(&service, message));
    assert_eq!(
        refused("failed to allocate IP 10.0.0.1: provided IP is already allocated"),
        ["10.0.0.1"]
    );
    assert_eq!(refused("a policy forbids 30001"), [""; 0]);
}

#[test]
fn jobs_and_pods_are_created_so_that_they_cannot_run_twice() {
    let job = json!({"spec": {"selector": {}}, "status": {"conditions": [{"type": "Complete", "status": "True"}]}});
    assert_eq!(
        manifest::creation("job.batch", &job, &Edit::None)["spec"],
        json!({"suspend": true})
    );
    let status = manifest::status("job.batch", &job, &Edit::None).unwrap();
    assert_eq!(status["conditions"][0]["type"], "SuccessCriteriaMet");
    let later = Edit::Task(Outcome::Interrupted(
        json!({"active": 1, "succeeded": 2, "startTime": "t"}),
    ));
    assert_eq!(
        manifest::status("job.batch", &job, &later),
        Some(json!({"succeeded": 2}))
    );
    let pod = manifest::creation(
        "pod",
        &json!({"spec": {"nodeName": "n"}}),
        &Edit::Task(Outcome::Unknown),
    );
    assert_eq!(
        pod["spec"],
        json!({"schedulingGates": [{"name": "trireme.io/restored"}]})
    );
}

#[test]
fn a_job_runs_again_only_if_a_deletion_ended_it_and_no_copy_has_finished() {
    let [failing, failed, complete] = &["FailureTarget", "Failed", "Complete"]
        .map(|name| json!({"status": {"conditions": [{"type": name, "status": "True"}]}}));
    let (running, copy) = (&json!({"status": {"succeeded": 1}}), &json!({}));
    let interrupted = Outcome::Interrupted(running["status"].clone());
    let finished = |job: &Value| Outcome::Finished(job["status"].clone());
    let outcome = |versions: &[Option<&Value>], is_namespace_terminating: bool| {
        let mut task = Task::new(Value::Null);
        task.observe(Some(running), false);
        for version in versions {
            task.observe(*version, is_namespace_terminating);
        }
        task.outcome
    };
    let failure = [Some(failing), Some(failed), None];
    assert_eq!(outcome(&[], false), Outcome::Unknown);
    assert_eq!(outcome(&failure, false), finished(failed));
    assert_eq!(outcome(&failure, true), interrupted);
    assert_eq!(outcome(&[Some(complete), None], true), finished(complete));
    assert_eq!(outcome(&[None, Some(copy)], false), interrupted);
    assert_eq!(
        outcome(&[None, Some(complete), None], false),
        finished(complete)
    );
}

#[test]
fn no_request_names_an_owner_by_its_old_uid() {
    let stored = owned("a.io/v1", "Db", "a");
    assert_eq!(
        manifest::creation("secret", &stored, &Edit::None),
        json!({"metadata": {"labels": {PENDING: "true"}}})
    );
    let live = json!({"metadata": {"uid": "u"}});
    assert_eq!(
        manifest::completion(&stored, &live, &BTreeMap::new(), true),
        live
    );
    let uids = BTreeMap::from([(id("db.a.io/a"), "new".to_string())]);
    let patch = manifest::completion(&stored, &live, &uids, false);
    assert_eq!(patch["metadata"]["ownerReferences"][0]["uid"], "new");
    assert_eq!(patch["metadata"]["labels"], json!({PENDING: null}));
    let adopted = manifest::completion(&stored, &owned("a.io/v1", "Db", "b"), &uids, false);
    assert_eq!(adopted["metadata"].get("ownerReferences"), None);
}

#[test]
fn a_retired_version_is_renamed_unless_it_needs_conversion() {
    let (mut kinds, mut definition) = (Kinds::built_in(), definition());
    kinds.define(&definition);
    let kind = kinds.find("wd").unwrap();
    assert_eq!(
        Route::custom(&kind, "v1", Some(&definition))
            .unwrap()
            .kind
            .resource
            .version,
        "v2"
    );
    definition["spec"]["conversion"]["strategy"] = "Webhook".into();
    assert!(Route::custom(&kind, "v1", Some(&definition)).is_err());
    assert!(
        Route::custom(&kind, "v2", Some(&definition))
            .unwrap()
            .restores_status
    );
}

struct Entries(Vec<(&'static str, Vec<u8>)>);

impl Source for Entries {
    fn header(&self) -> Header {
        Header::default()
    }

    fn next_lease(&mut self) -> raft_store::backup::Result<Option<Lease>> {
        Ok(None)
    }

    fn next_key(&mut self) -> raft_store::backup::Result<Option<KeyValue>> {
        let entry = self.0.pop();
        Ok(entry.map(|(key, value)| KeyValue {
            key: key.into(),
            value: value.into(),
            mod_revision: 7,
            ..KeyValue::default()
        }))
    }
}

#[tokio::test]
async fn protobuf_and_custom_objects_are_read_beside_unreadable_ones() {
    let service = br#"{"kind":"Service","apiVersion":"v1","metadata":{"name":"a"},"spec":{"clusterIP":"None"}}"#;
    let (schema, mut message) = (api::schema::kind("", "v1", "Service").unwrap(), Vec::new());
    protobuf::encode_enveloped(
        &documents::parse(service.to_vec()).unwrap(),
        schema,
        &mut message,
    );
    let mut entries = Entries(vec![
        ("/registry/services/specs/shop/a", message),
        (
            "/registry/secrets/shop/a",
            b"k8s:enc:aesgcm:v1:lost:...".into(),
        ),
        (
            "/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.a.io",
            definition().to_string().into(),
        ),
        ("/registry/a.io/widgets/shop/b", b"[1]".into()),
        (
            "/registry/a.io/widgets/shop/a",
            br#"{"metadata":{"name":"a"}}"#.into(),
        ),
    ]);
    let snapshot = Snapshot::read(
        &mut entries,
        |_| true,
        Keys::default(),
        tempfile::tempfile().unwrap(),
    );
    let snapshot = snapshot.await.unwrap();
    let read = async |kind, name| {
        let kind = snapshot.kinds.find(kind).unwrap();
        snapshot
            .get(&kind, &kind.key("shop", name))
            .await
            .map_err(|error| chain(&*error))
    };
    assert_eq!(read("svc", "a").await.unwrap()["spec"]["clusterIP"], "None");
    assert_eq!(
        read("Widget.a.io", "a").await.unwrap()["metadata"]["resourceVersion"],
        "7"
    );
    assert!(
        read("wd", "b")
            .await
            .unwrap_err()
            .contains("invalid metadata")
    );
    assert!(
        read("secrets", "a")
            .await
            .unwrap_err()
            .contains("--encryption-provider-config")
    );
    for stored in api::resources::resources()
        .iter()
        .filter(|one| !one.storage_version.is_empty())
    {
        snapshot.kinds.find(stored.name).unwrap();
    }
}
