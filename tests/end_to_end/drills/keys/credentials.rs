//! The list of a master's credentials, and what a copy of its disk is worth after the rotations.

use std::fs;
use std::path::Path;

use deploy::keys::credentials;
use deploy::master::RECEIPT_FILE;
use serde_json::{Value, json};

use super::super::{Host, Site, drill};
use super::status;
use crate::support::{eventually, until};

const ADMIN: &str = "--cert /etc/trireme/pki/admin.crt --key /etc/trireme/pki/admin.key";
const INVALID: &str = "etcdserver: invalid auth token";

/// The command for a call of the JSON gateway on the same host.
fn curl(flags: &str, path: &str, body: &Value) -> String {
    format!("curl -skN --noproxy '*' {flags} https://127.0.0.1:2379/v3/{path} -d '{body}'")
}

/// `Null` if the store does not respond.
fn call(host: &Host, flags: &str, path: &str, body: &Value) -> Value {
    let output = host.command(&curl(flags, path, body)).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Returns curl's flag with a token of `root`.
fn login(host: &Host) -> String {
    let login = json!({"name": "root", "password": "secret"});
    eventually("root has logged in", || {
        let response = call(host, "", "auth/authenticate", &login);
        Some(format!(
            "-H 'Authorization: {}'",
            response["token"].as_str()?
        ))
    })
}

fn members(host: &Host, flags: &str) -> Value {
    call(host, flags, "cluster/member/list", &json!({}))
}

/// The files of a master that only their owner may read, or that have a private key.
fn secret_files(master: &Host) -> Vec<String> {
    let found = master.sh(
        "cd /etc/trireme; find . -type f ! -perm -o=r ! -name '*.tmp' -printf '%P\\n'
         grep -rl 'PRIVATE KEY' * /var/lib/trireme",
    );
    found.lines().map(String::from).collect()
}

#[test]
fn every_secret_file_is_listed_and_no_private_key_outlives_the_rotations() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        master.sh("grep -rh -A2 'BEGIN.*PRIVATE KEY' /etc/trireme/pki | awk 'NR % 4 == 3' >first");
        assert!(master.sh("cat first").lines().count() >= 12);
        master
            .sh("cp /etc/trireme/pki/api.key /etc/trireme/own.key; trireme backup secret --rotate");
        master.sh("trireme secrets rotate; trireme secrets retire; trireme certs rotate");
        let printed = master.sh("trireme certs retire --force");
        let (_, manual) = printed.split_once("Only you can replace").unwrap();
        for line in [
            "the private key in /etc/trireme/own.key, on m1",
            "join secrets",
            "delete its Node",
        ] {
            assert!(manual.contains(line), "{printed}");
        }
        master.sh("rm /etc/trireme/own.key");
        assert_eq!(
            master.sh("grep -rlFf first /etc/trireme || test $? = 1"),
            ""
        );
        let mut unlisted = secret_files(master);
        unlisted.retain(|file| !credentials::is_listed(Path::new(file)));
        // These have only digests and member IDs.
        unlisted.retain(|file| file != RECEIPT_FILE && !file.ends_with(".member"));
        assert!(unlisted.is_empty(), "not on the list: {unlisted:?}");
        master.restart();
    });
}

#[test]
fn a_login_at_a_copy_of_a_masters_disk_is_valid_until_the_retirement() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        for (path, body) in [
            (
                "auth/user/add",
                json!({"name": "root", "password": "secret"}),
            ),
            ("auth/user/grant", json!({"user": "root", "role": "root"})),
            ("auth/enable", json!({})),
        ] {
            let response = call(master, ADMIN, path, &body);
            assert!(response["header"].is_object(), "{path}: {response}");
        }
        login(master);
        assert_eq!(
            members(master, "")["message"],
            "etcdserver: user name is empty"
        );
        master.stop();
        let (copy, disk) = (site.host("copy"), site.dir().join("disk.tar"));
        let disk = disk.display();
        master.sh(&format!(
            "tar -C / -cSf {disk} etc/trireme var/lib/trireme/store"
        ));
        copy.sh(&format!("tar -C / -xf {disk}"));
        copy.cut_off();
        copy.start();
        master.start();
        master.wait_ready();

        master.sh("trireme certs rotate");
        let (stolen, rotated) = (login(&copy), login(master));
        assert!(members(master, &stolen)["members"].is_array());
        let create = json!({"create_request": {"key": "YQ=="}});
        let watch = curl(&stolen, "watch", &create);
        let _watch = master.spawn(&format!("{watch} >events || true; touch ended"));
        until("the watch is open", || {
            master.succeeds("grep -q created events")
        });
        let printed = master.sh("trireme certs retire --force");
        assert!(printed.contains("store's users: 1 (root)"), "{printed}");
        until("the watch has ended", || master.path("ended").exists());
        assert_eq!(members(master, &stolen)["message"], INVALID);
        assert!(members(master, &rotated)["members"].is_array());

        master.restart();
        assert_eq!(members(master, &login(&copy))["message"], INVALID);
        assert!(members(master, &login(master))["members"].is_array());
    });
}

#[test]
fn a_watch_with_earlier_credentials_gets_nothing_after_the_retirement() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let kubectl = master.kubectl();
        let token = eventually("the service account exists", || {
            let create = ["create", "token", "default"];
            kubectl.succeeds(&create).then(|| kubectl.must(&create))
        });
        let binding =
            "create rolebinding robot --clusterrole=edit --serviceaccount=default:default";
        kubectl.must(&Vec::from_iter(binding.split(' ')));
        kubectl.must(&["create", "secret", "generic", "earlier"]);
        master.sh("cp /etc/trireme/pki/api-admin.* .");
        let bearer = format!("-H 'Authorization: Bearer {}'", token.trim());
        let certificate = "--cert api-admin.crt --key api-admin.key";
        let watches = [("token", &*bearer), ("certificate", certificate)].map(|(name, flags)| {
            let url = "https://127.0.0.1:6443/api/v1/namespaces/default/secrets?watch=1";
            let curl = format!("curl -skN --noproxy '*' {flags} '{url}' >{name} || true");
            let watch = master.spawn(&format!("{curl}; touch {name}.ended"));
            until("the watch is open", || {
                master.succeeds(&format!("grep -q earlier {name}"))
            });
            (name, watch)
        });

        master.sh("trireme certs rotate; trireme certs retire --force");
        kubectl.must(&["create", "secret", "generic", "replaced"]);
        for (name, _watch) in watches {
            until("the watch has ended", || {
                master.path(&format!("{name}.ended")).exists()
            });
            assert!(!master.sh(&format!("cat {name}")).contains("replaced"));
        }
    });
}

#[test]
fn a_copy_of_a_previous_authority_blocks_the_retirement() {
    drill(|site: &Site| {
        let master = &site.cluster(1, "")[0];
        let (original, copy) = ("/etc/trireme/pki/api-ca.crt", "/etc/trireme/copy.crt");
        fs::copy(master.path(original), master.path(copy)).unwrap();
        master.sh(&format!(
            "echo 'kubelet-certificate-authority: {copy}' >>/etc/trireme/server.yaml"
        ));
        master.restart();
        master.sh("trireme certs rotate");
        let refusal = master.fails("trireme certs retire --force");
        assert!(refusal.contains(copy), "{refusal}");
        assert!(master.sh("trireme status 2>&1 || true").contains(copy));

        // The active authority comes first.
        master.sh(&format!("sed '/END CERTIFICATE/q' {original} >{copy}"));
        until("the master has noticed", || {
            status(master, "certs")["staleTrust"] == json!([])
        });
        master.sh("trireme certs retire --force");
    });
}
