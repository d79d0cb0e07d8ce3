//! `trireme certs rotate` and `retire`.

use std::fs;
use std::path::Path;

use raft_store::Store;
use raft_store::remote::{RemoteConfig, RemoteStore};
use raft_store::rpc::tls::{ClientFiles, ClientTls};
use seams::Seams;

use super::super::{Host, Load, Site, drill};
use super::{at, interrupted, status, wait_settled};
use crate::support::{Kubectl, until};

const TOKEN_SECRET: &str = "
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: robot, annotations: {kubernetes.io/service-account.name: default}}
";

/// The credentials that somebody took from a master before the rotation. They verify servers with the current CAs of
/// `server`, so that only the server can be the one that refuses.
struct Taken<'a> {
    dir: &'a Path,
    server: &'a Host,
    token: String,
}

impl<'a> Taken<'a> {
    fn from(host: &Host, server: &'a Host, dir: &'a Path) -> Taken<'a> {
        host.sh(&format!(
            "cp /etc/trireme/pki/* /etc/trireme/admin.kubeconfig {}",
            dir.display()
        ));
        until("the service account exists", || {
            at(server).succeeds(&["get", "serviceaccount", "default"])
        });
        let token = at(server)
            .must(&["create", "token", "default"])
            .trim()
            .into();
        Taken { dir, server, token }
    }

    fn is_accepted(&self, credentials: &[&str]) -> bool {
        let ca = self.server.path("/etc/trireme/pki/api-ca.crt");
        let ca = format!("--certificate-authority={}", ca.display());
        let server = format!("--server=https://{}:6443", self.server.address);
        let kubectl = Kubectl::of(self.dir.join("none"))
            .with(&[&ca, &server])
            .with(credentials);
        let output = kubectl.command(&["get", "--raw", "/api"]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() || error.contains("logged in"),
            "{error}"
        );
        output.status.success()
    }

    fn has_token(&self, token: &str) -> bool {
        self.is_accepted(&[&format!("--token={token}")])
    }

    fn has_certificate(&self) -> bool {
        let file = |flag, name| format!("--client-{flag}={}", self.dir.join(name).display());
        self.is_accepted(&[
            &file("certificate", "api-admin.crt"),
            &file("key", "api-admin.key"),
        ])
    }

    /// A connection to the server's store.
    fn store(&self, seams: &Seams, tasks: &seams::Tasks) -> RemoteStore {
        let files = ClientFiles {
            ca: self.server.path("/etc/trireme/pki/ca.crt"),
            identity: Some((self.dir.join("admin.crt"), self.dir.join("admin.key"))),
            server_name: None,
        };
        let mut config = RemoteConfig::new([format!("https://{}:2379", self.server.address)]);
        config.tls = Some(ClientTls::load(files, &*seams.disk).unwrap());
        RemoteStore::new(config, seams, tasks).unwrap()
    }
}

fn locked_out(master: &Host) -> String {
    status(master, "certs")["retirement"]["lockedOut"].to_string()
}

fn config_map(master: &Host, namespace: &str, name: &str, key: &str) -> String {
    let template = format!("-ogo-template={{{{index .data \"{key}\"}}}}");
    at(master).must(&["get", "configmap", "-n", namespace, name, &template])
}

/// Asserts that no file of a master has a line of a private key in `dir`.
fn assert_gone(master: &Host, dir: &Path) {
    for name in [
        "ca",
        "peer-ca",
        "api-ca",
        "front-proxy-ca",
        "service-accounts",
    ] {
        let key = fs::read_to_string(dir.join(format!("{name}.key"))).unwrap();
        let line = key.lines().nth(2).unwrap();
        assert!(
            !master.succeeds(&format!("grep -rqF '{line}' /etc/trireme")),
            "{}: {name}",
            master.name
        );
    }
}

fn wait_node_ready(master: &Host, node: &Host) {
    let renewed = || {
        at(master).path(
            &[
                "lease",
                "-n",
                "kube-node-lease",
                &node.name,
                "--ignore-not-found",
            ],
            "{.spec.renewTime}",
        )
    };
    let before = renewed();
    until("the node renews its lease", || renewed() != before);
}

#[test]
fn a_certificate_is_accepted_until_its_authority_is_retired() {
    drill(|site: &Site| {
        let masters = site.cluster(2, "");
        let (m1, m2) = (&masters[0], &masters[1]);
        let taken = Taken::from(m1, m2, site.dir());
        m1.sh("trireme certs rotate");
        assert!(taken.has_certificate());
        m1.sh("trireme certs retire --force");
        assert!(!taken.has_certificate());
        for master in &masters {
            master.wait_ready();
            assert_gone(master, site.dir());
        }
    });
}

#[test]
#[ignore = "soak: takes minutes"]
fn soak_a_removed_masters_credentials_are_taken_back_without_a_failed_request() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        let ([m1, m2, m3], m4, node) = (
            &masters[..].first_chunk::<3>().unwrap(),
            site.host("m4"),
            site.host("n1"),
        );
        let taken = Taken::from(m3, m1, site.dir());
        at(m1).feed(&["create", "-f", "-"], TOKEN_SECRET);
        let robot = || {
            at(m1).must(&[
                "get",
                "secret",
                "robot",
                "-ogo-template={{with .data}}{{with .token}}{{base64decode .}}{{end}}{{end}}",
            ])
        };
        until("the Secret has a token", || !robot().is_empty());
        let old_robot = robot();
        node.join_node(m1);
        node.start();
        wait_node_ready(m1, &node);
        node.stop();
        m1.sh("trireme member remove m3");
        m3.kill();
        m4.join_master(m1, "");

        let load = Load::start(&[m1, m2]);
        m1.sh("trireme certs rotate");
        m4.start();
        m4.wait_ready();
        m1.wait_voters(3);
        load.wait_for(20);
        assert_eq!(load.stop().failures, Vec::<String>::new());
        let load = Load::start(&[m2, &m4, m1]);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (_inside, seams) = (runtime.enter(), Seams::real());
        let tasks = seams.tasks();
        let store = taken.store(&seams, &tasks);
        runtime.block_on(store.progress()).unwrap();
        assert!(
            taken.has_token(&taken.token) && taken.has_token(&old_robot) && taken.has_certificate()
        );
        Kubectl::of(site.dir().join("admin.kubeconfig")).must(&[
            "get",
            "nodes",
            &format!("--server=https://{}:6443", m4.address),
        ]);

        let expected = [
            "node n1",
            "Secret default/robot",
            "certificate of kubernetes-admin",
            "token of system:serviceaccount:default:default",
        ];
        until("all who would be locked out are known", || {
            assert!(taken.has_token(&taken.token) && taken.has_certificate());
            let found = locked_out(m1);
            expected.iter().all(|one| found.contains(one))
        });
        assert!(m1.fails("trireme certs retire").contains("--force"));
        assert!(taken.has_certificate());
        node.start();
        until("the node has followed", || {
            !locked_out(m1).contains("node n1")
        });
        let token = at(&m4).must(&["create", "token", "default"]);
        let printed = m2.sh("trireme certs retire --force 2>&1");
        assert!(!printed.contains("not confirmed"), "{printed}");
        let trusted = r"{.metadata.annotations.trireme\.io/trusted-authorities}";
        assert_eq!(at(m2).path(&["node", "n1"], trusted), "1");

        assert!(!taken.has_certificate() && taken.has_token(token.trim()));
        until("cached tokens have expired", || {
            !taken.has_token(&taken.token) && !taken.has_token(&old_robot)
        });
        until("the Secret has a new token", || {
            !robot().is_empty() && taken.has_token(&robot())
        });
        assert!(
            runtime.block_on(store.progress()).is_err(),
            "the open connection is closed"
        );
        load.wait_for(20);
        let history = load.stop();
        assert_eq!(history.failures, Vec::<String>::new());
        history.assert_kept(&m4);
        wait_node_ready(m1, &node);

        let read = |name: &str| {
            fs::read_to_string(m1.path(&format!("/etc/trireme/pki/{name}.crt"))).unwrap()
        };
        let aggregation = |key| {
            config_map(m1, "kube-system", "extension-apiserver-authentication", key)
                .matches("BEGIN")
                .count()
        };
        assert_eq!(
            config_map(m1, "default", "kube-root-ca.crt", "ca.crt"),
            read("api-ca")
        );
        assert_eq!(
            ["client-ca-file", "requestheader-client-ca-file"].map(aggregation),
            [1, 1]
        );
        assert_eq!(m1.sh("trireme token list -o json").trim(), "[]");
        for master in [m1, m2, &m4] {
            assert_gone(master, site.dir());
        }
        // The new keys passed through the store, but not in the clear.
        let key = fs::read_to_string(m1.path("/etc/trireme/pki/api-ca.key")).unwrap();
        assert!(!m1.succeeds(&format!(
            "grep -rqF '{}' /var/lib/trireme",
            key.lines().nth(2).unwrap()
        )));
        m3.wipe();
        m3.join_master(&m4, "");
        m3.start();
        m3.wait_ready();
        node.stop();
        node.start();
        wait_node_ready(m3, &node);
    });
}

#[test]
#[ignore = "soak: takes minutes"]
fn soak_authorities_are_rotated_with_a_kill_in_every_phase() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        let (m1, all) = (&masters[0], masters.iter().collect::<Vec<_>>());
        let taken = Taken::from(m1, m1, site.dir());
        for (action, expected) in [
            ("rotate", "prepare switch trust"),
            ("retire --force", "drop retire"),
        ] {
            let load = Load::start(&all);
            let phases = interrupted(&masters, "certs", action, |survivors| {
                load.wait_for(5);
                for (issuer, verifier) in
                    [(survivors[0], survivors[1]), (survivors[1], survivors[0])]
                {
                    let server = format!("--server=https://{}:6443", verifier.address);
                    let token = issuer
                        .kubectl()
                        .with(&[&server])
                        .must(&["create", "token", "default"]);
                    let taken = Taken {
                        dir: site.dir(),
                        server: issuer,
                        token,
                    };
                    assert!(taken.has_token(taken.token.trim()));
                }
            });
            assert_eq!(Vec::from_iter(phases).join(" "), expected);
            wait_settled(m1, "certs");
            load.stop().assert_kept(m1);
            assert_eq!(taken.has_certificate(), action == "rotate");
        }
        until("cached tokens have expired", || {
            !taken.has_token(&taken.token)
        });
        masters
            .iter()
            .for_each(|master| assert_gone(master, site.dir()));
    });
}

#[test]
#[ignore = "soak: takes minutes"]
fn soak_a_restored_cluster_continues_its_rotations() {
    drill(|site: &Site| {
        let (m1, r1) = (&site.cluster(1, "")[0], site.host("r1"));
        let token = Taken::from(m1, m1, site.dir()).token;
        at(m1).must(&["create", "secret", "generic", "kept"]);
        let dir = site.dir().display();
        m1.sh("trireme secrets rotate; trireme certs rotate");
        m1.sh(&format!(
            "cd {dir}; trireme backup save all.backup; trireme backup secret > saved.secret"
        ));
        m1.wipe();
        r1.sh(&format!(
            "cd {dir}; trireme backup restore all.backup --secret-file saved.secret --address {}",
            r1.address
        ));
        r1.start();
        r1.wait_ready();

        let server = format!("--server=https://{}:6443", r1.address);
        let earlier = Kubectl::of(site.dir().join("admin.kubeconfig")).with(&[&server]);
        until("a kubeconfig from before the rotation works", || {
            earlier.succeeds(&["get", "secret", "kept"])
        });
        let taken = Taken {
            dir: site.dir(),
            server: &r1,
            token,
        };
        assert!(taken.has_token(&taken.token));
        assert_eq!(status(&r1, "secrets")["keys"].as_array().unwrap().len(), 2);
        r1.sh("trireme secrets retire; trireme certs retire --force");
        assert_eq!(status(&r1, "secrets")["keys"].as_array().unwrap().len(), 1);
        assert!(!taken.has_certificate());
        assert_gone(&r1, site.dir());
        at(&r1).must(&["get", "secret", "kept"]);
    });
}
