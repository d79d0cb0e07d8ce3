//! The nodes that run the built-in ingress controller, and its rollout for new authorities. busybox stands in for Traefik.

use std::time::Duration;

use seams::wait::blocking::within;
use serde_json::json;

use crate::drills::{Host, bed};
use crate::support::until;

const LABEL: &str = "node-restriction.kubernetes.io/ingress";
const PODS: [&str; 2] = ["pods", "--selector=app.kubernetes.io/name=traefik"];
const NODES: &str = "{.items[*].spec.nodeName}";
/// The masters' interval of repairs, a rollout, and the old pod's end.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(120);
/// Answers the probes, and requests for `/cgi-bin/client` with the client's address.
const SERVER: &str = r"cd /tmp; mkdir -p cgi-bin; touch ping
    printf '#!/bin/sh\necho; echo $REMOTE_ADDR\n' >cgi-bin/client; chmod +x cgi-bin/client
    httpd -p 8080; httpd -p 8000; trap exit TERM; sleep 9999 & wait";

#[test]
fn only_trusted_nodes_run_it_and_it_follows_a_rotation() {
    bed(|bed| {
        let [m1, w1, w2] = bed.hosts(["m1", "w1", "w2"]);
        let said = m1.sh("trireme init --address 10.0.0.1 --ingress --set ingress-image=trireme.local/bed:1 --start 2>&1");
        assert!(said.contains(LABEL), "{said}");
        let join = m1.sh("trireme token create");
        for worker in [&w1, &w2] {
            worker.sh(&format!("{} --start", join.trim()));
        }
        let system = m1.kubectl().with(&["--namespace=kube-system"]);
        system.shows(
            &["daemonset", "traefik"],
            "{.status.observedGeneration}",
            "1",
        );
        assert_eq!(system.path(&PODS, NODES), "");
        assert!(m1.sh("trireme status 2>&1").contains(LABEL));

        let container = json!({"name": "traefik", "command": ["sh", "-c", SERVER]});
        let patch = json!({"spec": {"template": {"spec": {"containers": [container]}}}});
        system.must(&["patch", "daemonset", "traefik", &format!("--patch={patch}")]);
        system.must(&["label", "node", "w1", &format!("{LABEL}=true")]);
        until("w1 sees the client", || {
            client_seen(&m1, &w1).contains("10.0.0.1]")
        });
        until("w2 forwards", || client_seen(&m1, &w2).contains("10.244."));
        assert_eq!(system.path(&PODS, NODES), "w1");
        assert!(!m1.sh("trireme status 2>&1").contains(LABEL));

        // Without the masters' care the pod stays, and holds up the retirement.
        let first = system.path(&PODS, "{.items[*].metadata.name}");
        m1.sh("trireme config unset ingress; trireme certs rotate");
        let refusal = m1.fails("trireme certs retire >&2");
        assert!(
            refusal.contains(&format!("pod kube-system/{first}: ")),
            "{refusal}"
        );
        m1.sh("trireme config set ingress=traefik");
        let generations = "{.items[*].metadata.labels.pod-template-generation}";
        system.shows_within(ROLLOUT_TIMEOUT, &PODS, generations, "3");
        let status = || m1.sh("trireme certs status");
        assert!(!status().contains("pod kube-system/traefik"));
        // `--force` would lock out a node that has not polled yet.
        within(ROLLOUT_TIMEOUT, || match status() {
            shown if shown.contains("node w") => Err(shown),
            _ => Ok(()),
        });
        m1.sh("trireme certs retire --force");
        system.shows_within(ROLLOUT_TIMEOUT, &PODS, generations, "4");
        assert!(client_seen(&m1, &w2).contains("10.244."));
    });
}

/// The address that the server sees when `client` connects to port 80 of `node`.
fn client_seen(client: &Host, node: &Host) -> String {
    let url = format!("http://{}/cgi-bin/client", node.address);
    client.sh(&format!(
        "curl --silent --noproxy '*' --max-time 5 {url} || true"
    ))
}
