//! Changes of the backup target and of its credentials, and the local copy (`docs/operate/s3.md`).

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use seams::lock;
use serde_json::Value;

use super::relay::{read_request, respond};
use super::{restored_revision, status, wait_for_warning};
use crate::drills::{Host, Load, drill};
use crate::support::until;

const LOCAL_COPY: &str = "/var/lib/trireme/store-backups";
const SERVICE: &str = "10.0.0.254:9000";
const SECRET: &str = "private-value";

/// The head of the last request, by the client's address.
type Requests = Arc<Mutex<BTreeMap<String, String>>>;

/// Denies every request. Like Amazon's, its errors quote the request.
fn start_denying_service() -> Requests {
    let listener = TcpListener::bind(SERVICE).unwrap();
    let requests = Requests::default();
    let shared = requests.clone();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (Ok(peer), Ok((head, _))) = (client.peer_addr(), read_request(&client)) else {
                continue;
            };
            let error =
                format!("<Code>AccessDenied</Code><CanonicalRequest>{head}</CanonicalRequest>");
            lock(&shared).insert(peer.ip().to_string(), head);
            let _ = respond(client, "403 Forbidden", &error);
        }
    });
    requests
}

fn write_credentials(master: &Host, id: &str) {
    let text = format!(
        "[default]\naws_access_key_id = {id}\naws_secret_access_key = {SECRET}-1\n\
         aws_session_token = {SECRET}-2\nproxy_user = me\nproxy_password = {SECRET}-3\n"
    );
    fs::write(master.path("credentials"), text).unwrap();
}

fn restarts(master: &Host) -> usize {
    master.log().matches("restarting for a change").count()
}

#[test]
fn a_target_is_tried_from_every_master_and_its_outage_blocks_nothing() {
    drill(|site| {
        let masters = site.cluster(2, "");
        let (m1, m2) = (&masters[0], &masters[1]);
        write_credentials(m1, "id");
        let bucket = format!(
            "backup-target=s3://b backup-s3-endpoint=http://{SERVICE} backup-s3-credentials-file=credentials"
        );
        for command in ["validate", "set"] {
            let error = m1.fails(&format!("trireme config {command} {bucket}"));
            assert!(error.contains("Connection refused"), "{error}");
        }

        let target = site.dir().join("backups").display().to_string();
        let read_only = format!("mount --bind -o ro {target} {target}");
        m2.sh(&format!("mkdir {target}; {read_only}"));
        m1.sh(&format!(
            "trireme config validate backup-target={target}/new/dir; test ! -e {target}/new"
        ));
        let set = format!("trireme config set backup-target={target}");
        let error = m1.fails(&set);
        assert!(error.contains("m2: the new backup target is"), "{error}");
        assert_eq!(restarts(m1) + restarts(m2), 0);
        m2.sh(&format!("umount {target}"));
        m1.sh(&set);
        until("the target has a backup", || {
            status(m1)["ageSeconds"].is_u64()
        });
        assert!(!m1.sh(&format!("ls {target}")).contains("probe"));

        for master in &masters {
            master.sh(&read_only);
        }
        m1.fails("trireme config validate");
        m1.sh("trireme config validate event-ttl=2h");
        m1.sh(&format!("{set} event-ttl=2h"));
        let load = Load::start(&[m1]);
        load.wait_for(5);
        let last = load.stop().writes.last().unwrap().revision;
        wait_for_warning(m1, "Read-only file system");
        for master in &masters {
            until("the local copy has the last write", || {
                status(master)["localCopy"]["archiveRevision"].as_u64() >= Some(last)
            });
            let restored = master.sh(&format!(
                "trireme backup restore {LOCAL_COPY} --secret-file /etc/trireme/pki/backup.secret --data-dir copy"
            ));
            assert!(restored_revision(&restored) >= last, "{restored}");
        }
        let table = m1.sh("trireme status || true");
        let row = format!("{LOCAL_COPY} (local copy)");
        assert!(table.contains(&row) && table.contains(&target), "{table}");
        let listed = m1.sh("trireme backup list");
        let (copy, of_target) = listed.split_once("The backup target").unwrap();
        assert!(copy.contains(LOCAL_COPY) && !of_target.contains(LOCAL_COPY));

        m1.sh("trireme config unset backup-target");
        until("the default directory is the target", || {
            let status = status(m1);
            status["target"] == LOCAL_COPY && status["localCopy"] == Value::Null
        });
    });
}

#[test]
fn credentials_and_a_proxy_reach_all_masters_without_a_restart() {
    drill(|site| {
        let requests = start_denying_service();
        let wait_for_request = |master: &Host, text: &str| {
            until(&format!("{} sends {text}", master.name), || {
                let requests = lock(&requests);
                let head = requests.get(&master.address);
                head.is_some_and(|head| head.contains(text))
            });
        };
        let (m1, m2) = (site.host("m1"), site.host("m2"));
        write_credentials(&m1, "first");
        m1.sh(&format!(
            "mv credentials initial
             trireme init --address {} --set backup-target=s3://b --set backup-s3-endpoint=http://{SERVICE} \
             --set backup-s3-credentials-file=initial",
            m1.address
        ));
        m1.start();
        m1.wait_ready();
        m2.join_master(&m1, "");
        m2.start();
        m2.wait_ready();
        m1.wait_voters(2);
        wait_for_request(&m2, "Credential=first/");

        let set = "trireme config set backup-s3-credentials-file=credentials";
        m1.sh(&format!("echo id,{SECRET} >credentials"));
        let malformed = m1.fails(&format!("{set} --force"));
        assert!(malformed.contains("line 1 is not"), "{malformed}");
        write_credentials(&m1, "second");
        let denied = m1.fails(set);
        assert!(denied.contains("AccessDenied"), "{denied}");
        m1.sh(&format!("{set} backup-s3-proxy=http://{SERVICE} --force"));
        for master in [&m1, &m2] {
            for text in ["Credential=second/", " http://", "proxy-authorization"] {
                wait_for_request(master, text);
            }
            assert_eq!(restarts(master), 0);
        }
        m1.sh("trireme config diff");

        wait_for_warning(&m1, "AccessDenied");
        let shown = m1.sh(
            "trireme config get --all; trireme status -o json || true; trireme backup list 2>&1 || true
             trireme support-bundle bundle.tar.gz; tar -xzOf bundle.tar.gz",
        );
        for text in [malformed, denied, shown, m1.log(), m2.log()] {
            assert!(!text.contains(SECRET), "{text}");
        }
    });
}
