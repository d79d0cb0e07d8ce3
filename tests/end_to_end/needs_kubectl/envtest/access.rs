//! Settings of authentication and authorization that are unsafe together.

use std::fs;

use super::{Environment, stop};
use crate::needs_kubectl::flags::status_code;
use crate::support::{Talk, refused, text, until};

pub(super) const CERTIFICATE: &str =
    "--tls-cert-file=apiserver.crt --tls-private-key-file=apiserver.key";

/// An environment with configuration files, and the flags of its store.
pub(super) fn environment() -> (Environment, String) {
    let environment = Environment::new();
    for (name, kind, body) in [
        (
            "always-allow",
            "Authorization",
            "authorizers: [{type: AlwaysAllow, name: alwaysallow}]",
        ),
        ("anonymous", "Authentication", "anonymous: {enabled: true}"),
        (
            "version",
            "Authentication",
            "anonymous: {enabled: true, conditions: [{path: /version}]}",
        ),
    ] {
        let text =
            format!("apiVersion: apiserver.config.k8s.io/v1\nkind: {kind}Configuration\n{body}\n");
        fs::write(environment.dir.path().join(name), text).unwrap();
    }
    let url = format!("http://127.0.0.1:{}", environment.ports[0]);
    let etcd = format!(
        "--advertise-client-urls={url} --listen-client-urls={url} --listen-peer-urls=http://localhost:0 --data-dir=data"
    );
    (environment, etcd)
}

#[test]
fn always_allow_opens_no_object_to_anonymous_clients() {
    let (environment, etcd) = environment();
    let url = format!("https://127.0.0.1:{}", environment.ports[2]);
    for (flags, wanted) in [
        (
            "--authorization-mode=RBAC,AlwaysAllow --anonymous-auth=true",
            "401 401 401",
        ),
        ("--authorization-config=always-allow", "401 200 401"),
        (
            "--authorization-mode=AlwaysAllow --authentication-config=anonymous",
            "401 200 401",
        ),
        (
            "--authorization-mode=AlwaysAllow --authentication-config=version",
            "401 401 200",
        ),
    ] {
        let (servers, kubectl) =
            environment.start(&etcd, &format!("{CERTIFICATE} {flags}"), "ca.crt");
        until("the API is ready", || {
            kubectl.succeeds(&["get", "--raw", "/readyz"])
        });
        let codes = ["/api/v1/secrets", "/readyz", "/version"]
            .map(|path| status_code(&format!("{url}{path}"), &[]));
        assert_eq!(codes.join(" "), wanted, "{flags}");
        let token = "--token=abcdef.0123456789abcdef";
        let dir = format!("--dir={}", environment.dir.path().join("node").display());
        let error = refused(&["join", &url, token, &dir, "--without-pin", "--hollow"]);
        assert!(
            error.contains("rejects anonymous requests"),
            "{flags}: {error}"
        );
        stop(servers);
    }
}

#[test]
fn unsafe_combinations_get_upstreams_errors() {
    let (environment, _) = environment();
    let [store, _, port] = environment.ports;
    for (flags, message) in [
        (
            "--client-ca-file=ca.crt --requestheader-client-ca-file=ca.crt",
            "contain overlapping certificates",
        ),
        (
            "--anonymous-auth=false --authentication-config=anonymous",
            "--anonymous-auth flag cannot be set",
        ),
        (
            "--oidc-required-claim=a=b --authentication-config=anonymous",
            "mutually exclusive",
        ),
        (
            "--oidc-client-id=a --oidc-issuer-url=http://127.0.0.1:PORT",
            "URL scheme must be https",
        ),
        (
            "--oidc-client-id=a --oidc-issuer-url=https://127.0.0.1:PORT --service-account-issuer=https://127.0.0.1:PORT",
            "must not overlap with disallowed issuers",
        ),
    ] {
        let flags = flags.replace("PORT", &store.to_string());
        let mut command = environment.command(&format!(
            "kube-apiserver {CERTIFICATE} --bind-address=127.0.0.1 --secure-port={port} --etcd-servers=http://127.0.0.1:{store} {flags}"
        ));
        let log = environment.dir.path().join("log");
        command.stderr(fs::File::create(&log).unwrap());
        let mut server = Talk::start(command);
        until(&format!("{flags} is rejected"), || !server.is_running());
        assert!(!server.ended().success(), "{flags}");
        let log = text(&fs::read(log).unwrap());
        assert!(log.contains(message), "{flags}: {log}");
    }
}
