//! `trireme upgrade apply`, with the packages of `deploy/hosts/test-package.sh`.

use crate::drills::{Host, bed};
use crate::support::sandbox::system;
use crate::support::{binary, until};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/hosts/test-package.sh");
const INSTALLED: &str = "trireme --version; dpkg-query --show --showformat='${Status} ${Version}' trireme; dpkg --verify trireme";
const PROCESS: &str = "systemctl show --property=MainPID trireme-server";
const BREAK_INSTALLER: &str = r"printf '[Service]\nNoExecPaths=/var/lib\n' |
    install -D -m 644 /dev/stdin /run/systemd/system/trireme-upgrade.service.d/noexec.conf";
/// Fails if a process runs from a deleted file.
const RUNS_INSTALLED_FILE: &str = "pids=$(pgrep -x trireme); for pid in $pids; do [ \"$(readlink /proc/$pid/exe)\" = /usr/bin/trireme ] || exit; done";

/// Builds a package, and returns the command that applies it.
fn apply(kind: &str) -> String {
    let dir = format!("/run/trireme-bed/shared/{kind}");
    system(SCRIPT, &[binary(), kind, &dir]);
    format!("trireme upgrade apply {dir}/*.deb")
}

#[track_caller]
fn assert_fails(host: &Host, line: &str, reason: &str) {
    let error = host.fails(line);
    assert!(error.contains(reason), "{error}");
}

#[track_caller]
fn assert_upgraded(host: &Host) {
    let installed = host.sh(INSTALLED);
    assert!(installed.contains("(newer"), "{installed}");
    assert!(
        installed.contains("install ok installed") && !installed.contains("bin/trireme"),
        "{installed}"
    );
    wait_until_clean(host);
    host.sh(RUNS_INSTALLED_FILE);
}

/// Waits until a command succeeds. A phase of a rollout may take longer than [`until`] allows.
#[track_caller]
fn wait_for(host: &Host, line: &str) {
    host.sh(&format!(
        "until {line}; do [ $SECONDS -lt 600 ]; sleep 1; done"
    ));
}

fn wait_until_clean(host: &Host) {
    until("the rollout's files are deleted", || {
        host.sh("ls /var/lib/trireme-upgrade") == "journal.json\n"
    });
    host.fails("systemctl is-enabled trireme-upgrade");
}

#[test]
fn the_only_master_rolls_a_broken_release_back() {
    bed(|bed| {
        let [m1] = bed.hosts(["m1"]);
        m1.sh("trireme init --address 10.0.0.1 --start");
        let (exits, installed, process) = (apply("exits"), m1.sh(INSTALLED), m1.sh(PROCESS));
        assert_fails(
            &m1,
            &format!("{exits} --sha256 {}", "0".repeat(64)),
            "it is damaged",
        );
        assert_fails(
            &m1,
            &format!("{exits} --backup-dir /dev/null/a"),
            "cannot take a backup",
        );
        m1.sh(BREAK_INSTALLER);
        let error = m1.fails(&format!("{exits} --backup-dir /var/tmp"));
        for part in [
            "member m1: the installer does not start",
            "Permission denied",
        ] {
            assert!(error.contains(part), "{error}");
        }
        m1.sh("rm -r /run/systemd/system/trireme-upgrade.service.d; systemctl daemon-reload");
        assert_eq!(m1.sh(PROCESS), process);
        assert_fails(
            &m1,
            &exits,
            "rolled back: trireme-server.service exited with code 2",
        );
        assert_eq!(m1.sh(INSTALLED), installed);
        m1.sh("trireme backup verify /var/backups/trireme/*.db");
        wait_until_clean(&m1);
        m1.sh("trireme reset --yes; test ! -e /var/lib/trireme-upgrade");
    });
}

/// Replaces the .deb with an older rpm, which also stands in for the packages that the next one requires.
const FIRST_RPM: &str = r#"
    install -D /usr/bin/trireme tree/usr/bin/trireme; dpkg --purge trireme
    echo '%_dbpath /var/lib/rpm' | install -D /dev/stdin /etc/rpm/macros
    build() {
        printf "Name: $1\nVersion: 0\nRelease: 1\nSummary: -\nLicense: -\nAutoReqProv: no\n$2\n%%description\n%%files\n$3\n" >spec
        rpmbuild -bb --buildroot "$PWD/tree" --define '_binary_payload w0.gzdio' --define '_build_id_links none' spec
    }
    build trireme '' /usr/bin/trireme; build system 'Provides: glibc = 2.34, tar, /bin/sh' ''
    rpm --install rpmbuild/RPMS/*/*.rpm"#;

#[test]
#[ignore = "long"]
fn soak_a_master_from_an_rpm_takes_only_an_rpm() {
    bed(|bed| {
        let [m1] = bed.hosts(["m1"]);
        m1.sh(FIRST_RPM);
        m1.sh("trireme init --address 10.0.0.1 --start");
        assert_fails(&m1, &apply("exits"), "it needs the .rpm");
        let dir = "/run/trireme-bed/shared/rpm";
        system("env", &["FORMATS=rpm", SCRIPT, binary(), "newer", dir]);
        m1.sh(&format!("trireme upgrade apply {dir}/*.rpm"));
        m1.sh("rpm --verify trireme; rpm --query trireme | grep newer; trireme --version | grep newer");
        wait_until_clean(&m1);
        m1.sh(RUNS_INSTALLED_FILE);
    });
}

/// Builds a package whose program leaves a mark when it runs, and fails as a service.
const MARKING_PACKAGE: &str = r#"
    mkdir -p deb/DEBIAN deb/usr/bin
    printf '#!/bin/sh\ntouch /var/lib/trireme-upgrade/ran\n[ "$2" = describe ] || exit 2\n/usr/bin/trireme "$@"\n' >deb/usr/bin/trireme
    chmod -R 755 deb
    dpkg-query --status trireme | grep -E '^(Package|Version|Architecture|Maintainer|Description):' >deb/DEBIAN/control
    dpkg-deb --build deb p.deb; sha256sum p.deb >SHA256SUMS"#;

#[test]
fn a_master_with_keys_runs_nothing_of_a_package_that_none_has_signed() {
    bed(|bed| {
        let [m1] = bed.hosts(["m1"]);
        m1.sh("trireme init --address 10.0.0.1 --start");
        m1.sh(MARKING_PACKAGE);
        m1.sh("for key in old new other; do minisign -G -W -p $key.pub -s $key.key; done");
        assert_fails(
            &m1,
            r#"trireme config set upgrade-public-keys="$(cat old.key)""#,
            "not a minisign public key",
        );
        m1.sh(r#"trireme config set upgrade-public-keys="$(sed 's/^un/\xef\xbb\xbfun/; s/$/ \r/' old.pub new.pub)""#);

        let apply = "trireme upgrade apply p.deb";
        assert_fails(&m1, apply, "requires a signature");
        m1.sh("minisign -S -s other.key -m SHA256SUMS");
        assert_fails(&m1, apply, "which is not in upgrade-public-keys");
        m1.sh("test ! -e /var/lib/trireme-upgrade/ran");

        // The command reads settings without keys, and the running master still has them.
        m1.sh("cp -a /etc/trireme keyless; sed -i /^upgrade-public-keys/d keyless/server.yaml");
        assert_fails(
            &m1,
            &format!("{apply} --dir keyless"),
            "member m1: SHA256SUMS is signed by the key",
        );

        m1.sh("minisign -S -s new.key -m SHA256SUMS");
        assert_fails(&m1, apply, "member m1: rolled back");
    });
}

#[test]
#[ignore = "several rollouts to five machines: make soak"]
fn soak_an_upgrade_survives_interruptions_and_restarts_no_container() {
    bed(|bed| {
        let [m1, mut m2, w1, n1, n2] = bed.hosts(["m1", "m2", "w1", "n1:nat", "n2"]);
        m1.sh("trireme init --address 10.0.0.1 --node --start");
        m2.join_master(&m1, "--start");
        w1.join_master(&m1, "--witness --start");
        for node in [&n1, &n2] {
            node.sh(&format!("{} --start", m1.sh("trireme token create").trim()));
        }
        m1.wait_voters(3);
        let (kubectl, nodes) = (m1.kubectl(), [&m1, &n1, &n2]);
        for node in nodes {
            super::master_nodes::assert_runs_pod(&kubectl, node, &node.name);
        }
        let containers = || nodes.map(|node| node.sh("pgrep -fx 'sleep 3600'"));
        let (before, installed) = (containers(), m1.sh(INSTALLED));

        // The node on m1 comes first by name, and must take no order.
        let crashes = format!("{} --nodes-first", apply("crashes"));
        assert_fails(
            &m1,
            &crashes,
            "node n1: rolled back: trireme-node.service keeps exiting",
        );

        // The installer outlasts a power cut, although the master on its machine never starts.
        let hangs = m1.spawn(&format!("{} --ready-timeout 30s", apply("hangs")));
        wait_for(&m2, "pgrep -fx 'sleep infinity'");
        m2.power_off();
        for line in [
            "trireme config set event-ttl=2h",
            "trireme upgrade finalize",
        ] {
            assert_fails(&m1, line, "an upgrade is in progress");
        }
        m2.power_on();
        wait_for(&m1, "trireme upgrade status | grep 'has stopped'");
        hangs.read_to("member m2: rolled back: trireme-server.service was not ready after 30 s");
        assert_eq!(hangs.ended().code(), Some(1));
        for host in [&m1, &m2, &w1, &n1, &n2] {
            assert_eq!(host.sh(INSTALLED), installed);
        }

        let newer = apply("newer");
        let aborted = m1.spawn(&newer);
        wait_for(&m2, "trireme --version | grep newer");
        assert!(
            m1.sh("trireme upgrade abort")
                .contains("has stopped: 1 of 5")
        );
        assert_eq!(aborted.ended().code(), Some(1));

        let process = m2.sh(PROCESS);
        let interrupted = m1.spawn(&format!("echo $$; exec {newer}"));
        let pid = interrupted.line();
        interrupted.read_to("checking the machines");
        m1.sh(&format!("kill {pid}"));
        assert!(!interrupted.ended().success());
        let output = m1.sh(&newer);
        assert!(
            output.contains("following the upgrade") && output.contains("is done: 5 of 5"),
            "{output}"
        );
        assert_eq!(m2.sh(PROCESS), process);
        for host in [&m1, &m2, &w1, &n1, &n2] {
            assert_upgraded(host);
        }
        assert_eq!(containers(), before);
    });
}
