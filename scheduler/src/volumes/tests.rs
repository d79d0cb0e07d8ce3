//! The indexes of volumes and capacities find what a scan of all would, among few candidates.

use std::collections::BTreeSet;

use seams::{Rng, SeededRng};
use serde_json::{Value, json};

use super::*;
use crate::filters::volume_binding::find;
use crate::selector::selects;
use crate::testing::{merged, node};

const NODES: [&str; 3] = ["n0", "n1", "n2"];

fn node_of(name: &str, zone: &str) -> Arc<Node> {
    node(
        name,
        json!({"metadata": {"labels": {"disk": name, "zone": zone}}}),
    )
}

fn claim(name: &str) -> PersistentVolumeClaim {
    let metadata = json!({"namespace": "ns", "name": name});
    client::from_value(json!({"metadata": metadata, "spec": {"storageClassName": "a"}})).unwrap()
}

fn volume(name: &str, spec: Value) -> PersistentVolume {
    let spec = merged(json!({"storageClassName": "a"}), spec);
    let status = json!({"phase": "Available"});
    client::from_value(json!({"metadata": {"name": name}, "spec": spec, "status": status})).unwrap()
}

fn affinity(terms: Value) -> Value {
    json!({"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}})
}

fn capacity(name: &str, class: &str, topology: Value) -> Arc<CsiStorageCapacity> {
    let metadata = json!({"namespace": "ns", "name": name});
    let object = json!({"metadata": metadata, "storageClassName": class, "nodeTopology": topology});
    Arc::new(client::from_value(object).unwrap())
}

fn pick(rng: &SeededRng, all: &[&'static str]) -> &'static str {
    all[rng.below(all.len() as u64) as usize]
}

/// Up to two requirements on any of `keys`.
fn requirements(rng: &SeededRng, keys: &[&'static str]) -> Value {
    let all = (0..rng.below(3)).map(|_| {
        let values = Vec::from_iter((0..rng.below(3)).map(|_| pick(rng, &NODES)));
        let operator = pick(rng, &["In", "In", "In", "NotIn", "Exists"]);
        json!({"key": pick(rng, keys), "operator": operator, "values": values})
    });
    all.collect()
}

fn random_volume(rng: &SeededRng, name: &str) -> PersistentVolume {
    let terms = (0..rng.below(3)).map(|_| match rng.below(4) {
        0 => json!({"matchFields": requirements(rng, &["metadata.name"])}),
        _ => json!({"matchExpressions": requirements(rng, &["disk", "zone"])}),
    });
    let mut spec = affinity(terms.collect());
    spec["storageClassName"] = json!(pick(rng, &["a", "a", "a", "b"]));
    spec["capacity"] = json!({"storage": pick(rng, &["1", "2"])});
    match rng.below(8) {
        0 => spec["nodeAffinity"] = Value::Null,
        1 => spec["claimRef"] = json!({"namespace": "ns", "name": pick(rng, &["c", "d"])}),
        _ => {}
    }
    volume(name, spec)
}

fn change_at_random(volumes: &mut Volumes, rng: &SeededRng) {
    let name = &rng.below(12).to_string();
    let topology = match rng.below(4) {
        0 => Value::Null,
        1 => json!({"matchLabels": {"disk": pick(rng, &NODES), "zone": pick(rng, &NODES)}}),
        _ => json!({"matchExpressions": requirements(rng, &["disk", "zone"])}),
    };
    match rng.below(10) {
        0 => volumes.remove_volume(name),
        1 => volumes.assume_volume(random_volume(rng, name)),
        2 => volumes.forget_volume(name),
        3 => volumes.remove_capacity("ns", name),
        4..6 => volumes.set_capacity(&capacity(name, pick(rng, &["a", "b"]), topology)),
        _ => volumes.set_volume(&Arc::new(random_volume(rng, name))),
    }
}

fn chosen<'v>(all: impl Iterator<Item = &'v Arc<PersistentVolume>>, node: &Node) -> Option<String> {
    find(all, &claim("c"), node, &[]).map(|volume| volume.name().to_string())
}

fn reached<'v>(
    all: impl Iterator<Item = &'v Arc<CsiStorageCapacity>>,
    node: &Node,
) -> BTreeSet<&'v str> {
    let all = all.filter(|one| selects(one.node_topology.as_ref(), node.labels.iter()));
    all.map(|one| name(&one.metadata)).collect()
}

#[test]
fn the_indexes_find_what_a_scan_finds_after_random_changes() {
    // The values of both labels are the same, so that only the key tells them apart.
    let nodes = [("n0", "n1"), ("n1", "n1"), ("n2", "n0")].map(|(name, zone)| node_of(name, zone));
    let (claim, mut found) = (claim("c"), 0);
    for seed in 0..10 {
        let (rng, mut volumes) = (SeededRng::new(seed), Volumes::default());
        for _ in 0..200 {
            change_at_random(&mut volumes, &rng);
            for node in &nodes {
                let names = BTreeSet::from_iter(volumes.volumes.real.keys());
                let all = names.into_iter().filter_map(|name| volumes.volume(name));
                let wanted = chosen(all.filter(|one| one.class == "a"), node);
                assert_eq!(
                    chosen(volumes.candidates(&claim, node), node),
                    wanted,
                    "seed {seed}"
                );
                found += usize::from(wanted.is_some());

                let all = volumes.capacities.values();
                let wanted = reached(all.filter(|one| one.storage_class_name == "a"), node);
                assert_eq!(
                    reached(volumes.capacities("a", node), node),
                    wanted,
                    "seed {seed}"
                );
            }
        }
    }
    assert!((600..5400).contains(&found), "{found} of 6000");
}

#[test]
fn a_node_has_few_candidates_though_its_zone_has_many() {
    let mut volumes = Volumes::default();
    for name in (0..200).map(|at| format!("n{at}")) {
        let here = json!([
            {"key": "zone", "operator": "In", "values": ["z"]},
            {"key": "disk", "operator": "In", "values": [name]},
        ]);
        let topology = json!({"matchExpressions": here});
        volumes.set_volume(&Arc::new(volume(&name, affinity(json!([topology])))));
        volumes.set_capacity(&capacity(&name, "a", topology));
        let promised = json!({"claimRef": {"namespace": "ns", "name": name}});
        volumes.set_volume(&Arc::new(volume(&format!("{name}-taken"), promised)));
    }
    // Its own, and the first of the zone.
    let node = node_of("n7", "z");
    assert_eq!(volumes.candidates(&claim("c"), &node).count(), 2);
    assert_eq!(volumes.capacities("a", &node).count(), 2);
}
