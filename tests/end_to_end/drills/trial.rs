//! Restores beside a running original: a trial is isolated, and any other restore is refused.

use std::io::ErrorKind;
use std::net::TcpListener;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::restore::assert_untouched;
use super::{Host, Site, drill};
use crate::support::{Kubectl, eventually, until};

/// Saves a backup, and returns the start of the command that restores it on any host.
fn save(site: &Site, master: &Host) -> String {
    let dir = site.dir().display();
    master.sh(&format!(
        "cd {dir}; trireme backup secret > secret; trireme backup save first.backup"
    ));
    format!("trireme backup restore {dir}/first.backup --secret-file {dir}/secret")
}

fn stored_token(master: &Host) -> String {
    let template = "-o=go-template={{with .data.token}}{{base64decode .}}{{end}}";
    eventually("the Secret has a token", || {
        let output = master
            .kubectl()
            .command(&["get", "secret", "robot", template])
            .output()
            .unwrap();
        let has_token = output.status.success() && !output.stdout.is_empty();
        has_token.then(|| String::from_utf8(output.stdout).unwrap())
    })
}

/// Whether the API server on `server` accepts the certificate of `client`'s administrator, and its stored token.
fn accepts(server: &Host, client: &Host) -> [bool; 2] {
    let url = format!("--server=https://{}:6443", server.address);
    let token = Kubectl::of(client.path("no.kubeconfig")).with(&["--token", &stored_token(client)]);
    [client.kubectl(), token]
        .map(|kubectl| kubectl.succeeds(&[&url, "--insecure-skip-tls-verify", "get", "--raw=/api"]))
}

#[test]
fn a_trial_shares_no_address_credential_or_connection_with_its_original() {
    drill(|site: &Site| {
        let target = site.dir().join("backups");
        std::fs::create_dir(&target).unwrap();
        let flags = format!("--vip 10.0.0.100 --set backup-target={}", target.display());
        let (original, copy) = (&site.cluster(1, &flags)[0], &site.host("copy"));
        let webhook = TcpListener::bind("10.0.0.254:8443").unwrap();
        webhook.set_nonblocking(true).unwrap();
        let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "robot"}},
            {
                "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
                "metadata": {"name": "robot", "annotations": {"kubernetes.io/service-account.name": "robot"}},
            },
            {
                "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
                "metadata": {"name": "hook"},
                "webhooks": [{
                    "name": "hook.example.test", "sideEffects": "None", "admissionReviewVersions": ["v1"],
                    "clientConfig": {"url": "https://10.0.0.254:8443"}, "timeoutSeconds": 1,
                    "rules": [{
                        "apiGroups": [""], "apiVersions": ["v1"], "resources": ["resourcequotas"],
                        "operations": ["CREATE"],
                    }],
                }],
            },
        ]});
        let direct = original.kubectl().with(&["--server=https://10.0.0.1:6443"]);
        direct.feed(
            &["create", "--validate=false", "-f", "-"],
            &objects.to_string(),
        );
        stored_token(original);
        original.sh("trireme token create");
        let restore = save(site, original);

        let refusal = original.fails(&format!("{restore} --trial"));
        assert!(refusal.contains("its own --dir"), "{refusal}");
        let restore = format!("{restore} --address {}", copy.address);
        for (flags, wanted) in [
            ("--unset vip", "still answers at 10.0.0.100:6443"),
            ("--trial --set vip=10.0.0.100", "a trial cannot hold"),
            ("--trial --set backup-target=/mnt", "must be `none`"),
        ] {
            let refusal = copy.fails(&format!("{restore} {flags}"));
            assert!(refusal.contains(wanted), "{flags}: {refusal}");
            assert_untouched(copy);
        }
        copy.sh(&format!("{restore} --trial"));
        copy.start();
        copy.wait_ready();

        assert!(!copy.succeeds("grep -r 10.0.0.100 /etc/trireme"));
        let kubectl = copy.kubectl();
        assert_eq!(
            kubectl.must(&["config", "current-context"]).trim(),
            "trireme-trial"
        );
        assert_eq!(accepts(copy, copy), [true; 2]);
        assert_eq!(accepts(copy, original), [false; 2]);
        assert_eq!(accepts(original, copy), [false; 2]);
        assert_eq!(
            kubectl.must(&["get", "secrets", "-n=kube-system", "-o=name"]),
            ""
        );
        let refusal = kubectl.refused(&["create", "quota", "any"]);
        assert!(
            refusal.contains("a trial cluster does not connect"),
            "{refusal}"
        );
        assert_eq!(webhook.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        for (host, is_trial) in [(copy, true), (original, false)] {
            let status = host.command("trireme status -o json").output().unwrap();
            assert_eq!(
                serde_json::from_slice::<Value>(&status.stdout).unwrap()["trial"],
                is_trial
            );
        }
    });
}

#[test]
#[ignore = "rotates the authorities"]
fn soak_a_restore_checks_the_original_its_settings_and_the_age_of_its_authorities() {
    drill(|site: &Site| {
        let (old, new) = (site.host("old"), site.host("new"));
        old.sh("mkdir /var/lib/disk; trireme init --address 10.0.0.1 --set backup-target=/var/lib/disk");
        old.start();
        old.wait_ready();
        let second = site.host("second");
        second.sh("mkdir /var/lib/disk");
        second.join_master(&old, "");
        second.start();
        old.wait_voters(2);
        old.kubectl()
            .prints(&["get", "leases", "-n=kube-system"], "apiserver-second");
        let restore = format!("{} --address {}", save(site, &old), new.address);
        let refuses = |flags: &str, wanted: &str| {
            let refusal = new.fails(&format!("{restore} {flags}"));
            assert!(refusal.contains(wanted), "{flags}: {refusal}");
            assert_untouched(&new);
        };
        refuses("", "still answers at 10.0.0.1:6443");
        old.signal(Signal::SIGSTOP);
        refuses("", "10.0.0.1:6443 accepts connections");
        old.kill();
        old.sh("mv /var/lib/trireme/store /var/lib/trireme/kept");
        let data_only = format!(
            "trireme backup restore {}/first.backup",
            site.dir().display()
        );
        old.sh("ln -s /var/lib/trireme link");
        for parent in ["/var/lib/trireme", "/var/lib/trireme/kept/..", "link"] {
            let refusal = old.fails(&format!("{data_only} --data-dir {parent}/store"));
            assert!(
                refusal.contains("still answers at 10.0.0.3:6443"),
                "{refusal}"
            );
        }
        old.sh(&format!("{data_only} --data-dir extracted"));
        old.sh("mv -T /var/lib/trireme/kept /var/lib/trireme/store");

        refuses("", "warning: backup-target: /var/lib/disk does not exist");
        new.sh("echo 'LABEL=backups /var/lib/disk ext4 defaults 0 2' >/etc/fstab");
        refuses("", "is not mounted");
        new.sh("rm /etc/fstab; touch /var/lib/disk");
        refuses("", "backup-target: cannot write");
        refuses("--unset backup-targte", "no such setting");
        refuses("--set vip=10.9.9.9", "vip: ");
        refuses("--unset backup-target", "still answers at 10.0.0.3:6443");
        old.start();
        old.wait_ready();
        old.sh("trireme certs rotate; trireme certs retire --force");
        refuses("--unset backup-target", "other authorities");

        old.sh(&format!(
            "trireme backup save {}/later.backup",
            site.dir().display()
        ));
        let later = site.dir().join("later.backup");
        let intact = std::fs::read(&later).unwrap();
        let mut damaged = intact.clone();
        *damaged.last_mut().unwrap() ^= 1;
        std::fs::write(&later, damaged).unwrap();
        refuses("--unset backup-target", "but that one is damaged");
        std::fs::write(&later, intact).unwrap();
        let printed = new.sh(&format!("{restore} --unset backup-target --force 2>&1"));
        assert!(printed.contains("older than a rotation"), "{printed}");
        let keys = "cd /etc/trireme/pki; cat api-ca.crt api-ca.key";
        assert_eq!(new.sh(keys), old.sh(keys));
        assert!(
            !new.sh("cat /etc/trireme/server.yaml")
                .contains("backup-target")
        );

        // In place, the current authorities stay, and the backup counts as this cluster's without a common key.
        old.sh("trireme backup secret --rotate");
        let authorities = old.sh("cat /etc/trireme/pki/api-ca.crt");
        old.sh(&format!(
            "trireme backup restore --in-place --yes {}/first.backup",
            site.dir().display()
        ));
        old.wait_ready();
        old.kubectl().prints(
            &[
                "get",
                "configmap",
                "kube-root-ca.crt",
                r"-o=jsonpath={.data.ca\.crt}",
            ],
            authorities.trim(),
        );
    });
}

#[test]
fn a_trial_on_loopback_lists_no_master_of_its_original() {
    drill(|site: &Site| {
        let (original, copy) = (&site.cluster(1, "")[0], &site.host("copy"));
        original.kubectl().prints(&["get", "endpoints"], "10.0.0.1");
        copy.sh(&format!("{} --trial", save(site, original)));
        copy.start();
        until("the trial is healthy", || copy.succeeds("trireme status"));
        let listed = copy
            .sh("kubectl --kubeconfig /etc/trireme/admin.kubeconfig get endpoints,endpointslices");
        assert!(!listed.contains("10.0.0.1"), "{listed}");
        assert_eq!(copy.sh("ss -Hltn not src 127.0.0.1").trim(), "");
    });
}

#[test]
fn a_destructive_command_spares_the_master_while_kubeconfig_names_its_trial() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        master.sh(&format!(
            "{} --trial --dir trial --data-dir trial-data --api-port 7443 --client-port 7379 --peer-port 7380",
            save(site, master)
        ));
        master.kubectl().must(&["create", "configmap", "newer"]);
        let rewind = format!(
            "trireme backup restore --in-place --yes {}/first.backup",
            site.dir().display()
        );
        for line in [
            &rewind,
            "trireme reset --yes --force",
            "trireme member remove m1",
        ] {
            let refusal = master.fails(&format!("KUBECONFIG=trial/admin.kubeconfig {line}"));
            assert!(refusal.contains("names another cluster"), "{refusal}");
        }
        master.kubectl().must(&["get", "configmap", "newer"]);

        master.sh(&format!(
            "KUBECONFIG=/etc/trireme/admin.kubeconfig {rewind}"
        ));
        master.wait_ready();
        master.kubectl().is_gone("configmap/newer");
        master.sh(
            "KUBECONFIG=trial/admin.kubeconfig trireme backup confirm --yes --dir /etc/trireme",
        );
    });
}
