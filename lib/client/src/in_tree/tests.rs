//! Volumes as plugins have them, and as their drivers do.

use k8s_openapi::api::core::v1::NodeSelector;
use serde_json::{Value, json};

use super::*;

fn volume(fields: Value) -> InTree {
    InTree::among(fields).unwrap().unwrap()
}

fn meta(meta: Value) -> ObjectMeta {
    crate::from_value(meta).unwrap()
}

/// What the driver calls the volume of a PersistentVolume `pv` whose claim is in `ns`.
fn handle(fields: Value, more: Value) -> Result<String, String> {
    let mut all = json!({"name": "pv"});
    all.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    volume(fields).handle(&meta(all), Some("ns"))
}

fn inline(fields: Value) -> Value {
    let made = volume(fields).inline("ns", "data").unwrap();
    let mut spec = serde_json::to_value(made.spec).unwrap();
    spec["name"] = json!(made.metadata.name);
    spec
}

#[test]
fn a_volume_of_another_kind_is_none_of_these() {
    let other = InTree::among(json!({"name": "v", "hostPath": {"path": "/x"}}));
    assert_eq!(other.unwrap(), None);
    assert_eq!(Plugin::named("kubernetes.io/nfs"), None);
    assert_eq!(
        Plugin::named("kubernetes.io/gce-pd").map(Plugin::driver),
        Some("pd.csi.storage.gke.io")
    );
}

#[test]
fn amazon_s_volumes_are_known_by_their_id() {
    let aws = |id: &str| handle(json!({"awsElasticBlockStore": {"volumeID": id}}), json!({}));
    for id in ["vol-1", "aws:///vol-1", "aws://us-east-1a/vol-1"] {
        assert_eq!(aws(id).as_deref(), Ok("vol-1"));
    }
    assert_eq!(aws("anything").as_deref(), Ok("anything"));
    for id in ["aws://us-east-1a/disk-1", "aws://vol-1", "aws://a/b/vol-1"] {
        assert!(aws(id).unwrap_err().ends_with(&format!("({id})")), "{id}");
    }
    assert_eq!(
        inline(
            json!({"awsElasticBlockStore": {"volumeID": "aws:///vol-1", "readOnly": true, "fsType": "xfs"}})
        ),
        json!({"name": "ebs.csi.aws.com-vol-1", "accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem",
            "csi": {"driver": "ebs.csi.aws.com", "volumeHandle": "vol-1", "readOnly": true, "fsType": "xfs",
                "volumeAttributes": {"partition": "0"}}})
    );
}

#[test]
fn google_s_disks_are_in_a_zone_a_region_or_somewhere() {
    let gce = |labels: Value| {
        handle(
            json!({"gcePersistentDisk": {"pdName": "d"}}),
            json!({"labels": labels}),
        )
    };
    let (ga, beta) = (
        "topology.kubernetes.io/zone",
        "failure-domain.beta.kubernetes.io/zone",
    );
    assert_eq!(
        gce(json!({})).unwrap(),
        "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/d"
    );
    assert_eq!(
        gce(json!({ga: "us-a-1"})).unwrap(),
        "projects/UNSPECIFIED/zones/us-a-1/disks/d"
    );
    assert_eq!(
        gce(json!({ga: "us-a-1", beta: "us-b-1__us-b-2"})).unwrap(),
        "projects/UNSPECIFIED/regions/us-b/disks/d"
    );
    for zones in ["us-a-1__us-b-1", "us-a-1__nowhere"] {
        let error = gce(json!({ga: zones})).unwrap_err();
        assert!(
            error.starts_with("failed to get region from zones: "),
            "{error}"
        );
    }
    let read_only =
        inline(json!({"gcePersistentDisk": {"pdName": "d", "readOnly": true, "partition": 2}}));
    assert_eq!(read_only["name"], "pd.csi.storage.gke.io-d");
    assert_eq!(read_only["accessModes"], json!(["ReadOnlyMany"]));
    assert_eq!(
        read_only["csi"]["volumeAttributes"],
        json!({"partition": "2"})
    );
    let whole = inline(json!({"gcePersistentDisk": {"pdName": "d"}}));
    assert_eq!(whole["csi"]["volumeAttributes"], json!({"partition": ""}));
}

#[test]
fn azure_s_disks_must_be_managed() {
    let disk = |kind: Value| json!({"azureDisk": {"diskName": "d", "diskURI": "/a/b", "kind": kind, "fsType": "ext4"}});
    assert_eq!(handle(disk(json!("managed")), json!({})).unwrap(), "/a/b");
    assert_eq!(
        handle(disk(json!("Shared")), json!({})).unwrap_err(),
        "kind(Shared) is not supported in csi migration"
    );
    let made = inline(disk(json!("Managed")));
    assert_eq!(made["name"], "/a/b");
    assert_eq!(
        made["csi"]["volumeAttributes"],
        json!({"kind": "Managed", "fstype": "ext4"})
    );
}

#[test]
fn azure_s_shares_are_known_by_all_that_leads_to_them() {
    let share = |secret: &str, more: Value| {
        let mut share = json!({"secretName": secret, "shareName": "s"});
        share
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        json!({"azureFile": share})
    };
    let secret = "azure-storage-account-acme-secret";
    assert_eq!(
        handle(share(secret, json!({})), json!({})).unwrap(),
        "#acme#s#pv#ns"
    );
    let group = json!({"annotations": {"kubernetes.io/azure-file-resource-group": "g"}});
    let own = share("odd", json!({"secretNamespace": "vault"}));
    assert_eq!(handle(own, group).unwrap(), "g#odd#s#pv#vault");
    assert!(
        volume(share(secret, json!({})))
            .handle(&meta(json!({})), None)
            .is_err()
    );
    let made = inline(share(secret, json!({})));
    assert_eq!(made["name"], "#acme#s#data#ns");
    assert_eq!(made["accessModes"], json!(["ReadWriteMany"]));
    assert_eq!(
        made["csi"]["nodeStageSecretRef"],
        json!({"name": secret, "namespace": "ns"})
    );
}

#[test]
fn other_volumes_keep_their_names() {
    for (fields, handle_wanted) in [
        (json!({"cinder": {"volumeID": "c"}}), "c"),
        (json!({"portworxVolume": {"volumeID": "p"}}), "p"),
        (
            json!({"vsphereVolume": {"volumePath": "[ds] v.vmdk"}}),
            "[ds] v.vmdk",
        ),
    ] {
        assert_eq!(handle(fields, json!({})).unwrap(), handle_wanted);
    }
    let made = inline(json!({"portworxVolume": {"volumeID": "p", "readOnly": true}}));
    assert_eq!(made["accessModes"], json!(["ReadOnlyMany"]));
    assert_eq!(
        made["csi"],
        json!({"driver": "pxd.portworx.com", "volumeHandle": "p"})
    );
    let made = inline(json!({"vsphereVolume": {"volumePath": "v", "storagePolicyName": "gold"}}));
    assert_eq!(
        made["csi"]["volumeAttributes"],
        json!({"storagepolicyname": "gold"})
    );
}

/// The affinity of a volume of Google's with labels, and with terms of (label, zone).
fn affinity(labels: Value, terms: &[&[(&str, &str)]]) -> Vec<Vec<String>> {
    let terms = terms.iter().map(|term| {
        let all = term
            .iter()
            .map(|(key, value)| json!({"key": key, "operator": "In", "values": [value]}));
        json!({"matchExpressions": all.collect::<Vec<_>>()})
    });
    let terms: Vec<_> = terms.collect();
    let required: NodeSelector = crate::from_value(json!({"nodeSelectorTerms": terms})).unwrap();
    let labels = meta(json!({"labels": labels})).labels;
    let required = (!terms.is_empty()).then_some(&required);
    let disk = volume(json!({"gcePersistentDisk": {"pdName": "d"}}));
    let found = disk.affinity(labels.as_ref(), required);
    let terms = found.into_iter().flat_map(|all| all.node_selector_terms);
    let texts = terms.map(|term| {
        let all = term.match_expressions.into_iter().flatten();
        all.map(|one| format!("{}={}", one.key, one.values.unwrap_or_default().join(",")))
            .collect()
    });
    texts.collect()
}

#[test]
fn the_driver_s_label_takes_the_place_of_the_zone_s() {
    const ZONE: &str = "topology.kubernetes.io/zone";
    const BETA_ZONE: &str = "failure-domain.beta.kubernetes.io/zone";
    const BETA_REGION: &str = "failure-domain.beta.kubernetes.io/region";
    let none = Vec::<Vec<String>>::new();
    assert_eq!(affinity(json!({}), &[]), none);
    assert_eq!(
        affinity(
            json!({ZONE: "label"}),
            &[&[(ZONE, "a")], &[(ZONE, "b"), ("x", "y")]]
        ),
        [
            vec!["topology.gke.io/zone=a"],
            vec!["topology.gke.io/zone=b", "x=y"]
        ],
        "terms count more than labels"
    );
    assert_eq!(
        affinity(json!({}), &[&[(BETA_ZONE, "a"), (BETA_REGION, "r")]]),
        [["topology.gke.io/zone=a", "topology.kubernetes.io/region=r"]]
    );
    assert_eq!(
        affinity(json!({BETA_ZONE: "b__a __b"}), &[]),
        [["topology.gke.io/zone=a,b"]]
    );
    assert_eq!(
        affinity(json!({ZONE: "a"}), &[&[("x", "y")]]),
        [["x=y", "topology.gke.io/zone=a"]]
    );
    let azure: NodeSelector = crate::from_value(json!({"nodeSelectorTerms": [
        {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}]}))
    .unwrap();
    let disk = volume(json!({"azureDisk": {"diskURI": "/a/b"}}));
    let same = disk.affinity(None, Some(&azure));
    assert_eq!(same, Some(azure), "its driver goes by the zone's label");
}
