//! Who gets which devices, told as stories.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::allocate::{Stuck, allocate};
use super::stock::Stock;
use super::*;
use crate::cycle::{Decision, reserve};
use crate::filters::dynamic_resources::DevicePlan;
use crate::filters::hint;
use crate::framework::{Action, Change, Event, Object, Plugin};
use crate::testing::{Cluster, merged, node, on, pod};

mod allocator;
mod selectors;

const GPU: &str = "example.com/gpu";
/// More than any search here takes.
const STEPS: u64 = 10_000;

fn read<T: DeserializeOwned>(object: Value) -> Arc<T> {
    Arc::new(client::from_value(object).unwrap())
}

/// Devices of a node, which are its pool.
fn slice(node: &str, devices: Value) -> Arc<ResourceSlice> {
    let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
    let spec =
        json!({"driver": "gpu.example.com", "nodeName": node, "pool": pool, "devices": devices});
    read(json!({"metadata": {"name": node}, "spec": spec}))
}

fn class(name: &str, spec: Value) -> Arc<DeviceClass> {
    read(json!({"metadata": {"name": name}, "spec": spec}))
}

fn claim_of(name: &str, exactly: Value) -> Arc<ResourceClaim> {
    let exactly = merged(json!({"deviceClassName": "gpu"}), exactly);
    let requests = json!([{"name": "r", "exactly": exactly}]);
    read(
        json!({"metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"devices": {"requests": requests}}}),
    )
}

/// A container that asks for extended resources.
fn asks(name: &str, resources: Value) -> Value {
    json!({"name": name, "resources": {"requests": resources}})
}

fn wants(name: &str, spec: Value) -> Arc<Pod> {
    pod(name, json!({"spec": spec}))
}

/// A cluster whose class `gpu` serves example.com/gpu.
fn serving(nodes: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(nodes.iter().map(|name| node(name, json!({}))));
    let devices = &mut cluster.cache.snapshot_mut().devices;
    devices.set_class(&class("gpu", json!({"extendedResourceName": GPU})));
    cluster
}

/// Places a pod and takes what it gets there.
fn place(cluster: &mut Cluster, pod: &Arc<Pod>) -> Result<(String, DevicePlan), String> {
    let info = cluster.cache.prepare(pod, &cluster.profile.defaults);
    let placement = match cluster.attempt(pod, 1).decision {
        Decision::Place(placement) => placement,
        Decision::Unfit(diagnosis) => return Err(diagnosis.message()),
        Decision::Error(error) => return Err(error),
    };
    let plan = reserve(
        cluster.cache.snapshot(),
        &info,
        &cluster.profile,
        placement.id,
    );
    let plan = plan.unwrap().devices;
    for (claim, allocation) in &plan.allocations {
        let devices = &mut cluster.cache.snapshot_mut().devices;
        devices.assume(claim, allocation.clone());
    }
    Ok((placement.node, plan))
}

#[test]
fn a_device_is_shared_while_its_capacity_lasts() {
    let mut devices = Devices::default();
    devices.set_class(&class("gpu", json!({})));
    let capacity = json!({"memory": {"value": "40Gi"}});
    let gpu = json!({"name": "gpu-0", "allowMultipleAllocations": true, "capacity": capacity});
    devices.set_slice(&slice("a", json!([gpu])));
    let node = node("a", json!({}));
    let half = json!({"capacity": {"requests": {"memory": "18Gi"}}});
    for name in ["one", "two"] {
        let claim = claim_of(name, half.clone());
        let found = allocate(&Stock::new(&devices), &node, &[Arc::clone(&claim)], STEPS).unwrap();
        let result = found[0].devices.as_ref().unwrap().results.as_ref().unwrap();
        let consumed = result[0].consumed_capacity.as_ref().unwrap();
        assert_eq!(consumed["memory"].0, "18Gi");
        assert!(result[0].share_id.is_some());
        devices.assume(&claim, found[0].clone());
    }
    let stock = Stock::new(&devices);
    let more = |asked| allocate(&stock, &node, &[claim_of("three", asked)], STEPS);
    assert_eq!(more(half).unwrap_err(), Stuck::Node);
    // Who does not say how much wants all of it.
    assert_eq!(more(json!({})).unwrap_err(), Stuck::Node);
    let rest = json!({"capacity": {"requests": {"memory": "4Gi"}}});
    assert!(more(rest).is_ok());
    let unknown = json!({"capacity": {"requests": {"cores": "1"}}});
    assert_eq!(more(unknown).unwrap_err(), Stuck::Node);
}

#[test]
fn an_exclusive_device_must_be_as_large_as_asked() {
    let mut devices = Devices::default();
    devices.set_class(&class("gpu", json!({})));
    let gpu = |name, memory| json!({"name": name, "capacity": {"memory": {"value": memory}}});
    devices.set_slice(&slice(
        "a",
        json!([gpu("small", "8Gi"), gpu("large", "80Gi")]),
    ));
    let asked = json!({"capacity": {"requests": {"memory": "10Gi"}}});
    let (stock, node) = (Stock::new(&devices), node("a", json!({})));
    let found = allocate(&stock, &node, &[claim_of("c", asked)], STEPS).unwrap();
    let result = &found[0].devices.as_ref().unwrap().results.as_ref().unwrap()[0];
    assert_eq!(result.device, "large");
    assert!(result.share_id.is_none() && result.consumed_capacity.is_none());
}

#[test]
fn a_class_serves_an_extended_resource() {
    let mut cluster = serving(&["a", "b"]);
    let devices = &mut cluster.cache.snapshot_mut().devices;
    devices.set_slice(&slice("b", json!([{"name": "0"}, {"name": "1"}])));
    let one =
        |resource: &str| json!({"containers": [asks("c", json!({"cpu": "1", resource: "1"}))]});
    let (node, plan) = place(&mut cluster, &wants("p", one(GPU))).unwrap();
    assert_eq!(node, "b");
    let (claim, allocation) = &plan.allocations[0];
    assert_eq!(
        serde_json::to_value(&plan.mappings).unwrap(),
        json!([{"containerName": "c", "requestName": "container-0-request-1", "resourceName": GPU}])
    );
    let request = &allocation
        .devices
        .as_ref()
        .unwrap()
        .results
        .as_ref()
        .unwrap()[0]
        .request;
    assert_eq!(request, "container-0-request-1");
    assert_eq!(
        claim.metadata.generate_name.as_deref(),
        Some("p-extended-resources-")
    );
    // The name of the class is a resource as well.
    let by_class = one("deviceclass.resource.kubernetes.io/gpu");
    assert_eq!(place(&mut cluster, &wants("q", by_class)).unwrap().0, "b");
    assert_eq!(
        place(&mut cluster, &wants("r", one(GPU))).unwrap_err(),
        "0/2 nodes are available: 2 cannot allocate all claims."
    );
    // A node whose agent offers the resource itself needs no claim.
    let offers = json!({"status": {"allocatable": {GPU: "1"}}});
    cluster.cache.set_node(&crate::testing::node("c", offers));
    let (node, plan) = place(&mut cluster, &wants("r", one(GPU))).unwrap();
    assert!(node == "c" && plan.is_empty());
}

#[test]
fn a_claim_that_was_left_behind_goes_first() {
    let mut cluster = serving(&["a"]);
    let pod = wants("p", json!({"containers": [asks("c", json!({GPU: "1"}))]}));
    let devices = &mut cluster.cache.snapshot_mut().devices;
    devices.set_slice(&slice("a", json!([{"name": "0"}])));
    let wanted = extended::wanted(devices, &pod, &node("a", json!({}))).unwrap();
    let mut left = wanted.claim;
    left.metadata.name = Some("left".to_string());
    devices.set_claim(&Arc::new(left));
    let (outcome, message) = cluster.preempt(&pod, &[]);
    let expected = "0/1 nodes are available: 1 cannot schedule extended resource claim. deletion of ResourceClaim completed, ";
    assert!(message.starts_with(expected), "{message}");
    assert_eq!(
        outcome.release.unwrap().metadata.name.as_deref(),
        Some("left")
    );
    let devices = &mut cluster.cache.snapshot_mut().devices;
    devices.remove_claim("default", "left");
    assert!(place(&mut cluster, &pod).is_ok());
}

#[test]
fn devices_that_keep_a_pod_from_its_node_are_taken_back() {
    let mut cluster =
        serving(&["a", "b"]).with([crate::testing::pod_of("x", "4", on("a", json!({})))]);
    let on_a =
        json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}]);
    let status = |users: Value| json!({"status": {"allocation": {"nodeSelector": {"nodeSelectorTerms": on_a}}, "reservedFor": users}});
    let claim = json!({"metadata": {"name": "c", "namespace": "default", "uid": "c"}, "spec": {}});
    let more = json!({"spec": {"resourceClaims": [{"name": "r", "resourceClaimName": "c"}]}});
    let pod = crate::testing::pod_of("p", "1", more);
    let user = |uid: &str| json!([{"resource": "pods", "name": uid, "uid": uid}]);
    for (users, want) in [
        (user("p"), "deallocation of ResourceClaim completed"),
        (user("other"), "still not schedulable"),
    ] {
        let devices = &mut cluster.cache.snapshot_mut().devices;
        devices.set_claim(&read(merged(claim.clone(), status(users))));
        let (outcome, message) = cluster.preempt(&pod, &[]);
        let start = "0/2 nodes are available: 1 Insufficient cpu, 1 resourceclaim not available on the node. ";
        assert!(
            message.starts_with(&format!("{start}{want}, ")),
            "{message}"
        );
        assert_eq!(outcome.release.is_some(), want.starts_with("dealloc"));
    }
}

#[test]
fn an_eviction_that_cannot_be_judged_says_why_and_nothing_else() {
    let busy = crate::testing::pod_of("x", "4", on("a", json!({})));
    let mut cluster = Cluster::new([node("a", json!({}))]).with([busy]);
    let devices = &mut cluster.cache.snapshot_mut().devices;
    let device = |name, numa| json!({"name": name, "attributes": {"numa": {"int": numa}}});
    devices.set_class(&class("gpu", json!({})));
    devices.set_slice(&slice("a", json!([device("0", 0), device("1", 1)])));
    let all = json!({"deviceClassName": "gpu", "allocationMode": "All"});
    let wanted = json!({
        "requests": [{"name": "r", "exactly": all}],
        "constraints": [{"matchAttribute": "gpu.example.com/numa"}],
    });
    let claim = json!({"metadata": {"name": "c", "namespace": "default", "uid": "c"}, "spec": {"devices": wanted}});
    devices.set_claim(&read(claim));
    let spec = json!({"priority": 5, "resourceClaims": [{"name": "r", "resourceClaimName": "c"}]});
    let pod = crate::testing::pod_of("p", "1", json!({"spec": spec}));
    let (outcome, message) = cluster.preempt(&pod, &[]);
    assert!(outcome.eviction.is_none() && !outcome.clears_nomination);
    assert_eq!(
        message,
        "0/1 nodes are available: 1 Insufficient cpu. preemption: running \"DynamicResources\" filter plugin: \
         claim default/c, request r: cannot add device gpu.example.com/a/1 because a claim constraint would not be satisfied"
    );
}

#[test]
fn containers_share_what_they_do_not_need_at_once() {
    let mut cluster = serving(&["a"]);
    let devices = &cluster.cache.snapshot_mut().devices;
    let init = |name: &str, count: &str| asks(name, json!({GPU: count}));
    let sidecar = merged(init("side", "1"), json!({"restartPolicy": "Always"}));
    let pod = wants(
        "p",
        json!({
            "initContainers": [init("big", "5"), sidecar, init("small", "3")],
            "containers": [init("main", "2")],
        }),
    );
    let wanted = extended::wanted(devices, &pod, &node("a", json!({}))).unwrap();
    let spec = wanted.claim.spec.unwrap();
    let requests = spec.devices.unwrap().requests.unwrap();
    let requests: Vec<_> = requests
        .iter()
        .map(|one| (&*one.name, one.exactly.as_ref().unwrap().count.unwrap()))
        .collect();
    // big uses those of side and main and two more, of which small needs one.
    assert_eq!(
        requests,
        [
            ("container-0-request-0", 2),
            ("container-1-request-0", 1),
            ("container-3-request-0", 2),
        ]
    );
    let mappings = wanted.mappings.iter();
    let mappings: Vec<_> = mappings
        .map(|one| format!("{} {}", one.container_name, &one.request_name[10..11]))
        .collect();
    let expected = [
        "side 1", "main 3", "big 1", "big 3", "big 0", "small 3", "small 0",
    ];
    assert_eq!(mappings, expected);
}

#[test]
fn the_first_alternatives_are_the_best() {
    let mut cluster = serving(&["a", "b", "c"]);
    let devices = &mut cluster.cache.snapshot_mut().devices;
    let small = |name| slice(name, json!([{"name": "0"}]));
    // Only b has two.
    devices.set_slice(&small("a"));
    devices.set_slice(&slice("b", json!([{"name": "0"}, {"name": "1"}])));
    devices.set_slice(&small("c"));
    let alternative = |name, count| json!({"name": name, "deviceClassName": "gpu", "count": count});
    let request =
        json!([{"name": "r", "firstAvailable": [alternative("two", 2), alternative("one", 1)]}]);
    devices.set_claim(&read(
        json!({"metadata": {"name": "c", "namespace": "default", "uid": "c"},
        "spec": {"devices": {"requests": request}}}),
    ));
    let pod = wants(
        "p",
        json!({"resourceClaims": [{"name": "r", "resourceClaimName": "c"}]}),
    );
    assert_eq!(place(&mut cluster, &pod).unwrap().0, "b");
}

#[test]
fn drivers_say_when_devices_are_ready() {
    let claim = |conditions: Value| -> Arc<ResourceClaim> {
        let id = json!({"driver": "d", "pool": "p", "device": "0"});
        let awaited = json!({"request": "r", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
        let status = merged(id.clone(), json!({"conditions": conditions}));
        read(json!({"metadata": {"name": "c"}, "spec": {}, "status": {
            "allocation": {"devices": {"results": [merged(id, awaited)]}}, "devices": [status]}}))
    };
    let says = |kind: &str, status: &str| {
        json!({"type": kind, "status": status, "reason": "Fire", "message": "hot",
        "lastTransitionTime": "2026-01-01T00:00:00Z"})
    };
    assert_eq!(is_ready(&claim(json!([]))), Ok(false));
    assert_eq!(
        is_ready(&claim(json!([says("Attached", "False")]))),
        Ok(false)
    );
    assert_eq!(
        is_ready(&claim(json!([says("Attached", "True")]))),
        Ok(true)
    );
    let both = json!([says("Attached", "True"), says("Broken", "True")]);
    let error = r#"claim=c, reason=Fire, message="hot""#;
    assert_eq!(is_ready(&claim(both)), Err(error.to_string()));
}

#[test]
fn parts_of_a_device_exclude_each_other() {
    let mut devices = Devices::default();
    devices.set_class(&class("gpu", json!({})));
    let pool = json!({"name": "p", "generation": 1, "resourceSliceCount": 2});
    let part = |name: &str, slices: Value| {
        let consumed = json!([{"counterSet": "gpu", "counters": {"slices": {"value": slices}}}]);
        json!({"name": name, "consumesCounters": consumed, "bindsToNode": true})
    };
    for (name, spec) in [
        (
            "sets",
            json!({"sharedCounters": [{"name": "gpu", "counters": {"slices": {"value": "4"}}}]}),
        ),
        (
            "parts",
            json!({"devices": [part("most", json!("3")), part("half", json!("2")), part("rest", json!("1"))]}),
        ),
    ] {
        let spec = merged(json!({"driver": "d", "allNodes": true, "pool": pool}), spec);
        devices.set_slice(&read(json!({"metadata": {"name": name}, "spec": spec})));
    }
    let node = node("a", json!({}));
    let mut names = Vec::new();
    for name in ["one", "two"] {
        let claim = claim_of(name, json!({}));
        let found = allocate(&Stock::new(&devices), &node, &[Arc::clone(&claim)], STEPS).unwrap();
        let result = found[0].devices.as_ref().unwrap().results.as_ref().unwrap();
        names.push(result[0].device.clone());
        // What is bound to a node when it is allocated stays there.
        let terms = &found[0].node_selector.as_ref().unwrap().node_selector_terms;
        let fields = terms[0].match_fields.as_ref().unwrap();
        assert_eq!(fields[0].values.as_deref(), Some(&["a".to_string()][..]));
        devices.assume(&claim, found[0].clone());
    }
    assert_eq!(names, ["most", "rest"]);
    let more = [claim_of("three", json!({}))];
    let refused = allocate(&Stock::new(&devices), &node, &more, STEPS);
    assert_eq!(refused.unwrap_err(), Stuck::Node);
}

#[test]
fn whoever_waits_for_devices_hears_of_them() {
    let pod = wants("p", json!({"containers": [asks("c", json!({GPU: "1"}))]}));
    let class_event = |old: Option<&DeviceClass>, new: &DeviceClass| {
        let new = Some(new);
        let action = if old.is_some() {
            Action::UPDATE
        } else {
            Action::ADD
        };
        let object = Object::DeviceClass(Change { old, new });
        hint(Plugin::NodeResourcesFit, &pod, &Event { action, object })
    };
    let (plain, serving) = (
        class("gpu", json!({})),
        class("gpu", json!({"extendedResourceName": GPU})),
    );
    assert!(class_event(None, &serving) && class_event(Some(&plain), &serving));
    assert!(!class_event(None, &plain) && !class_event(Some(&serving), &serving));
    // A node without the resource may have devices for it.
    let node = node("a", json!({}));
    let (old, new) = (None, Some(&*node));
    let (action, object) = (Action::ADD, Object::Node(Change { old, new }));
    assert!(hint(
        Plugin::NodeResourcesFit,
        &pod,
        &Event { action, object }
    ));
    // A claim may go with its devices.
    let claim = merged(
        serde_json::to_value(&*claim_of("c", json!({}))).unwrap(),
        json!({"status": {"allocation": {}}}),
    );
    let claim: Arc<ResourceClaim> = read(claim);
    let (old, new) = (Some(&*claim), None);
    let (action, object) = (Action::DELETE, Object::ResourceClaim(Change { old, new }));
    assert!(hint(
        Plugin::DynamicResources,
        &pod,
        &Event { action, object }
    ));
}

#[test]
fn what_was_written_is_taken_until_the_api_shows_who_has_it() {
    let claim = |version: &str, more: Value| -> Arc<ResourceClaim> {
        let metadata = json!({"metadata": {"name": "c", "uid": "c", "resourceVersion": version}});
        read(merged(merged(metadata, json!({"spec": {}})), more))
    };
    let has = json!({"devices": {"results": [{"request": "r", "driver": "d", "pool": "p", "device": "0"}]}});
    let has = |version| claim(version, json!({"status": {"allocation": has}}));
    let (free, written) = (claim("1", json!({})), has("3"));
    let mut devices = Devices::default();
    devices.set_claim(&free);
    let taken = |devices: &Devices| devices.results().count();
    let assume =
        |devices: &mut Devices| devices.assume(&free, allocation(&written).unwrap().clone());
    // Nothing was written: they are free at once.
    assume(&mut devices);
    assert!(devices.forget(&free, None) && taken(&devices) == 0);
    // It was, and is not seen yet.
    assume(&mut devices);
    assert!(!devices.forget(&free, Some(&written)) && taken(&devices) == 1);
    devices.set_claim(&claim("2", json!({})));
    assert_eq!(taken(&devices), 1);
    devices.set_claim(&written);
    assert_eq!(taken(&devices), 1);
    devices.set_claim(&claim("4", json!({})));
    assert_eq!(taken(&devices), 0);
    // It was seen before, and is free again already.
    assume(&mut devices);
    assert!(!devices.forget(&free, Some(&written)) && taken(&devices) == 0);
}
