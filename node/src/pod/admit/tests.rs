//! Admission of pods on a node with 2 CPUs, 1000 bytes of memory and room for 4 pods.

use client::from_value;
use serde_json::{Value, json};

use super::*;
use crate::runtime::cri;

struct Host {
    config: Config,
    capabilities: Capabilities,
    allocatable: Amounts,
    node: Option<Node>,
}

impl Host {
    fn new() -> Self {
        let node = json!({
            "metadata": { "name": "node", "labels": { "zone": "a", "size": "5" } },
        });
        let allocatable = [
            ("cpu", 2000),
            ("memory", 1000),
            ("pods", 4),
            ("example.com/seat", 1),
        ];
        Self {
            config: Config::new("node"),
            capabilities: Capabilities::default(),
            allocatable: allocatable
                .map(|(name, amount)| (name.into(), amount))
                .into(),
            node: Some(from_value(node).unwrap()),
        }
    }

    fn facts(&self) -> NodeFacts<'_> {
        NodeFacts {
            config: &self.config,
            capabilities: &self.capabilities,
            allocatable: &self.allocatable,
            node: self.node.as_ref(),
            has_apparmor: false,
            minor: Minor::NEWEST,
        }
    }

    /// The reason of the rejection; empty if the pod is admitted.
    fn reason(&self, pod: &Pod, others: &[Arc<Pod>]) -> String {
        let rejection = admit(pod, others, &self.facts()).err();
        rejection.map(|one| one.reason).unwrap_or_default()
    }

    fn reason_for(&self, spec: Value) -> String {
        self.reason(&pod("new", spec), &[])
    }
}

fn pod(uid: &str, mut spec: Value) -> Arc<Pod> {
    if spec.get("containers").is_none() {
        spec["containers"] = json!([{ "name": "c" }]);
    }
    Arc::new(from_value(json!({ "metadata": { "uid": uid }, "spec": spec })).unwrap())
}

fn container(mut fields: Value) -> Value {
    fields["name"] = json!("c");
    json!({ "containers": [fields] })
}

fn requesting(uid: &str, requests: Value) -> Arc<Pod> {
    pod(
        uid,
        container(json!({ "resources": { "requests": requests } })),
    )
}

#[test]
fn requests_must_fit_beside_other_pods() {
    let host = Host::new();
    let others = [requesting(
        "a",
        json!({ "cpu": "1500m", "example.com/seat": "1" }),
    )];
    let reason = |requests| host.reason(&requesting("new", requests), &others);
    assert_eq!(
        reason(json!({ "cpu": "500m", "example.com/unlisted": "9" })),
        ""
    );
    assert_eq!(reason(json!({ "memory": "1001" })), "OutOfmemory");
    assert_eq!(
        reason(json!({ "example.com/seat": "1" })),
        "OutOfexample.com/seat"
    );
    assert_eq!(
        reason(json!({ "hugepages-2Mi": "2Mi" })),
        "OutOfhugepages-2Mi"
    );
    assert_eq!(host.reason(&others[0], &others), "");

    let large = requesting("new", json!({ "cpu": "501m", "memory": "8Ei" }));
    let message =
        "Node didn't have enough resource: cpu, requested: 501, used: 1500, capacity: 2000";
    assert_eq!(
        admit(&large, &others, &host.facts()),
        Err(Rejection::new("OutOfcpu", message))
    );

    let full = ["a", "b", "c", "d"].map(|uid| pod(uid, json!({})));
    assert_eq!(host.reason(&large, &full), "OutOfpods");
}

#[test]
fn host_ports_conflict_by_protocol_and_address() {
    let listening = |uid, ip: &str, protocol: &str| {
        let port =
            json!({ "containerPort": 1, "hostPort": 80, "hostIP": ip, "protocol": protocol });
        pod(
            uid,
            container(json!({ "ports": [{ "containerPort": 2 }, port] })),
        )
    };
    let reason = |used, ip, protocol| {
        Host::new().reason(
            &listening("new", ip, protocol),
            &[listening("a", used, "TCP")],
        )
    };
    assert_eq!(reason("192.0.2.1", "192.0.2.1", "TCP"), "NodePorts");
    assert_eq!(reason("192.0.2.1", "", "TCP"), "NodePorts");
    assert_eq!(reason("0.0.0.0", "192.0.2.1", "TCP"), "NodePorts");
    assert_eq!(reason("192.0.2.1", "192.0.2.2", "TCP"), "");
    assert_eq!(reason("", "", "UDP"), "");
}

#[test]
fn selectors_and_affinity_are_checked_if_the_node_is_known() {
    let mut host = Host::new();
    let terms = |terms: Value| {
        let required = json!({ "nodeSelectorTerms": terms });
        json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } } })
    };
    let term = |list: &str, key: &str, operator: &str, values: &[&str]| json!({ list: [{ "key": key, "operator": operator, "values": values }] });
    let by_name = term("matchFields", "metadata.name", "In", &["node"]);
    let large = term("matchExpressions", "size", "Gt", &["9"]);
    let in_zone = term("matchExpressions", "zone", "In", &["c", "b", "a"]);
    assert_eq!(host.reason_for(terms(json!([large, by_name]))), "");
    assert_eq!(host.reason_for(terms(json!([in_zone]))), "");
    assert_eq!(host.reason_for(terms(json!([large, {}]))), "NodeAffinity");
    assert_eq!(host.reason_for(json!({ "nodeName": "other" })), "NodeName");

    let elsewhere = json!({ "nodeSelector": { "zone": "b" } });
    assert_eq!(host.reason_for(elsewhere.clone()), "NodeAffinity");
    host.node = None;
    assert_eq!(host.reason_for(elsewhere), "");
}

#[test]
fn only_no_execute_taints_reject() {
    let mut host = Host::new();
    let taints = json!({ "taints": [
        { "key": "soft", "effect": "NoSchedule" },
        { "key": "hard", "value": "1", "effect": "NoExecute" },
    ] });
    host.node.as_mut().unwrap().spec = Some(from_value(taints).unwrap());
    let reason = |toleration: Value| host.reason_for(json!({ "tolerations": [toleration] }));
    assert_eq!(reason(json!({ "key": "hard", "value": "1" })), "");
    assert_eq!(reason(json!({ "operator": "Exists" })), "");
    assert_eq!(
        reason(json!({ "key": "hard", "value": "2" })),
        "TaintToleration"
    );
    assert_eq!(
        reason(json!({ "operator": "Exists", "effect": "NoSchedule" })),
        "TaintToleration"
    );
}

#[test]
fn two_more_sysctls_are_safe_in_1_37() {
    for name in [
        "net.ipv4.tcp_notsent_lowat",
        "net.ipv4.tcp_slow_start_after_idle",
    ] {
        let context = json!({ "sysctls": [{ "name": name, "value": "1" }] });
        let pod = pod("new", json!({ "securityContext": context }));
        assert!(sysctls::check(&pod, &[], Minor::V1_36).is_err());
        assert!(sysctls::check(&pod, &[], Minor::V1_37).is_ok());
    }
}

#[test]
fn sysctls_must_be_allowed_and_namespaced() {
    let mut host = Host::new();
    host.config.allowed_unsafe_sysctls = vec!["net/core/*".into(), "vm.swappiness".into()];
    let message = |name: &str, on_host: bool| {
        let context = json!({ "sysctls": [{ "name": name, "value": "1" }] });
        let spec =
            json!({ "hostNetwork": on_host, "hostIPC": on_host, "securityContext": context });
        let rejection = admit(&pod("new", spec), &[], &host.facts()).err();
        rejection.map(|one| format!("{}: {}", one.reason, one.message))
    };
    assert_eq!(message("kernel/shm_rmid_forced", false), None);
    assert_eq!(message("net.core.somaxconn", false), None);
    assert_eq!(
        message("kernel.msgmax", false).unwrap(),
        "SysctlForbidden: forbidden sysctl: \"kernel.msgmax\" not allowlisted"
    );
    assert!(
        message("net.core.somaxconn", true)
            .unwrap()
            .contains("host Net")
    );
    assert!(
        message("kernel.shm_rmid_forced", true)
            .unwrap()
            .contains("host IPC")
    );
    assert!(
        message("vm.swappiness", false)
            .unwrap()
            .contains("namespaced")
    );
}

#[test]
fn features_that_the_node_lacks_are_rejected() {
    let mount = |mode: &str| {
        container(
            json!({ "volumeMounts": [{ "name": "v", "mountPath": "/v", "recursiveReadOnly": mode }] }),
        )
    };
    let apparmor =
        |kind: &str| json!({ "securityContext": { "appArmorProfile": { "type": kind } } });
    let strict = json!({ "securityContext": { "supplementalGroupsPolicy": "Strict" } });
    for (spec, reason) in [
        (json!({ "os": { "name": "windows" } }), "PodOSNotSupported"),
        (json!({ "hostUsers": false }), "UserNamespacesNotSupported"),
        (
            json!({ "hostUsers": false, "runtimeClassName": "x" }),
            "UserNamespacesNotSupported",
        ),
        (strict, "SupplementalGroupsPolicyNotSupported"),
        (mount("Enabled"), "RecursiveReadOnlyMountsNotSupported"),
        (mount("IfPossible"), ""),
        (apparmor("RuntimeDefault"), "AppArmor"),
        (container(apparmor("RuntimeDefault")), "AppArmor"),
        (apparmor("Unconfined"), ""),
    ] {
        assert_eq!(Host::new().reason_for(spec.clone()), reason, "{spec}");
    }
}

#[test]
fn features_are_those_of_the_pods_handler() {
    let mut host = Host::new();
    host.capabilities.handlers = vec![cri::RuntimeHandler {
        name: "new".into(),
        features: Some(cri::RuntimeHandlerFeatures {
            user_namespaces: true,
            recursive_read_only_mounts: false,
        }),
    }];
    assert_eq!(
        host.reason_for(json!({ "hostUsers": false })),
        "UserNamespacesNotSupported"
    );
    let pod = pod(
        "new",
        json!({ "hostUsers": false, "runtimeClassName": "x" }),
    );
    assert_eq!(host.reason(&pod, &[]), "");
    assert!(check_handler(&pod, &host.capabilities, "new").is_ok());
    assert!(check_handler(&pod, &host.capabilities, "old").is_err());
}

#[test]
fn a_critical_pod_preempts_the_least_it_can() {
    let host = Host::new();
    let critical = |uid, cpu: &str, mut spec: Value| {
        spec["containers"] = json!([{ "name": "c", "resources": { "requests": { "cpu": cpu } } }]);
        spec["priority"] = json!(2_000_000_000);
        pod(uid, spec)
    };
    let fixed = json!({ "cpu": "1", "memory": "100" });
    let others = [
        pod(
            "guaranteed",
            container(json!({ "resources": { "requests": fixed, "limits": fixed } })),
        ),
        requesting("large", json!({ "cpu": "600m" })),
        requesting("small", json!({ "cpu": "400m" })),
        pod("best-effort", json!({})),
    ];
    let chosen = |cpu| victims(&critical("new", cpu, json!({})), &others, &host.facts());
    assert_eq!(chosen("0").unwrap(), ["best-effort"]);
    assert_eq!(chosen("300m").unwrap(), ["small"]);
    assert_eq!(chosen("500m").unwrap(), ["large"]);
    assert_eq!(chosen("1").unwrap(), ["large", "small"]);
    assert_eq!(chosen("1200m").unwrap(), ["small", "guaranteed"]);
    assert_eq!(chosen("3"), None);

    let ordinary = requesting("new", json!({ "cpu": "1" }));
    assert_eq!(victims(&ordinary, &others, &host.facts()), None);
    let misplaced = critical("new", "1", json!({ "nodeSelector": { "zone": "b" } }));
    assert_eq!(victims(&misplaced, &others, &host.facts()), None);
    let peers = [critical("peer", "2", json!({}))];
    assert_eq!(
        victims(&critical("new", "1", json!({})), &peers, &host.facts()),
        None
    );
}

#[test]
fn a_resize_is_deferred_or_infeasible() {
    let host = Host::new();
    let pods = ["own", "other"].map(|uid| requesting(uid, json!({ "cpu": "500m" })));
    let resize = |cpu: &str| {
        let wanted = requesting("own", json!({ "cpu": cpu }));
        admit_resize(&wanted, &pods, host.facts().allocatable).map_err(|one| one.reason)
    };
    assert_eq!(resize("1500m"), Ok(()));
    assert_eq!(resize("2"), Err("Deferred".into()));
    assert_eq!(resize("2001m"), Err("Infeasible".into()));
}

#[test]
fn deferred_resizes_are_granted_by_priority_then_qos_class_then_age() {
    let host = Host::new();
    let sized = |uid: &str, cpu: &str| {
        let amounts = json!({ "cpu": cpu, "memory": "1" });
        let mut resources = json!({ "requests": amounts });
        if uid == "guaranteed" {
            resources["limits"] = amounts;
        }
        let containers = json!([{ "name": "c", "resources": resources }]);
        let priority = i32::from(uid == "important");
        pod(
            uid,
            json!({ "priority": priority, "containers": containers }),
        )
    };
    let mut waiting = vec!["old", "guaranteed", "important", "new"];
    let mut queue = ResizeQueue::default();
    let active = |uids: &[&str]| Vec::from_iter(uids.iter().map(|uid| sized(uid, "100m")));
    let full = [active(&waiting), vec![sized("large", "1500m")]].concat();
    for uid in &waiting {
        let decision = queue.admit(&sized(uid, "1500m"), full.clone(), &host.facts());
        assert_eq!(decision.unwrap_err().reason, "Deferred");
    }
    // Each winner ends and frees its CPU. The others retry before it.
    for winner in ["important", "guaranteed", "old", "new"] {
        let pods = active(&waiting);
        waiting.retain(|uid| *uid != winner);
        let mut resize = |uid: &str| queue.admit(&sized(uid, "1500m"), pods.clone(), &host.facts());
        for uid in waiting.iter().rev() {
            assert!(resize(uid).is_err(), "{uid} before {winner}");
        }
        assert_eq!(resize(winner), Ok(()));
    }
}

#[test]
fn a_withdrawn_resize_reserves_nothing() {
    let host = Host::new();
    let sized = |uid, cpu| requesting(uid, json!({ "cpu": cpu }));
    let active = vec![sized("a", "100m"), sized("b", "100m")];
    let full = [active.clone(), vec![sized("large", "1500m")]].concat();
    let (a, b) = (sized("a", "1500m"), sized("b", "1500m"));
    let mut queue = ResizeQueue::default();
    assert!(queue.admit(&a, full, &host.facts()).is_err());
    assert!(queue.admit(&b, active.clone(), &host.facts()).is_err());
    queue.withdraw(&a);
    assert_eq!(queue.admit(&b, active, &host.facts()), Ok(()));
}

#[test]
fn a_resize_takes_nothing_that_an_earlier_one_has_yet_to_free() {
    let host = Host::new();
    let sized = |uid, cpu, memory| requesting(uid, json!({ "cpu": cpu, "memory": memory }));
    let active = vec![sized("a", "1500m", "100"), sized("b", "100m", "100")];
    let full = [active.clone(), vec![sized("large", "100m", "800")]].concat();
    let (a, b) = (sized("a", "100m", "500"), sized("b", "1500m", "100"));
    let mut queue = ResizeQueue::default();
    assert!(queue.admit(&a, full, &host.facts()).is_err());
    assert!(queue.admit(&b, active.clone(), &host.facts()).is_err());
    assert_eq!(queue.admit(&a, active, &host.facts()), Ok(()));
    assert_eq!(
        queue.admit(&b, vec![a, sized("b", "100m", "100")], &host.facts()),
        Ok(())
    );
}
