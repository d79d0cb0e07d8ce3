//! Devices against a real API server.

use super::*;

const GPU: &str = "example.com/gpu";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const POD: &str = "/api/v1/namespaces/default/pods/p";

/// A node with a device, whose class serves [`GPU`], and a pod that asks for one.
async fn start(device: Value) -> Cluster {
    start_with(Config::default(), device).await
}

async fn start_with(config: Config, device: Value) -> Cluster {
    populate(Cluster::with(config).await, device).await
}

async fn populate(cluster: Cluster, device: Value) -> Cluster {
    cluster.node("n0", "4").await;
    let class = json!({"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass",
        "metadata": {"name": "gpu"}, "spec": {"extendedResourceName": GPU}});
    let classes = "/apis/resource.k8s.io/v1/deviceclasses";
    cluster.create(classes, class).await;
    let slice = json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice",
        "metadata": {"name": "n0"}, "spec": {"driver": "gpu.example.com", "nodeName": "n0",
            "pool": {"name": "n0", "generation": 1, "resourceSliceCount": 1}, "devices": [device]}});
    let slices = "/apis/resource.k8s.io/v1/resourceslices";
    cluster.create(slices, slice).await;
    let resources = json!({"requests": {GPU: "1"}, "limits": {GPU: "1"}});
    let containers = json!([{"name": "c", "image": "i", "resources": resources}]);
    cluster
        .pod("p", "1", json!({"containers": containers}))
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_is_made_for_an_extended_resource() {
    let cluster = start(json!({"name": "gpu-0"})).await;
    let pod = cluster
        .eventually("it is bound", POD, |pod| pod["spec"]["nodeName"] == "n0")
        .await;
    let told = &pod["status"]["extendedResourceClaimStatus"];
    let mapping = json!([{"containerName": "c", "requestName": "container-0-request-0", "resourceName": GPU}]);
    assert_eq!(told["requestMappings"], mapping);
    let name = told["resourceClaimName"].as_str().unwrap();
    assert!(name.starts_with("p-extended-resources-"), "{name}");
    let claim = cluster.get(&format!("{CLAIMS}/{name}")).await;
    let status = &claim["status"];
    assert_eq!(status["reservedFor"][0]["uid"], pod["metadata"]["uid"]);
    let device = &status["allocation"]["devices"]["results"][0]["device"];
    assert_eq!(device, "gpu-0");
}

/// A driver says something of the device that a claim got.
async fn say(cluster: &Cluster, condition: &str) {
    let has_device = |list: &Value| {
        let allocation = &list["items"][0]["status"]["allocation"];
        allocation.is_object()
    };
    let claims = cluster
        .eventually("a claim has a device", CLAIMS, has_device)
        .await;
    let name = claims["items"][0]["metadata"]["name"].as_str().unwrap();
    let condition = json!({"type": condition, "status": "True", "reason": "Said", "message": "so",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let device = json!({"driver": "gpu.example.com", "pool": "n0", "device": "gpu-0",
        "conditions": [condition]});
    let status = json!({"status": {"devices": [device]}}).to_string();
    let path = format!("{CLAIMS}/{name}/status");
    let answer = cluster.server.ask("PATCH", &path, &status).await;
    assert_eq!(answer.code, 200, "{}", answer.doc);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_waits_until_its_device_is_ready() {
    let awaits = json!({"name": "gpu-0", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
    let cluster = start(awaits).await;
    let waits = "waiting for binding conditions for device on node n0".to_string();
    cluster
        .eventually("it is told", EVENTS, |list| {
            notes(list, "BindingConditionsPending").contains(&waits)
        })
        .await;
    assert!(cluster.get(POD).await["spec"]["nodeName"].is_null());
    // A device that breaks is given back, and the pod tried again.
    say(&cluster, "Broken").await;
    let failed = "running PreBind plugin \"DynamicResources\": device binding failed: claim=";
    cluster
        .eventually("it failed", EVENTS, |list| {
            let notes = notes(list, "FailedScheduling");
            notes.iter().any(|note| note.starts_with(failed))
        })
        .await;
    let is_new = |list: &Value| {
        let status = &list["items"][0]["status"];
        status["allocation"].is_object() && status["devices"].is_null()
    };
    cluster
        .eventually("it has another claim", CLAIMS, is_new)
        .await;
    say(&cluster, "Attached").await;
    cluster
        .eventually("it is bound", POD, |pod| pod["spec"]["nodeName"] == "n0")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_have_so_much_time_to_get_ready() {
    let mut config = Config::default();
    config.profiles[0].device_timeout = Duration::from_millis(300);
    let awaits = json!({"name": "gpu-0", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]});
    let cluster = start_with(config, awaits).await;
    let late = "running PreBind plugin \"DynamicResources\": device binding timeout: claim=";
    cluster
        .eventually("it is late", EVENTS, |list| {
            let notes = notes(list, "FailedScheduling");
            notes.iter().any(|note| note.starts_with(late))
        })
        .await;
    assert!(cluster.get(POD).await["spec"]["nodeName"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taint_rule_blocks_a_device_until_it_is_deleted() {
    const RULES: &str = "/apis/resource.k8s.io/v1/devicetaintrules";
    let cluster = Cluster::standing_by(Config::default(), Vec::new(), |transport| transport).await;
    for (name, selector, effect) in [
        ("all", json!({}), "NoSchedule"),
        ("preview", json!({}), "None"),
        ("no-selector", Value::Null, "NoSchedule"),
        (
            "other-device",
            json!({"pool": "n0", "device": "gpu-1"}),
            "NoExecute",
        ),
        ("other-driver", json!({"driver": "a.io"}), "NoExecute"),
    ] {
        let spec = json!({"deviceSelector": selector, "taint": {"key": "k", "effect": effect}});
        cluster
            .create(RULES, json!({"metadata": {"name": name}, "spec": spec}))
            .await;
    }
    let cluster = populate(cluster, json!({"name": "gpu-0"})).await;
    let watched = &cluster.scheduler.watched;
    seams::wait::until("the rules and the device are cached", || async {
        watched.taint_rules.len() == 5 && !watched.slices.is_empty()
    })
    .await;
    cluster.lead();
    let is_blocked = |pod: &Value| {
        pod["status"]
            .to_string()
            .contains("cannot allocate all claims")
    };
    cluster
        .eventually("it is unschedulable", POD, is_blocked)
        .await;

    let admin = cluster
        .server
        .service(User::new("admin", &["system:masters"]));
    let admin = kube::Client::new(transport(admin), "default");
    let mut simulation = crate::simulation::Simulation::load(&admin, Config::default())
        .await
        .unwrap();
    let pod = simulation.pending()[0].clone();
    assert_eq!(simulation.place(&pod, None), None);

    cluster
        .server
        .ask("DELETE", &format!("{RULES}/all"), "")
        .await
        .ok();
    cluster
        .eventually("it is bound", POD, |pod| pod["spec"]["nodeName"] == "n0")
        .await;
}
