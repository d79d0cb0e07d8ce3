//! Backups stay restorable, or are reported as bad, across unmounted disks, rotations and a reset.

use super::{list, status, wait_for_warning};
use crate::drills::drill;
use crate::support::until;

#[test]
fn only_a_lasting_backup_is_good_and_a_reset_keeps_it_readable() {
    drill(|site| {
        let master = site.host("m1");
        master.sh("mkdir -p disk /var/nas; mount --bind disk /var/nas");
        master.sh("trireme init --address 10.0.0.1 --set backup-target=/var/nas/backups");
        master.start();
        master.wait_ready();
        let has_good_backup = || status(&master)["ageSeconds"].is_u64();
        until("there is a backup", has_good_backup);

        until("the disk is unmounted", || {
            master.succeeds("umount /var/nas")
        });
        wait_for_warning(&master, "/var/nas is not mounted");
        assert!(!has_good_backup());
        assert_eq!(master.sh("find /var/nas -name '*.json'"), "");

        master.sh("mount -t tmpfs tmpfs /var/nas");
        wait_for_warning(&master, "is in memory");
        until("a backup is in memory", || {
            master.succeeds("ls /var/nas/backups/*/backups/*.json")
        });
        assert!(!has_good_backup());

        master.stop();
        master.sh("touch /var/lib/trireme/store/monday.backup; trireme reset --yes");
        assert_eq!(master.sh("ls -A /var/lib/trireme/store"), "monday.backup\n");
        master.sh("rm /var/lib/trireme/store/monday.backup");
        master.sh("trireme backup restore disk/backups --address 10.0.0.1");
    });
}

#[test]
fn a_backup_in_a_temporary_directory_is_not_good() {
    drill(|site| {
        let master = &site.cluster(1, "--set backup-target=/var/tmp/backups")[0];
        wait_for_warning(master, "is in a temporary directory");
        until("a backup is written", || {
            master.succeeds("ls /var/tmp/backups/*/backups/*.json")
        });
        assert!(!status(master)["ageSeconds"].is_u64());
    });
}

#[test]
#[ignore = "a minute: make soak"]
fn soak_a_rotation_replaces_the_secret_and_is_followed_by_a_backup() {
    drill(|site| {
        let target = site.dir().join("backups").display().to_string();
        let masters = site.cluster(3, &format!("--set backup-target={target}"));
        let (m1, m2, removed) = (&masters[0], &masters[1], &masters[2]);
        until("there is a backup", || status(m1)["ageSeconds"].is_u64());
        let (early, old) = (
            status(m1)["revision"].clone(),
            m1.sh("trireme backup secret"),
        );
        m1.sh("trireme backup save early.backup; trireme member remove m3");
        let join = m1.sh("trireme token create --master");
        let has_backup = |output: &str| output.lines().last().unwrap().starts_with("A backup with");
        assert!(has_backup(&m2.sh("trireme certs rotate --backup-secret")));
        let new = m1.sh("trireme backup secret");
        assert_ne!(new, old);
        assert_eq!(m2.sh("trireme backup secret"), new);
        assert_eq!(m2.sh("cat /etc/trireme/backup-secrets/*"), old);
        let read = m1.sh("trireme backup get namespace default --from early.backup 2>&1");
        assert!(
            read.contains("using the secret in /etc/trireme/backup-secrets"),
            "{read}"
        );
        removed.fails(&format!(
            "grep -r {} /etc/trireme /var/lib/trireme {target}",
            new.trim()
        ));

        // The token holds the previous secret.
        let late = site.host("m4");
        late.sh(&join.trim().replace("ADDRESS", &late.address));
        late.start();
        late.wait_ready();
        assert_eq!(late.sh("trireme backup secret"), new);

        assert!(has_backup(&m1.sh("trireme certs retire --force")));
        let authority = m1.sh("cat /etc/trireme/pki/api-ca.crt");
        let folders = list(m1, "");
        assert_eq!(folders.len(), 2);
        let newest = folders[1]["backups"].as_array().unwrap().last().unwrap();
        let file = format!("{}/backups/{}", folders[1]["location"], newest["file"]);
        for master in masters.iter().chain([&late]) {
            master.kill();
        }
        let restore = |source: &str, secret: &str| {
            m1.wipe();
            std::fs::write(m1.path("secret"), secret).unwrap();
            format!("trireme backup restore {source} --secret-file secret --address 10.0.0.1")
        };
        assert!(m1.fails(&restore(&file, &old)).contains("wrong"));
        let early = format!("{target} --at {early}");
        let warns = |restore: String| m1.sh(&format!("{restore} 2>&1")).contains("revives");
        assert!(warns(restore(&early, &old)));
        for source in [&file, &target, &early] {
            assert_eq!(warns(restore(source, &new)), *source == file);
            assert_eq!(m1.sh("cat /etc/trireme/pki/api-ca.crt"), authority);
            assert_eq!(m1.sh("trireme backup secret"), new);
        }
        m1.start();
        m1.wait_ready();
    });
}
