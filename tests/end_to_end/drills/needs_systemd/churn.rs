//! An hour of churn of pods, namespaces and CRDs, during which the resource usage of masters and nodes must level off.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::drills::{Host, bed};
use crate::support::Kubectl;

const SAMPLES: u32 = 12;
/// A batch is one round through each master. The number is fixed, also on a slow machine, since the first half of
/// the run must fill the watch caches and the store's log.
const BATCHES_PER_SAMPLE: u32 = 10;
const BATCH_INTERVAL: Duration = Duration::from_secs(30);
/// The growth that counts as noise: a part of the value, and a few units.
const NOISE_PERCENT: u64 = 10;
const NOISE_UNITS: u64 = 5;

#[test]
#[ignore = "an hour: make soak"]
fn soak_resource_usage_levels_off() {
    bed(|bed| {
        let hosts = bed.hosts(["m1", "m2", "m3", "n1:nat", "n2:nat"]);
        let [m1, m2, m3, n1, n2] = &hosts;
        m1.sh("trireme init --address 10.0.0.1 --set deleted-volume-retention=10s --start");
        for (master, node) in [(m2, n1), (m3, n2)] {
            master.join_master(m1, "--start");
            node.sh(&format!("{} --start", m1.sh("trireme token create").trim()));
        }
        let start = Instant::now();
        let mut usage = BTreeMap::<(String, &str), Vec<u64>>::new();
        for batch in 1..=SAMPLES * BATCHES_PER_SAMPLE {
            thread::scope(|scope| {
                for master in [m1, m2, m3] {
                    scope.spawn(move || round(master, &format!("round-{batch}-{}", master.name)));
                }
            });
            thread::sleep((BATCH_INTERVAL * batch).saturating_sub(start.elapsed()));
            if batch % BATCHES_PER_SAMPLE != 0 {
                continue;
            }
            m1.kubectl().is_gone("persistentvolumes");
            for host in &hosts {
                let values = measure(host);
                println!("{} after {batch} batches: {values:?}", host.name);
                for (name, value) in values {
                    usage.entry((name, &host.name)).or_default().push(value);
                }
            }
        }
        usage.retain(|(name, _), samples| match name.as_str() {
            "pid" => samples.iter().any(|pid| *pid != samples[0]),
            _ => !levels_off(samples),
        });
        assert!(usage.is_empty(), "{usage:?}");
    });
}

/// Creates the objects of `churn.yaml` through a master, uses them, and deletes them.
fn round(master: &Host, name: &str) {
    // kubectl would keep a file for each API group.
    let cache = tempfile::tempdir().unwrap();
    let kubeconfig = cache.path().join("kubeconfig");
    fs::copy(master.path("/etc/trireme/admin.kubeconfig"), &kubeconfig).unwrap();
    let server = format!("--server=https://{}:6443", master.address);
    let kubectl = Kubectl::of(kubeconfig).with(&[&server, "--namespace", name]);

    let objects = include_str!("churn.yaml").replace("ROUND", name);
    kubectl.feed(&["create", "--validate=false", "-f-"], &objects);
    let widget = format!(
        "apiVersion: {name}.example.com/v1\nkind: Widget\nmetadata: {{name: a}}\nround: {name}"
    );
    kubectl.feed(&["apply", "--server-side", "-f-"], &widget);
    kubectl.must(&["rollout", "status", "statefulset/web", "--timeout=3m"]);
    kubectl.prints(
        &["exec", "web-0", "--", "timeout", "5", "wget", "-qO-", "web"],
        name,
    );
    let (namespace, crd) = (
        format!("namespace/{name}"),
        format!("crd/widgets.{name}.example.com"),
    );
    kubectl.must(&["delete", &namespace, &crd, "--timeout=3m"]);
}

fn measure(host: &Host) -> BTreeMap<String, u64> {
    let output = host.sh(include_str!("churn.sh"));
    let pairs = output.lines().map(|line| line.split_once(' ').unwrap());
    let values =
        BTreeMap::from_iter(pairs.map(|(name, value)| (name.into(), value.parse().unwrap())));
    // Zero would be a measurement that failed.
    assert!(values.values().all(|value| *value > 0), "{output}");
    values
}

/// Whether the last quarter of the samples returns to the peak of the first half. Logs and caches grow in a sawtooth.
fn levels_off(samples: &[u64]) -> bool {
    let peak = samples[..samples.len() / 2].iter().max().unwrap();
    let limit = peak + peak * NOISE_PERCENT / 100 + NOISE_UNITS;
    samples[samples.len() * 3 / 4..]
        .iter()
        .any(|value| *value <= limit)
}

#[test]
fn steady_growth_does_not_level_off() {
    assert!(levels_off(&[40, 80, 120, 60, 100, 140, 70, 150]));
    assert!(!levels_off(&[100, 110, 120, 130, 140, 150, 160, 170]));
}
