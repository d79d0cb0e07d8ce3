//! Reads of bounded staleness at a master whose region is cut off.

use std::process::Command;

use crate::support::{Dev, Kubectl, Talk, must, port_base, succeeded, until};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// `kubectl proxy`, through which curl can send headers.
pub(super) struct Proxy {
    address: String,
    _process: Talk,
}

impl Proxy {
    pub(super) fn start(kubectl: &Kubectl) -> Proxy {
        let process = Talk::start(kubectl.command(&["proxy", "--address=127.0.0.1", "--port=0"]));
        let line = process.line();
        Proxy {
            address: line.rsplit(' ').next().unwrap().to_string(),
            _process: process,
        }
    }

    /// The code and the body of a GET below the ConfigMaps of `default`.
    pub(super) fn get(&self, suffix: &str, bound: Option<&str>) -> (u16, String) {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--max-time", "90"]);
        curl.args(["--write-out", "\n%{http_code}"]);
        if let Some(bound) = bound {
            curl.args(["--header", &format!("trireme-max-staleness: {bound}")]);
        }
        curl.arg(format!("http://{}{MAPS}{suffix}", self.address));
        let output = succeeded("curl", &curl.output().unwrap());
        let (body, code) = output.trim_end().rsplit_once('\n').unwrap();
        (code.parse().unwrap(), body.to_string())
    }

    /// Whether the GET is rejected for its age.
    pub(super) fn is_too_stale(&self, suffix: &str, bound: Option<&str>) -> bool {
        let (code, body) = self.get(suffix, bound);
        code == 503 && body.contains("maximum staleness")
    }
}

#[test]
fn a_cut_off_master_of_the_cluster_serves_reads_within_their_bound() {
    let dir = tempfile::tempdir().unwrap();
    let base = format!("--port-base={}", port_base());
    let options = [
        &base,
        "--regions=a,b,c",
        "--rtt=10ms,20ms,25ms",
        "--set=enable-controllers=false",
        "--set=enable-scheduler=false",
    ];
    let dev = Dev::run(dir.path(), &options);
    let at_master = |number| dev.kubectl().with(&[&format!("--context=master-{number}")]);
    let (majority, cut) = (at_master(1), Proxy::start(&at_master(3)));
    let create = |name| {
        until("the majority writes", || {
            majority.succeeds(&["create", "configmap", name])
                || majority.succeeds(&["get", "configmap", name])
        });
    };
    create("before");
    until("master-3 has it", || cut.get("/before", None).0 == 200);
    let (code, body) = cut.get("", Some("5"));
    assert!(code == 400 && body.contains("missing unit"), "{body}");

    must(&["dev", "--data", dev.data(), "partition", "c"]);
    create("during");
    assert_eq!(cut.get("/before", Some("1h")).0, 200);
    assert_eq!(cut.get("/during", Some("1h")).0, 404);
    for (suffix, bound) in [("", Some("1h")), ("?resourceVersion=0", None)] {
        let (code, body) = cut.get(suffix, bound);
        assert!(code == 200 && body.contains("before") && !body.contains("during"));
    }
    for suffix in ["/before?timeout=1s", "?resourceVersion=0&timeout=1s"] {
        assert!(cut.is_too_stale(suffix, Some("1ms")), "{suffix}");
    }

    must(&["dev", "--data", dev.data(), "heal"]);
    until("master-3 serves again", || {
        let (code, body) = cut.get("/during", Some("1ms"));
        assert_ne!(code, 404, "{body}");
        code == 200
    });
    dev.stop();
}
