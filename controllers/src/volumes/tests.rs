//! The controllers of storage against a real API server.

mod migrated;
mod unused;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Event, Node, PersistentVolume, PersistentVolumeClaim, Pod as WholePod,
};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use super::*;
use crate::manager::CONTROLLERS;
use crate::settings::Settings;
use crate::testing::{Cluster, eventually, gone};

async fn start(names: &[&str]) -> Cluster {
    start_on(Cluster::start().await, names).await
}

async fn start_on(cluster: Cluster, names: &[&str]) -> Cluster {
    cluster.server.namespace("default").await;
    let rows: Vec<_> = CONTROLLERS
        .iter()
        .filter(|row| names.contains(&row.name))
        .copied()
        .collect();
    assert_eq!(rows.len(), names.len());
    let controllers = names.iter().map(ToString::to_string).collect();
    let settings = Settings {
        controllers,
        ..Settings::default()
    };
    cluster.run_with(&rows, settings);
    cluster
}

/// Starts the binder and the attach/detach controller, and creates `nodes` for it to manage.
async fn start_attach_detach(cluster: Cluster, nodes: &[&str]) -> Cluster {
    let names = [
        "persistentvolume-binder-controller",
        "persistentvolume-attach-detach-controller",
    ];
    let cluster = start_on(cluster, &names).await;
    let managed = json!({"volumes.kubernetes.io/controller-managed-attach-detach": "true"});
    for name in nodes {
        let node = json!({"metadata": {"name": name, "annotations": managed}});
        create(&cluster, "/api/v1/nodes", node).await;
    }
    cluster
}

async fn create(cluster: &Cluster, path: &str, body: Value) {
    cluster.server.create(path, &body.to_string()).await.ok();
}

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn claim(name: &str, class: Option<&str>) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": class,
            "resources": {"requests": {"storage": "1Gi"}},
        },
    })
}

fn csi_volume(name: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "2Gi"},
            "persistentVolumeReclaimPolicy": "Retain",
            "csi": {"driver": "d.example.com", "volumeHandle": format!("{name}-handle")},
        },
    })
}

fn recycled_volume(name: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "3Gi"},
            "persistentVolumeReclaimPolicy": "Recycle",
            "hostPath": {"path": format!("/data/{name}")},
        },
    })
}

fn pod(name: &str, node: &str, volume: Value) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "nodeName": node,
            "containers": [{"name": "c", "image": "i"}],
            "volumes": [volume],
        },
    })
}

struct Apis {
    claims: Api<PersistentVolumeClaim>,
    volumes: Api<PersistentVolume>,
    pods: Api<WholePod>,
    events: Api<Event>,
}

impl Apis {
    fn of(cluster: &Cluster) -> Apis {
        let client = || cluster.admin.clone();
        Apis {
            claims: Api::namespaced(client(), "default"),
            volumes: Api::all(client()),
            pods: Api::namespaced(client(), "default"),
            events: Api::namespaced(client(), "default"),
        }
    }

    async fn claim_is(&self, name: &str, phase: &str) -> PersistentVolumeClaim {
        eventually(&format!("{name} is {phase}"), async || {
            let found = self.claims.get(name).await.unwrap();
            let status = found.status.clone().unwrap_or_default();
            (status.phase.as_deref() == Some(phase)).then_some(found)
        })
        .await
    }

    async fn volume_is(&self, name: &str, phase: &str) -> PersistentVolume {
        eventually(&format!("{name} is {phase}"), async || {
            let found = self.volumes.get(name).await.unwrap();
            let status = found.status.clone().unwrap_or_default();
            (status.phase.as_deref() == Some(phase)).then_some(found)
        })
        .await
    }

    /// Lets a pod end, as its node would say.
    async fn ends(&self, name: &str, phase: &str) {
        let status = Patch::Merge(json!({"status": {"phase": phase}}));
        let params = PatchParams::default();
        self.pods
            .patch_status(name, &params, &status)
            .await
            .unwrap();
    }

    async fn event(&self, reason: &str) -> String {
        eventually(&format!("the event {reason}"), async || {
            let all = self.events.list(&ListParams::default()).await.unwrap();
            let mut all = all.items.into_iter();
            let found = all.find(|event| event.reason.as_deref() == Some(reason))?;
            found.message
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_is_bound_and_its_volume_released() {
    let cluster = start(&[
        "persistentvolume-binder-controller",
        "persistentvolume-protection-controller",
        "persistentvolumeclaim-protection-controller",
    ])
    .await;
    let apis = Apis::of(&cluster);
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    let message = apis.event("FailedBinding").await;
    assert_eq!(
        message,
        "no persistent volumes available for this claim and no storage class is set"
    );
    create(&cluster, VOLUMES, csi_volume("v")).await;
    let bound = apis.claim_is("c", "Bound").await;
    assert_eq!(bound.spec.unwrap().volume_name.as_deref(), Some("v"));
    let capacity = bound.status.unwrap().capacity.unwrap();
    assert_eq!(capacity["storage"].0, "2Gi");
    let annotations = bound.metadata.annotations.unwrap();
    assert_eq!(annotations[BIND_COMPLETED], "yes");
    assert_eq!(annotations[BOUND_BY_CONTROLLER], "yes");
    let volume = apis.volume_is("v", "Bound").await;
    assert_eq!(
        volume.spec.unwrap().claim_ref.unwrap().uid,
        bound.metadata.uid
    );

    apis.claims
        .delete("c", &DeleteParams::default())
        .await
        .unwrap();
    apis.volume_is("v", "Released").await;
    apis.volumes
        .delete("v", &DeleteParams::default())
        .await
        .unwrap();
    gone(&apis.volumes, "v").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_released_by_a_claim_that_never_named_it() {
    let cluster = start(&[
        "persistentvolume-binder-controller",
        "persistentvolumeclaim-protection-controller",
    ])
    .await;
    let apis = Apis::of(&cluster);
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    let uid = apis.claim_is("c", "Pending").await.metadata.uid;
    // Every binding is half done for a moment; with modes that differ it stays so.
    let mut volume = csi_volume("v");
    volume["spec"]["claimRef"] = json!({"namespace": "default", "name": "c", "uid": uid});
    volume["spec"]["volumeMode"] = "Block".into();
    create(&cluster, VOLUMES, volume).await;
    apis.event("VolumeMismatch").await;
    let now = DeleteParams::default();
    apis.claims.delete("c", &now).await.unwrap();
    apis.volume_is("v", "Released").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_are_told_that_their_labels_keep_them_from_a_volume() {
    let cluster = start(&[
        "persistentvolume-binder-controller",
        "selinux-warning-controller",
    ])
    .await;
    let apis = Apis::of(&cluster);
    let driver = json!({"metadata": {"name": "d.example.com"}, "spec": {"seLinuxMount": true}});
    create(&cluster, "/apis/storage.k8s.io/v1/csidrivers", driver).await;
    for (name, level) in [("a", "s0:c1"), ("b", "s0:c2")] {
        let mut pod = pod(
            name,
            "",
            json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}}),
        );
        pod["spec"]["securityContext"] = json!({"seLinuxOptions": {"level": level}});
        pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
        create(&cluster, PODS, pod).await;
    }
    // Both are there before anybody knows what is behind the claim.
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    create(&cluster, VOLUMES, csi_volume("v")).await;
    let message = apis.event("SELinuxLabelConflict").await;
    assert!(
        message.contains("that uses the same volume as this pod with SELinuxLabel \":::s0:c"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provisioner_is_asked_and_the_default_class_given_afterwards() {
    let cluster = start(&["persistentvolume-binder-controller"]).await;
    let apis = Apis::of(&cluster);
    create(&cluster, CLAIMS, claim("c", None)).await;
    apis.event("FailedBinding").await;
    let class = json!({
        "metadata": {"name": "fast", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "d.example.com",
    });
    create(&cluster, "/apis/storage.k8s.io/v1/storageclasses", class).await;
    let asked = eventually("the provisioner is named", async || {
        let found = apis.claims.get("c").await.unwrap();
        let annotations = found.metadata.annotations.clone().unwrap_or_default();
        annotations
            .contains_key(STORAGE_PROVISIONER)
            .then_some((found, annotations))
    })
    .await;
    assert_eq!(
        asked.0.spec.unwrap().storage_class_name.as_deref(),
        Some("fast")
    );
    assert_eq!(asked.1[STORAGE_PROVISIONER], "d.example.com");
    assert_eq!(asked.1[BETA_STORAGE_PROVISIONER], "d.example.com");
    let message = apis.event("ExternalProvisioning").await;
    assert!(
        message.contains("external provisioner 'd.example.com' or manually"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_emptied_for_the_next_claim() {
    let cluster = start(&[
        "persistentvolume-binder-controller",
        "persistentvolumeclaim-protection-controller",
    ])
    .await;
    let apis = Apis::of(&cluster);
    // Whoever has the name of the pod before it says nothing about the volume.
    let directory = json!({"name": "v", "hostPath": {"path": "/"}});
    create(&cluster, PODS, pod("recycler-for-v", "n", directory)).await;
    apis.ends("recycler-for-v", "Succeeded").await;
    create(&cluster, VOLUMES, recycled_volume("v")).await;
    apis.volume_is("v", "Available").await;
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    apis.volume_is("v", "Bound").await;
    let now = DeleteParams::default();
    apis.claims.delete("c", &now).await.unwrap();

    let recycler = eventually("a pod empties the volume", async || {
        let pod = apis.pods.get_opt("recycler-for-v").await.unwrap()?;
        let spec = pod.spec.unwrap();
        (spec.active_deadline_seconds == Some(90)).then_some(spec)
    })
    .await;
    let directory = recycler.volumes.unwrap()[0].host_path.clone().unwrap();
    assert_eq!(directory.path, "/data/v");
    apis.volume_is("v", "Released").await;
    apis.ends("recycler-for-v", "Succeeded").await;
    apis.volume_is("v", "Available").await;
    gone(&apis.pods, "recycler-for-v").await;
    apis.event("VolumeRecycled").await;
    create(&cluster, CLAIMS, claim("next", Some(""))).await;
    apis.volume_is("v", "Bound").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_emptied_once_no_pod_uses_it() {
    let cluster = start(&["persistentvolume-binder-controller"]).await;
    let apis = Apis::of(&cluster);
    let claimed = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    create(&cluster, PODS, pod("p", "n", claimed)).await;
    let mut volume = recycled_volume("v");
    volume["spec"]["claimRef"] = json!({"namespace": "default", "name": "c", "uid": "gone"});
    create(&cluster, VOLUMES, volume).await;
    let message = apis.event("VolumeFailedRecycle").await;
    assert_eq!(message, "Volume is used by pods: default/p");
    apis.ends("p", "Succeeded").await;
    eventually("a pod empties the volume", async || {
        apis.pods.get_opt("recycler-for-v").await.unwrap()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_stays_as_long_as_a_pod_on_a_node_uses_it() {
    let cluster = start(&["persistentvolumeclaim-protection-controller"]).await;
    let apis = Apis::of(&cluster);
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    create(&cluster, PODS, pod("p", "n", volume)).await;
    apis.claims
        .delete("c", &DeleteParams::default())
        .await
        .unwrap();
    assert!(
        apis.claims
            .get("c")
            .await
            .unwrap()
            .metadata
            .deletion_timestamp
            .is_some()
    );
    let now = DeleteParams::default().grace_period(0);
    apis.pods.delete("p", &now).await.unwrap();
    gone(&apis.claims, "c").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ephemeral_volume_gets_its_claim() {
    let cluster = start(&["ephemeral-volume-controller"]).await;
    let apis = Apis::of(&cluster);
    let template = json!({
        "metadata": {"labels": {"a": "b"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    let volume = json!({"name": "v", "ephemeral": {"volumeClaimTemplate": template}});
    create(&cluster, PODS, pod("p", "", volume.clone())).await;
    let made = eventually("the claim is there", async || {
        apis.claims.get_opt("p-v").await.unwrap()
    })
    .await;
    let owner = &made.metadata.owner_references.unwrap()[0];
    assert_eq!((owner.kind.as_str(), owner.controller), ("Pod", Some(true)));
    assert_eq!(made.metadata.labels.unwrap()["a"], "b");
    // Somebody else's claim is not taken.
    create(&cluster, CLAIMS, claim("q-v", Some(""))).await;
    create(&cluster, PODS, pod("q", "", volume)).await;
    // Who hears of the pod before the claim tries to make that first, and says so.
    let wanted =
        "ephemeral volume v: PVC default/q-v was not created for pod default/q (pod is not owner)";
    eventually("the pod is told", async || {
        let all = apis.events.list(&ListParams::default()).await.unwrap();
        all.into_iter().find(|event| {
            let told = (event.reason.as_deref(), event.message.as_deref());
            told == (Some("FailedBinding"), Some(wanted))
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_is_attached_where_a_pod_is_and_detached_after_it() {
    let cluster = start_attach_detach(Cluster::start().await, &["n"]).await;
    let apis = Apis::of(&cluster);
    create(&cluster, VOLUMES, csi_volume("v")).await;
    apis.volume_is("v", "Available").await;
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    apis.claim_is("c", "Bound").await;
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    create(&cluster, PODS, pod("p", "n", volume)).await;

    let attachments: Api<VolumeAttachment> = Api::all(cluster.admin.clone());
    let name = attach_detach::attachment_name("v-handle", "d.example.com", "n");
    let made = eventually("the attachment is asked for", async || {
        attachments.get_opt(&name).await.unwrap()
    })
    .await;
    assert_eq!(made.spec.attacher, "d.example.com");
    assert_eq!(
        made.spec.source.persistent_volume_name.as_deref(),
        Some("v")
    );
    // The driver's part.
    let patch = Patch::Merge(json!({"status": {"attached": true}}));
    attachments
        .patch_status(&name, &PatchParams::default(), &patch)
        .await
        .unwrap();
    let nodes: Api<Node> = Api::all(cluster.admin.clone());
    let attached = async || {
        let status = nodes.get("n").await.unwrap().status.unwrap_or_default();
        let volumes = status.volumes_attached.unwrap_or_default();
        volumes
            .into_iter()
            .map(|volume| volume.name)
            .collect::<Vec<_>>()
    };
    let unique = attach_detach::unique_name("d.example.com", "v-handle");
    eventually("the node says so", async || {
        (attached().await == [unique.clone()]).then_some(())
    })
    .await;
    let message = apis.event("SuccessfulAttachVolume").await;
    assert_eq!(message, "AttachVolume.Attach succeeded for volume \"v\" ");

    // Mounted volumes are not detached.
    let in_use = |names: Value| Patch::Merge(json!({"status": {"volumesInUse": names}}));
    let params = PatchParams::default();
    nodes
        .patch_status("n", &params, &in_use(json!([unique])))
        .await
        .unwrap();
    let now = DeleteParams::default().grace_period(0);
    apis.pods.delete("p", &now).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    assert!(attachments.get_opt(&name).await.unwrap().is_some());
    nodes
        .patch_status("n", &params, &in_use(json!([])))
        .await
        .unwrap();
    gone(&attachments, &name).await;
    assert_eq!(attached().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attachment_that_the_informer_lacks_excludes_other_nodes() {
    let mut cluster = Cluster::start().await;
    let is_held = cluster.hold("/apis/storage.k8s.io/v1/volumeattachments", false);
    let cluster = start_attach_detach(cluster, &["a", "b"]).await;
    let apis = Apis::of(&cluster);
    let attachments: Api<VolumeAttachment> = Api::all(cluster.admin.clone());
    let attachment = async |volume: &str, node: &str| {
        let name =
            attach_detach::attachment_name(&format!("{volume}-handle"), "d.example.com", node);
        attachments.get_opt(&name).await.unwrap()
    };
    let using = |claim: &str| json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}});
    // The first attachment shows that the informers have synced.
    for name in ["first", "second"] {
        create(&cluster, VOLUMES, csi_volume(name)).await;
        apis.volume_is(name, "Available").await;
        create(&cluster, CLAIMS, claim(name, Some(""))).await;
        create(&cluster, PODS, pod(name, "b", using(name))).await;
        eventually("the attachment exists", async || {
            attachment(name, "b").await
        })
        .await;
        is_held.send_replace(true);
    }
    create(&cluster, PODS, pod("rival", "a", using("second"))).await;
    let message = apis.event("FailedAttachVolume").await;
    assert!(
        message.ends_with("already used by pod(s) second"),
        "{message}"
    );
    assert_eq!(attachment("second", "a").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_detach_unlists_the_volume_although_the_node_informer_lags() {
    let mut cluster = Cluster::start().await;
    let is_held = cluster.hold("/api/v1/nodes", false);
    let cluster = start_attach_detach(cluster, &["n"]).await;
    let apis = Apis::of(&cluster);
    create(&cluster, VOLUMES, csi_volume("v")).await;
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    create(&cluster, PODS, pod("p", "n", volume)).await;
    let attachments: Api<VolumeAttachment> = Api::all(cluster.admin.clone());
    let name = attach_detach::attachment_name("v-handle", "d.example.com", "n");
    eventually("the attachment exists", async || {
        attachments.get_opt(&name).await.unwrap()
    })
    .await;

    is_held.send_replace(true);
    let patch = Patch::Merge(json!({"status": {"attached": true}}));
    attachments
        .patch_status(&name, &PatchParams::default(), &patch)
        .await
        .unwrap();
    let nodes: Api<Node> = Api::all(cluster.admin.clone());
    let listed = async || {
        nodes
            .get("n")
            .await
            .unwrap()
            .status?
            .volumes_attached?
            .pop()
    };
    eventually("the node lists the volume", async || listed().await).await;
    let now = DeleteParams::default().grace_period(0);
    apis.pods.delete("p", &now).await.unwrap();
    gone(&attachments, &name).await;
    assert_eq!(listed().await, None);
}

#[test]
fn views_read_what_objects_say() {
    let claim: Claim = client::from_value(claim("c", None)).unwrap();
    assert!(!claim.has_class() && claim.class().is_empty());
    assert_eq!(
        claim.requested(),
        values::Quantity::parse("1024Mi").unwrap()
    );
    let volume: Volume = client::from_value(csi_volume("v")).unwrap();
    assert_eq!(volume.spec.csi.as_ref().unwrap().driver, "d.example.com");
    let amounts: BTreeMap<String, Quantity> = BTreeMap::new();
    assert_eq!(amount(&amounts), values::Quantity::from_units(0));
}
