//! Volumes of plugins that drivers took over, against a real API server.

use super::attach_detach::{attachment_name, unique_name};
use super::*;

const DRIVER: &str = "ebs.csi.aws.com";
const NODE: &str = "n";

fn ebs(id: &str) -> Value {
    json!({"volumeID": id, "fsType": "ext4"})
}

fn ebs_volume(name: &str, class: &str, id: &str) -> Value {
    let mut volume = csi_volume(name);
    let spec = volume["spec"].as_object_mut().unwrap();
    spec.remove("csi");
    spec.insert("awsElasticBlockStore".to_string(), ebs(id));
    spec.insert("storageClassName".to_string(), json!(class));
    volume
}

/// The attachment of a volume to the node, once there is one.
async fn attachment(attachments: &Api<VolumeAttachment>, handle: &str) -> VolumeAttachment {
    let name = attachment_name(handle, DRIVER, NODE);
    eventually("the attachment is asked for", async || {
        attachments.get_opt(&name).await.unwrap()
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_driver_attaches_volumes_with_and_without_objects() {
    let cluster = start(&[
        "persistentvolume-binder-controller",
        "persistentvolume-attach-detach-controller",
    ])
    .await;
    let apis = Apis::of(&cluster);
    let attachments: Api<VolumeAttachment> = Api::all(cluster.admin.clone());
    let node = json!({"metadata": {"name": NODE, "annotations": {
        "volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
    create(&cluster, "/api/v1/nodes", node).await;
    create(&cluster, VOLUMES, ebs_volume("v", "", "vol-1")).await;
    apis.volume_is("v", "Available").await;
    create(&cluster, CLAIMS, claim("c", Some(""))).await;
    apis.claim_is("c", "Bound").await;
    let claimed = json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}});
    create(&cluster, PODS, pod("claims", NODE, claimed)).await;
    let made = attachment(&attachments, "vol-1").await;
    assert_eq!(made.spec.attacher, DRIVER);
    let source = made.spec.source;
    assert_eq!(source.persistent_volume_name.as_deref(), Some("v"));

    let inline = json!({"name": "v", "awsElasticBlockStore": ebs("aws://zone/vol-2")});
    create(&cluster, PODS, pod("inline", NODE, inline)).await;
    let made = attachment(&attachments, "vol-2").await;
    let source = made.spec.source.clone();
    assert_eq!(source.persistent_volume_name, None);
    let spec = source.inline_volume_spec.unwrap();
    assert_eq!(spec.access_modes.unwrap(), ["ReadWriteOnce"]);
    let csi = spec.csi.unwrap();
    assert_eq!((&*csi.driver, &*csi.volume_handle), (DRIVER, "vol-2"));
    assert_eq!(csi.volume_attributes.unwrap()["partition"], "0");

    // The driver's part.
    let patch = Patch::Merge(json!({"status": {"attached": true}}));
    let params = PatchParams::default();
    attachments
        .patch_status(made.name(), &params, &patch)
        .await
        .unwrap();
    let message = apis.event("SuccessfulAttachVolume").await;
    assert_eq!(
        message,
        "AttachVolume.Attach succeeded for volume \"ebs.csi.aws.com-vol-2\" "
    );
    let nodes: Api<Node> = Api::all(cluster.admin.clone());
    let unique = unique_name(DRIVER, "vol-2");
    eventually("the node says so", async || {
        let status = nodes.get(NODE).await.unwrap().status.unwrap_or_default();
        let mut volumes = status.volumes_attached.into_iter().flatten();
        volumes.any(|volume| volume.name == unique).then_some(())
    })
    .await;
    let now = DeleteParams::default().grace_period(0);
    apis.pods.delete("inline", &now).await.unwrap();
    gone(&attachments, made.name()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_driver_enlarges_a_volume() {
    let cluster = start(&[
        "persistentvolume-binder-controller",
        "persistentvolume-expander-controller",
    ])
    .await;
    let apis = Apis::of(&cluster);
    let class = json!({
        "metadata": {"name": "aws"},
        "provisioner": "kubernetes.io/aws-ebs",
        "allowVolumeExpansion": true,
    });
    create(&cluster, "/apis/storage.k8s.io/v1/storageclasses", class).await;
    create(&cluster, VOLUMES, ebs_volume("v", "aws", "vol-1")).await;
    apis.volume_is("v", "Available").await;
    create(&cluster, CLAIMS, claim("c", Some("aws"))).await;
    apis.claim_is("c", "Bound").await;
    let more = json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}});
    let params = PatchParams::default();
    let patched = apis.claims.patch("c", &params, &Patch::Merge(more)).await;
    patched.unwrap();
    let resizer = eventually("the driver is named", async || {
        let found = apis.claims.get("c").await.unwrap();
        let annotations = found.metadata.annotations.unwrap_or_default();
        annotations.get(STORAGE_RESIZER).cloned()
    })
    .await;
    assert_eq!(resizer, DRIVER);
    let message = apis.event("ExternalExpanding").await;
    assert_eq!(
        message,
        "CSI migration enabled for kubernetes.io/aws-ebs; waiting for external resizer to expand the pvc"
    );
}

#[test]
fn a_volume_is_known_by_what_the_driver_calls_it() {
    let in_driver = |volume: Value| {
        let volume: Volume = client::from_value(volume).unwrap();
        let source = volume.in_driver()?;
        Some((source.driver, source.volume_handle))
    };
    let known = |handle: &str| Some((DRIVER.to_string(), handle.to_string()));
    assert_eq!(
        in_driver(ebs_volume("v", "", "aws:///vol-1")),
        known("vol-1")
    );
    assert_eq!(in_driver(ebs_volume("v", "", "aws:///odd")), None);
    let plain = in_driver(csi_volume("v")).unwrap();
    assert_eq!(plain.0, "d.example.com");
    let local = json!({"metadata": {"name": "v"}, "spec": {"hostPath": {"path": "/x"}}});
    assert_eq!(in_driver(local), None);
}
