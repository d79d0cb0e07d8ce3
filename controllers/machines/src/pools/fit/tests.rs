//! Growth and shrinking on nodes with 4 CPUs.

use client::from_value;

use super::*;

fn pool(name: &str, cpu: &str) -> Candidate {
    let info = json!({"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "110"}});
    Candidate {
        name: name.into(),
        info: from_value(info).unwrap(),
        room: 10,
        ..Candidate::default()
    }
}

fn pods(prefix: &str, count: usize, cpu: &str, mut spec: Value) -> Vec<Arc<Pod>> {
    spec["schedulerName"] = "default-scheduler".into();
    spec["containers"] = json!([{"resources": {"requests": {"cpu": cpu}}}]);
    let pod = |index| {
        json!({
            "metadata": {"namespace": "default", "uid": format!("{prefix}{index}"), "labels": {"app": prefix}},
            "spec": spec,
            "status": {"conditions": [{"type": "PodScheduled", "status": "False", "reason": UNSCHEDULABLE}]},
        })
    };
    (0..count)
        .map(|index| Arc::new(from_value(pod(index)).unwrap()))
        .collect()
}

fn wanted(pools: &[Candidate], pending: Vec<Arc<Pod>>, daemons: &[Pod]) -> Value {
    let input = Input {
        pools: pools.to_vec(),
        pending,
        daemons: daemons.to_vec(),
        seed: 0,
    };
    json!(advise(Simulation::default(), input).wanted)
}

#[test]
fn growth_counts_daemon_sets_and_upcoming_machines() {
    let pending = || pods("p", 6, "2", json!({}));
    assert_eq!(wanted(&[pool("a", "4")], pending(), &[]), json!({"a": 3}));

    let spec = json!({"schedulerName": "default-scheduler", "containers": [{"resources": {"limits": {"cpu": "1"}}}]});
    let set = json!({"metadata": {"uid": "d"}, "spec": {"template": {"spec": spec}}});
    let daemon = daemon_pod(&serde_json::from_str(&set.to_string()).unwrap()).unwrap();
    assert_eq!(
        wanted(&[pool("a", "4")], pending(), &[daemon]),
        json!({"a": 6})
    );

    let growing = Candidate {
        machines: 2,
        upcoming: vec!["x".into(), "y".into()],
        ..pool("a", "4")
    };
    assert_eq!(wanted(&[growing], pending(), &[]), json!({"a": 3}));

    let nearly_full = Candidate {
        room: 1,
        ..pool("b", "4")
    };
    assert_eq!(
        wanted(&[pool("a", "8"), nearly_full], pending(), &[]),
        json!({"a": 1, "b": 1})
    );

    let unknown = Candidate {
        info: None,
        ..pool("a", "4")
    };
    assert_eq!(wanted(&[unknown], pending(), &[]), json!({"a": 1}));
}

#[test]
fn under_a_quota_a_daemon_set_counts_as_its_newest_pod() {
    let spec = |cpu: &str| json!({"containers": [{"resources": {"requests": {"cpu": cpu}}}]});
    let set = json!({"metadata": {"namespace": "a", "uid": "d"}, "spec": {"template": {"spec": spec("3")}}});
    let sets = [Arc::new(serde_json::from_str(&set.to_string()).unwrap())];
    let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "d", "controller": true});
    for (with_quota, placed, expected) in [
        ("b", vec![], vec![3000]),
        ("a", vec![], vec![]),
        ("a", vec![("a", "2"), ("a", "1")], vec![1000]),
        ("a", vec![("b", "2")], vec![]),
    ] {
        let mut simulation = Simulation::default();
        for (second, (namespace, cpu)) in placed.iter().enumerate() {
            let created = format!("2030-01-01T00:00:0{second}Z");
            let metadata = json!({"namespace": namespace, "uid": cpu, "creationTimestamp": created, "ownerReferences": [owner]});
            let pod = from_value(json!({"metadata": metadata, "spec": spec(cpu)})).unwrap();
            simulation.bind(&pod, "x");
        }
        let pods = daemon_pods(&sets, &BTreeSet::from([with_quota]), &simulation);
        let cpus = Vec::from_iter(pods.iter().map(|pod| pod.requests.cpu));
        assert_eq!(cpus, expected, "{with_quota} {placed:?}");
    }
}

#[test]
fn only_a_pool_that_passes_the_filters_grows() {
    let mut tainted = pool("b", "4");
    tainted.template =
        from_value(json!({"zone": "z", "taints": [{"key": "k", "effect": "NoSchedule"}]})).unwrap();
    let pools = [pool("a", "4"), tainted];
    let zone = json!({"topology.kubernetes.io/zone": "z"});
    let term =
        json!({"topologyKey": HOSTNAME_LABEL, "labelSelector": {"matchLabels": {"app": "p"}}});
    let apart =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    for (cpu, spec, expected) in [
        ("5", json!({}), json!({})),
        ("1", json!({"priority": -11}), json!({})),
        ("1", json!({"nodeSelector": zone}), json!({})),
        (
            "1",
            json!({"nodeSelector": zone, "tolerations": [{"operator": "Exists"}]}),
            json!({"b": 1}),
        ),
        ("1", json!({"affinity": apart}), json!({"a": 3})),
    ] {
        assert_eq!(
            wanted(&pools, pods("p", 3, cpu, spec.clone()), &[]),
            expected,
            "{spec}"
        );
    }
}

#[test]
fn free_room_is_promised_only_once() {
    for (loads, removable, expected) in [
        ([1, 1, 1], 3, 2),
        ([1, 1, 1], 1, 1),
        ([2, 2, 2], 3, 1),
        ([3, 3, 3], 3, 0),
        ([0, 0, 0], 3, 3),
    ] {
        let mut simulation = Simulation::default();
        let mut candidate = Candidate {
            removable,
            upcoming: vec!["new".into()],
            ..pool("a", "4")
        };
        for (name, load) in ["x", "y", "z"].into_iter().zip(loads) {
            simulation.set_node(&template_node(&candidate, name, &[]).unwrap());
            for pod in pods(name, load, "1", json!({})) {
                simulation.bind(&pod, name);
            }
            candidate.underused.push(name.into());
        }
        let advice = advise(
            simulation,
            Input {
                pools: vec![candidate],
                ..Input::default()
            },
        );
        assert_eq!(advice.idle.len(), expected, "{loads:?}");
    }
}

#[test]
fn a_new_node_that_rejects_a_pod_is_neither_removed_nor_duplicated() {
    for (pending, idle) in [(1, 0), (0, 1)] {
        let mut simulation = Simulation::default();
        simulation.set_node(&template_node(&pool("a", "1"), "x", &[]).unwrap());
        let candidate = Candidate {
            machines: 1,
            removable: 1,
            upcoming: vec!["x".into()],
            underused: vec!["x".into()],
            ..pool("a", "4")
        };
        let input = Input {
            pools: vec![candidate],
            pending: pods("p", pending, "2", json!({})),
            ..Input::default()
        };
        let advice = advise(simulation, input);
        assert_eq!((advice.wanted.len(), advice.idle.len()), (0, idle));
    }
}
