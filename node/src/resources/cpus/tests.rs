//! The static policy on a server with two sockets, read from a sysfs tree in a directory.

use std::fs;
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::Pod;
use node_base::config::{Config, CpuSet, StaticCpuOptions};
use node_base::spec::PodExt;
use proptest::collection::{btree_set, vec};
use proptest::prelude::{any, proptest};
use serde_json::{Value, json};

use super::topology::Topology;
use super::*;
use crate::machine::Machine;
use crate::resources::amounts::tests::{container, pod};
use crate::resources::values::{Limits, container_resources};

/// Cores 0-7 and 8-15 are the sockets and NUMA nodes, four cores share a cache, and CPU N + 16 is
/// the second thread of core N. A third NUMA node has only memory.
static SERVER: LazyLock<Topology> = LazyLock::new(|| {
    let root = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    };
    write("cpu/online", "0-31");
    write("node/node2/cpulist", "");
    for cpu in 0..32_u16 {
        for (path, cores) in [
            (format!("cpu/cpu{cpu}/topology/thread_siblings_list"), 1),
            (format!("cpu/cpu{cpu}/cache/index3/shared_cpu_list"), 4),
            (format!("cpu/cpu{cpu}/topology/core_siblings_list"), 8),
            (format!("node/node{}/cpulist", cpu % 16 / 8), 8),
        ] {
            let group = (0..32_u16).filter(|other| other % 16 / cores == cpu % 16 / cores);
            write(&path, &CpuSet::from_iter(group).to_string());
        }
    }
    Topology::read(root.path()).unwrap()
});

fn set(text: &str) -> CpuSet {
    text.parse().unwrap()
}

/// `option` is the name of the one option that is on, or empty.
pub(crate) fn policy(reserved: &str, option: &str) -> Policy {
    let mut options = StaticCpuOptions::default();
    for (name, is_on) in options.by_name() {
        *is_on = name == option;
    }
    Policy::new(SERVER.clone(), options, &set(reserved), 0).unwrap()
}

fn fixed(name: &str, cpus: &str) -> Value {
    let amounts = json!({ "cpu": cpus, "memory": "1Gi" });
    container(name, amounts.clone(), amounts)
}

/// A Guaranteed pod with one container of the same name.
pub(crate) fn guaranteed(name: &str, cpus: &str) -> Pod {
    pod(name, json!({ "containers": [fixed(name, cpus)] }))
}

#[test]
fn cpus_are_packed_by_numa_node_cache_and_core() {
    let by_cache = "prefer-align-cpus-by-uncorecache";
    for (reserved, option, count, want) in [
        ("0", "", "1", "16"),
        ("0", "", "2", "1,17"),
        ("0", "", "3", "1,16-17"),
        ("0", "", "16", "8-15,24-31"),
        ("0", "", "18", "1,8-15,17,24-31"),
        ("8,24", "", "2", "9,25"),
        ("0-6,16-22", "", "4", "8-9,24-25"),
        ("0-7", "", "2", "8,24"),
        ("0-15", "", "3", "16-18"),
        ("0-2", "", "4", "3-4,19-20"),
        ("0-2", by_cache, "4", "4-5,20-21"),
        ("0", by_cache, "10", "1,4-7,17,20-23"),
    ] {
        let cpus = policy(reserved, option)
            .assign(&guaranteed("a", count), &set(""))
            .unwrap();
        assert_eq!(
            cpus["a"].to_string(),
            want,
            "{count} beside {reserved} {option}"
        );
    }
}

#[test]
fn only_guaranteed_containers_with_whole_cpus_lose_their_quota() {
    let machine = Machine {
        cpu_policy: Some(Arc::new(policy("0", ""))),
        ..Default::default()
    };
    let quotas = |pod: Pod, machine: &Machine| {
        let first = container_resources(&pod, &pod.pod_spec().containers[0], machine);
        (first.cpu_quota, Limits::of_pod(&pod, machine).cpu_quota)
    };
    assert_eq!(quotas(guaranteed("a", "1"), &machine), (-1, None));
    assert_eq!(
        quotas(guaranteed("a", "1"), &Machine::default()),
        (100_000, Some(100_000))
    );
    for (spec, want) in [
        (
            json!({ "containers": [fixed("a", "1500m"), fixed("b", "1")] }),
            (150_000, None),
        ),
        (
            json!({ "containers": [fixed("a", "1"), { "name": "b" }] }),
            (100_000, None),
        ),
        (
            json!({ "containers": [fixed("a", "1")], "resources": fixed("", "2")["resources"] }),
            (100_000, Some(200_000)),
        ),
    ] {
        assert_eq!(quotas(pod("a", spec), &machine), want);
    }
}

#[test]
fn reserved_cpus_are_required_and_must_exist() {
    let reserving =
        |millicores| Policy::new(SERVER.clone(), Default::default(), &set(""), millicores);
    assert_eq!(reserving(0), Err(CpuSettingsError::NoReservation));
    assert_eq!(reserving(1200).unwrap().allocatable(), set("1-15,17-31"));

    let mut config = Config::new("n");
    config.system_reserved = [("cpu".into(), "100m".into())].into();
    config.reserved_cpus = online_cpus().unwrap();
    assert_eq!(Machine::detect(&config).unwrap().allocatable["cpu"], 0);
    config.reserved_cpus = set("65535");
    let error = Machine::detect(&config)
        .unwrap_err()
        .downcast::<CpuSettingsError>();
    assert!(matches!(error, Ok(CpuSettingsError::Offline(_))));
}

#[test]
fn a_strict_reservation_is_shared_only_when_nothing_else_is_left() {
    assert_eq!(policy("0", "").shared_pool(&set("1")), set("0,2-31"));
    let strict = policy("0", "strict-cpu-reservation");
    assert_eq!(strict.shared_pool(&set("1")), set("2-31"));
    assert_eq!(strict.shared_pool(&set("1-31")), set("0"));
}

#[test]
fn full_cores_exclude_odd_counts_and_the_siblings_of_reserved_cpus() {
    let (policy, others) = (
        policy("0-1", "full-pcpus-only"),
        [Arc::new(guaranteed("b", "26"))],
    );
    let admit = |count| policy.admit(&guaranteed("a", count), &others);
    assert_eq!((admit("2"), admit("1500m")), (Ok(()), Ok(())));
    assert_eq!(
        admit("1"),
        Err(AlignmentError::PartialCore {
            requested: 1,
            threads: 2
        })
    );
    assert_eq!(
        admit("4"),
        Err(AlignmentError::TooFewCores {
            available: 2,
            requested: 4,
            threads: 2
        })
    );
}

proptest! {
    #[test]
    fn a_pod_gets_its_peak_and_concurrent_containers_never_overlap(
        inits in vec((1..5_usize, any::<bool>()), 0..4),
        main in 1..9_usize,
        taken in btree_set(1..32_u16, 0..20),
        option in 0..3_usize,
    ) {
        let policy = policy("0", ["", "full-pcpus-only", "prefer-align-cpus-by-uncorecache"][option]);
        let unit = if policy.options.full_cores_only { 2 } else { 1 };
        let usable = |cpus: &CpuSet| if unit == 2 { SERVER.full_cores(cpus) } else { cpus.clone() };
        let members = [inits, vec![(main, false)]].concat();
        let mut specs = Vec::new();
        for (index, (count, is_sidecar)) in members.iter().enumerate() {
            specs.push(fixed(&index.to_string(), &(count * unit).to_string()));
            specs[index]["restartPolicy"] = json!(is_sidecar.then_some("Always"));
        }
        let main = specs.pop();
        let pod = pod("a", json!({ "initContainers": specs, "containers": [main] }));
        let taken = CpuSet::from_iter(taken);
        let mut free = usable(&(&policy.allocatable() - &taken));
        let cpus = policy.assign(&pod, &taken);
        assert_eq!(cpus.is_some(), peak_count(&pod) <= free.len());
        if let Some(cpus) = cpus {
            assert_eq!(CpuSet::union_of(cpus.values()).len(), peak_count(&pod));
            for (own, (count, is_sidecar)) in cpus.values().zip(members) {
                assert_eq!(usable(own).len(), count * unit);
                assert!(own.is_subset(&free));
                if is_sidecar {
                    free = &free - own;
                }
            }
        }
    }
}
