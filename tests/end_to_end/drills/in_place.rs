//! `backup restore --in-place`, as `docs/operate/backups.md` describes it.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use super::{Host, Site, drill};
use crate::support::{eventually, text, until};

const RESTORE: &str = "trireme backup restore --in-place --yes";

/// Creates a Secret, and returns its revision.
fn create(master: &Host, name: &str) -> u64 {
    let create = [
        "create",
        "secret",
        "generic",
        name,
        "-o=jsonpath={.metadata.resourceVersion}",
    ];
    master.kubectl().must(&create).parse().unwrap()
}

/// Waits until each master serves exactly these Secrets.
#[track_caller]
fn serve(masters: &[&Host], names: &str) {
    for master in masters {
        until(&format!("{} serves {names}", master.name), || {
            assert!(master.is_running(), "{} has stopped", master.name);
            let list = [
                "get",
                "secrets",
                "--request-timeout=5s",
                "-o=jsonpath={.items[*].metadata.name}",
            ];
            text(&master.kubectl().command(&list).output().unwrap().stdout) == names
        });
    }
}

#[test]
fn running_masters_and_one_that_was_off_follow_a_restore_in_place_and_back() {
    drill(|site: &Site| {
        let masters = site.cluster(3, "");
        let (m1, m2, m3) = (&masters[0], &masters[1], &masters[2]);
        until("there is a backup", || {
            m2.sh("trireme backup list").contains("any point")
        });
        let point = create(m1, "early");
        m1.sh("trireme secrets rotate; trireme secrets retire");
        let keys = m2.sh("cat /etc/trireme/pki/encryption.yaml");
        let last = create(m1, "late");
        m1.kill();

        until("the point is archived, and the command asks first", || {
            m2.fails(&format!("trireme backup restore --in-place --at {point}"))
                .contains("add --yes")
        });
        serve(&[m2], "early late");
        let printed = m2.sh(&format!("{RESTORE} --at {point}"));
        serve(&[m2, m3], "early");
        assert_eq!(m2.sh("cat /etc/trireme/pki/encryption.yaml"), keys);
        let watch =
            format!("--raw=/api/v1/secrets?watch=1&timeoutSeconds=5&resourceVersion={last}");
        assert!(m3.kubectl().must(&["get", &watch]).contains("Expired"));
        let between = create(m3, "between");
        assert!(between > last);

        let back = printed
            .lines()
            .find(|line| line.contains("before-restore-"))
            .unwrap();
        m2.sh(&format!("{back} --yes"));
        // The founder has missed both restores.
        m1.start();
        serve(&[m1, m2, m3], "early late");
        m1.wait_voters(3);
        assert!(create(m1, "after") > between);
        m1.sh("ls /var/lib/trireme/store/before-restore-*/identity.json");
        m1.restart();
        until("the cluster is healthy", || m1.succeeds("trireme status"));
    });
}

#[test]
fn a_read_replica_that_joins_during_the_next_restore_in_place_follows_both() {
    drill(|site: &Site| {
        let (master, replica) = (
            &site.cluster(1, "--vip 10.0.0.100")[0],
            &site.host("replica"),
        );
        until("the virtual IP is served", || {
            master.kubectl().succeeds(&["get", "secrets"])
        });
        replica.join_master(master, "--read-replica");
        replica.start();
        replica.wait_ready();
        create(master, "early");
        master.sh("trireme backup save own.backup");
        replica.kill();
        master.sh(&format!("{RESTORE} own.backup"));

        // The command has read the membership by the time it opens the secret.
        master.sh("mkfifo secret");
        std::thread::scope(|scope| {
            scope.spawn(|| master.sh(&format!("{RESTORE} own.backup --secret-file secret")));
            let mut options = File::options();
            options.write(true).custom_flags(nix::libc::O_NONBLOCK);
            let mut pipe = eventually("the command opens the secret", || {
                options.open(master.path("secret")).ok()
            });
            replica.start();
            replica.wait_ready();
            pipe.write_all(master.sh("trireme backup secret").as_bytes())
                .unwrap();
        });
        replica.wait_ready();
        serve(&[master], "early");
        let aside = replica.sh("ls -d /var/lib/trireme/store/before-restore-*");
        assert_eq!(aside.lines().count(), 2);
        // It is no voter, so the master has a quorum alone.
        replica.kill();
        create(master, "alone");
    });
}

#[test]
fn a_promoted_read_replica_stays_a_voter_after_a_restore_in_place() {
    drill(|site: &Site| {
        let (master, replica) = (&site.cluster(1, "")[0], &site.host("replica"));
        replica.join_master(master, "--read-replica");
        replica.start();
        replica.wait_ready();
        until("the replica is promoted", || {
            master.succeeds("trireme member promote replica")
        });
        create(master, "early");
        master.sh("trireme backup save own.backup");
        create(master, "late");
        master.sh(&format!("{RESTORE} own.backup"));
        master.wait_voters(2);
        serve(&[master], "early");
    });
}

#[test]
fn an_old_quorum_and_a_rival_restore_in_place_end_in_one_cluster() {
    drill(|site: &Site| {
        let masters = site.cluster(2, "");
        let (m1, m2, witness) = (&masters[0], &masters[1], &site.host("witness"));
        witness.join_master(m1, "--witness");
        witness.start();
        m1.wait_voters(3);
        create(m1, "early");
        let dir = site.dir().display();
        m1.sh(&format!("trireme backup save {dir}/own.backup"));

        let other = site.host("other");
        other.sh(&format!("trireme init --address {}", other.address));
        other.start();
        other.wait_ready();
        other.sh(&format!(
            "cd {dir}; trireme backup save other.backup; trireme backup secret > other.secret"
        ));
        other.kill();
        let refusal = m1.fails(&format!(
            "{RESTORE} {dir}/other.backup --secret-file {dir}/other.secret"
        ));
        assert!(refusal.contains("a backup of another cluster"), "{refusal}");

        // While the restored master is down, the other two are a quorum.
        let restore = format!("{RESTORE} {dir}/own.backup");
        m1.stop();
        m1.sh(&format!("{restore}; {restore}"));
        create(m2, "late");
        m1.start();
        serve(&[m1, m2], "early");
        m1.wait_voters(3);

        // An operator who knows etcd restores on every master.
        create(m2, "late");
        [m1, m2, witness].into_iter().for_each(Host::kill);
        m1.sh(&restore);
        m2.sh(&restore);
        m1.start();
        witness.start();
        m1.wait_voters(2);
        m2.start();
        m2.wait_voters(3);
        serve(&[m1, m2], "early");
        create(m1, "shared");
        serve(&[m2], "early shared");
    });
}
