//! From kubeadm and back, as `docs/setup/migrating.md` describes it, with etcd and the programs that `KUBEADM` and
//! `KUBE_APISERVER` name. No kubelet runs the static pods: their commands are started as processes.

use std::fs;

use nix::sys::signal::Signal;

use super::restore::{endpoints, whoami};
use super::{Host, Site, drill};
use crate::support::{Kubectl, Talk, until};

const CLUSTER: &str = "
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.0
networking: {serviceSubnet: 10.112.0.0/16, podSubnet: 10.200.0.0/16, dnsDomain: shop.local}
apiServer:
  extraArgs: [{name: encryption-provider-config, value: /etc/kubernetes/keys.yaml}]
";

const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aescbc: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]
";

/// `NAME` becomes the name of a generation of objects.
const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.NAME.example.com}
spec:
  group: NAME.example.com
  names: {kind: Widget, plural: widgets}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        properties: {spec: {type: object, properties: {size: {type: integer, maximum: 10}}}}
";

const OBJECTS: &str = "
{apiVersion: NAME.example.com/v1, kind: Widget, metadata: {name: NAME}, spec: {size: 7}}
---
{apiVersion: v1, kind: Secret, metadata: {name: NAME}, stringData: {key: not-in-the-clear}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: NAME}}
---
{apiVersion: v1, kind: Service, metadata: {name: NAME}, spec: {type: NodePort, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template: {metadata: {labels: {app: NAME}}, spec: {containers: [{name: app, image: app}]}}
";

/// Objects that one control plane wrote and another must serve unchanged.
struct Generation {
    name: &'static str,
    contents: String,
    token: String,
}

impl Generation {
    fn create(name: &'static str, kubectl: &Kubectl) -> Generation {
        kubectl.feed(&["apply", "-f", "-"], &DEFINITION.replace("NAME", name));
        let definition = format!("crd/widgets.{name}.example.com");
        kubectl.must(&["wait", "--for=condition=Established", &definition]);
        until("the definition is served", || {
            kubectl.succeeds(&["get", &definition[4..]])
        });
        kubectl.feed(
            &["apply", "-f", "-"],
            &format!("---{}", OBJECTS.replace("NAME", name)),
        );
        Generation {
            name,
            contents: Generation::read(name, kubectl),
            token: kubectl.must(&["create", "token", name]),
        }
    }

    fn read(name: &str, kubectl: &Kubectl) -> String {
        let kinds = ["secret", "service", "deployment"].map(|kind| format!("{kind}/{name}"));
        let custom = format!("widgets.{name}.example.com/{name}");
        let definition = format!("crd/widgets.{name}.example.com");
        let objects = [&kinds[0], &kinds[1], &kinds[2], &custom, &definition].map(String::as_str);
        kubectl.path(
            &objects,
            r#"{range .items[*]}{.metadata.uid} {.spec}{.data}{"\n"}{end}"#,
        )
    }

    fn assert_served(&self, host: &Host, kubectl: &Kubectl) {
        let name = self.name;
        let widgets = format!("widgets.{name}.example.com");
        until("the definition is served", || {
            kubectl.succeeds(&["get", &widgets])
        });
        assert_eq!(Generation::read(name, kubectl), self.contents);
        assert_eq!(
            whoami(host, &self.token),
            format!("system:serviceaccount:default:{name}")
        );
        let patch = [
            "patch",
            &widgets,
            name,
            "--type=merge",
            "-p",
            r#"{"spec":{"size":11}}"#,
        ];
        assert!(kubectl.refused(&patch).contains("less than or equal to 10"));
        let port = kubectl.path(&["service", name], "{.spec.ports[0].nodePort}");
        let twin = [
            "create",
            "service",
            "nodeport",
            "twin",
            "--tcp=80",
            "--node-port",
            &port,
        ];
        assert!(kubectl.refused(&twin).contains("already allocated"));
    }
}

/// The etcd and the API server of kubeadm's static pods.
struct ControlPlane {
    etcd: Talk,
    api: Talk,
}

impl ControlPlane {
    /// Runs the phases of `kubeadm init` that need no kubelet, and then the pods' commands.
    fn init(host: &Host, configuration: &str) -> ControlPlane {
        let program = |name| std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
        host.sh(&format!(
            "ln -sf {} {} /usr/local/bin/; ip route add default dev eth0
             for phase in 'certs all' 'kubeconfig all' 'control-plane all' 'etcd local'; do
                 kubeadm init phase $phase --config {configuration}
             done",
            program("KUBEADM"),
            program("KUBE_APISERVER"),
        ));
        let start = |pod: &str, filter: &str| {
            let flags = format!("sed -n 's/^    - --/--/p' /etc/kubernetes/manifests/{pod}.yaml");
            host.spawn(&format!(
                "exec {pod} $({flags} | {filter}) 2>>/var/lib/trireme/{pod}.log"
            ))
        };
        let plane = ControlPlane {
            // etcd 3.4 lacks these.
            etcd: start("etcd", "grep -v -e feature-gates -e watch-progress"),
            api: start("kube-apiserver", "cat"),
        };
        let kubectl = kubeconfig(host, "super-admin.conf");
        until("kube-apiserver is ready", || {
            kubectl.succeeds(&["get", "--raw", "/readyz"])
        });
        plane
    }
}

/// kubectl with a copy of one of kubeadm's kubeconfigs.
fn kubeconfig(host: &Host, name: &str) -> Kubectl {
    host.sh(&format!("cp /etc/kubernetes/{name} ."));
    Kubectl::of(host.path(name))
}

/// Moves a Trireme cluster to kubeadm on a new host.
fn back_to_kubeadm(site: &Site, master: &Host) -> (Host, ControlPlane) {
    master.sh(&format!(
        "trireme migrate to-kubeadm export; cp -a export {}",
        site.dir().display()
    ));
    master.stop();
    let host = site.host("cp2");
    let peer = format!("https://{}:2380", host.address);
    host.sh(&format!(
        "cp -a {}/export .; rm -rf /var/lib/etcd
         mkdir -p /etc/kubernetes && cp -a export/pki /etc/kubernetes/
         etcdctl snapshot restore export/etcd.snapshot --data-dir /var/lib/etcd --name cp2 \
             --initial-cluster cp2={peer} --initial-advertise-peer-urls {peer}",
        site.dir().display()
    ));
    let plane = ControlPlane::init(&host, "export/kubeadm.yaml");
    (host, plane)
}

#[test]
#[ignore = "starts kube-apiserver twice"]
fn soak_a_kubeadm_cluster_moves_here_and_back() {
    drill(|site: &Site| {
        let host = site.host("cp1");
        fs::write(host.path("cluster.yaml"), CLUSTER).unwrap();
        fs::write(host.path("keys.yaml"), ENCRYPTION).unwrap();
        host.sh("rm -rf /var/lib/etcd; mkdir -p /etc/kubernetes; cp keys.yaml /etc/kubernetes");
        let ControlPlane { etcd, api } = ControlPlane::init(&host, "cluster.yaml");
        host.sh("kubeadm init phase upload-config kubeadm --config cluster.yaml");
        let (admin, kubelet) = (
            kubeconfig(&host, "admin.conf"),
            kubeconfig(&host, "kubelet.conf"),
        );
        let first = Generation::create("first", &admin);
        let node = r#"{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "cp1"}}"#;
        kubelet.feed(&["create", "-f", "-"], node);
        let node = admin.path(&["node", "cp1"], "{.metadata.uid}");

        host.sh("cp -a /etc/kubernetes kubeadm");
        api.end(Signal::SIGKILL);
        host.sh(
            "etcdctl snapshot save etcd.snapshot --endpoints https://127.0.0.1:2379 --cacert kubeadm/pki/etcd/ca.crt \
             --cert kubeadm/pki/etcd/healthcheck-client.crt --key kubeadm/pki/etcd/healthcheck-client.key",
        );
        etcd.end(Signal::SIGKILL);
        host.sh("rm -r /etc/kubernetes");
        assert!(!host.succeeds("grep -q not-in-the-clear etcd.snapshot"));
        let migrate = "trireme migrate from-kubeadm etcd.snapshot --kubernetes-dir kubeadm --address 10.0.0.1";
        let error = host.fails(&format!(
            "{migrate} --skip-flags encryption-provider-config"
        ));
        assert!(error.contains(r#"aescbc key "first""#), "{error}");
        assert_eq!(
            host.sh("find /etc/trireme /var/lib/trireme -mindepth 1 ! -name '*.log'"),
            ""
        );
        // Without the manifests, the settings come from the data.
        host.sh("mkdir bare; cp -a kubeadm/pki kubeadm/keys.yaml bare");
        let trial = migrate.replace(
            "-dir kubeadm",
            "-dir bare --dir trial --data-dir trial/data",
        );
        let settings = host.sh(&format!("{trial} >/dev/null; cat trial/server.yaml"));
        for setting in [
            "10.112.0.0/16",
            "10.200.0.0/16",
            "svc.shop.local",
            "encryption.yaml",
        ] {
            assert!(settings.contains(setting), "{setting}: {settings}");
        }
        let printed = host.sh(&format!("{migrate} 2>&1"));
        assert_eq!(printed.matches("warning").count(), 1, "{printed}");
        assert!(
            printed.contains("not carried over: networking.dnsDomain=shop.local"),
            "{printed}"
        );
        host.start();
        host.wait_ready();

        first.assert_served(&host, &admin);
        let second = Generation::create("second", &admin);
        assert!(
            second.contents.contains(r#""clusterIP":"10.112."#),
            "{}",
            second.contents
        );
        kubelet.must(&["annotate", "node", "cp1", "moved=yes"]);
        assert_eq!(admin.path(&["node", "cp1"], "{.metadata.uid}"), node);
        until("the controllers run", || {
            let pods = admin.must(&["get", "pods", "-o", "name"]);
            pods.contains("first-")
                && admin.path(&["node", "cp1"], "{.spec.podCIDR}") == "10.200.0.0/24"
        });
        admin
            .with(&["--tls-server-name=kubernetes.default.svc.shop.local"])
            .must(&["get", "nodes"]);
        let joiner = site.host("n1");
        joiner.join_node(&host);
        joiner.start();
        until("a new node registers", || {
            admin.succeeds(&["get", "node", "n1"])
        });
        joiner.kill();

        let (back, _plane) = back_to_kubeadm(site, &host);
        let url = format!("https://{}:6443", back.address);
        let admin = admin.with(&["--server", &url]);
        first.assert_served(&back, &admin);
        second.assert_served(&back, &admin);
        until("pods are sent to kube-apiserver", || {
            endpoints(&admin) == back.address
        });
        host.sh(&format!(
            "trireme reconnect {url} --kubeconfig kubelet.conf"
        ));
        kubelet.must(&["annotate", "node", "cp1", "returned=yes"]);
        assert_all_readable(&admin);
    });
}

#[test]
#[ignore = "starts kube-apiserver"]
fn soak_a_cluster_from_init_moves_to_kubeadm() {
    drill(|site: &Site| {
        let master = site.cluster(1, "").remove(0);
        let objects = Generation::create("first", &master.kubectl());
        master.sh("trireme backup save monday.backup");
        master.sh("etcdctl snapshot restore monday.backup --data-dir etcd");
        let (back, _plane) = back_to_kubeadm(site, &master);
        let server = format!("--server=https://{}:6443", back.address);
        let admin = master.kubectl().with(&[&server]);
        objects.assert_served(&back, &admin);
        assert_all_readable(&admin);
    });
}

fn assert_all_readable(kubectl: &Kubectl) {
    let kinds = kubectl.must(&["api-resources", "--verbs=list", "-o", "name"]);
    let kinds = Vec::from_iter(kinds.lines().filter(|kind| *kind != "componentstatuses"));
    let all = kubectl.must(&["get", &kinds.join(","), "--all-namespaces", "-o", "name"]);
    assert!(all.contains("secret/first"), "{all}");
}
