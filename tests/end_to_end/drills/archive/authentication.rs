//! Backup files and targets that somebody without the secret has changed.

use std::fs;

use super::{Host, drill, list, status, until};

/// Copies a backup file with some bytes replaced, and with a new checksum at its end.
fn edit(host: &Host, [source, copy]: [&str; 2], from: &[u8], to: &[u8]) {
    let mut bytes = fs::read(host.path(source)).unwrap();
    bytes.truncate(bytes.len() - 32);
    let at = bytes
        .windows(from.len())
        .rposition(|part| part == from)
        .unwrap();
    bytes[at..at + to.len()].copy_from_slice(to);
    fs::write(host.path(copy), &bytes).unwrap();
    let digits = host.sh(&format!("sha256sum {copy}"));
    bytes.extend((0..32).map(|at| u8::from_str_radix(&digits[2 * at..2 * at + 2], 16).unwrap()));
    fs::write(host.path(copy), bytes).unwrap();
}

#[test]
fn a_changed_backup_is_refused_and_one_without_a_tag_is_named() {
    drill(|site| {
        let master = &site.cluster(1, "")[0];
        until("there is a backup", || {
            status(master)["ageSeconds"].is_u64()
        });
        master
            .kubectl()
            .must(&["create", "configmap", "admin", "--from-literal=user=alice"]);
        master.sh("trireme backup secret > secret; trireme backup save saved");
        edit(master, ["saved", "changed"], b"alice", b"alica");
        edit(master, ["changed", "stripped"], b"TRIRMAC1", &[0; 8]);

        let verified = master.sh("trireme backup verify saved --secret-file secret");
        assert!(verified.contains("and authenticated"), "{verified}");
        for command in [
            "verify changed --secret-file secret",
            "restore changed --data-dir data",
            "restore changed --in-place --yes",
            "get configmap admin --from changed",
        ] {
            let error = master.fails(&format!("trireme backup {command}"));
            assert!(error.contains("was changed after"), "{command}: {error}");
        }
        for command in [
            "verify changed",
            "verify stripped --secret-file secret",
            "restore stripped --data-dir data",
        ] {
            let output = master.sh(&format!("trireme backup {command}"));
            assert!(output.contains("not authenticated"), "{command}: {output}");
        }

        master.stop();
        master.sh(r#"sed -i '1s/.*/{/' /var/lib/trireme/store-backups/*/backups/*.json"#);
        let error = master.fails("trireme backup get configmap admin");
        assert!(error.contains("--allow-unauthenticated"), "{error}");
        let output = master.sh("trireme backup get configmap admin --allow-unauthenticated 2>&1");
        assert!(output.contains("not authenticated"), "{output}");
        master.start();
        until("there is an authenticated backup", || {
            master.succeeds("trireme backup get configmap admin")
        });
        assert_eq!(list(master, "")[0]["backups"][0]["authenticated"], false);
    });
}
