//! The controller over a real API server.

mod harness;

use std::time::Duration;

use apiserver::testing::until;
use controllers::taint::NO_SCHEDULE;
use serde_json::json;

use self::harness::{Harness, PODS, POOLS};
use super::template::STARTUP_TAINT;
use crate::provider::Operation::{Create, Delete, List};
use crate::provider::Power;
use crate::provider::memory::Fault;

const WEB: &str = "/apis/trireme.io/v1/nodepools/web";
const LONG: Duration = Duration::from_secs(300);
const SHORT: Duration = Duration::from_millis(200);

#[tokio::test]
async fn a_pool_is_validated_created_changed_and_deleted() {
    let test = Harness::start().await;
    let role = "node-role.kubernetes.io/web";
    let taints = json!([{"key": "k", "value": "v", "effect": "NoSchedule"}]);
    let names = test
        .ready_pool(json!({"size": 2, "zone": "z", "labels": {role: ""}, "taints": taints}))
        .await;
    for spec in [
        json!({}),
        json!({"size": 1001}),
        json!({"size": 2, "maxSize": 1}),
        json!({"size": 1, "zone": "--flag"}),
        json!({"size": 1, "replaceAfter": "soon"}),
        json!({"size": 1, "labels": {"a b": "c"}}),
        json!({"size": 1, "labels": {"kubernetes.io/hostname": "c"}}),
        json!({"size": 1, "taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}),
    ] {
        assert_eq!(test.post_pool("other", &spec).await, 422, "{spec}");
    }
    let created = test.provider.state().created.clone();
    assert_eq!(
        created[0].taints,
        ["k=v:NoSchedule", "trireme.io/uninitialized:NoSchedule"]
    );
    assert_eq!(
        json!(created[0].labels),
        json!({"trireme.io/node-pool": "web", "topology.kubernetes.io/zone": "z"})
    );
    assert_ne!(created[0].join.token, created[1].join.token);
    let token = format!(
        "/api/v1/namespaces/kube-system/secrets/bootstrap-token-{}",
        &created[0].join.token[..6]
    );
    assert!(!test.exists(&token).await);
    let node = test.node(&names[0]).await;
    assert!(
        node.has_label(role)
            && node.has_taint("k", NO_SCHEDULE)
            && !node.has_taint(STARTUP_TAINT, NO_SCHEDULE)
    );

    test.patch(
        POOLS,
        "web",
        json!({"spec": {"labels": {role: null, "a": "b"}, "taints": []}}),
    )
    .await;
    until("new labels", || async {
        test.node(&names[0]).await.has_label("a")
    })
    .await;
    let node = test.node(&names[0]).await;
    assert!(!node.has_label(role) && !node.has_taint("k", NO_SCHEDULE));

    let stray = "web-bcdfghjk";
    test.provider
        .state()
        .machines
        .insert(stray.into(), Power::On);
    test.create(
        "/api/v1/nodes",
        json!({"metadata": {"name": stray, "labels": {"trireme.io/node-pool": "web"}}}),
    )
    .await;
    test.delete(WEB).await;
    test.until_gone(WEB).await;
    assert_eq!(test.until_machines(1).await, [stray]);
    assert!(!test.exists(&format!("/api/v1/nodes/{}", names[0])).await);
}

#[tokio::test]
async fn lost_and_late_calls_leak_nothing() {
    let mut test = Harness::start().await;
    test.inject(&[(Create, Fault::LoseResponse)]);
    test.create_pool(json!({"size": 1})).await;
    test.until_status("injected failure").await;
    let name = test.until_machines(1).await.remove(0);
    // The test's leaders all have the epoch 0.
    let mut record = test.records.get(&name).await.unwrap().unwrap();
    record.create_epoch = Some(-1);
    test.records.write(&mut record).await.unwrap();
    test.elect(1, LONG).await;
    test.inject(&[]);
    test.join(&name).await;
    test.until_status("1 of 1").await;
    test.scale(0).await;
    test.until_status("may still be in flight").await;
    assert!(test.deletions().is_empty());

    test.inject(&[(Delete, Fault::Fail)]);
    test.elect(1, SHORT).await;
    test.until_status("injected failure").await;
    test.elect(1, LONG).await;
    test.inject(&[]);
    test.until_status("0 of 0").await;
    test.provider
        .state()
        .machines
        .insert(name.clone(), Power::On);
    test.until_machines(0).await;
    test.elect(1, SHORT).await;
    until("no record", || async {
        test.records.list().await.unwrap().is_empty()
    })
    .await;
    assert_eq!(test.provider.state().created.len(), 1);
}

#[tokio::test]
async fn a_faulty_provider_deletes_nothing() {
    let mut test = Harness::start().await;
    let name = test.ready_pool(json!({"size": 1})).await.remove(0);
    test.inject(&[(List, Fault::Ignore)]);
    test.scale(2).await;
    test.until_machines(2).await;
    test.scale(1).await;
    test.until_status("lists no machines").await;
    for (fault, message) in [
        (Fault::Fail, "injected failure"),
        (Fault::Ignore, "lists no machines"),
    ] {
        test.inject(&[(List, fault)]);
        test.scale(0).await;
        test.until_status(message).await;
        assert!(test.deletions().is_empty() && !test.node(&name).await.spec.unschedulable);
    }
    for (fault, message) in [
        (Fault::Hang, "machine provider: no response"),
        (Fault::Ignore, "the provider still lists"),
    ] {
        test.elect(1, SHORT).await;
        test.inject(&[(Delete, fault)]);
        test.until_status(&format!("{name}: {message}")).await;
        assert!(test.node(&name).await.spec.unschedulable);
    }
}

#[tokio::test]
async fn a_drain_respects_budgets_and_a_volume_that_appears_during_it() {
    let test = Harness::start().await;
    let name = test.ready_pool(json!({"size": 1})).await.remove(0);
    test.pod(
        "p",
        &name,
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}),
    )
    .await;
    let budgets = "/apis/policy/v1/namespaces/apps/poddisruptionbudgets";
    test.create(
        budgets,
        json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": {}}}),
    )
    .await;
    test.delete(WEB).await;
    test.until_status("cannot evict pod apps/p").await;
    assert!(!test.node(&name).await.spec.unschedulable);

    test.delete(&format!("{budgets}/b")).await;
    test.until_evicted("p").await;
    assert!(test.node(&name).await.spec.unschedulable);
    test.local_volume(&name).await;
    test.delete(&format!("{PODS}/p?gracePeriodSeconds=0")).await;
    test.until_status("holds the local volume data").await;
    until("an uncordon", || async {
        !test.node(&name).await.spec.unschedulable
    })
    .await;
    assert!(test.deletions().is_empty());
}

#[tokio::test]
async fn dead_machines_are_replaced_unless_many_are_silent_or_hold_data() {
    let test = Harness::start().await;
    test.remove_validation().await;
    until("a malformed pool", || async {
        test.post_pool("bad", &json!({"size": "x"})).await == 201
    })
    .await;
    let names = test
        .ready_pool(
            json!({"size": 3, "replaceAfter": "1h", "joinTimeout": "1h", "idleAfter": "1h"}),
        )
        .await;
    test.local_volume(&names[0]).await;
    test.pod("p", &names[1], json!({"phase": "Running"})).await;
    test.set_ready(&names[0], "Unknown").await;
    test.set_ready(&names[1], "Unknown").await;
    test.until_status("ReplacementPaused").await;
    test.patch(POOLS, "web", json!({"spec": {"replaceAfter": "1ns"}}))
        .await;
    test.until_status(r#""observedGeneration":2"#).await;
    assert!(
        test.records
            .get(&names[1])
            .await
            .unwrap()
            .unwrap()
            .is_active()
    );

    let fenced = json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]);
    test.patch(
        "/api/v1/nodes",
        &names[0],
        json!({"spec": {"taints": fenced}}),
    )
    .await;
    test.until_status("holds the local volume data").await;
    until("a replacement", || async {
        test.provider.state().created.len() == 4
    })
    .await;
    assert!(!test.exists(&format!("/api/v1/nodes/{}", names[1])).await);

    test.patch(POOLS, "web", json!({"spec": {"joinTimeout": "100ms"}}))
        .await;
    test.until_status("did not join").await;
    until("another attempt", || async {
        test.provider.state().created.len() > 4
    })
    .await;
    assert!(!test.deletions().contains(&names[0]) && !test.deletions().contains(&names[2]));
}

#[tokio::test]
async fn machines_outlast_the_definition_orphaning_and_a_restore() {
    let mut test = Harness::start().await;
    test.ready_pool(json!({"size": 1})).await;
    test.delete("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/nodepools.trireme.io")
        .await;
    test.create_pool(json!({"size": 1})).await;
    test.until_status("1 of 1").await;

    test.delete(&format!("{WEB}?propagationPolicy=Orphan"))
        .await;
    let pools = kube::Api::<super::NodePool>::all(test.cluster.admin.clone());
    until("a release", || async {
        !pools
            .get("web")
            .await
            .unwrap()
            .has_finalizer(super::finalizer::FINALIZER)
    })
    .await;
    test.patch(POOLS, "web", json!({"metadata": {"finalizers": null}}))
        .await;

    test.elect(2, LONG).await;
    test.create_pool(json!({"size": 0})).await;
    test.until_status("restored from a backup").await;
    assert!(test.deletions().is_empty());
    super::confirm_restore(&test.cluster.admin, 2)
        .await
        .unwrap();
    let pool = pools.get("web").await.unwrap();
    assert_eq!(
        client::View::annotation(&pool, "trireme.io/confirm-restore"),
        Some("0000000000000002")
    );
    test.until_machines(0).await;
    assert_eq!(test.provider.state().created.len(), 1);
}

#[tokio::test]
async fn a_pool_grows_from_zero_and_shrinks_back() {
    let test = Harness::start().await;
    test.remove_validation().await;
    let unschedulable = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
    test.pod("p", "", unschedulable).await;
    test.create_pool(json!({"size": 0, "maxSize": 5, "replaceAfter": "1h", "joinTimeout": "1h", "idleAfter": "200ms"})).await;
    let name = test.until_machines(1).await.remove(0);
    test.delete(&format!("{PODS}/p")).await;
    test.join(&name).await;
    test.until_machines(0).await;
    assert_eq!(test.provider.state().created.len(), 1);
}

#[tokio::test]
async fn a_daemon_set_beyond_its_quota_does_not_stop_growth() {
    let test = Harness::start().await;
    test.cluster.server.namespace("tenant").await;
    let hard = json!({"requests.cpu": "100m"});
    test.create(
        "/api/v1/namespaces/tenant/resourcequotas",
        json!({"metadata": {"name": "q"}, "spec": {"hard": hard}}),
    )
    .await;
    let labels = json!({"app": "d"});
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    test.create(
        "/apis/apps/v1/namespaces/tenant/daemonsets",
        json!({"metadata": {"name": "d"}, "spec": spec}),
    )
    .await;
    let names = test.ready_pool(json!({"size": 1, "maxSize": 5})).await;
    test.pod("running", &names[0], json!({})).await;
    let unschedulable = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
    test.pod("pending", "", unschedulable).await;
    test.until_machines(2).await;
}

#[tokio::test]
async fn a_pool_from_an_exported_manifest_can_orphan_its_machines() {
    let test = Harness::start().await;
    let metadata = json!({"name": "web", "finalizers": [super::finalizer::FINALIZER]});
    let pool = json!({"apiVersion": "trireme.io/v1", "kind": "NodePool", "metadata": metadata, "spec": {"size": 1}});
    test.create(POOLS, pool).await;
    test.until_machines(1).await;
    let pools = kube::Api::<super::NodePool>::all(test.cluster.admin.clone());
    let uid = pools.get("web").await.unwrap().metadata.uid.unwrap();
    // All that the garbage collector leaves of `--cascade=orphan`.
    let orphaned = json!({"metadata": {"ownerReferences": null}});
    test.patch(
        "/api/v1/namespaces/kube-system/configmaps",
        &format!("trireme-node-pool-{uid}"),
        orphaned,
    )
    .await;
    test.delete(WEB).await;
    test.until_gone(WEB).await;
    assert!(test.deletions().is_empty());
}

#[tokio::test]
async fn a_partial_list_deletes_nothing() {
    let test = Harness::start().await;
    let names = test.ready_pool(json!({"size": 2})).await;
    test.provider.state().machines = [("other".to_string(), Power::On)].into();
    test.set_ready(&names[0], "Unknown").await;
    test.until_status("1 of 2").await;
    test.scale(1).await;
    test.until_status(&format!(
        "{}: the provider does not list {}",
        names[0], names[1]
    ))
    .await;
    assert!(test.deletions().is_empty());
    test.scale(0).await;
    test.until_status(&format!("{0}: the provider does not list {0}", names[1]))
        .await;
    assert!(test.deletions().is_empty());
}

#[tokio::test]
async fn a_repeated_delete_is_checked_again() {
    let mut test = Harness::start().await;
    let name = test.ready_pool(json!({"size": 1})).await.remove(0);
    test.inject(&[(Delete, Fault::Fail)]);
    test.scale(0).await;
    test.until_status("injected failure").await;
    test.local_volume(&name).await;
    test.until_status("holds the local volume data").await;
    test.inject(&[]);
    test.elect(2, LONG).await;
    test.until_status("restored from a backup").await;
    assert!(test.provider.state().machines.contains_key(&name));
}

#[tokio::test]
async fn a_drain_waits_until_volumes_are_detached() {
    const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
    let test = Harness::start().await;
    let names = test.ready_pool(json!({"size": 1})).await;
    let spec = json!({"attacher": "disk", "nodeName": names[0], "source": {"persistentVolumeName": "data"}});
    test.create(
        ATTACHMENTS,
        json!({"metadata": {"name": "a"}, "spec": spec}),
    )
    .await;
    test.scale(0).await;
    test.until_status("is not detached yet").await;
    assert!(test.deletions().is_empty());
    test.delete(&format!("{ATTACHMENTS}/a")).await;
    test.until_machines(0).await;
}

#[tokio::test]
async fn the_volumes_of_a_dead_machine_are_detached_once_it_is_deleted() {
    const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
    let test = Harness::start().await;
    test.remove_validation().await;
    let spec = json!({"size": 3, "replaceAfter": "1ns", "joinTimeout": "1h", "idleAfter": "1h"});
    let names = test.ready_pool(spec).await;
    for node in &names[..2] {
        let spec =
            json!({"attacher": "disk", "nodeName": node, "source": {"persistentVolumeName": node}});
        let attachment = json!({"metadata": {"name": node}, "spec": spec});
        test.create(ATTACHMENTS, attachment).await;
    }
    test.set_ready(&names[0], "Unknown").await;
    test.until_gone(&format!("{ATTACHMENTS}/{}", names[0]))
        .await;
    assert_eq!(test.deletions(), names[..1]);
    assert!(test.exists(&format!("{ATTACHMENTS}/{}", names[1])).await);
}

#[tokio::test]
async fn machines_that_no_longer_exist_do_not_pause_their_replacement() {
    let test = Harness::start().await;
    test.remove_validation().await;
    let names = test
        .ready_pool(
            json!({"size": 3, "replaceAfter": "1h", "joinTimeout": "1h", "idleAfter": "1h"}),
        )
        .await;
    for name in &names[..2] {
        test.set_ready(name, "Unknown").await;
    }
    test.until_status("ReplacementPaused").await;
    test.patch(POOLS, "web", json!({"spec": {"replaceAfter": "1ns"}}))
        .await;
    test.provider
        .state()
        .machines
        .retain(|name, _| *name == names[2]);
    until("two replacements", || async {
        test.provider.state().created.len() == 5
    })
    .await;
}

#[tokio::test]
async fn a_standby_creates_no_machine_until_it_leads() {
    let mut test = Harness::start().await;
    test.stop_leader().await;
    test.provider.state().calls.clear();
    test.create_pool(json!({"size": 1})).await;
    let pool = async || {
        test.cluster
            .server
            .ask("GET", WEB, "")
            .await
            .ok()
            .to_string()
    };
    let before = pool().await;
    let standby = test.cluster.stand_by(test.config(1, LONG));
    let nodes = standby.manager.informers().of::<controllers::node::Node>();
    // A leader needs fewer round trips than these to reach the provider.
    for count in 1..=20 {
        test.join(&format!("other-{count}")).await;
        until("the standby has the node", || {
            std::future::ready(nodes.len() == count)
        })
        .await;
    }
    assert!(test.provider.state().calls.is_empty());
    assert_eq!(pool().await, before);

    let _term = standby.lead();
    test.until_machines(1).await;
}
