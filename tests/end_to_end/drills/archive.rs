//! Scheduled backups and the continuous archive, as docs/operate/backups.md describes them.

mod authentication;
pub(super) mod needs_seaweedfs;
mod relay;
mod settings;
mod targets;

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use serde_json::Value;

use super::load::History;
use super::{Host, Load, drill};
use crate::support::{eventually, until};

/// A master's entry in `trireme status`; null while it has none.
fn status(master: &Host) -> Value {
    let status = master.sh("trireme status -o json || true");
    let status: Value = serde_json::from_str(&status).unwrap_or_default();
    let server = format!("https://{}:6443", master.address);
    let mut all = status["backups"].as_array().into_iter().flatten();
    let own = all.find(|entry| entry["server"] == *server);
    own.cloned().unwrap_or_default()
}

fn list(host: &Host, target: &str) -> Vec<Value> {
    let list = host.sh(&format!("trireme backup list {target} -o json"));
    let list: Value = serde_json::from_str(&list).unwrap();
    list["clusters"].as_array().unwrap().clone()
}

/// Waits until the first cluster in a master's target can be restored up to the last write.
fn wait_archived(master: &Host, history: &History) {
    let last = history.writes.last().unwrap().revision;
    until("the last write is archived", || {
        let clusters = list(master, "");
        let windows = clusters.first().and_then(|one| one["windows"].as_array());
        let end = windows.and_then(|all| all.last()?["to"]["revision"].as_u64());
        end >= Some(last)
    });
}

fn wait_for_warning(master: &Host, text: &str) {
    until(text, || {
        status(master)["warnings"].to_string().contains(text)
    });
}

/// Waits for the next whole second, and returns it.
fn next_second() -> Timestamp {
    let second = Timestamp::from_second(Timestamp::now().as_second() + 1).unwrap();
    until("the next second", || Timestamp::now() > second);
    second
}

/// The revision that `trireme backup restore` says it read.
fn restored_revision(output: &str) -> u64 {
    let (_, rest) = output.split_once("read revision ").unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

fn checksums(host: &Host, dir: &str) -> String {
    host.sh(&format!("find {dir} -type f -exec sha256sum {{}} + | sort"))
}

#[test]
fn a_chosen_second_is_restored_after_the_archiving_master_was_killed() {
    drill(|site| {
        let target = site.dir().join("backups").display().to_string();
        let secret = site.dir().join("backup.secret").display().to_string();
        let masters = site.cluster(3, &format!("--set backup-target={target}"));
        masters[0].sh(&format!("trireme backup secret > {secret}"));
        let is_writer = |master: &&Host| status(master)["archiveWriter"] == true;
        let writer = eventually("a master writes the archive", || {
            masters.iter().find(is_writer)
        });
        until("there is a backup", || {
            status(writer)["ageSeconds"].is_u64()
        });
        let others = Vec::from_iter(masters.iter().filter(|one| one.name != writer.name));

        let load = Load::start(&others);
        load.wait_for(10);
        writer.kill();
        load.wait_for(10);
        let busy_second = next_second();
        load.wait_for(10);
        let first = load.stop();
        wait_archived(others[0], &first);
        let quiet_second = next_second();
        let load = Load::start(&others);
        load.wait_for(5);
        let second = load.stop();
        wait_archived(others[0], &second);
        masters.iter().for_each(Host::wipe);

        let new = site.host("new");
        let folder = list(&new, &target)[0]["location"]
            .as_str()
            .unwrap()
            .to_string();
        let archived = checksums(&new, &folder);
        let restore = format!("trireme backup restore {target} --secret-file {secret}");
        let revision_at = |point: &str| {
            let output = new.sh(&format!(
                "{restore} --at {point} --data-dir trial; rm -r trial"
            ));
            restored_revision(&output)
        };
        let between = first.writes.last().unwrap().revision..second.writes[0].revision;
        assert!(between.contains(&revision_at(&quiet_second.to_string())));
        let chosen = second.writes[2].revision;
        assert_eq!(revision_at(&chosen.to_string()), chosen);

        failed_restores_change_nothing(&new, &folder, &secret);

        let output = new.sh(&format!(
            "{restore} --at {busy_second} --address {}",
            new.address
        ));
        let revision = restored_revision(&output);
        new.start();
        new.wait_ready();
        let (kept, dropped): (Vec<_>, Vec<_>) =
            (first.writes.iter()).partition(|write| write.revision <= revision);
        // A write that failed may have taken effect.
        let mut stored = Load::stored(&new);
        stored.retain(|name| {
            !first
                .failures
                .iter()
                .any(|failure| failure.starts_with(name))
        });
        assert_eq!(
            stored,
            BTreeSet::from_iter(kept.iter().map(|write| write.name.clone()))
        );
        let time = SystemTime::from(busy_second);
        assert!(kept.len() >= 10 && kept.iter().all(|write| write.sent < time));
        let resolution = time.duration_since(dropped[0].acknowledged);
        println!(
            "the first dropped write was {:?} early",
            resolution.unwrap_or(Duration::ZERO)
        );

        until("the restored cluster has a backup", || {
            status(&new)["ageSeconds"].is_u64()
        });
        assert_eq!(list(&new, "").len(), 2);
        assert_eq!(checksums(&new, &folder), archived);
    });
}

fn failed_restores_change_nothing(host: &Host, folder: &str, secret: &str) {
    let fails = |damage: &str, secret: &str, wanted: &str| {
        host.sh(&format!(
            "rm -rf copy; cp -r {folder} copy; cd copy; {damage}"
        ));
        let restore = format!("trireme backup restore copy --secret-file {secret}");
        let error = host.fails(&format!("{restore} --address {}", host.address));
        assert!(error.contains(wanted), "{damage}: {error}");
        let left = "find /etc/trireme /var/lib/trireme -mindepth 1; find /var/tmp -name 'trireme-restore-*'";
        assert_eq!(host.sh(left), "", "{damage}");
    };
    let names = host.sh(&format!("ls {folder}/segments | grep 'segment$' | tail -2"));
    let (inner, last) = names.trim().split_once('\n').unwrap();
    fails(
        &format!("rm segments/{inner}"),
        secret,
        &format!("{inner} is missing"),
    );
    fails(
        &format!("truncate -s -1 segments/{last}"),
        secret,
        &format!("{last} is damaged"),
    );
    fails(
        "truncate -s -1 backups/*.backup",
        secret,
        ".backup is damaged",
    );
    fs::write(host.path("wrong.secret"), "0".repeat(64)).unwrap();
    fails("true", "wrong.secret", "wrong secret");
}

#[test]
fn backups_are_on_by_default_expire_and_stop_before_the_disk_is_full() {
    const DIR: &str = "/var/lib/trireme/store-backups";
    drill(|site| {
        let master = site.host("m1");
        master.sh(&format!(
            "trireme init --address {} --set backup-interval=2s --set backup-retention=2 --set backup-history=3s",
            master.address
        ));
        master.sh(&format!(
            "mkdir -p {DIR}; truncate -s 128m disk; mkfs.ext4 -q -m 0 disk; mount -o loop disk {DIR}"
        ));
        master.start();
        master.wait_ready();
        let files = || -> Vec<String> {
            let clusters = list(&master, "");
            let backups = clusters
                .iter()
                .flat_map(|one| one["backups"].as_array().unwrap());
            backups
                .map(|one| one["file"].as_str().unwrap().into())
                .collect()
        };
        let oldest = eventually("there is a backup", || files().first().cloned());
        until("it expires", || !files().contains(&oldest));
        let table = master.sh("trireme status");
        assert!(table.contains(DIR) && table.contains(" s ago"), "{table}");
        let metrics = master.kubectl().must(&["get", "--raw", "/metrics"]);
        assert!(metrics.contains("\ntrireme_backup_age_seconds "));

        let load = Load::start(&[&master]);
        master.sh(&format!("fallocate -l 80m {DIR}/filler"));
        wait_for_warning(&master, "the scheduled backup failed: the disk of");
        wait_for_warning(&master, "the continuous archive failed: the disk of");
        load.wait_for(20);
        let kept = files();
        assert!(kept.len() >= 2, "{kept:?}");
        master.sh(&format!(
            "trireme backup verify {DIR}/*/backups/{}",
            kept[0]
        ));
        master.sh(&format!("rm {DIR}/filler"));
        until("backups work again", || {
            status(&master)["warnings"] == Value::Array(Vec::new())
        });
        let history = load.stop();
        assert_eq!(history.failures, [""; 0]);

        // A master that is stopped archives its last writes.
        master.sh("trireme backup secret > backup.secret");
        master.stop();
        master.sh("trireme reset --yes --force");
        master.sh(&format!(
            "trireme backup restore {DIR} --secret-file backup.secret --address {}",
            master.address
        ));
        master.start();
        master.wait_ready();
        history.assert_kept(&master);
    });
}

#[test]
fn the_latest_point_follows_a_restore_in_place_and_retention_deletes_the_old_folder() {
    drill(|site| {
        let settings = "--set backup-interval=3s --set backup-retention=2 --set backup-history=3s";
        let master = &site.cluster(1, settings)[0];
        until("there is a backup", || {
            status(master)["ageSeconds"].is_u64()
        });
        let old = list(master, "")[0]["location"]
            .as_str()
            .unwrap()
            .to_string();
        master.sh("trireme backup restore --in-place --yes");
        until("the old folder is superseded", || {
            list(master, "")
                .iter()
                .any(|one| one["latest"] == true && one["location"] != old)
        });
        // The claim shows that the member's lineage was understood.
        master.sh(r#"grep -rq '"isOwn": true' /var/lib/trireme/store-backups"#);
        until("it has expired", || !master.succeeds(&format!("ls {old}")));
        master.sh("trireme backup get namespace default");
    });
}
