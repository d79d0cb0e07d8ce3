//! The masters' duties in `trireme status`, as docs/operate/troubleshooting.md describes them.

use std::time::Duration;

use seams::wait::blocking::within;
use serde_json::Value;

use super::{Host, drill};
use crate::support::monitoring::tasks_have_duties;
use crate::support::{eventually, until};

const BACKUPS: &str = "/var/lib/trireme/store-backups";
/// The tasks that end with a connection or a request.
const TRANSIENT: &[&str] = &[
    "appends",
    "calls of a follower",
    "calls to the leader",
    "connection",
    "heartbeat replies",
    "inspection",
    "stream",
];
/// The tasks that report to a duty of another name.
const PARTS: &[&str] = &["archiver", "journal", "leader", "runtime probe"];

/// The finding with this code, if `status` has one.
fn finding(master: &Host, code: &str) -> Option<Value> {
    let status = master.sh("trireme status -o json || true");
    let status: Value = serde_json::from_str(&status).unwrap();
    let mut findings = status["findings"].as_array().unwrap().iter();
    findings.find(|one| one["code"] == code).cloned()
}

fn wait_until_healthy(master: &Host) {
    until("there is no warning", || {
        master.succeeds("trireme status --strict")
    });
}

/// One that stops reporting becomes a finding only after a minute, so the masters must be older.
#[test]
fn every_duty_of_a_healthy_master_succeeds() {
    drill(|site| {
        for master in &site.cluster(3, "") {
            within(Duration::from_secs(180), || {
                let page = master.kubectl().must(&["get", "--raw=/debug/duties"]);
                let page: Value = serde_json::from_str(&page).unwrap();
                let duties = page["duties"].as_array().unwrap();
                let age_of = |code: &str| {
                    let duty = duties.iter().find(|one| one["code"] == code);
                    duty.and_then(|one| one["secondsSinceSuccess"].as_u64())
                };
                // The first belongs to the store's tasks. The second succeeds once, at the start.
                if age_of("format-level").is_none() || age_of("certificates") < Some(75) {
                    return Err(format!("the master is old enough: {page}"));
                }
                let unproven = duties.iter().filter(|one| {
                    one["secondsSinceSuccess"].is_null() || !one["finding"].is_null()
                });
                match &Vec::from_iter(unproven)[..] {
                    [] => Ok(()),
                    unproven => Err(format!("these succeed: {unproven:?}")),
                }
            });
            wait_until_healthy(master);
            let page = || master.kubectl().must(&["get", "--raw=/metrics"]);
            tasks_have_duties(page, &[TRANSIENT, PARTS].concat());
        }
    });
}

/// Away from the master's directory, a kubeconfig gives no access to the store.
fn assert_one_list_feeds_all(master: &Host) {
    master.sh("cd /etc/trireme; cp admin.kubeconfig /tmp/kubeconfig; cp server.yaml /tmp; echo '[' >>server.yaml");
    let outside = |command: &str| {
        master.sh(&format!(
            "trireme {command} --kubeconfig /tmp/kubeconfig 2>&1"
        ))
    };
    until("a kubeconfig shows both findings", || {
        let status = outside("status");
        status.contains("m1: would not start again")
            && status.contains("m1 has a problem with its settings")
    });
    until("the metrics have both", || {
        let metrics = master.kubectl().must(&["get", "--raw=/metrics"]);
        let series = |code| format!(r#"trireme_finding{{code="{code}",weight="warning"}} 1"#);
        metrics.contains(&series("next-start")) && metrics.contains(&series("shared-settings"))
    });
    master
        .kubectl()
        .must(&["create", "deployment", "web", "--image=web"]);
    until("an explanation has them", || {
        outside("explain deployment web").contains("also finds: m1: would not start again")
    });
    master.sh("cp /tmp/server.yaml /etc/trireme");
    wait_until_healthy(master);
}

#[test]
fn a_duty_that_fails_is_a_warning_until_it_succeeds() {
    drill(|site| {
        let master = site.host("m1");
        master.sh(&format!(
            "mkdir -p /var/lib/trireme; truncate -s 8g disk; mkfs.ext4 -q -m 0 disk; mount -o loop disk /var/lib/trireme
             trireme init --address {} --set backup-interval=2s --set backup-retention=2 --set backup-history=3s",
            master.address
        ));
        master.start();
        master.wait_ready();
        wait_until_healthy(&master);

        // Backups go on, and their success must not hide that none is deleted.
        until("a backup cannot be deleted", || {
            master.succeeds(&format!("chattr +i {BACKUPS}/*/backups/*.backup"))
        });
        let retention = eventually("retention fails", || finding(&master, "backup-retention"));
        assert_eq!(retention["weight"], "warning");
        assert_eq!(retention["subject"], "m1");
        let newest = || master.sh(&format!("ls {BACKUPS}/*/backups/*.backup | tail -n 1"));
        let before = newest();
        until("another backup is taken", || {
            assert!(finding(&master, "backup-retention").is_some());
            newest() != before
        });
        assert!(master.sh("trireme status").starts_with("Warning: "));
        let said = master.fails("trireme status --strict");
        assert!(said.contains("m1: cannot delete expired backups"), "{said}");
        let metrics = master.kubectl().must(&["get", "--raw=/metrics"]);
        assert!(metrics.contains(r#"trireme_finding{code="backup-retention",weight="warning"} 1"#));
        until("the backups can be deleted", || {
            master.succeeds(&format!("chattr -i {BACKUPS}/*/backups/*.backup"))
        });
        wait_until_healthy(&master);

        master.sh(
            "fallocate -l $(($(df -m --output=avail /var/lib/trireme | tail -n 1) - 700))M /var/lib/trireme/filler",
        );
        eventually("the disk is short", || finding(&master, "disk-space"));
        master.sh("rm /var/lib/trireme/filler");
        wait_until_healthy(&master);

        assert_one_list_feeds_all(&master);

        master.sh("echo damaged >/etc/trireme/pki/ca.key");
        master.sh("echo 'data-dir: /nowhere' >>/etc/trireme/server.yaml");
        eventually("the key is unusable", || finding(&master, "authority-key"));
        until("the data is elsewhere", || {
            let found = finding(&master, "next-start");
            found.is_some_and(|one| one.to_string().contains("/nowhere holds no data"))
        });
    });
}
