//! A real node and its pod follow a rotation of the authorities without a restart.

use std::fs;

use super::cluster::{Cluster, READY, isolated, pod};
use super::joining::on_node;
use crate::support::machine::Machine;
use crate::support::{Talk, must, succeeded, until};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

#[test]
#[ignore = "soak: takes minutes"]
fn soak_a_pod_gets_the_new_ca_and_token() {
    isolated("rotation::soak_a_pod_gets_the_new_ca_and_token", |dir| {
        let master = Machine::new(dir, "master", "192.0.2.1");
        let _server = master.start_master(&master.must(&["init".into()]));
        // A local cluster supplies the machine, with containerd and images.
        let lender = Cluster::start(
            &dir.join("lender"),
            "--masters 1 --nodes 1 --port-base 3000",
        );
        let kubectl = master.is_served();
        lender.control("stop", "node-1");
        let flags = vec![
            format!("--dir={}", dir.join("real").display()),
            "--name=real".into(),
        ];
        let join = [master.invite(&[]), flags].concat();
        succeeded("join", &on_node(&lender, &join).output().unwrap());
        let lent = fs::read_to_string(dir.join("lender/node-1/node.yaml")).unwrap();
        let (_, cgroup) = lent.split_once("cgroup-root: ").unwrap();
        let start = [
            "node".into(),
            format!("--config={}", dir.join("real/node.yaml").display()),
            format!("--cgroup-root={}", cgroup.lines().next().unwrap()),
            "--eviction-hard=memory.available<100Mi".into(),
        ];
        let _agent = Talk::start(on_node(&lender, &start));
        kubectl.shows(&["node", "real"], READY, "True");
        kubectl.prints(&["get", "serviceaccounts"], "default");
        kubectl.apply(&pod("client", "echo hello; exec sleep 3600").to_string());
        kubectl.prints(&["logs", "client"], "hello");
        let file = |name: &str| {
            kubectl.must(&["exec", "client", "--", "cat", &format!("{ACCOUNT}/{name}")])
        };
        let is_valid = |token: &str| {
            let review = format!(
                r#"{{"apiVersion":"authentication.k8s.io/v1","kind":"TokenReview","spec":{{"token":"{token}"}}}}"#
            );
            kubectl.feed(
                &["create", "-f", "-", "-ojsonpath={.status.authenticated}"],
                &review,
            ) == "true"
        };
        let old_token = file("token");

        let machine = format!("--dir={}", dir.join("master").display());
        must(&["certs", "rotate", &machine]);
        until("the node has followed", || {
            must(&["certs", "status", &machine]).contains("No node, token or recent client")
        });
        until("the pod has both CAs and a new token", || {
            file("ca.crt").matches("BEGIN").count() == 2 && file("token") != old_token
        });
        assert!(must(&["certs", "retire", &machine]).contains("default/client"));

        let ca = fs::read_to_string(dir.join("master/pki/api-ca.crt")).unwrap();
        until("the pod has only the new CA", || file("ca.crt") == ca);
        assert!(is_valid(&file("token")) && !is_valid(&old_token));
        kubectl.shows(
            &["pod", "client"],
            "{.status.containerStatuses[0].restartCount}",
            "0",
        );
        // While `nsenter` is still there to reap the agent: a zombie would keep the holder from exiting.
        drop(lender);
    });
}
