//! A node's name belongs to one machine, and a master's own node renews its certificate.

use std::fs;

use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair};

use crate::support::machine::Machine;
use crate::support::sandbox::sandboxed;
use crate::support::{Kubectl, Talk, must, refused, until};

const OWNER: &str = r"{.metadata.annotations.trireme\.io/node-owner}";
const MACHINE_KEY: &str = r"{.metadata.annotations.trireme\.io/node-key}";
const REMEDY: &str = "kubectl delete node n";

/// A master from `init --node`, whose node is not started.
struct Cluster {
    master: Machine,
    kubectl: Kubectl,
    _server: Talk,
}

fn on_cluster(test: &str, run: impl FnOnce(&Cluster)) {
    sandboxed(&format!("needs_kubectl::node_names::{test}"), || {
        let dir = tempfile::tempdir().unwrap();
        let master = Machine::new(dir.path(), "m", "192.0.2.1");
        let server = master.start(&master.must(&owned("init --node --hollow")));
        let kubectl = master.is_served();
        run(&Cluster {
            master,
            kubectl,
            _server: server,
        });
    });
}

impl Cluster {
    /// A machine named `n`, in a directory of its own.
    fn machine(&self, dir: &str, address: &'static str) -> Machine {
        Machine::new(&self.master.dir.with_file_name(dir), "n", address)
    }

    fn invitation(&self) -> Vec<String> {
        [self.master.invite(&[]), owned("--hollow")].concat()
    }

    fn refusal(&self, machine: &Machine) -> String {
        refused(&[&self.invitation()[..], &machine.flags].concat())
    }

    /// Starts the agent of `n`, and waits until its key is recorded.
    fn start(&self, machine: &Machine) -> Talk {
        let agent = start_agent(machine);
        until("the node records its key", || {
            self.kubectl.succeeds(&words("get node n"))
                && !self.kubectl.path(&["node", "n"], MACHINE_KEY).is_empty()
        });
        agent
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn owned(line: &str) -> Vec<String> {
    line.split(' ').map(String::from).collect()
}

fn start_agent(machine: &Machine) -> Talk {
    let line = format!("trireme node --config {}", machine.file("node.yaml"));
    machine.start(&line)
}

fn as_node(machine: &Machine) -> Kubectl {
    Kubectl::of(machine.dir.join("node.kubeconfig"))
}

fn reset(machine: &Machine) {
    must(&["reset", "--yes", "--dir", machine.dir.to_str().unwrap()]);
    assert!(!machine.dir.join("node.pem").exists());
}

#[test]
fn needs_netns_cluster_a_name_belongs_to_one_machine() {
    on_cluster(
        "needs_netns_cluster_a_name_belongs_to_one_machine",
        |cluster| {
            let kubectl = &cluster.kubectl;
            let first = cluster.machine("first", "192.0.2.2");
            let early = cluster.machine("early", "192.0.2.3");
            let late = cluster.machine("late", "192.0.2.4");
            let read_node = words("get --raw /api/v1/nodes/n");

            // Both get a certificate while the name is free, and the one that registers keeps it.
            first.must(&cluster.invitation());
            early.must(&cluster.invitation());
            let pod = r#"run waiting --image=i --overrides={"spec":{"nodeName":"n"}}"#;
            until("a pod is bound", || kubectl.succeeds(&words(pod)));
            let pods = "get --raw /api/v1/pods?watch=1&fieldSelector=spec.nodeName=n";
            let watch = Talk::start(as_node(&early).command(&words(pods)));
            watch.read_to("waiting");
            let agent = cluster.start(&first);
            assert!(as_node(&early).refused(&read_node).contains(REMEDY));
            // A watch ends at its next event, and the pod's last may have come before the Node.
            kubectl.must(&words("label pod waiting changed=true"));
            assert!(!watch.ended().success());
            assert!(cluster.refusal(&early).contains(REMEDY));

            drop(agent);
            assert!(cluster.refusal(&late).contains(REMEDY));
            let as_master = [cluster.master.invite_master(), owned("--node --hollow")].concat();
            let error = refused(&[&as_master[..], &late.flags].concat());
            assert!(error.contains(REMEDY), "{error}");
            assert!(!late.dir.exists());

            let owner = kubectl.path(&["node", "n"], OWNER);
            assert!(owner.starts_with(&kubectl.path(&["node", "n"], MACHINE_KEY)));
            for key in ["trireme.io/node-owner", "trireme.io/node-key"] {
                let error =
                    kubectl.refused(&words(&format!("annotate --overwrite node n {key}=x")));
                assert!(error.contains("stays until the Node is deleted"), "{error}");
                kubectl.must(&words(&format!("annotate node n {key}-")));
            }
            assert_eq!(kubectl.path(&["node", "n"], OWNER), owner);

            reset(&first);
            first.must(&cluster.invitation());
            as_node(&first).must(&read_node);

            // The former owner's certificate has not expired.
            kubectl.must(&words("delete node n"));
            late.must(&cluster.invitation());
            let _agent = cluster.start(&late);
            assert!(as_node(&first).refused(&read_node).contains(REMEDY));

            // The master's own node has no Node yet.
            let lease = words("get leases --namespace=kube-system --output=yaml");
            until("the master reserves its name", || {
                kubectl.must(&lease).contains("trireme.io/own-node")
            });
            let flags = format!("--name=m --dir={}", late.file("other"));
            let error = refused(&[cluster.invitation(), owned(&flags)].concat());
            assert!(error.contains("a master's own node"), "{error}");
        },
    );
}

#[test]
fn needs_netns_cluster_a_kubelet_passes_its_name_on() {
    on_cluster(
        "needs_netns_cluster_a_kubelet_passes_its_name_on",
        |cluster| {
            let (master, kubectl) = (&cluster.master, &cluster.kubectl);
            let node = cluster.machine("node", "192.0.2.2");
            kubectl.apply("apiVersion: v1\nkind: Node\nmetadata: {name: 'n'}");
            assert!(cluster.refusal(&node).contains(REMEDY));

            // A certificate from before the record, as after a migration or an upgrade.
            let read = |name| fs::read_to_string(master.file(name)).unwrap();
            let ca_key = KeyPair::from_pem(&read("pki/api-ca.key")).unwrap();
            let issuer = Issuer::from_ca_cert_pem(&read("pki/api-ca.crt"), ca_key).unwrap();
            let issue = |file: &str| {
                let (key, mut params) =
                    (KeyPair::generate().unwrap(), CertificateParams::default());
                params.distinguished_name = DistinguishedName::new();
                let subject = &mut params.distinguished_name;
                subject.push(DnType::OrganizationName, "system:nodes");
                subject.push(DnType::CommonName, "system:node:n");
                let certificate = params.signed_by(&key, &issuer).unwrap().pem();
                let file = node.file(file);
                fs::write(&file, certificate + &key.serialize_pem()).unwrap();
                let config = format!(
                    "{{apiVersion: v1, kind: Config, current-context: c, contexts: [{{name: c, context: {{cluster: c, user: u}}}}], \
                 clusters: [{{name: c, cluster: {{server: 'https://{}:6443', certificate-authority: {}}}}}], \
                 users: [{{name: u, user: {{client-certificate: {file}, client-key: {file}}}}}]}}",
                    master.address,
                    master.file("pki/api-ca.crt"),
                );
                let path = format!("{file}.kubeconfig");
                fs::write(&path, format!("---\n{config}")).unwrap();
                Kubectl::of(path.into())
            };
            fs::create_dir_all(node.dir.join("kubelet/pki")).unwrap();
            let kubelet = issue("kubelet/pki/kubelet-client-current.pem");
            let former = issue("former.pem");
            kubelet.must(&words("annotate node n running=true"));
            let owner = kubectl.path(&["node", "n"], OWNER);
            assert!(owner.starts_with("urn:trireme:node-key:"), "{owner}");
            let error = former.refused(&words("get --raw /api/v1/nodes/n"));
            assert!(error.contains(REMEDY), "{error}");

            let root = format!("--node-set=root-dir={}", node.file("kubelet"));
            node.must(&[cluster.invitation(), vec![root]].concat());
            drop(cluster.start(&node));
            fs::rename(node.dir.join("kubelet"), node.dir.join("kept")).unwrap();
            reset(&node);
            node.must(&cluster.invitation());
            as_node(&node).must(&words("get node n"));
            assert_eq!(kubectl.path(&["node", "n"], OWNER), owner);

            // A master certifies its node itself.
            let successor = cluster.machine("successor", "192.0.2.3");
            let root = format!("--node-set=root-dir={}", node.file("kept"));
            successor
                .must(&[master.invite_master(), owned("--node --hollow"), vec![root]].concat());
            let server = format!("--server=https://{}:6443", master.address);
            as_node(&successor).must(&["get", "node", "n", &server]);
        },
    );
}

#[test]
fn needs_netns_cluster_a_new_token_restores_no_automatic_approval() {
    on_cluster(
        "needs_netns_cluster_a_new_token_restores_no_automatic_approval",
        |cluster| {
            let kubectl = &cluster.kubectl;
            cluster.invitation();
            for approval in ["certificate-rotation", "bootstrap"] {
                let binding = format!("clusterrolebinding/kubeadm:node-autoapprove-{approval}");
                kubectl.must(&["patch", &binding, r#"--patch={"subjects":null}"#]);
                cluster.invitation();
                assert_eq!(kubectl.path(&[&binding], "{.subjects}"), "");
            }
        },
    );
}

#[test]
fn needs_netns_cluster_a_masters_node_renews_without_a_token() {
    on_cluster(
        "needs_netns_cluster_a_masters_node_renews_without_a_token",
        |cluster| {
            let (master, kubectl) = (&cluster.master, &cluster.kubectl);
            let agent = start_agent(master);
            until("the node registers", || {
                kubectl.succeeds(&words("get node m"))
            });
            let owner = kubectl.path(&["node", "m"], OWNER);
            let read = |name| fs::read_to_string(master.file(name)).unwrap();
            let key = read("node.key");
            assert!(read("node.pem").contains(&key));

            let dir = format!("--dir={}", master.dir.display());
            must(&["certs", "rotate", &dir]);
            let generation = r"{.metadata.annotations.trireme\.io/key-generation}";
            until("the node confirms the rotation", || {
                !read("node.pem").contains(&key)
                    && !kubectl.path(&["node", "m"], generation).is_empty()
            });
            as_node(master).must(&words("get node m"));
            assert_eq!(kubectl.path(&["node", "m"], OWNER), owner);
            assert_eq!(read("node.key"), key);

            // Without that key, even a certificate from the master's own CA is another machine's.
            drop(agent);
            for name in ["node.key", "node.pem"] {
                fs::remove_file(master.file(name)).unwrap();
            }
            until("the master certifies a new key", || {
                master.dir.join("node.key").exists()
            });
            let error = as_node(master).refused(&words("get --raw /api/v1/nodes/m"));
            assert!(error.contains("kubectl delete node m"), "{error}");
            kubectl.must(&words("delete node m"));
            let _agent = start_agent(master);
            until("the node registers again", || {
                kubectl.succeeds(&words("get node m"))
            });
        },
    );
}
