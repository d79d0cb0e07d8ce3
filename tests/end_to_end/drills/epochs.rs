//! A cluster and its restored copy learn of each other, directly or through their backup target (`docs/design/epochs.md`).

use super::{Host, Site, drill};
use crate::support::until;

const HALTED: &str = "still served when a recovery or restore made this one";
const REPLACED: &str = "than the one that a recovery or restore has made from it";

/// Masters that have recorded their epoch, and the flags that restore their backup.
fn cluster(site: &Site, masters: u8) -> (Vec<Host>, String) {
    let dir = site.dir().display();
    let masters = site.cluster(masters, &format!("--set backup-target={dir}/backups"));
    until("the epoch is recorded", || entries(site, &masters[0]) > 0);
    masters[0].sh(&format!(
        "trireme backup save {dir}/file; trireme backup secret > {dir}/secret"
    ));
    (masters, format!("{dir}/file --secret-file {dir}/secret"))
}

fn entries(site: &Site, host: &Host) -> usize {
    let dir = site.dir().display();
    let found = host.sh(&format!("ls {dir}/backups/arbiter/epochs-*/*.json || true"));
    found.lines().count()
}

fn restore(site: &Site, flags: &str) -> Host {
    let new = site.host("new");
    new.sh(&format!(
        "trireme backup restore {flags} --address {}",
        new.address
    ));
    new.start();
    new
}

fn accepts_writes(master: &Host) -> bool {
    let server = format!("--server=https://{}:6443", master.address);
    let kubectl = master.kubectl().with(&[&server, "--request-timeout=2s"]);
    let stamp = format!("written={}", jiff::Timestamp::now().as_nanosecond());
    kubectl.succeeds(&["annotate", "namespace", "default", "--overwrite", &stamp])
}

fn assert_replaced(master: &Host) {
    assert_eq!(master.wait_exit(), Some(3));
    assert!(master.log().contains(REPLACED), "{}", master.log());
}

#[test]
fn former_masters_stay_out_after_a_restore_elsewhere_also_without_the_target() {
    drill(|site| {
        let (masters, backup) = cluster(site, 2);
        masters.iter().for_each(Host::kill);
        let before = entries(site, &masters[0]);
        let new = restore(site, &backup);
        until("the restore is recorded", || entries(site, &new) > before);
        new.cut_off();
        masters.iter().for_each(Host::start);
        masters.iter().for_each(assert_replaced);
        new.reconnect();
        until("the restored cluster serves", || accepts_writes(&new));

        new.kill();
        new.sh(&format!("rm -r {}/backups", site.dir().display()));
        masters.iter().for_each(Host::start);
        masters.iter().for_each(assert_replaced);
    });
}

#[test]
fn a_restore_finds_masters_that_joined_after_its_backup_without_a_shared_target() {
    drill(|site| {
        let (m1, m2) = (&site.cluster(1, "")[0], &site.host("m2"));
        let (backups, dir) = ("/var/lib/trireme/store-backups", site.dir().display());
        until("it has a backup", || {
            m1.succeeds(&format!("ls {backups}/*/backups/*.json"))
        });
        let before = jiff::Timestamp::now();
        m2.join_master(m1, "");
        m2.start();
        m1.wait_voters(2);
        m1.sh(&format!("trireme backup secret > {dir}/secret"));
        m1.stop();
        m1.sh(&format!("cp -a {backups} {dir}/copy"));
        until("it takes over", || {
            m2.succeeds("trireme region takeover --yes")
        });
        m2.kill();
        let new = restore(
            site,
            &format!("{dir}/copy --secret-file {dir}/secret --at {before}"),
        );
        until("the restored cluster serves", || accepts_writes(&new));
        m2.start();
        assert_replaced(m2);
        assert!(accepts_writes(&new));
    });
}

#[test]
fn a_drill_halts_itself_and_stops_production_only_if_the_operator_chooses_it() {
    drill(|site| {
        let (masters, backup) = cluster(site, 1);
        let production = &masters[0];
        let copy = restore(site, &format!("{backup} --force"));
        until("the copy halts", || {
            copy.sh("trireme status || true").contains(HALTED)
        });
        assert!(!accepts_writes(&copy));
        production.restart();
        assert!(accepts_writes(production));

        let refusal = copy.fails("trireme region takeover --yes");
        assert!(refusal.contains("--accept-data-loss"), "{refusal}");
        let plan = copy.sh("trireme region takeover --accept-data-loss --yes");
        assert!(plan.contains("STOPS FOR GOOD"), "{plan}");
        assert_replaced(production);
        until("the chosen cluster serves", || accepts_writes(&copy));
    });
}

#[test]
fn an_outlived_drill_is_not_the_latest_in_a_target_that_its_original_has_left() {
    drill(|site| {
        let (masters, _) = cluster(site, 1);
        let (production, dir) = (&masters[0], site.dir().display());
        until("it has a backup", || {
            production.succeeds(&format!("ls {dir}/backups/*/backups/*.json"))
        });
        production.stop();
        production.sh(&format!("cp -a {dir}/backups {dir}/former"));
        production.start();
        production.wait_ready();
        let secret = format!("--secret-file {dir}/secret");
        let copy = restore(
            site,
            &format!("{dir}/former {secret} --force --set backup-target={dir}/former"),
        );
        let read = format!(
            "trireme backup get namespace default --from {dir}/former {secret} 2>&1 || true"
        );
        until("the copy claims nothing", || {
            copy.sh(&read).contains("several clusters")
        });
        assert!(copy.sh("trireme status || true").contains(HALTED));
    });
}

#[test]
fn a_master_that_is_cut_off_learns_of_a_restore_in_place_and_follows_needs_etcdctl() {
    drill(|site| {
        let (masters, _) = cluster(site, 2);
        let [m1, m2] = [&masters[0], &masters[1]];
        // The backup names another log, as one of a copy that was finalized by itself does.
        let file = site.dir().join("other").display().to_string();
        let pki = "/etc/trireme/pki";
        let etcdctl = format!(
            "etcdctl --endpoints https://{}:2379 --cacert {pki}/ca.crt --cert {pki}/admin.crt --key {pki}/admin.key",
            m1.address
        );
        let name = m1.sh(&format!("{etcdctl} get /trireme/epochs --print-value-only"));
        m1.sh(&format!("{etcdctl} put /trireme/epochs other; trireme backup save {file}; {etcdctl} put /trireme/epochs {name}"));
        until("it has the name again", || {
            m1.sh("cat /var/lib/trireme/store/lineage.json")
                .contains(name.trim())
        });
        m2.cut_off();
        m1.sh(&format!("trireme backup restore --in-place --yes {file}"));
        until("it has learned of the restore", || {
            m2.log().contains("the cluster was restored in place")
        });
        m2.reconnect();
        m1.wait_voters(2);
        until("it serves the restored cluster", || accepts_writes(m2));
    });
}

#[test]
fn a_master_that_is_a_quorum_on_an_old_disk_stops_at_the_target() {
    const STORE: &str = "/var/lib/trireme/store";
    drill(|site| {
        let (masters, _) = cluster(site, 2);
        let [m1, m2] = [&masters[0], &masters[1]];
        let take_over = |survivor: &Host, lost: &Host| {
            let before = entries(site, survivor);
            lost.kill();
            until("it takes over", || {
                survivor.succeeds("trireme region takeover --yes")
            });
            // The grant, and then the epoch that has begun.
            until("that is recorded", || entries(site, survivor) >= before + 2);
        };
        take_over(m1, m2);
        m1.stop();
        m1.sh(&format!("cp -a {STORE} old"));
        masters.iter().for_each(Host::start);
        m2.wait_voters(2);
        take_over(m2, m1);

        m1.cut_off();
        m1.sh(&format!("rm -r {STORE}; mv old {STORE}"));
        m1.start();
        assert_eq!(m1.wait_exit(), Some(3));
        assert!(m1.log().contains("has a later epoch"), "{}", m1.log());
        assert!(accepts_writes(m2));
    });
}
