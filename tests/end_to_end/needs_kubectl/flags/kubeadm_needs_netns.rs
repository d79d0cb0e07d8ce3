//! The four roles, started with the flags that kubeadm 1.36 gives its static pods. Only the directories differ.

use std::fs::{self, File};
use std::path::Path;

use nix::sys::signal::Signal;

use super::{pki, status_code};
use crate::support::sandbox::{sandboxed, system};
use crate::support::{Kubectl, Talk, text, trireme, until};

const ADDRESS: &str = "192.0.2.1";

const STORE: &str = "store --advertise-client-urls=https://192.0.2.1:2379 --cert-file=/etc/kubernetes/pki/etcd/server.crt
    --client-cert-auth=true --data-dir=/var/lib/etcd --feature-gates=InitialCorruptCheck=true
    --initial-advertise-peer-urls=https://192.0.2.1:2380 --initial-cluster=cp=https://192.0.2.1:2380
    --key-file=/etc/kubernetes/pki/etcd/server.key --listen-client-urls=https://127.0.0.1:2379,https://192.0.2.1:2379
    --listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://192.0.2.1:2380 --name=cp
    --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt --peer-client-cert-auth=true
    --peer-key-file=/etc/kubernetes/pki/etcd/peer.key --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
    --snapshot-count=10000 --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt --watch-progress-notify-interval=5s";

const APISERVER: &str = "apiserver --advertise-address=192.0.2.1 --allow-privileged=true --authorization-mode=Node,RBAC
    --client-ca-file=/etc/kubernetes/pki/ca.crt --enable-admission-plugins=NodeRestriction
    --enable-bootstrap-token-auth=true --etcd-cafile=/etc/kubernetes/pki/etcd/ca.crt
    --etcd-certfile=/etc/kubernetes/pki/apiserver-etcd-client.crt
    --etcd-keyfile=/etc/kubernetes/pki/apiserver-etcd-client.key --etcd-servers=https://127.0.0.1:2379
    --kubelet-client-certificate=/etc/kubernetes/pki/apiserver-kubelet-client.crt
    --kubelet-client-key=/etc/kubernetes/pki/apiserver-kubelet-client.key
    --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
    --proxy-client-cert-file=/etc/kubernetes/pki/front-proxy-client.crt
    --proxy-client-key-file=/etc/kubernetes/pki/front-proxy-client.key --requestheader-allowed-names=front-proxy-client
    --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt
    --requestheader-extra-headers-prefix=X-Remote-Extra- --requestheader-group-headers=X-Remote-Group
    --requestheader-username-headers=X-Remote-User --secure-port=6443
    --service-account-issuer=https://kubernetes.default.svc.cluster.local
    --service-account-key-file=/etc/kubernetes/pki/sa.pub --service-account-signing-key-file=/etc/kubernetes/pki/sa.key
    --service-cluster-ip-range=10.96.0.0/12 --tls-cert-file=/etc/kubernetes/pki/apiserver.crt
    --tls-private-key-file=/etc/kubernetes/pki/apiserver.key";

/// The pod network contains the Service network, so that `service-cluster-ip-range` has an effect.
const CONTROLLER_MANAGER: &str = "controller-manager --allocate-node-cidrs=true
    --authentication-kubeconfig=/etc/kubernetes/controller-manager.conf
    --authorization-kubeconfig=/etc/kubernetes/controller-manager.conf --bind-address=127.0.0.1
    --client-ca-file=/etc/kubernetes/pki/ca.crt --cluster-cidr=10.96.0.0/11 --cluster-name=kubernetes
    --cluster-signing-cert-file=/etc/kubernetes/pki/ca.crt --cluster-signing-key-file=/etc/kubernetes/pki/ca.key
    --controllers=*,bootstrapsigner,tokencleaner --kubeconfig=/etc/kubernetes/controller-manager.conf --leader-elect=true
    --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt --root-ca-file=/etc/kubernetes/pki/ca.crt
    --service-account-private-key-file=/etc/kubernetes/pki/sa.key --service-cluster-ip-range=10.96.0.0/12
    --use-service-account-credentials=true";

const SCHEDULER: &str = "scheduler --authentication-kubeconfig=/etc/kubernetes/scheduler.conf
    --authorization-kubeconfig=/etc/kubernetes/scheduler.conf --bind-address=127.0.0.1
    --kubeconfig=/etc/kubernetes/scheduler.conf --leader-elect=true";

const NODE: &str = "node --hollow=1 --kubeconfig=/etc/kubernetes/super-admin.conf";

const PROBES: [&str; 7] = [
    "http://127.0.0.1:2381/livez",
    "http://127.0.0.1:2381/readyz",
    "https://192.0.2.1:6443/livez",
    "https://192.0.2.1:6443/readyz",
    "https://127.0.0.1:10257/healthz",
    "https://127.0.0.1:10259/livez",
    "https://127.0.0.1:10259/readyz",
];

#[test]
fn the_roles_take_the_command_lines_of_static_pods() {
    let test = "needs_kubectl::flags::kubeadm_needs_netns::the_roles_take_the_command_lines_of_static_pods";
    sandboxed(test, || {
        system("ip", &["address", "add", ADDRESS, "dev", "lo"]);
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        pki::create(dir, ADDRESS);
        the_data_of_etcd_is_not_mistaken_for_an_empty_directory(dir);

        let _serving = [STORE, APISERVER].map(|line| start(dir, line));
        let elected = [CONTROLLER_MANAGER, SCHEDULER].map(|line| start(dir, line));
        for probe in PROBES {
            until(probe, || status_code(probe, &[]) == "200");
        }
        let _node = start(dir, NODE);
        let kubectl = Kubectl::of(dir.join("super-admin.conf"));
        kubectl.create_web("web", 1, &[]);
        kubectl.rolled_out("deployment/web");
        kubectl.shows(&["node", "node-1"], "{.spec.podCIDR}", "10.112.0.0/24");
        kubectl.shows(
            &["endpoints", "kubernetes"],
            "{.subsets[*].addresses[*].ip}",
            ADDRESS,
        );
        let log = fs::read_to_string(dir.join("store.log")).unwrap();
        assert!(log.contains("snapshot-count has no effect"), "{log}");
        metrics_need_a_permission(dir, &kubectl);

        for process in elected {
            assert!(process.end(Signal::SIGTERM).success());
        }
        components_run_without_a_lease(dir, &kubectl);
        tls_1_2_can_be_rejected(dir);
    });
}

fn command(dir: &Path, line: &str) -> std::process::Command {
    let line = line.replace("/etc/kubernetes", dir.to_str().unwrap());
    let line = line.replace("/var/lib", dir.to_str().unwrap());
    trireme(&Vec::from_iter(line.split_whitespace()))
}

fn start(dir: &Path, line: &str) -> Talk {
    let mut command = command(dir, line);
    let role = line.split(' ').next().unwrap();
    command.stderr(File::create(dir.join(format!("{role}.log"))).unwrap());
    Talk::start(command)
}

fn the_data_of_etcd_is_not_mistaken_for_an_empty_directory(dir: &Path) {
    fs::create_dir_all(dir.join("etcd/member/snap")).unwrap();
    fs::write(dir.join("etcd/member/snap/db"), "").unwrap();
    let output = command(dir, STORE).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("trireme backup import"));
    fs::remove_dir_all(dir.join("etcd")).unwrap();
}

fn metrics_need_a_permission(dir: &Path, kubectl: &Kubectl) {
    let bearer = |account: &str| {
        let token = kubectl.must(&["create", "token", account, "--namespace=kube-system"]);
        format!("Authorization: Bearer {}", token.trim())
    };
    kubectl.apply(include_str!("../../../../deploy/monitoring/rbac.yaml"));
    let (scraper, other) = (bearer("trireme-metrics"), bearer("default"));
    for url in [
        "https://127.0.0.1:10257/metrics",
        "https://127.0.0.1:10259/metrics",
    ] {
        assert_eq!(status_code(url, &[]), "403");
        assert_eq!(
            status_code(url, &["--header", "Authorization: Bearer wrong"]),
            "401"
        );
        assert_eq!(status_code(url, &["--header", &other]), "403");
        assert_eq!(status_code(url, &["--header", &scraper]), "200");
    }
    for (user, code) in [
        ("super-admin", "200"),
        ("scheduler", "403"),
        ("front-proxy-client", "401"),
    ] {
        let file = |extension: &str| format!("{}/pki/{user}.{extension}", dir.display());
        let certificate = ["--cert", &file("crt"), "--key", &file("key")];
        for path in ["metrics", "metrics/slis"] {
            let url = format!("https://127.0.0.1:10257/{path}");
            assert_eq!(status_code(&url, &certificate), code, "{user} at {path}");
        }
    }
}

fn components_run_without_a_lease(dir: &Path, kubectl: &Kubectl) {
    let leases = [
        "--namespace=kube-system",
        "lease/kube-controller-manager",
        "lease/kube-scheduler",
    ];
    kubectl.must(&[&["delete"], &leases[..]].concat());
    let _alone = [CONTROLLER_MANAGER, SCHEDULER]
        .map(|line| start(dir, &line.replace("elect=true", "elect=false")));
    kubectl.must(&["scale", "deployment/web", "--replicas=2"]);
    kubectl.shows(&["deployment/web"], "{.status.availableReplicas}", "2");
    assert_eq!(
        kubectl.must(&[&["get", "--ignore-not-found"], &leases[..]].concat()),
        ""
    );
}

fn tls_1_2_can_be_rejected(dir: &Path) {
    let line = APISERVER.replace(
        "secure-port=6443",
        "secure-port=6444 --name=second --tls-min-version=VersionTLS13 -v=4",
    );
    let _second = start(dir, &line);
    let (old, strict) = (
        "https://127.0.0.1:6443/livez",
        "https://127.0.0.1:6444/livez",
    );
    until("the second server is live", || {
        status_code(strict, &[]) == "200"
    });
    assert_eq!(status_code(old, &["--tls-max", "1.2"]), "200");
    assert_eq!(status_code(strict, &["--tls-max", "1.2"]), "000");
    until("-v=4 logs at debug", || {
        fs::read_to_string(dir.join("apiserver.log"))
            .unwrap()
            .contains("DEBUG")
    });
}
