//! Valid objects of the kinds that controllers and the scheduler read. They refer to each other.

use api::resources::{Resource, resources};
use serde_json::{Value, json};

const TIME: &str = "2026-01-01T00:00:00Z";

/// All examples, owners first. `name` is their namespace, and the name of each.
pub(super) fn all(name: &str) -> impl Iterator<Item = (&'static Resource, Value)> {
    let all = [
        nodes_and_storage(name),
        workloads(name),
        around_workloads(name),
        pods(name),
    ];
    all.into_iter().flatten().map(move |(kind, mut object)| {
        let is_it = |one: &&Resource| {
            one.kind == kind
                && one.version
                    == if kind == "HorizontalPodAutoscaler" {
                        "v2"
                    } else {
                        "v1"
                    }
        };
        if object["metadata"]["generateName"].is_null() {
            object["metadata"]["name"] = name.into();
        }
        (resources().iter().find(is_it).unwrap(), object)
    })
}

fn conditions(which: &[&str]) -> Value {
    let holds = |which| json!({"type": which, "status": "True", "reason": "Why", "message": "", "lastTransitionTime": TIME});
    which.iter().map(holds).collect()
}

fn pod_spec(restart_policy: &str) -> Value {
    let container = |name| json!({"name": name, "image": "i", "resources": {"requests": {"cpu": "1", "memory": "1Gi", "ephemeral-storage": "1Gi"}}});
    json!({"restartPolicy": restart_policy, "containers": [container("a"), container("b")],
        "tolerations": [{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 9}, {"operator": "Exists", "effect": "NoSchedule"}],
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}]})
}

fn nodes_and_storage(name: &str) -> Vec<(&'static str, Value)> {
    let amounts = json!({"cpu": "64", "memory": "64Gi", "ephemeral-storage": "1Ti", "pods": "110"});
    let storage = json!({"storage": "1Gi"});
    let taint = json!({"key": "k", "effect": "NoExecute", "timeAdded": TIME});
    vec![
        (
            "Node",
            json!({"metadata": {"labels": {"zone": name}}, "spec": {"taints": [taint]},
            "status": {"capacity": amounts, "allocatable": amounts, "conditions": conditions(&["Ready"]), "images": [{"names": ["i:latest"]}]}}),
        ),
        ("Lease", json!({"spec": {}})),
        (
            "PersistentVolume",
            json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": storage, "csi": {"driver": "d", "volumeHandle": name}}, "status": {}}),
        ),
        (
            "PersistentVolumeClaim",
            json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": storage}},
            "status": {"capacity": storage, "conditions": conditions(&["Resizing"])}}),
        ),
        (
            "VolumeAttachment",
            json!({"spec": {"attacher": "d", "nodeName": name, "source": {"persistentVolumeName": name}}, "status": {"attached": false, "attachError": {}}}),
        ),
        (
            "CSINode",
            json!({"spec": {"drivers": [{"name": "d", "nodeID": "n", "allocatable": {}}]}}),
        ),
        (
            "CSIStorageCapacity",
            json!({"storageClassName": "c", "capacity": "1Gi", "maximumVolumeSize": "1Gi"}),
        ),
        (
            "DeviceClass",
            json!({"spec": {"config": [{"opaque": {"driver": "d", "parameters": {}}}]}}),
        ),
        (
            "DeviceTaintRule",
            json!({"spec": {"deviceSelector": {"pool": name}, "taint": taint}, "status": {"conditions": conditions(&["EvictionInProgress"])}}),
        ),
        (
            "StorageVersionMigration",
            json!({"spec": {"resource": {"group": "", "resource": "podtemplates"}}, "status": {"conditions": conditions(&["Running"])}}),
        ),
        (
            "ResourceSlice",
            json!({"spec": {"driver": "d", "nodeName": name, "pool": {"name": name, "resourceSliceCount": 1},
            "devices": [{"name": "a", "capacity": {"memory": {"value": "1Gi"}}, "taints": [taint]}]}}),
        ),
        (
            "ResourceClaim",
            json!({"spec": {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": name}}]}}}),
        ),
    ]
}

fn workloads(name: &str) -> Vec<(&'static str, Value)> {
    let template =
        |app: &str, policy| json!({"metadata": {"labels": {"app": app}}, "spec": pod_spec(policy)});
    let set = |app: &str| {
        json!({"spec": {"selector": {"matchLabels": {"app": app}}, "template": template(app, "Always")},
        "status": {"replicas": 1, "conditions": conditions(&["Progressing"])}})
    };
    let mut of_deployment = set("Deployment");
    of_deployment["spec"]["template"]["metadata"]["labels"]["old"] = "yes".into();
    of_deployment["metadata"] = json!({"generateName": "old-", "labels": {"app": "Deployment"}, "ownerReferences": [owner("Deployment", name)],
        "annotations": {"deployment.kubernetes.io/revision": i64::MAX.to_string()}});
    let job = json!({"completions": 2, "template": template("Job", "Never")});
    let mut indexed = json!({"metadata": {"generateName": "indexed-"}, "spec": job, "status": {"completedIndexes": "0"}});
    indexed["spec"]["completionMode"] = "Indexed".into();
    let mut parallel = set("parallel");
    parallel["metadata"] = json!({"generateName": "parallel-"});
    parallel["spec"]["podManagementPolicy"] = "Parallel".into();
    vec![
        ("Deployment", set("Deployment")),
        ("ReplicaSet", of_deployment),
        ("ReplicaSet", set("ReplicaSet")),
        (
            "ReplicationController",
            json!({"spec": {"template": template("rc", "Always")}, "status": {}}),
        ),
        ("StatefulSet", parallel),
        ("StatefulSet", set("StatefulSet")),
        ("DaemonSet", set("DaemonSet")),
        (
            "ControllerRevision",
            json!({"metadata": {"labels": {"app": "StatefulSet"}}, "revision": 1, "data": {}}),
        ),
        ("Job", indexed),
        ("Job", json!({"spec": job, "status": {"startTime": TIME}})),
        (
            "CronJob",
            json!({"spec": {"schedule": "0,1 * * * *", "timeZone": "Europe/Berlin", "jobTemplate": {"spec": job}}, "status": {"lastScheduleTime": TIME}}),
        ),
    ]
}

fn around_workloads(name: &str) -> Vec<(&'static str, Value)> {
    let policy = json!({"policies": [{"type": "Percent", "value": 1, "periodSeconds": 1}]});
    vec![
        (
            "Service",
            json!({"spec": {"selector": {"app": "ReplicaSet"}, "ports": [{"port": 80}]}, "status": {"conditions": conditions(&["Any"])}}),
        ),
        (
            "PodDisruptionBudget",
            json!({"spec": {"selector": {}, "maxUnavailable": 1},
            "status": {"disruptedPods": {format!("{name}-0"): TIME}, "conditions": conditions(&["DisruptionAllowed"])}}),
        ),
        (
            "HorizontalPodAutoscaler",
            json!({"spec": {"maxReplicas": 2, "behavior": {"scaleUp": policy, "scaleDown": policy},
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}}, "status": {"desiredReplicas": 1}}),
        ),
    ]
}

fn pods(name: &str) -> Vec<(&'static str, Value)> {
    let state = json!({"name": "a", "image": "i", "state": {"running": {}}});
    let running = json!({"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}], "containerStatuses": [state], "conditions": conditions(&["Ready", "DisruptionTarget"])});
    let bound = ["ReplicaSet", "DaemonSet", "StatefulSet"].map(|kind| {
        let mut pod = json!({"metadata": {"generateName": "pod-", "labels": {"app": kind}, "ownerReferences": [owner(kind, name)]}, "spec": pod_spec("Always"), "status": running});
        pod["spec"]["nodeName"] = name.into();
        if kind == "StatefulSet" {
            pod["metadata"]["name"] = format!("{name}-0").into();
        }
        pod
    });
    let pending = json!({"metadata": {"generateName": "pending-"}, "spec": pod_spec("Always")});
    let mut with_claims = pending.clone();
    with_claims["spec"]["resourceClaims"] = json!([{"name": "r", "resourceClaimName": name}]);
    let all = bound
        .into_iter()
        .chain([pending.clone(), pending, with_claims]);
    all.map(|pod| ("Pod", pod)).collect()
}

/// A reference whose UID is filled in when the owner exists.
fn owner(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "controller": true})
}
