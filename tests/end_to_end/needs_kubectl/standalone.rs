//! `trireme apiserver` by itself, over a `trireme store` that runs elsewhere: what its settings switch on.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::staleness::Proxy;
use crate::support::sink::Sink;
use crate::support::{
    Etcdctl, Kubectl, Members, Talk, eventually, must, port_base, refused, trireme, until,
};

const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aesgcm: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}
";

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, users: [admin], verbs: [create]}
";

const WEBHOOK: &str = "
current-context: it
contexts: [{name: it, context: {cluster: it}}]
clusters: [{name: it, cluster: {server: 'URL/'}}]
";

#[test]
fn needs_etcdctl_api_servers_on_a_remote_store_do_what_their_settings_say() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, base) = (temporary.path(), port_base());
    let runtime = Runtime::new().unwrap();
    let webhook = Sink::start(&runtime, Ipv4Addr::LOCALHOST);
    let collector = Sink::start(&runtime, Ipv4Addr::LOCALHOST);
    fs::write(dir.join("kubeconfig"), "").unwrap();
    fs::write(dir.join("tokens"), "secret,admin,1,system:masters\n").unwrap();
    fs::write(dir.join("encryption"), ENCRYPTION).unwrap();
    fs::write(dir.join("policy"), POLICY).unwrap();
    fs::write(dir.join("webhook"), WEBHOOK.replace("URL", &webhook.url)).unwrap();
    certify(dir);

    let mut store = Members::default();
    store.run_plain("store", &dir.join("store"), base, &[]);
    let etcdctl = Etcdctl::plain(&format!("127.0.0.1:{base}"));
    until("the store serves", || {
        etcdctl.succeeds(&["endpoint", "health"])
    });
    let observed = [
        "--audit-policy-file=policy",
        "--audit-log-path=audit.log",
        "--audit-webhook-config-file=webhook",
        &format!("--otlp-endpoint={}", collector.url),
    ];
    let (first, kubectl) = start(dir, base, 1, &observed);
    let (second, other) = start(dir, base, 2, &[]);
    only_secrets_are_encrypted(&kubectl, &other, &etcdctl);

    let endpoints = ["endpoints", "kubernetes"];
    let addresses = "{.subsets[*].addresses[*].ip}";
    kubectl.shows(&endpoints, addresses, "192.0.2.1 192.0.2.2");
    second.end(Signal::SIGKILL);
    // Its lease takes a quarter of a minute to run out: time for all else.
    let logged = the_audit_log_has_what_the_policy_names(dir);
    a_new_certificate_is_shown(dir, &kubectl);
    let audit_id = logged[0]["auditID"].as_str().unwrap();
    until("the collector has the span of an audited request", || {
        let mut exports = collector.bodies().into_iter();
        // Texts stand in protobuf as they are.
        exports.any(|spans| spans.contains("trireme-apiserver") && spans.contains(audit_id))
    });
    kubectl.shows(&endpoints, addresses, "192.0.2.1");

    // Events wait half a minute for others, but a server that stops sends what it has.
    assert!(first.end(Signal::SIGTERM).success(), "a graceful stop");
    let mut sent = Vec::new();
    for body in webhook.bodies() {
        let list: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(list["kind"], "EventList");
        sent.extend_from_slice(list["items"].as_array().unwrap());
    }
    assert_eq!(sent, logged);
    store.stop("store");
}

#[test]
fn max_staleness_bounds_the_reads_of_a_server_that_has_lost_its_remote_store() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, base) = (temporary.path(), port_base());
    fs::write(dir.join("kubeconfig"), "").unwrap();
    fs::write(dir.join("tokens"), "secret,admin,1,system:masters\n").unwrap();
    fs::write(dir.join("encryption"), ENCRYPTION).unwrap();
    certify(dir);
    let mut store = Members::default();
    store.run_plain("store", &dir.join("store"), base, &[]);
    let (_server, kubectl) = start(dir, base, 1, &["--max-staleness=2s"]);
    let proxy = Proxy::start(&kubectl);
    kubectl.must(&["create", "configmap", "a"]);
    let get = "/a?resourceVersion=0&timeout=1s";
    until("it is served", || proxy.get(get, None).0 == 200);

    store.kill("store");
    until("the bound has passed", || proxy.is_too_stale(get, None));
    assert!(proxy.is_too_stale("?resourceVersion=0&timeout=1s", None));
    assert!(proxy.is_too_stale("?resourceVersion=0&watch=1", None));
    let capped = proxy.is_too_stale("/a?timeout=1s", Some("1h"));
    assert!(capped, "a header cannot exceed the setting");
    // A read that names a revision has a bound of its own.
    assert_eq!(proxy.get("/a?resourceVersion=1", None).0, 200);

    store.run_plain("store", &dir.join("store"), base, &[]);
    until("it is served again", || proxy.get(get, None).0 == 200);
    store.stop("store");
}

#[test]
fn needs_etcd_server_finalize_switches_the_api_servers_of_a_stock_etcd() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let base = port_base();
    fs::write(dir.join("kubeconfig"), "").unwrap();
    fs::write(dir.join("tokens"), "secret,admin,1,system:masters\n").unwrap();
    fs::write(dir.join("encryption"), ENCRYPTION).unwrap();
    certify(dir);
    let url = format!("http://127.0.0.1:{base}");
    let mut etcd = std::process::Command::new("etcd");
    etcd.current_dir(dir)
        .args([
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
        ])
        .arg("--listen-peer-urls=http://127.0.0.1:0");
    let _etcd = Talk::start(etcd);
    let (pinned, _) = start(dir, base, 1, &["--emulated-version=kube=1.36"]);
    let (_server, kubectl) = start(dir, base, 2, &[]);
    for name in ["server-1", "server-2"] {
        kubectl.prints(&["get", "leases", "--namespace=kube-system"], name);
    }
    let finalize = ["upgrade", "finalize", "--endpoints", &url];
    let error = refused(&finalize);
    assert!(error.contains("server-1 is held below"), "{error}");
    let list = ["get", "--raw=/apis/resource.k8s.io/v1/devicetaintrules"];
    kubectl.refused(&list);

    // Its Lease stays behind.
    crate::support::signal(pinned.pid(), Signal::SIGSTOP);
    assert!(must(&finalize).contains("now serves Kubernetes 1.37"));
    kubectl.must(&list);
    assert_eq!(pinned.end(Signal::SIGCONT).code(), Some(2));
}

/// The reader asks another server, which has nothing but what the store holds.
fn only_secrets_are_encrypted(writer: &Kubectl, reader: &Kubectl, store: &Etcdctl) {
    let (word, in_base64) = ("swordfish", "c3dvcmRmaXNo");
    let literal = format!("--from-literal=word={word}");
    writer.must(&["create", "configmap", "open", &literal]);
    assert_eq!(reader.path(&["configmap", "open"], "{.data.word}"), word);
    let open = store.get("/registry/configmaps/default/open");
    assert!(open.contains(word), "{open}");

    writer.must(&["create", "secret", "generic", "hidden", &literal]);
    assert_eq!(reader.path(&["secret/hidden"], "{.data.word}"), in_base64);
    let hidden = store.get("/registry/secrets/default/hidden");
    assert!(hidden.starts_with("k8s:enc:aesgcm:v1:first:"), "{hidden}");
    assert!(
        !hidden.contains(word) && !hidden.contains(in_base64),
        "{hidden}"
    );
}

/// Yields the events: those of the two writes, and none of all the reads.
fn the_audit_log_has_what_the_policy_names(dir: &Path) -> Vec<Value> {
    let log = eventually("the last write is logged", || {
        let log = fs::read_to_string(dir.join("audit.log")).ok()?;
        (log.contains("hidden") && log.ends_with('\n')).then_some(log)
    });
    let events = log.lines().map(|line| serde_json::from_str(line).unwrap());
    let events: Vec<Value> = events.collect();
    assert_eq!(events.len(), 2, "{log}");
    for (event, name) in events.iter().zip(["open", "hidden"]) {
        assert_eq!(event["objectRef"]["name"], name);
        assert_eq!(event["user"]["username"], "admin");
        assert_eq!(event["responseStatus"]["code"], 201);
    }
    events
}

fn a_new_certificate_is_shown(dir: &Path, kubectl: &Kubectl) {
    let old = dir.join("old.crt");
    fs::copy(dir.join("tls.crt"), &old).unwrap();
    certify(dir);
    kubectl.prints(&["get", "--raw=/readyz"], "ok");
    let trust = format!("--certificate-authority={}", old.display());
    let why = kubectl.refused(&[&trust, "get", "--raw=/readyz"]);
    assert!(why.contains("x509"), "{why}");
}

/// Makes a new certificate for the servers. From now on kubectl trusts no other.
fn certify(dir: &Path) {
    let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_string()]).unwrap();
    fs::write(dir.join("tls.crt"), made.cert.pem()).unwrap();
    fs::write(dir.join("tls.key"), made.signing_key.serialize_pem()).unwrap();
}

/// Starts server `n` over the store at port `base` and waits until it serves; yields it and kubectl for it.
fn start(dir: &Path, base: u16, n: u16, further: &[&str]) -> (Talk, Kubectl) {
    let url = format!("https://127.0.0.1:{}", base + 10 * n);
    let mut command = trireme(&["apiserver"]);
    command
        .current_dir(dir)
        .arg(format!("--name=server-{n}"))
        .arg(format!("--etcd-servers=http://127.0.0.1:{base}"))
        .arg(format!("--listen-api-url={url}"))
        // Endpoints tell servers apart by address, and nobody goes there.
        .arg(format!("--advertise-api-urls=https://192.0.2.{n}:6443"))
        .args(["--tls-cert-file=tls.crt", "--tls-private-key-file=tls.key"])
        .arg("--token-auth-file=tokens")
        .arg("--encryption-provider-config=encryption")
        .args(further);
    let process = Talk::start(command);
    let trust = format!("--certificate-authority={}", dir.join("tls.crt").display());
    let options = ["--server", &url, "--token=secret", &trust];
    let kubectl = Kubectl::of(dir.join("kubeconfig")).with(&options);
    kubectl.prints(&["get", "--raw=/readyz"], "ok");
    kubectl.prints(&["get", "namespaces"], "default");
    (process, kubectl)
}
