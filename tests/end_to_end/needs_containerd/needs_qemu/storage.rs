//! Volumes on the guest's loop devices, and the fixtures that the NFS steps share.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use hosts::Host;
use scripted::csi::{DRIVER, Driver, Storage, objects};
use serde_json::{Value, json};

use super::super::cluster::{IDLE, pod};
use super::node::Node;
use super::vm::TIMEOUT;
use super::workloads::run;

/// Set in the guest, where the test's binary serves as the CSI driver.
pub(super) const DRIVER_ROLE: &str = "TEST_CSI_DRIVER";
const VOLUMES: &str = "/volumes";

pub(super) fn serve_driver() -> ! {
    let storage = Storage::new(VOLUMES).with_expansion(|path, bytes| {
        let script = r#"resize2fs "$(findmnt -no SOURCE "$0")" "$1"K"#;
        let size = (bytes >> 10).to_string();
        let status = Command::new("sh")
            .args(["-c", script, path, &size])
            .status()?;
        status
            .success()
            .then_some(())
            .ok_or_else(|| io::Error::other(status.to_string()))
    });
    let _driver = Driver::start(&storage, "vm", &Host::of_holder(1).unwrap()).unwrap();
    loop {
        std::thread::park();
    }
}

/// Starts a pod on a CSI volume with ext4, and does the resizer's part of an expansion.
pub(super) fn request_expansion(node: &Node, dir: &Path, test: &str) {
    fs::copy("/proc/self/exe", dir.join("vm/tests")).unwrap();
    node.vm.run(&format!(
        "modprobe loop; truncate --size 64M /disk; mkfs.ext4 -q /disk 16M; mount --mkdir /disk {}
        systemd-run --setenv {DRIVER_ROLE}=1 /mnt/tests --ignored --nocapture {test}",
        Storage::new(VOLUMES).path("growing").display()
    ));
    let mut driver = objects::driver();
    driver["spec"]["attachRequired"] = false.into();
    node.kubectl.apply(&driver.to_string());
    let source = json!({ "csi": { "driver": DRIVER, "volumeHandle": "growing" } });
    run(node, &mounting("growing", claim(node, "growing", source)));
    let capacity = volume_stats(node, "growing")["capacityBytes"].as_u64();
    assert!((8 << 20..16 << 20).contains(&capacity.unwrap()));

    let status = json!({ "status": {
        "allocatedResources": { "storage": "64Mi" },
        "allocatedResourceStatuses": { "storage": "NodeResizePending" },
        "conditions": [{ "type": "FileSystemResizePending", "status": "True" }],
    } });
    node.kubectl.must(&[
        "patch",
        "pvc/growing",
        "--subresource=status",
        &format!("--patch={status}"),
    ]);
}

pub(super) fn the_file_system_has_grown(node: &Node) {
    let status = r#"{.status.capacity.storage}{.status.allocatedResourceStatuses.*}{.status.conditions[?(@.type!="Unused")].type}"#;
    node.shows(&["pvc", "growing"], status, "64Mi");
    exec(
        node,
        "growing",
        "dd if=/dev/zero of=/data/file bs=1M count=32",
    );
}

pub(super) fn the_data_has_survived(node: &Node) {
    assert_eq!(
        node.vm.run(&format!("stat -c %s {VOLUMES}/*/file")),
        (32 << 20).to_string()
    );
}

pub(super) fn a_container_writes_to_a_raw_device(node: &Node) {
    let device = node
        .vm
        .run("truncate --size 16M /raw; losetup --find --show /raw");
    let term =
        json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] });
    let spec = json!({
        "local": { "path": device },
        "volumeMode": "Block",
        "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
    });
    let mut pod = mounting("raw", claim(node, "raw", spec));
    let container = &mut pod["spec"]["containers"][0];
    container["volumeMounts"] = json!([]);
    container["volumeDevices"] = json!([{ "name": "data", "devicePath": "/dev/data" }]);
    run(node, &pod);
    exec(node, "raw", "echo written | dd of=/dev/data conv=fsync");
    assert_eq!(node.vm.run("head -c 7 /raw"), "written");
    assert_eq!(volume_stats(node, "raw")["capacityBytes"], 16 << 20);
}

/// Creates a PersistentVolume of 16 MiB with its claim, and returns the source for a pod's volume.
pub(super) fn claim(node: &Node, name: &str, mut spec: Value) -> Value {
    let (mut volume, mut claim) = (objects::volume(name), objects::claim(name));
    spec["accessModes"] = claim["spec"]["accessModes"].clone();
    spec["capacity"] = json!({ "storage": "16Mi" });
    claim["spec"]["resources"]["requests"] = spec["capacity"].clone();
    claim["spec"]["volumeMode"] = spec["volumeMode"].clone();
    volume["spec"] = spec;
    for object in [volume, claim] {
        node.kubectl.apply(&object.to_string());
    }
    json!({ "persistentVolumeClaim": { "claimName": name } })
}

/// An idle pod with the volume `data` at `/data`.
pub(super) fn mounting(name: &str, mut volume: Value) -> Value {
    let mut pod = pod(name, IDLE);
    volume["name"] = "data".into();
    pod["spec"]["volumes"] = json!([volume]);
    pod["spec"]["containers"][0]["volumeMounts"] =
        json!([{ "name": "data", "mountPath": "/data" }]);
    pod
}

#[track_caller]
pub(super) fn exec(node: &Node, pod: &str, script: &str) -> String {
    node.kubectl
        .must(&["exec", pod, "--", "sh", "-ec", script])
        .trim()
        .into()
}

/// The summary's entry for a pod's volume `data`, or null. It waits until the pod is listed.
pub(super) fn volume_stats(node: &Node, pod: &str) -> Value {
    let get = ["get", "--raw", "/api/v1/nodes/vm/proxy/stats/summary"];
    let volumes = |text: &str| {
        let summary: Value = serde_json::from_str(text).ok()?;
        let mut pods = summary["pods"].as_array()?.iter();
        pods.find(|one| one["podRef"]["name"] == pod)?["volume"]
            .as_array()
            .cloned()
    };
    let summary =
        node.kubectl
            .prints_within(TIMEOUT, &get, |text: &str| volumes(text).is_some(), pod);
    let mut volumes = volumes(&summary).unwrap().into_iter();
    volumes
        .find(|one| one["name"] == "data")
        .unwrap_or_default()
}
