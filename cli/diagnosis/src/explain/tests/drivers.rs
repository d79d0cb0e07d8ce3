//! The step and the driver that a pod waits for.

use serde_json::{Value, json};

use super::super::drivers::uses;
use super::super::facts::{Facts, Reference};
use super::super::report::State::{Pending, Progressing, Terminating, Unhealthy};
use super::kinds::check;
use super::{facts, object};

const LONG_AGO: &str = "2026-01-01T00:00:00Z";

/// The pod `p` on node `n`, with the volume `pv` of the registered driver `disk` and a device of `gpu`.
fn cluster() -> Facts {
    let spec = json!({
        "nodeName": "n",
        "volumes": [{"name": "data", "ephemeral": {}}],
        "resourceClaims": [{"resourceClaimName": "r"}],
    });
    let mut facts = facts(object("", "Pod", "p", json!({"spec": spec})), Vec::new());
    let devices = json!({"allocation": {"devices": {"results": [{"driver": "gpu"}]}}});
    for (reference, value) in [
        (
            Reference::Claim("p-data".into()),
            json!({"spec": {"volumeName": "pv"}}),
        ),
        (
            Reference::Volume("pv".into()),
            json!({"spec": {"csi": {"driver": "disk"}}}),
        ),
        (Reference::CsiDriver("disk".into()), json!({})),
        (
            Reference::CsiNode("n".into()),
            json!({"spec": {"drivers": [{"name": "disk"}]}}),
        ),
        (
            Reference::ResourceClaim("r".into()),
            json!({"status": devices}),
        ),
    ] {
        set(&mut facts, reference, value);
    }
    facts
}

fn set(facts: &mut Facts, reference: Reference, value: Value) {
    assert!(uses::references(facts, &facts.subject).contains(&reference));
    let (_, kind, name) = reference.parts();
    let object = object("", kind, name, value);
    facts.referenced.insert(reference, Some(object));
}

#[test]
fn an_unscheduled_pod_names_its_provisioner() {
    let mut facts = cluster();
    facts.subject.value["spec"]["nodeName"] = Value::Null;
    let annotations = json!({"volume.kubernetes.io/storage-provisioner": "disk"});
    let claim = json!({"metadata": {"annotations": annotations}, "status": {"phase": "Pending"}});
    set(&mut facts, Reference::Claim("p-data".into()), claim);
    facts
        .warnings
        .insert("p-data".into(), "ProvisioningFailed: full".into());
    check(
        &facts,
        Pending,
        "step provision of disk: last warning: ProvisioningFailed: full",
    );
}

#[test]
fn attachments_explain_the_attach_step_only_if_they_were_read() {
    let mut facts = cluster();
    check(&facts, Progressing, "its containers have not started");
    facts.attachments = Some(Vec::new());
    check(&facts, Progressing, "no VolumeAttachment yet");
    let failed = json!({"status": {"attachError": {"message": "no slot"}}});
    let ignored = json!({"metadata": {"creationTimestamp": LONG_AGO}});
    let deleted = json!({"metadata": {"deletionTimestamp": LONG_AGO}});
    let attached = json!({"status": {"attached": true}});
    for (node, mut value, state, expected) in [
        ("n", json!({}), Progressing, "it is being attached"),
        (
            "n",
            failed,
            Unhealthy,
            "step attach of CSI driver disk: no slot",
        ),
        ("n", ignored, Unhealthy, "no attacher has picked up"),
        ("m", deleted, Unhealthy, "still being detached from node m"),
        (
            "n",
            attached.clone(),
            Progressing,
            "its containers have not started",
        ),
        ("m", attached, Unhealthy, "it is attached to node m"),
    ] {
        value["spec"] = json!({"nodeName": node, "source": {"persistentVolumeName": "pv"}});
        facts.attachments = Some(vec![object("", "VolumeAttachment", "a", value)]);
        check(&facts, state, expected);
    }
    let driver = json!({"spec": {"attachRequired": false}});
    set(&mut facts, Reference::CsiDriver("disk".into()), driver);
    check(&facts, Progressing, "its containers have not started");
}

#[test]
fn a_missing_driver_matters_only_before_the_sandbox() {
    let mut facts = cluster();
    set(&mut facts, Reference::CsiNode("n".into()), json!({}));
    let failed = json!({
        "spec": {"nodeName": "n", "source": {"persistentVolumeName": "pv"}},
        "status": {"attachError": {"message": "CSINode n does not contain driver disk"}},
    });
    facts.attachments = Some(vec![object("", "VolumeAttachment", "a", failed)]);
    check(
        &facts,
        Unhealthy,
        "CSI driver disk: the driver is not registered on node n",
    );
    let condition = json!({"type": "PodReadyToStartContainers", "status": "True"});
    facts.subject.value["status"] = json!({"conditions": [condition]});
    check(&facts, Progressing, "its containers have not started");
}

#[test]
fn events_name_the_steps_on_the_node() {
    let volume = |operation: &str| format!("Failed: {operation} failed for volume \"pv\" : no");
    let device = |reason: &str| format!("{reason}: no");
    for (event, state, expected) in [
        (
            volume("MountVolume.MountDevice"),
            Unhealthy,
            "stage of CSI driver disk",
        ),
        (
            volume("MapVolume.MapPodDevice"),
            Unhealthy,
            "publish of CSI driver disk",
        ),
        (
            volume("UnmountVolume.TearDown"),
            Terminating,
            "unpublish of CSI driver disk",
        ),
        (
            device("FailedPrepareDynamicResources"),
            Unhealthy,
            "prepare of DRA driver gpu",
        ),
        (
            device("FailedUnprepareDynamicResources"),
            Terminating,
            "unprepare of DRA driver gpu",
        ),
        (
            device("FailedUnprepareDynamicResources"),
            Unhealthy,
            "unprepare of DRA driver gpu",
        ),
        (
            device("FailedAllocateDevices"),
            Unhealthy,
            "allocate of their device plugin",
        ),
    ] {
        let mut facts = cluster();
        facts.warnings.insert("p".into(), event);
        if state == Terminating {
            let metadata = &mut facts.subject.value["metadata"];
            metadata["deletionTimestamp"] = LONG_AGO.into();
            metadata["deletionGracePeriodSeconds"] = 30.into();
        }
        check(&facts, state, &format!("at step {expected}: no\n"));
    }
}
