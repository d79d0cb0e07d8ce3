//! Tests of the scheduler's view of a pod.

use super::*;
use client::from_value;
use serde_json::json;

fn pod(spec: serde_json::Value, status: serde_json::Value) -> Pod {
    from_value(json!({"metadata": {"name": "p"}, "spec": spec, "status": status})).unwrap()
}

fn cpu(amount: &str) -> serde_json::Value {
    json!({"requests": {"cpu": amount}})
}

#[test]
fn the_hungriest_moment_counts() {
    let pod = pod(
        json!({
            "initContainers": [
                {"name": "side", "restartPolicy": "Always", "resources": cpu("1")},
                {"name": "init", "resources": cpu("3")},
            ],
            "containers": [{"name": "a", "resources": cpu("500m")}, {"name": "b", "resources": cpu("1")}],
            "overhead": {"cpu": "100m", "memory": "1Mi"},
        }),
        json!({}),
    );
    assert_eq!(
        pod.requests.cpu, 4100,
        "init beside the sidecar, and overhead"
    );
    assert_eq!(pod.requests.memory, 1 << 20);
}

#[test]
fn an_init_container_adds_only_the_sidecar_scalars_that_it_names() {
    let mut init = Requests::default();
    init.set("example.com/a", 2);
    let mut sidecars = init.clone();
    sidecars.set("example.com/b", 1);
    init.add_shared(&sidecars);
    assert_eq!(init.scalars, [("example.com/a".into(), 4)]);
}

#[test]
fn pod_level_resources_stand_for_the_containers() {
    let pod = pod(
        json!({
            "resources": {"requests": {"cpu": "2"}},
            "containers": [{"name": "a", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}],
        }),
        json!({}),
    );
    assert_eq!((pod.requests.cpu, pod.requests.memory), (2000, 1 << 30));
}

#[test]
fn a_resize_counts_the_larger_amount_unless_it_is_infeasible() {
    let spec = json!({"containers": [{"name": "a", "resources": cpu("2")}]});
    let status = |conditions: serde_json::Value| {
        json!({"conditions": conditions, "containerStatuses": [{
            "name": "a", "resources": cpu("1"), "allocatedResources": {"cpu": "1500m"}}]})
    };
    assert_eq!(pod(spec.clone(), status(json!([]))).requests.cpu, 2000);
    let infeasible = json!([{"type": "PodResizePending", "reason": "Infeasible"}]);
    assert_eq!(pod(spec, status(infeasible)).requests.cpu, 1500);
}

#[test]
fn scoring_assumes_something_of_containers_that_say_nothing() {
    let pod = pod(
        json!({"containers": [{"name": "a"}, {"name": "b", "resources": cpu("1")}]}),
        json!({}),
    );
    assert_eq!(
        pod.requests,
        Requests {
            cpu: 1000,
            ..Requests::default()
        }
    );
    assert_eq!(pod.assumed, (1100, 400 << 20));
}

#[test]
fn what_matters_for_placement_is_kept() {
    let pod = pod(
        json!({
            "containers": [{"name": "a", "image": "x", "ports": [
                {"containerPort": 1}, {"hostPort": 80, "protocol": "UDP"}]}],
            "volumes": [
                {"name": "e", "ephemeral": {"volumeClaimTemplate": {}}},
                {"name": "c", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "g", "gcePersistentDisk": {"pdName": "d", "readOnly": true}},
                {"name": "x", "emptyDir": {}},
            ],
            "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}],
        }),
        json!({"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "p-gpu-1"}]}),
    );
    assert_eq!(pod.ports.len(), 1);
    assert_eq!(pod.volumes[0].claim(), Some(("p-e", true)));
    // A disk is one, and a driver may have taken it over.
    let [_, _, Volume::Disk(_), Volume::Migrated(migrated)] = &*pod.volumes else {
        panic!("{:?}", pod.volumes);
    };
    assert_eq!(
        (&*migrated.name, migrated.plugin),
        ("g", Plugin::GcePersistentDisk)
    );
    assert_eq!(pod.claims[0].claim.as_deref(), Some("p-gpu-1"));
    assert_eq!(&*pod.images, ["x"]);
}

#[test]
fn ports_conflict_across_wildcards() {
    let port = |ip: &str| HostPort {
        ip: ip.into(),
        protocol: "TCP".into(),
        port: 80,
    };
    assert!(port("").conflicts(&port("10.0.0.1")));
    assert!(port("10.0.0.1").conflicts(&port("0.0.0.0")));
    assert!(!port("10.0.0.1").conflicts(&port("10.0.0.2")));
}

#[test]
fn shared_views_equal_the_plain_pods() {
    compare_with_plain(|_| {});
}

#[test]
#[should_panic = "left == right"]
fn the_comparison_detects_a_wrongly_shared_part() {
    compare_with_plain(|views| {
        let other = views.iter().find(|it| it.shared != views[0].shared);
        views[0].shared = other.unwrap().shared.clone();
    });
}

fn compare_with_plain(plant: fn(&mut [Pod])) {
    use seams::{Rng, SeededRng};

    let all = serde_json::Value::from_iter((0..500).map(|seed| {
        let rng = SeededRng::new(seed);
        let text = || ["a", "b"][rng.below(2) as usize];
        let terms = json!([{"topologyKey": text()}]);
        json!({"metadata": {"labels": {"app": text()}}, "status": {"nominatedNodeName": text()}, "spec": {
            "nodeName": format!("n{seed}"), "priority": rng.below(2), "tolerations": [{"key": text()}],
            "topologySpreadConstraints": terms, "volumes": [{"name": format!("token-{seed}"), "projected": {}}],
            "affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
        }})
    }));
    let plain: Vec<core::Pod> = from_value(all.clone()).unwrap();
    let mut views: Vec<Pod> = from_value(all).unwrap();
    plant(&mut views);
    for (plain, view) in plain.into_iter().zip(&views) {
        let spec = plain.spec.unwrap();
        assert!(view.labels.iter().eq(&plain.metadata.labels.unwrap()));
        assert_eq!(view.node_name, spec.node_name.unwrap());
        assert_eq!(view.priority, spec.priority.unwrap());
        assert_eq!(*view.tolerations, spec.tolerations.unwrap());
        assert_eq!(*view.spread, spec.topology_spread_constraints.unwrap());
        assert_eq!(view.affinity.as_deref(), spec.affinity.as_ref());
        assert_eq!(
            view.nominated_node,
            plain.status.unwrap().nominated_node_name.unwrap()
        );
    }
    let copies = views.iter().map(|view| &raw const *view.shared);
    assert_eq!(std::collections::BTreeSet::from_iter(copies).len(), 16);
}
