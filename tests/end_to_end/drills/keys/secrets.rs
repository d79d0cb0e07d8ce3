//! `trireme secrets`.

use std::collections::BTreeSet;
use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::super::{Host, Load, Site, drill};
use super::{at, interrupted, status, wait_settled};

const CONFIGURATION: &str = "/etc/trireme/pki/encryption.yaml";

/// Creates a Secret through one master. Its value is `clear-NAME`.
fn create(master: &Host, name: &str) {
    at(master).must(&[
        "create",
        "secret",
        "generic",
        name,
        &format!("--from-literal=v=clear-{name}"),
    ]);
}

/// A list fails if one Secret cannot be decrypted.
#[track_caller]
fn assert_reads(master: &Host, name: &str) {
    let template =
        r#"-ogo-template={{range .items}}{{with .data}}{{.v | base64decode}} {{end}}{{end}}"#;
    let values = at(master).must(&["get", "secrets", template]);
    assert!(
        values.contains(&format!("clear-{name} ")),
        "{}: {values}",
        master.name
    );
}

/// Whether the store's files hold a text, as it is or in base64, as stored objects have the data of Secrets.
fn is_on_disk(master: &Host, text: &str) -> bool {
    let encoded = STANDARD.encode(text);
    master.succeeds(&format!(
        "grep -rqF -e {text} -e {encoded} /var/lib/trireme"
    ))
}

/// The state of each key that a master knows, and whether a Secret needs it.
fn keys(master: &Host) -> Vec<String> {
    let status = status(master, "secrets");
    let keys = status["keys"].as_array().unwrap().iter();
    keys.map(|key| {
        format!(
            "{}, used: {}",
            key["state"].as_str().unwrap(),
            key["secrets"] != 0
        )
    })
    .collect()
}

#[test]
fn secrets_are_encrypted_by_default_and_a_stale_join_gets_the_rotated_key() {
    drill(|site: &Site| {
        let (m1, m2) = (&site.cluster(1, "")[0], site.host("m2"));
        let configuration = |host: &Host| fs::read_to_string(host.path(CONFIGURATION)).unwrap();
        create(m1, "first");
        m2.join_master(m1, "");
        let initial = configuration(&m2);
        m1.sh("trireme secrets rotate");
        assert_eq!(
            keys(m1),
            ["active, used: true", "decrypts only, used: false"]
        );
        m1.sh("trireme secrets retire");
        assert_eq!(keys(m1), ["active, used: true"]);
        let old_key = initial.split('"').nth(3).unwrap();
        assert!(!m1.succeeds(&format!("grep -rqF '{old_key}' /etc/trireme")));

        m2.start();
        m2.wait_ready();
        create(&m2, "second");
        assert_reads(&m2, "first");
        assert_reads(m1, "second");
        assert!(!m2.log().contains("cannot read a stored object"));
        at(m1).must(&[
            "create",
            "configmap",
            "control",
            "--from-literal=v=visible-control",
        ]);
        assert!(is_on_disk(m1, "visible-control"));
        let new_key = configuration(m1);
        for secret in [
            "clear-first",
            "clear-second",
            new_key.split('"').nth(3).unwrap(),
        ] {
            assert!(
                !is_on_disk(m1, secret) && !is_on_disk(&m2, secret),
                "{secret}"
            );
        }

        let own = configuration(&m2).replace("[secrets]", "[secrets, widgets.example.com]");
        fs::write(m2.path(CONFIGURATION), &own).unwrap();
        let error = m1.fails("trireme secrets rotate");
        assert!(
            error.contains("master m2 cannot take part: it has its own"),
            "{error}"
        );
        assert_eq!((configuration(m1), configuration(&m2)), (new_key, own));
    });
}

#[test]
#[ignore = "soak: takes minutes"]
fn soak_encryption_is_enabled_and_rotated_with_a_kill_in_every_phase() {
    drill(|site: &Site| {
        // A cluster from before encryption was the default.
        let masters = [site.host("m1"), site.host("m2"), site.host("m3")];
        let m1 = &masters[0];
        m1.sh(&format!("trireme init --address {}", m1.address));
        m1.sh(&format!(
            "sed -i /^encryption-provider-config/d /etc/trireme/server.yaml; rm {CONFIGURATION}"
        ));
        for (at, master) in masters.iter().enumerate() {
            if at > 0 {
                master.join_master(m1, "");
            }
            master.start();
            master.wait_ready();
            m1.wait_voters(at + 1);
        }
        create(m1, "before");
        assert!(is_on_disk(m1, "clear-before"));
        assert!(
            m1.fails("trireme secrets rotate")
                .contains("secrets enable")
        );

        let load = Load::of_secrets(&masters.each_ref());
        let count = std::cell::Cell::new(0);
        let check = |survivors: &[&Host]| {
            load.wait_for(5);
            for (writer, reader) in [(0, 1), (1, 0)] {
                let name = format!("check-{}", count.replace(count.get() + 1));
                create(survivors[writer], &name);
                assert_reads(survivors[reader], &name);
            }
        };
        let mut phases = interrupted(&masters, "secrets", "enable", check);
        assert_eq!(keys(m1), ["active, used: true"]);
        // A kill may come a phase late.
        let all = ["prepare", "trust", "switch", "retire", "drop"].map(String::from);
        for round in 0.. {
            phases.extend(interrupted(&masters, "secrets", "rotate", check));
            wait_settled(m1, "secrets");
            phases.extend(interrupted(&masters, "secrets", "retire", check));
            if phases == BTreeSet::from(all.clone()) {
                break;
            }
            assert!(round < 5, "only {phases:?} were interrupted");
        }
        let history = load.stop();
        create(m1, "after");
        for master in &masters {
            history.assert_kept(master);
            assert_reads(master, "before");
            assert_eq!(keys(master), ["active, used: true"]);
            assert!(!is_on_disk(master, "clear-after"));
            master.sh("grep -q ^encryption-provider-config /etc/trireme/server.yaml");
        }
    });
}
