//! The flags of tokens, default tolerations and the audit log, and a scheduler's readiness.

use std::fs;
use std::process::Command;

use super::access::{CERTIFICATE, environment};
use super::stop;
use crate::needs_kubectl::flags::status_code;
use crate::support::{Talk, binary, text, until};

#[test]
fn tokens_outlive_a_change_of_the_issuer() {
    let (environment, etcd) = environment();
    let (servers, kubectl) = environment.start(&etcd, CERTIFICATE, "ca.crt");
    kubectl.must(&["create", "serviceaccount", "a"]);
    let old = kubectl.must(&["create", "token", "a"]);
    stop(servers);

    let flags = format!(
        "{CERTIFICATE} --service-account-issuer=https://new.example --service-account-max-token-expiration=2h \
         --service-account-jwks-uri=https://new.example/keys"
    );
    let (servers, kubectl) = environment.start(&etcd, &flags, "ca.crt");
    let new = kubectl.must(&["create", "token", "a"]);
    let url = format!("https://127.0.0.1:{}/api", environment.ports[2]);
    for token in [old, new] {
        let header = format!("Authorization: Bearer {}", token.trim());
        assert_eq!(status_code(&url, &["--header", &header]), "200");
    }
    let lifetime = "--output=jsonpath={.spec.expirationSeconds}";
    assert_eq!(
        kubectl.must(&["create", "token", "a", "--duration=9h", lifetime]),
        "7200"
    );
    let document = kubectl.must(&["get", "--raw", "/.well-known/openid-configuration"]);
    let start = r#"{"issuer":"https://new.example","jwks_uri":"https://new.example/keys","#;
    assert!(document.starts_with(start), "{document}");
    stop(servers);
}

#[test]
fn invalid_and_unsupported_values_stop_the_start() {
    let (environment, _) = environment();
    for (flag, reason) in [
        ("service-account-issuer=a,a", "already specified"),
        ("service-account-jwks-uri=http://a", "requires https"),
        ("service-account-max-token-expiration=59m", "between 1 hour"),
        ("authorization-policy-file=a", "no ABAC"),
    ] {
        let output = environment
            .command(&format!("kube-apiserver --{flag}"))
            .output()
            .unwrap();
        let error = text(&output.stderr);
        assert!(
            !output.status.success() && error.contains(reason),
            "{error}"
        );
    }
}

#[test]
fn a_strict_audit_log_lets_no_request_pass_unrecorded() {
    let (environment, etcd) = environment();
    let dir = environment.dir.path();
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, users: [admin], verbs: [create]}]}";
    fs::write(dir.join("policy"), policy).unwrap();
    fs::create_dir(dir.join("log")).unwrap();
    let flags = format!(
        "{CERTIFICATE} --audit-policy-file=policy --audit-log-path=log --audit-log-mode=blocking-strict \
         --audit-log-format=legacy --disable-admission-plugins=ServiceAccount \
         --default-not-ready-toleration-seconds=7 --default-unreachable-toleration-seconds=8"
    );
    let (servers, kubectl) = environment.start(&etcd, &flags, "ca.crt");
    let create = ["run", "a", "--image=a"];
    let error = kubectl.refused(&create);
    assert!(error.contains("failed to store audit event"), "{error}");

    fs::remove_dir(dir.join("log")).unwrap();
    kubectl.must(&create);
    let log = || fs::read_to_string(dir.join("log")).unwrap();
    let received = r#"stage="RequestReceived" ip="127.0.0.1" method="create" user="admin" groups="\"system:masters"#;
    assert!(log().contains(received), "{}", log());
    until("the response is logged", || {
        log().ends_with("response=\"201\"\n")
    });
    assert_eq!(
        kubectl.path(&["pod/a"], "{.spec.tolerations[*].tolerationSeconds}"),
        "7 8"
    );
    stop(servers);
}

#[test]
fn a_scheduler_is_ready_only_with_the_objects_of_its_cluster() {
    let (environment, etcd) = environment();
    let [_, own, api] = environment.ports;
    let kubeconfig = environment.dir.path().join("scheduler");
    let file = serde_json::json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"server": format!("https://127.0.0.1:{api}"), "certificate-authority": "ca.crt"}}],
        "users": [{"name": "a", "user": {"client-certificate": "apiserver.crt", "client-key": "apiserver.key"}}],
    });
    fs::write(&kubeconfig, file.to_string()).unwrap();
    let url = format!("http://127.0.0.1:{own}");
    let mut command = Command::new(binary());
    command
        .args(["scheduler", "--listen-metrics-urls", &url, "--kubeconfig"])
        .arg(kubeconfig);
    let _scheduler = Talk::start(command);
    let code = |path| status_code(&format!("{url}{path}"), &[]);
    until("the scheduler runs", || code("/livez/ping") == "200");
    assert_eq!(["/readyz", "/readyz/shutdown"].map(code), ["500", "200"]);
    let (servers, _) = environment.start(&etcd, CERTIFICATE, "ca.crt");
    until("it is ready", || code("/readyz") == "200");
    stop(servers);
}
