//! Volumes of plugins that drivers took over: counted and placed as the driver's.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::testing::{Cluster, node, on, pod};

const AWS: &str = "kubernetes.io/aws-ebs";
const DRIVER: &str = "ebs.csi.aws.com";
const ZONE: &str = "topology.kubernetes.io/zone";
const TOO_MANY: &str = "0/1 nodes are available: 1 node(s) exceed max volume count.";

fn read<T: DeserializeOwned>(object: Value) -> Arc<T> {
    Arc::new(client::from_value(object).unwrap())
}

/// A claim that is bound to a volume with a source.
fn bind(cluster: &mut Cluster, claim: &str, volume: Value) {
    let volumes = &mut cluster.cache.snapshot_mut().volumes;
    volumes.set_claim(&read(json!({
        "metadata": {"name": claim, "namespace": "default",
            "annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
        "spec": {"volumeName": volume["metadata"]["name"]},
        "status": {"phase": "Bound"},
    })));
    volumes.set_volume(&read(volume));
}

/// What is known of drivers on a node: those that it has, with limits, and the plugins that it leaves
/// to them.
fn drivers(cluster: &mut Cluster, node: &str, limits: &[(&str, i64)], migrated: &str) {
    let drivers = limits
        .iter()
        .map(|(name, count)| json!({"name": name, "allocatable": {"count": count}}));
    let annotations = json!({"storage.alpha.kubernetes.io/migrated-plugins": migrated});
    let volumes = &mut cluster.cache.snapshot_mut().volumes;
    volumes.set_node(&read(json!({
        "metadata": {"name": node, "annotations": annotations},
        "spec": {"drivers": drivers.collect::<Vec<_>>()},
    })));
}

fn ebs(name: &str, id: &str, more: Value) -> Value {
    let mut volume = json!({"metadata": {"name": name},
        "spec": {"capacity": {"storage": "1Gi"}, "awsElasticBlockStore": {"volumeID": id}}});
    let spec = volume["spec"].as_object_mut().unwrap();
    spec.extend(more.as_object().unwrap().clone());
    volume
}

fn with_claim(claim: &str) -> Value {
    json!({"spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]}})
}

fn inline(id: &str) -> Value {
    json!({"spec": {"volumes": [{"name": "v", "awsElasticBlockStore": {"volumeID": id}}]}})
}

#[test]
fn volumes_with_and_without_claims_count_for_the_driver() {
    let placed = pod("placed", on("n", inline("aws://a/vol-1")));
    let mut cluster = Cluster::new([node("n", json!({}))]).with([placed]);
    bind(&mut cluster, "one", ebs("pv-1", "vol-1", json!({})));
    bind(&mut cluster, "two", ebs("pv-2", "aws:///vol-2", json!({})));
    assert!(
        cluster.attempt(&pod("p", with_claim("two")), 0).places(),
        "no limit is known"
    );

    drivers(&mut cluster, "n", &[(DRIVER, 1)], "");
    assert!(
        cluster.attempt(&pod("p", with_claim("one")), 0).places(),
        "it is there already"
    );
    for wanted in [with_claim("two"), inline("vol-3")] {
        assert_eq!(cluster.place(&pod("p", wanted)).unwrap_err(), TOO_MANY);
    }
    drivers(&mut cluster, "n", &[(DRIVER, 2), ("other", 0)], "");
    assert_eq!(cluster.place(&pod("p", with_claim("two"))).unwrap(), "n");
}

#[test]
fn a_volume_that_is_yet_to_be_made_counts_for_the_driver_of_its_class() {
    let mut cluster = Cluster::new([node("n", json!({}))]);
    let volumes = &mut cluster.cache.snapshot_mut().volumes;
    for (class, provisioner) in [("aws", AWS), ("vsphere", "kubernetes.io/vsphere-volume")] {
        volumes.set_class(&read(
            json!({"metadata": {"name": class}, "provisioner": provisioner,
            "volumeBindingMode": "WaitForFirstConsumer"}),
        ));
        volumes.set_claim(&read(
            json!({"metadata": {"name": class, "namespace": "default"},
            "spec": {"storageClassName": class}}),
        ));
    }
    drivers(
        &mut cluster,
        "n",
        &[(DRIVER, 0), ("csi.vsphere.vmware.com", 0)],
        "",
    );
    let refused = cluster.place(&pod("p", with_claim("aws")));
    assert_eq!(refused.unwrap_err(), TOO_MANY);
    // Upstream's scheduler does not know that vSphere's plugin was taken over.
    assert_eq!(
        cluster.place(&pod("q", with_claim("vsphere"))).unwrap(),
        "n"
    );
}

#[test]
fn a_volume_that_the_driver_cannot_name_is_an_error_where_there_are_drivers() {
    let disk = json!({"spec": {"volumes": [{"name": "v", "azureDisk": {"diskURI": "u", "kind": "Dedicated"}}]}});
    let mut cluster = Cluster::new([node("n", json!({}))]);
    assert!(cluster.attempt(&pod("p", disk.clone()), 0).places());
    drivers(&mut cluster, "n", &[], "");
    assert_eq!(
        cluster.place(&pod("p", disk)).unwrap_err(),
        "running \"NodeVolumeLimits\" filter plugin: converting volume(v) from inline to csi: kind(Dedicated) is not supported in csi migration"
    );
}

#[test]
fn a_bound_volume_is_reached_by_the_driver_s_label_where_the_plugin_was_taken_over() {
    let labels = json!({"metadata": {"labels": {"topology.ebs.csi.aws.com/zone": "a"}}});
    let mut cluster = Cluster::new([node("n", labels)]);
    let affinity = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [
        {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}]}}});
    bind(&mut cluster, "c", ebs("pv", "vol-1", affinity));
    let wanting = pod("p", with_claim("c"));
    let unreachable =
        "0/1 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity.";
    assert_eq!(cluster.place(&wanting).unwrap_err(), unreachable);
    drivers(&mut cluster, "n", &[], "kubernetes.io/gce-pd");
    assert_eq!(cluster.place(&wanting).unwrap_err(), unreachable);
    drivers(
        &mut cluster,
        "n",
        &[],
        &format!("kubernetes.io/gce-pd,{AWS}"),
    );
    assert_eq!(cluster.place(&wanting).unwrap(), "n");

    bind(&mut cluster, "odd", ebs("odd", "aws://odd", json!({})));
    let error = cluster.place(&pod("q", with_claim("odd"))).unwrap_err();
    let expected = "running \"VolumeBinding\" filter plugin: could not translate pv: ";
    assert!(error.starts_with(expected), "{error}");
}
