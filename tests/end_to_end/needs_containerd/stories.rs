//! User stories about pods, on one shared cluster.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::Signal;
use serde_json::json;

use super::cluster::{
    Cluster, DEMO, HELLO, IDLE, NODE_PORT, READY, greeting, isolated, node_address, pod, run_pod,
    socket,
};
use super::outside::{self, PASSWORD, REGISTRY, REMOTE_MACHINE, SERVERS, USER};
use crate::support::sandbox::system;
use crate::support::stories::{Story, tell};
use crate::support::{Kubectl, Talk, trireme, until};

const WAITING_REASON: &str = "{.status.containerStatuses[0].state.waiting.reason}";

const STORIES: &[Story] = &[
    // First, since it takes longest.
    ("duties", super::duties::only_a_real_failure_is_a_finding),
    ("hello", hello),
    ("streams", streams),
    ("volumes", volumes),
    ("claims", claims),
    ("pulls", pulls),
    ("bad-input", bad_input),
    ("egress", egress),
    ("metrics", metrics),
    (
        "monitoring",
        super::monitoring::a_pod_shows_in_the_standard_metrics,
    ),
];

/// The stories that need neither a second node nor access to a node's files.
pub(super) fn for_any_node() -> impl Iterator<Item = Story> {
    let names = ["streams", "monitoring"];
    STORIES
        .iter()
        .copied()
        .filter(move |(name, _)| names.contains(name))
}

#[test]
fn pods_run_and_serve() {
    isolated("stories::pods_run_and_serve", |dir| {
        let _remote = outside::connect(dir);
        let cluster = Cluster::start(&dir.join("cluster"), "--masters 1 --nodes 2");
        outside::serve_registry(&cluster.dir);
        tell(&cluster.kubectl, STORIES);
        // Last, since the other stories use the routes.
        tell(&cluster.kubectl, &[("no-routes", without_host_routes)]);
        assert!(cluster.end(Signal::SIGTERM));
    });
}

/// Waits until a command in a pod succeeds and prints a text.
#[track_caller]
fn exec_prints(kubectl: &Kubectl, pod: &str, script: &str, expected: &str) {
    kubectl.prints(&["exec", pod, "--", "sh", "-c", script], expected);
}

/// Waits for an event of a pod with this reason, whose message contains a text.
#[track_caller]
pub(super) fn event_says(kubectl: &Kubectl, pod: &str, reason: &str, expected: &str) {
    let selector = format!("--field-selector=involvedObject.name={pod},reason={reason}");
    let messages = "-ojsonpath={.items[*].message}";
    kubectl.prints(&["get", "events", &selector, messages], expected);
}

/// Nothing is installed for it.
fn metrics(kubectl: &Kubectl) {
    run_pod(kubectl, &pod("measured", IDLE));
    kubectl.prints(&["top", "pod", "measured"], "measured");
    let nodes = kubectl.prints(&["top", "node", "node-2"], "%");
    assert!(!nodes.contains("unknown"), "{nodes}");
}

fn hello(kubectl: &Kubectl) {
    kubectl.apply(HELLO);
    kubectl.rolled_out("deployment/hello");
    let of_pods = |path| kubectl.path(&["pods", "-l", "app=hello"], path);
    let names = of_pods("{.items[*].metadata.name}");
    let names: BTreeSet<_> = names.split(' ').map(String::from).collect();
    assert_eq!(names.len(), 2);
    let cluster_ip = kubectl.path(&["service", "hello"], "{.spec.clusterIP}");
    let nodes = ["node-1", "node-2"].map(|node| socket(&node_address(kubectl, node), NODE_PORT));
    for address in nodes.into_iter().chain([socket(&cluster_ip, 80)]) {
        let mut seen = BTreeSet::new();
        until(&format!("both pods respond through {address}"), || {
            seen.extend(greeting(address));
            seen == names
        });
    }
    let addresses = of_pods("{.items[*].status.podIP}");
    let direct = addresses.split(' ').map(|ip| greeting(socket(ip, 8080)));
    assert_eq!(direct.map(Result::unwrap).collect::<BTreeSet<_>>(), names);

    run_pod(kubectl, &pod("client", IDLE));
    for host in ["hello", "hello.hello.svc.cluster.local", &cluster_ip] {
        let request = format!("wget -qO- http://{host}");
        exec_prints(kubectl, "client", &request, "Hello from hello-");
    }
    kubectl.must(&["delete", "deployment", "hello"]);
    for name in names {
        kubectl.is_gone(&format!("pod/{name}"));
    }
}

/// The machine's routes to pods and Services, and its forwarding, are for the user only.
fn without_host_routes(kubectl: &Kubectl) {
    system(
        "ip",
        &["route", "flush", "dev", "trireme0", "scope", "global"],
    );
    fs::write("/proc/sys/net/ipv4/ip_forward", "0").unwrap();
    let script = "echo Hello from $(hostname) >/www/index.html; httpd -f -p 8080 -h /www";
    for (name, node) in [("web", "node-1"), ("client", "node-2")] {
        let mut pod = pod(name, script);
        pod["metadata"]["labels"] = json!({ "app": name });
        pod["spec"]["nodeName"] = node.into();
        run_pod(kubectl, &pod);
    }
    kubectl.must(&["expose", "pod", "web", "--port=8080"]);
    exec_prints(
        kubectl,
        "client",
        "wget -qO- http://web:8080",
        "Hello from web",
    );
    exec_prints(
        kubectl,
        "client",
        "nc kubernetes.default 443 -e true && echo open",
        "open",
    );
    for kind in ["pods", "services"] {
        let path = format!("/api/v1/namespaces/no-routes/{kind}/web:8080/proxy/");
        kubectl.prints(&["get", "--raw", &path], "Hello from web");
    }
    let address = kubectl.path(&["pod", "web"], "{.status.podIP}");
    assert!(greeting(socket(&address, 8080)).is_err(), "a route is left");
}

fn streams(kubectl: &Kubectl) {
    kubectl.must(&["run", "web", "--image", DEMO]);
    kubectl.shows(&["pod", "web"], READY, "True");
    let follower = Talk::start(kubectl.command(&["logs", "--follow", "web"]));
    follower.read_to("Serving /www");
    kubectl.must(&["exec", "web", "--", "sh", "-c", "echo later > /proc/1/fd/1"]);
    follower.read_to("later");
    assert_eq!(kubectl.must(&["logs", "--tail=1", "web"]), "later\n");

    let echoed = kubectl.feed(&["exec", "-i", "web", "--", "cat"], "round trip");
    assert_eq!(echoed, "round trip");
    let mut failing = kubectl.command(&["exec", "web", "--", "sh", "-c", "exit 7"]);
    assert_eq!(failing.output().unwrap().status.code(), Some(7));

    let [sent, received] = ["sent", "received"].map(|n| kubectl.kubeconfig().with_file_name(n));
    let contents: Vec<u8> = (0..=u8::MAX).cycle().take(300_000).collect();
    fs::write(&sent, &contents).unwrap();
    kubectl.must(&["cp", sent.to_str().unwrap(), "web:/tmp/copy"]);
    kubectl.must(&["cp", "web:/tmp/copy", received.to_str().unwrap()]);
    assert!(fs::read(received).unwrap() == contents, "the copy differs");

    let forward = Talk::start(kubectl.command(&["port-forward", "web", "18080:8080"]));
    forward.read_to("Forwarding from 127.0.0.1");
    assert_eq!(greeting(socket("127.0.0.1", 18080)).unwrap(), "web");

    let debug = ["debug", "web", "--image", DEMO, "--target=web", "-c=tool"];
    kubectl.must(&[&debug[..], &["--", "ps"]].concat());
    kubectl.prints(&["logs", "web", "-c", "tool"], "httpd -f");

    let crash = "[ -e /state/ran ] && exec sleep 3600; touch /state/ran; echo crashing; exit 1";
    let mut crashing = pod("crashing", crash);
    mount(&mut crashing, "state", json!({ "emptyDir": {} }));
    kubectl.apply(&crashing.to_string());
    let restarts = "{.status.containerStatuses[0].restartCount}";
    kubectl.shows(&["pod", "crashing"], restarts, "1");
    kubectl.prints(&["logs", "--previous", "crashing"], "crashing");
}

/// Mounts a volume source at `/NAME`.
pub(super) fn mount(pod: &mut serde_json::Value, name: &str, mut source: serde_json::Value) {
    let append = |list: &mut serde_json::Value, item| match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = json!([item]),
    };
    source["name"] = name.into();
    append(&mut pod["spec"]["volumes"], source);
    let mounts = &mut pod["spec"]["containers"][0]["volumeMounts"];
    append(
        mounts,
        json!({ "name": name, "mountPath": format!("/{name}") }),
    );
}

fn volumes(kubectl: &Kubectl) {
    kubectl.must(&["create", "configmap", "config", "--from-literal=key=one"]);
    kubectl.must(&["create", "secret", "generic", "s", "--from-literal=key=two"]);
    let mut reader = pod("reader", IDLE);
    let labels = json!([{ "path": "labels", "fieldRef": { "fieldPath": "metadata.labels" } }]);
    for (name, source) in [
        ("config", json!({ "configMap": { "name": "config" } })),
        ("secret", json!({ "secret": { "secretName": "s" } })),
        ("pod", json!({ "downwardAPI": { "items": labels } })),
        ("memory", json!({ "emptyDir": { "medium": "Memory" } })),
    ] {
        mount(&mut reader, name, source);
    }
    run_pod(kubectl, &reader);
    let read = "cat /config/key /secret/key /pod/labels";
    exec_prints(kubectl, "reader", read, "onetwo");
    let account = "cat /var/run/secrets/kubernetes.io/serviceaccount/namespace";
    exec_prints(kubectl, "reader", account, "volumes");
    exec_prints(kubectl, "reader", "grep /memory /proc/mounts", "tmpfs");
    let denied = kubectl.refused(&["exec", "reader", "--", "touch", "/config/new"]);
    assert!(denied.contains("Read-only file system"), "{denied}");

    kubectl.must(&["patch", "cm/config", "-p", r#"{"data":{"key":"3"}}"#]);
    kubectl.must(&["patch", "secret/s", "-p", r#"{"stringData":{"key":"4"}}"#]);
    kubectl.must(&["label", "pod", "reader", "tier=5"]);
    exec_prints(kubectl, "reader", read, r#"34tier="5""#);

    let uid = kubectl.path(&["pod", "reader"], "{.metadata.uid}");
    let node = kubectl.path(&["pod", "reader"], "{.spec.nodeName}");
    let pods = kubectl.kubeconfig().with_file_name(node);
    let pod_dir = pods.join("var/lib/kubelet/pods").join(uid);
    assert!(pod_dir.exists());
    kubectl.must(&["delete", "pod", "reader", "--timeout=60s"]);
    until("the pod's directory is removed", || !pod_dir.exists());
}

fn claims(kubectl: &Kubectl) {
    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "data" },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } },
    });
    kubectl.apply(&claim.to_string());
    for (name, expected) in [("first", "first\n"), ("second", "first\nsecond\n")] {
        let mut user = pod(name, "hostname >> /data/users; cat /data/users");
        user["spec"]["restartPolicy"] = "Never".into();
        let source = json!({ "persistentVolumeClaim": { "claimName": "data" } });
        mount(&mut user, "data", source);
        kubectl.apply(&user.to_string());
        kubectl.shows(&["pod", name], "{.status.phase}", "Succeeded");
        assert_eq!(kubectl.must(&["logs", name]), expected);
        kubectl.must(&["delete", "pod", name, "--timeout=60s"]);
    }
    let volume = kubectl.path(&["pvc", "data"], "{.spec.volumeName}");
    let exists = || {
        let node_dirs = ["node-1", "node-2"].map(|node| kubectl.kubeconfig().with_file_name(node));
        let mut roots = node_dirs
            .iter()
            .map(|dir| dir.join("var/lib/trireme-volumes"));
        roots.any(|root| root.join(&volume).exists())
    };
    assert!(exists());
    kubectl.must(&["delete", "pvc", "data", "--timeout=60s"]);
    kubectl.is_gone(&format!("pv/{volume}"));
    assert!(exists(), "the volume's directory is not kept");
    let mut erase = trireme(&["volume", "erase", &volume, "--yes", "--kubeconfig"]);
    assert!(erase.arg(kubectl.kubeconfig()).status().unwrap().success());
    assert!(!exists(), "the volume's directory is left");
}

fn pulls(kubectl: &Kubectl) {
    let private = |name: &str| {
        let mut pod = pod(name, IDLE);
        pod["spec"]["containers"][0]["image"] = format!("{REGISTRY}/{name}:1").into();
        pod
    };
    kubectl.apply(&private("anonymous").to_string());
    let flags = [
        format!("--docker-server={REGISTRY}"),
        format!("--docker-username={USER}"),
        format!("--docker-password={PASSWORD}"),
    ];
    let create = ["create", "secret", "docker-registry", "login"];
    kubectl.must(&[&create[..], &flags.each_ref().map(String::as_str)].concat());
    let mut authorized = private("authorized");
    authorized["spec"]["imagePullSecrets"] = json!([{ "name": "login" }]);
    run_pod(kubectl, &authorized);
    event_says(kubectl, "authorized", "Pulled", "Successfully pulled");
    // "401 Unauthorized" or "authorization failed", by the version of containerd.
    event_says(kubectl, "anonymous", "Failed", "uthoriz");
    kubectl.shows(&["pod", "anonymous"], WAITING_REASON, "ImagePullBackOff");
}

fn bad_input(kubectl: &Kubectl) {
    kubectl.must(&["run", "no-image", "--image=nowhere.test/app:1"]);
    let mut no_volume = pod("no-volume", IDLE);
    let source = json!({ "configMap": { "name": "late" } });
    mount(&mut no_volume, "late", source);
    kubectl.apply(&no_volume.to_string());
    let mut no_env = pod("no-env", IDLE);
    no_env["spec"]["containers"][0]["envFrom"] = json!([{ "configMapRef": { "name": "late" } }]);
    kubectl.apply(&no_env.to_string());

    event_says(kubectl, "no-image", "Failed", "Failed to pull image");
    kubectl.shows(&["pod", "no-image"], WAITING_REASON, "ImagePullBackOff");
    let absent = r#"configmap "late" not found"#;
    event_says(kubectl, "no-volume", "FailedMount", absent);
    kubectl.shows(&["pod", "no-volume"], WAITING_REASON, "ContainerCreating");
    event_says(kubectl, "no-env", "Failed", absent);
    let reason = "CreateContainerConfigError";
    kubectl.shows(&["pod", "no-env"], WAITING_REASON, reason);

    kubectl.must(&["create", "configmap", "late", "--from-literal=KEY=value"]);
    for name in ["no-volume", "no-env"] {
        kubectl.shows(&["pod", name], READY, "True");
    }
}

/// Outside names resolve through the host's name server, and packets leave with the host's address.
fn egress(kubectl: &Kubectl) {
    run_pod(kubectl, &pod("client", IDLE));
    let lookup = format!("nslookup -type=a {REGISTRY}.");
    exec_prints(kubectl, "client", &lookup, &SERVERS.to_string());
    let ping = format!("ping -c 1 -W 5 {REMOTE_MACHINE}");
    exec_prints(kubectl, "client", &ping, "1 packets received");
}
