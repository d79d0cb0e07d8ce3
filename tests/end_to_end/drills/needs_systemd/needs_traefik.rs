//! The built-in ingress controller on the README's three machines, with the Traefik binary that `TRAEFIK` names.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::drills::bed::SCRIPT;
use crate::drills::{Host, bed};
use crate::support::sandbox::system;
use crate::support::{Kubectl, text, until};

const IMAGE: &str = "trireme.local/traefik:1";
const SHARED: &str = "/run/trireme-bed/shared";
const VIP: &str = "10.0.0.100";
const SECURE_URL: &str = "https://shop.example.org/";
const ADDRESSES: &str = "{.status.loadBalancer.ingress[*].ip}";
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// Above the time after which a silent node is NotReady.
const NODE_TIMEOUT: Duration = Duration::from_secs(240);

/// In the syntax of `kubectl create ingress`: a trailing `*` makes a prefix. Backend N has the port 8000+N.
const RULES: [&str; 9] = [
    "shop.example.org/*=echo:b0,tls=shop",
    "*.example.com/*=echo:8001",
    "exact/cart=echo:8002",
    "prefix/cart*=echo:8003",
    "prefix/api/v1*=echo:8004",
    "prefix/api*=echo:8005",
    "slash/api/v1/*=echo:8006",
    "slash/cart/=echo:8007",
    "mixed/cart*=echo:8008",
];

/// The situations of the host and path features of ingress-controller-conformance: a URL and its backend, if any.
const CASES: [(&str, Option<u8>); 22] = [
    (SECURE_URL, Some(0)),
    ("http://shop.example.org/", Some(0)),
    ("http://other.example.org/", None),
    ("http://a.example.com/", Some(1)),
    ("http://a.b.example.com/", None),
    ("http://example.com/", None),
    ("http://exact/cart", Some(2)),
    ("http://exact/cart/", None),
    ("http://exact/CART", None),
    ("http://exact/other", None),
    ("http://prefix/cart", Some(3)),
    ("http://prefix/cart/", Some(3)),
    ("http://prefix/CART", None),
    ("http://prefix/api/v1", Some(4)),
    ("http://prefix/api/v1/items", Some(4)),
    ("http://prefix/api/v2", Some(5)),
    ("http://prefix/apiv2", None),
    ("http://slash/api/v1", Some(6)),
    ("http://slash/api/v1/", Some(6)),
    ("http://slash/cart", None),
    // Traefik prefers the exact path only with the annotation of docs/workloads/ingress.md.
    ("http://mixed/cart", Some(9)),
    ("http://mixed/cart/1", Some(8)),
];

#[test]
#[ignore = "three machines, a rollout, and the wait until a node without power is noticed: make soak"]
fn soak_https_is_served_through_the_loss_of_masters() {
    bed(|bed| {
        let [mut m1, m2, m3] = bed.hosts(["m1", "m2", "m3"]);
        set_up([&m1, &m2, &m3]);
        let kubectl = m2.kubectl();
        let system = kubectl.with(&["--namespace=kube-system"]);
        create_ingresses(&m2);
        kubectl.shows_within(
            NODE_TIMEOUT,
            &["ingress", "shop"],
            ADDRESSES,
            "10.0.0.1 10.0.0.2 10.0.0.3",
        );
        assert_eq!(
            kubectl.path(&["ingress", "shop"], "{.spec.ingressClassName}"),
            "traefik"
        );
        let patch = format!(r#"--patch={{"spec": {{"externalIPs": ["{VIP}"]}}}}"#);
        system.must(&["patch", "service", "traefik", &patch]);
        let all = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
        for address in all.into_iter().chain([VIP]) {
            wait_routed(address, SECURE_URL, 0);
            for (url, backend) in CASES {
                assert_eq!(
                    get(address, url),
                    response(url, backend),
                    "{url} at {address}"
                );
            }
        }

        assert_served_during("a rollout", &all, || assert_reporting_is_off(&system));
        assert_served_during("the loss of a master", &all, || {
            m1.sh("systemctl kill --signal=KILL trireme-server; systemctl stop trireme-server");
            until("another Ingress is created", || {
                kubectl.succeeds(&["create", "ingress", "late", "--rule=late/*=echo:8010"])
                    || kubectl.succeeds(&["get", "ingress", "late"])
            });
            for address in all {
                wait_routed(address, "http://late/", 10);
            }
        });
        assert_served_during("a power cut", &all[1..], || {
            m1.power_off();
            kubectl.shows_within(
                NODE_TIMEOUT,
                &["ingress", "shop"],
                ADDRESSES,
                "10.0.0.2 10.0.0.3",
            );
            wait_routed(VIP, SECURE_URL, 0);
        });
        m1.power_on();
        kubectl.shows_within(
            NODE_TIMEOUT,
            &["ingress", "shop"],
            ADDRESSES,
            &all.join(" "),
        );
        wait_routed(all[0], SECURE_URL, 0);

        assert_served_during("unsetting", &all, || {
            drop(m2.sh("trireme config unset ingress"))
        });
        m2.sh("trireme config set ingress=none");
        system.is_gone("serviceaccount/traefik");
        until("port 443 is closed", || {
            get(all[1], SECURE_URL).contains("curl: (7)")
        });
        m2.sh("trireme config set ingress=traefik");
        wait_routed(all[1], SECURE_URL, 0);
    });
}

fn set_up([first, others @ ..]: [&Host; 3]) {
    let (dir, program) = (
        tempfile::tempdir().unwrap(),
        std::env::var("TRAEFIK").unwrap(),
    );
    let archive =
        hosts::images::write_program(&dir.path().join("image.tar"), IMAGE, Path::new(&program))
            .unwrap();
    system(
        SCRIPT,
        &["import", archive.to_str().unwrap(), "m1", "m2", "m3"],
    );
    let flags = format!("--secret-file {SHARED}/join.secret --node --start --address");
    first.sh(&format!(
        "trireme token generate >{SHARED}/join.secret
        trireme init --vip {VIP} --ingress --set ingress-image={IMAGE} {flags} 10.0.0.1"
    ));
    for host in others {
        host.sh(&format!(
            "trireme join https://{VIP}:6443 {flags} {}",
            host.address
        ));
    }
}

fn create_ingresses(master: &Host) {
    let kubectl = master.kubectl();
    kubectl.shows(&["ingressclass", "traefik"], "{.metadata.name}", "traefik");
    kubectl.allow_privileged_pods();
    kubectl.apply(include_str!("needs_traefik.yaml"));
    let ports =
        Vec::from_iter((0..=10).map(|n| format!("{{name: b{n}, port: {}}}", 8000 + n))).join(",");
    kubectl.apply(&format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: echo}}\nspec: {{selector: {{app: echo}}, ports: [{ports}]}}"
    ));
    master.sh(&format!(
        "cd {SHARED}; export KUBECONFIG=/etc/trireme/admin.kubeconfig
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=shop -addext subjectAltName=DNS:shop.example.org \
            -keyout tls.key -out tls.crt
        kubectl create secret tls shop --cert tls.crt --key tls.key
        kubectl rollout status daemonset/echo --timeout=240s
        kubectl create ingress exact --rule mixed/cart=echo:8009 \
            --annotation traefik.ingress.kubernetes.io/router.priority=10000
        kubectl create ingress shop --rule '{}'",
        RULES.join("' --rule '")
    ));
}

/// Traefik's first report would come minutes after its start, so its log is the evidence.
fn assert_reporting_is_off(system: &Kubectl) {
    system.must(&["set", "env", "daemonset/traefik", "TRAEFIK_LOG_LEVEL=INFO"]);
    system.must(&["rollout", "status", "daemonset/traefik", "--timeout=240s"]);
    system.shows(
        &["pods"],
        "{.items[*].metadata.labels.pod-template-generation}",
        "2 2 2",
    );
    let log = system.prints(&["logs", "daemonset/traefik"], "Version check is disabled");
    assert!(log.contains("Stats collection is disabled"), "{log}");
}

/// Sends HTTPS requests without retries until `action` has ended.
fn assert_served_during(name: &str, addresses: &[&str], action: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let action = scope.spawn(action);
        for (count, address) in addresses.iter().cycle().enumerate() {
            assert_eq!(
                get(address, SECURE_URL),
                response(SECURE_URL, Some(0)),
                "{address} during {name}"
            );
            if action.is_finished() && count >= addresses.len() {
                println!("{} requests were served during {name}", count + 1);
                break;
            }
            thread::sleep(REQUEST_INTERVAL);
        }
    });
}

#[track_caller]
fn wait_routed(address: &str, url: &str, backend: u8) {
    until(&format!("{address} serves {url}"), || {
        get(address, url) == response(url, Some(backend))
    });
}

/// The body and the status code, or curl's error.
fn get(address: &str, url: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args([
        "-sS",
        "--noproxy",
        "*",
        "--max-time",
        "20",
        "--write-out",
        " %{http_code}",
    ]);
    curl.args(["--cacert", &format!("{SHARED}/tls.crt")]);
    curl.args(["--connect-to", &format!("::{address}:"), url]);
    let output = curl.output().unwrap();
    text(&[output.stdout, output.stderr].concat())
}

/// A backend sees the original host, path and client address.
fn response(url: &str, backend: Option<u8>) -> String {
    let (_, location) = url.split_once("://").unwrap();
    match backend {
        Some(number) => format!("{number} {location} 10.0.0.254 200"),
        None => "404 page not found\n 404".into(),
    }
}
