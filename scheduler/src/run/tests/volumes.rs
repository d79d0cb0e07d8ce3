//! Pods whose volumes are made after a node was chosen, by a test that plays the driver.

use super::*;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";

impl Cluster {
    /// With one node, and as few bindings at once as there can be.
    async fn with_slow_volumes() -> Self {
        let cluster = Cluster::with(Config {
            parallelism: 1,
            ..Config::default()
        })
        .await;
        cluster.node("n0", "64").await;
        let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "slow"},
            "provisioner": "example.com/slow", "volumeBindingMode": "WaitForFirstConsumer"});
        cluster
            .create("/apis/storage.k8s.io/v1/storageclasses", class)
            .await;
        cluster
    }

    /// A pod with a claim of its name, from when a node is chosen for both.
    async fn waiting_pod(&self, name: &str) {
        self.waiting_pod_of(name, "1m").await;
    }

    async fn waiting_pod_of(&self, name: &str, cpu: &str) {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": {
            "storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        self.create(CLAIMS, claim).await;
        let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": name}});
        self.pod(name, cpu, json!({"volumes": [volume]})).await;
        let is_chosen = |claim: &Value| {
            claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] == "n0"
        };
        self.eventually("a node is chosen", &format!("{CLAIMS}/{name}"), is_chosen)
            .await;
    }

    /// The driver makes the volume of a claim, within reach of a zone.
    async fn make_volume(&self, name: &str, zone: &str) {
        let claim = self.get(&format!("{CLAIMS}/{name}")).await;
        let expression =
            json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": [zone]});
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "csi": {"driver": "example.com", "volumeHandle": name},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": "default", "name": name,
                "uid": claim["metadata"]["uid"]},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}}}});
        self.create("/api/v1/persistentvolumes", volume).await;
        let bound = json!({"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
            "spec": {"volumeName": name}});
        self.server
            .ask("PATCH", &format!("{CLAIMS}/{name}"), &bound.to_string())
            .await
            .ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_that_wait_for_volumes_hold_nobody_up() {
    let cluster = Cluster::with_slow_volumes().await;
    for pod in 0..=BINDINGS_PER_UNIT {
        cluster.waiting_pod(&format!("w{pod}")).await;
    }
    cluster.pod("plain", "1m", json!({})).await;
    let is_bound = |pod: &Value| pod["spec"]["nodeName"] == "n0";
    cluster
        .eventually("it is bound", &format!("{PODS}/plain"), is_bound)
        .await;
    let waiting = cluster.get(&format!("{PODS}/w0")).await;
    assert_eq!(waiting["status"]["nominatedNodeName"], "n0");
    assert!(!is_bound(&waiting));
    cluster.make_volume("w0", "0").await;
    cluster
        .eventually("its volume is there", &format!("{PODS}/w0"), is_bound)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_does_not_go_where_its_volume_is_not() {
    let cluster = Cluster::with_slow_volumes().await;
    cluster.waiting_pod("p").await;
    cluster.make_volume("p", "elsewhere").await;
    let why = "running PreBind plugin \"VolumeBinding\": binding volumes: pv \"p\" node affinity doesn't match node \"n0\": no matching NodeSelectorTerms";
    cluster
        .eventually("it is told", EVENTS, |list| {
            notes(list, "FailedScheduling")
                .iter()
                .any(|note| note == why)
        })
        .await;
    let pod = cluster
        .eventually("it goes nowhere", &format!("{PODS}/p"), |pod| {
            pod["status"]["nominatedNodeName"].is_null()
        })
        .await;
    assert!(pod["spec"]["nodeName"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_the_volumes_of_a_deleted_pod() {
    let cluster = Cluster::with_slow_volumes().await;
    cluster.waiting_pod("p").await;
    let path = format!("{PODS}/p");
    cluster.server.ask("DELETE", &path, "").await.ok();
    let ended = "extension_point=\"PreBind\",status=\"Error\"";
    apiserver::testing::until("the wait ends", || async {
        cluster.metrics.page().contains(ended)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_waits_for_volumes_makes_way_without_being_deleted() {
    let cluster = Cluster::with_slow_volumes().await;
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": {"name": "high"}, "value": 1000});
    cluster
        .create("/apis/scheduling.k8s.io/v1/priorityclasses", class)
        .await;
    cluster.waiting_pod_of("low", "40").await;
    cluster
        .pod("high", "40", json!({"priorityClassName": "high"}))
        .await;
    let high = cluster
        .eventually("it is bound", &format!("{PODS}/high"), |pod| {
            pod["spec"]["nodeName"] == "n0"
        })
        .await;
    let uid = high["metadata"]["uid"].as_str().unwrap();
    let told = format!("Preempted by pod {uid} on node n0 (in kube-scheduler memory).");
    cluster
        .eventually("it is told", EVENTS, |list| {
            notes(list, "Preempted").contains(&told)
        })
        .await;
    let low = cluster.get(&format!("{PODS}/low")).await;
    assert!(low["metadata"]["deletionTimestamp"].is_null(), "{low}");
    cluster
        .eventually("it waits for room", &format!("{PODS}/low"), |pod| {
            let conditions = pod["status"]["conditions"].as_array().unwrap().iter();
            let messages = conditions.filter_map(|one| one["message"].as_str());
            messages
                .filter(|message| message.contains("Insufficient cpu"))
                .count()
                == 1
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn free_capacity_and_missing_drivers_count_from_1_37() {
    const STORAGE: &str = "/apis/storage.k8s.io/v1";
    let server = Server::start_at(api::minor::Minor::V1_36).await;
    let cluster =
        Cluster::around(server, Config::default(), Vec::new(), |transport| transport).await;
    cluster.lead();
    let class = json!({"metadata": {"name": "c"}, "provisioner": "d.io", "volumeBindingMode": "WaitForFirstConsumer"});
    cluster
        .create(&format!("{STORAGE}/storageclasses"), class)
        .await;
    // 1.36 drops the second field.
    let driver = json!({"metadata": {"name": "d.io"}, "spec": {"storageCapacity": true, "preventPodSchedulingIfMissing": true}});
    cluster
        .create(&format!("{STORAGE}/csidrivers"), driver.clone())
        .await;
    for (node, cpu, free) in [("n0", "64", "1Gi"), ("n1", "8", "100Gi")] {
        cluster.node(node, cpu).await;
        let capacity = json!({"metadata": {"name": node}, "storageClassName": "c", "capacity": free,
            "nodeTopology": {"matchLabels": {"kubernetes.io/hostname": node}}});
        cluster
            .create(
                &format!("{STORAGE}/namespaces/default/csistoragecapacities"),
                capacity,
            )
            .await;
    }
    let watched = &cluster.scheduler.watched;
    let selected_node = async |name: &str| {
        let claim = json!({"metadata": {"name": name}, "spec": {
            "storageClassName": "c", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
        cluster.create(CLAIMS, claim).await;
        let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": name}});
        cluster.pod(name, "1", json!({"volumes": [volume]})).await;
        let node = |claim: &Value| {
            claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"].clone()
        };
        let path = format!("{CLAIMS}/{name}");
        node(
            &cluster
                .eventually("a node is selected", &path, |claim| node(claim).is_string())
                .await,
        )
    };
    seams::wait::until("the storage is cached", || async {
        watched
            .nodes
            .get("", "n1")
            .is_some_and(|node| node.pods > 0)
            && watched.capacities.len() == 2
            && !watched.csi_drivers.is_empty()
    })
    .await;
    assert_eq!(selected_node("by-cpu").await, "n0");

    cluster.server.finalize().await;
    seams::wait::until("the gate is on", || async {
        watched.minor.is_on("StorageCapacityScoring")
    })
    .await;
    assert_eq!(selected_node("by-storage").await, "n1");

    let path = format!("{STORAGE}/csidrivers/d.io");
    cluster
        .server
        .ask("PATCH", &path, &driver.to_string())
        .await
        .ok();
    let installed = json!({"metadata": {"name": "n0"}, "spec": {"drivers": [{"name": "d.io", "nodeID": "n0"}]}});
    cluster
        .create(&format!("{STORAGE}/csinodes"), installed)
        .await;
    seams::wait::until("the driver is cached", || async {
        watched.csi_drivers.list()[0]
            .spec
            .prevent_pod_scheduling_if_missing
    })
    .await;
    assert_eq!(selected_node("by-driver").await, "n0");
}
