//! Setting up masters and nodes, as `docs/setup/machines.md` describes it.

use super::restore::endpoints;
use super::{Host, Site, drill};
use crate::support::until;

/// A CA and a service account key as kubeadm writes them: RSA in PKCS #1.
const KUBEADM_PKI: &str = "
mkdir pki
openssl genrsa -traditional -out pki/ca.key 2048
openssl genrsa -traditional -out pki/sa.key 2048
openssl req -x509 -key pki/ca.key -subj /CN=kubernetes -addext keyUsage=keyCertSign -out pki/ca.crt
";

#[track_caller]
fn assert_fails(host: &Host, line: &str, message: &str) {
    let error = host.fails(line);
    assert!(error.contains(message), "{line}: {error}");
}

#[test]
fn init_rejects_bad_input_and_writes_nothing() {
    drill(|site: &Site| {
        let host = site.host("m1");
        host.sh("echo 'name: other' >named.yaml; echo '[' >broken.yaml; mkdir empty half; touch half/ca.crt");
        for (flags, message) in [
            ("--set goaway-chanse=0", "did you mean `goaway-chance`"),
            ("--set goaway-chance=1", "a fraction from 0 to 0.02"),
            ("--set token-auth-file=absent.csv", "absent.csv"),
            (
                "--set service-cluster-ip-range=10.43",
                "service-cluster-ip-range: ",
            ),
            (
                "--set audit-log-path=/proc/a/log",
                "audit-log-path: cannot write to the directory /proc",
            ),
            ("--set audit-log-path=/etc/passwd/log", "not a directory"),
            ("--set audit-log-path=/var", "is a directory"),
            ("--config named.yaml", "use --name"),
            ("--config broken.yaml", "broken.yaml"),
            ("--authorities empty", "empty/ca.crt"),
            ("--authorities half", "half/ca.key"),
        ] {
            assert_fails(
                &host,
                &format!("trireme init --address 10.0.0.1 {flags}"),
                message,
            );
            assert_eq!(host.sh("ls -A /etc/trireme"), "", "{flags}");
        }
        assert_fails(&host, "trireme init --address ADDRESS", "placeholder");
        host.sh("mkdir -p /var/lib/trireme/store/wal");
        assert_fails(
            &host,
            "trireme init --address 10.0.0.1",
            "the data of a former member",
        );
        assert_eq!(host.sh("ls -A /etc/trireme"), "");
        host.sh("trireme reset --yes && trireme init --address 10.0.0.1");
    });
}

#[test]
fn a_joining_master_gets_authorities_settings_and_files() {
    drill(|site: &Site| {
        let (m1, m2) = (site.host("m1"), site.host("m2"));
        m1.sh(KUBEADM_PKI);
        m1.sh("echo opensesame,jane,1 >/etc/tokens.csv; echo 'token-auth-file: /etc/tokens.csv' >settings.yaml");
        m1.sh("trireme init --address 10.0.0.1 --authorities pki --config settings.yaml --set cluster-name=blue");
        m1.sh("cmp pki/ca.crt /etc/trireme/pki/api-ca.crt");
        m1.start();
        m1.wait_ready();

        let printed = m1.sh("trireme token create --master");
        m1.sh("trireme token create --master");
        assert_fails(&m2, &printed, "placeholder");
        let join = |address| printed.trim().replace("ADDRESS", address);
        assert_fails(&m2, &join("10.0.0.1"), "not an address of this machine");
        assert_fails(
            &m2,
            &join("10.0.0.1 --skip-network-checks"),
            "the address of another master",
        );
        let own = format!("{} --set cluster-name=red", join("10.0.0.2"));
        assert_fails(&m2, &own, "must be equal on all masters");
        assert_eq!(m2.sh("ls -A /etc/trireme"), "");
        m2.sh(&join("10.0.0.2"));
        m2.start();
        m2.wait_ready();

        m2.sh("grep 'cluster-name: blue' /etc/trireme/server.yaml");
        let keys = "cd /etc/trireme/pki; sha256sum *ca.crt *ca.key service-accounts.key";
        assert!(m1.sh(keys).contains("front-proxy-ca.key"));
        assert_eq!(m1.sh(keys), m2.sh(keys));
        let jane = m2.sh("kubectl --server https://10.0.0.2:6443 --token opensesame \
            --certificate-authority /etc/trireme/pki/api-ca.crt auth whoami");
        assert!(jane.contains("jane"), "{jane}");

        m2.wait_voters(2);
        assert!(m2.sh("trireme member list").contains("m1"));
        m2.sh("trireme member list --endpoints https://10.0.0.1:2379");
        m2.sh("trireme backup save now.backup && trireme backup verify now.backup");
        assert_fails(&m2, "trireme explain pod absent", "not found");

        // Of two masters, neither has a quorum alone: the one that is reset has to leave before it stops.
        m2.sh("trireme reset --yes");
        assert_eq!(
            m2.sh("find /etc/trireme /var/lib/trireme/store -type f ! -path '*/backup-secrets/*'"),
            ""
        );
        m1.wait_voters(1);
        m1.kubectl().must(&["create", "configmap", "later"]);
    });
}

#[test]
fn progress_is_shown_on_a_terminal_only() {
    drill(|site: &Site| {
        let host = site.host("n1");
        // The kernel completes connections to this socket, and nothing responds.
        let silent = std::net::TcpListener::bind("10.0.0.254:6443").unwrap();
        let join = "trireme join https://10.0.0.254:6443 --token abcdef.0123456789abcdef --without-pin --hollow";
        let terminal = host.spawn(&format!(
            "TERM=xterm script -qfc '{join}' /dev/null | stdbuf -o0 tr '\\r' '\\n'"
        ));
        let piped = host.spawn(&format!("{join} 2>&1 || echo ended"));
        terminal.read_to("verifying the cluster (1s)");
        drop(silent);
        let lines = piped.read_to("ended").concat();
        assert!(
            lines.starts_with("error: ") && !lines.contains('\x1b'),
            "{lines:?}"
        );
    });
}

#[test]
fn masters_with_host_names_are_endpoints() {
    drill(|site: &Site| {
        let [m1, m2] = ["m1", "m2"].map(|name| site.host(name));
        m1.sh("printf '10.0.0.1 m1\\n10.0.0.2 m2\\n' >/etc/hosts");
        // As Debian's installer writes it.
        m2.sh("printf '10.0.0.1 m1\\n127.0.1.1 m2\\n' >/etc/hosts; ip route replace default via 10.0.0.254");
        m1.sh("trireme init --address m1 --api-port 7443 --node --hollow");
        m1.start();
        // As a pod connects.
        let kubectl = m1.kubectl().with(&[
            "--server=https://10.0.0.1:7443",
            "--tls-server-name=10.96.0.1",
        ]);
        kubectl.shows(
            &["service", "kubernetes"],
            "{.spec.ports[0].targetPort}",
            "7443",
        );
        let _node = m1.spawn("exec trireme node --config /etc/trireme/node.yaml");
        kubectl.prints(&["get", "node", "m1"], "control-plane");

        let join = m1
            .sh("trireme token create --master")
            .replace("ADDRESS", "m2");
        let printed = m2.sh(&format!("{} --api-port 7443 2>&1", join.trim()));
        assert!(
            printed.contains("reach this master at 10.0.0.2"),
            "{printed}"
        );
        m2.start();
        until("both are endpoints", || {
            endpoints(&kubectl) == "10.0.0.1 10.0.0.2"
        });
        until("the node knows the second master by name", || {
            m1.succeeds("grep https://m2:7443 /etc/trireme/node.kubeconfig")
        });
        until("status does too", || {
            m1.succeeds("trireme status | grep https://m2:7443")
        });
    });
}

#[test]
fn damaged_kubeconfigs_name_their_remedy() {
    drill(|site: &Site| {
        let host = site.host("m1");
        host.sh("trireme init --address 10.0.0.1 --control-plane https://10.0.0.9:6443");
        host.sh("echo '[' >/etc/trireme/admin.kubeconfig");
        for flag in ["", "--force"] {
            let printed = host.sh(&format!("trireme certs renew {flag} 2>&1"));
            assert!(printed.contains("`trireme kubeconfig` writes"), "{printed}");
        }
        host.sh("trireme kubeconfig");

        let local = "/etc/trireme/pki/local.kubeconfig";
        for damage in ["[", ""] {
            host.sh(&format!("echo '{damage}' >{local}"));
            for command in ["certs renew", "kubeconfig", "token list"] {
                assert_fails(
                    &host,
                    &format!("trireme {command}"),
                    "Delete it and run `trireme kubeconfig`",
                );
            }
        }
        host.sh(&format!(
            "rm {local}; trireme kubeconfig; grep 10.0.0.9 {local}"
        ));
    });
}

#[test]
fn commands_without_root_suggest_sudo() {
    drill(|site: &Site| {
        let host = site.host("m1");
        host.sh("trireme init --address 10.0.0.1");
        for command in ["status", "certs list", "member list", "token create"] {
            let line = format!("setpriv --reuid 65534 trireme {command}");
            assert_fails(&host, &line, "use sudo");
        }
    });
}
