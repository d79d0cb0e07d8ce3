//! The .deb and the tarball, installed on hosts that do not have the repository.

use std::process::Command;

use super::{Host, Site, drill};
use crate::support::{binary, succeeded, until};

const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");

/// A host that has neither the repository nor the binary, with the verified packages in its home directory.
fn bare_host(site: &Site, name: &str) -> Host {
    let host = site.host(name);
    host.sh(&format!(
        "rm \"$(command -v trireme)\"; mount -t tmpfs tmpfs '{REPOSITORY}'
         rm -f /usr/bin/trireme /usr/local/bin/trireme /usr/local/bin/trireme-chaos
         ln -s '{}'/* .; sha256sum --check SHA256SUMS",
        site.dir().display()
    ));
    host
}

fn assert_installed(host: &Host, prefix: &str) {
    let program = format!("{prefix}/bin/trireme");
    assert_eq!(host.sh("command -v trireme").trim(), program);
    assert!(
        host.sh(&format!("readelf --sections {program}"))
            .contains(".symtab")
    );
    host.sh(&format!(
        "cd {prefix}/share
         grep -q 'ExecStart={program} server' ../lib/systemd/system/trireme-server.service
         zgrep -q authorities man/man1/trireme-init.1.gz
         test -s man/man1/trireme.1.gz -a -s man/man1/trireme-token-create.1.gz
         . bash-completion/completions/trireme; complete -p trireme
         test -s zsh/*/_trireme -a -s fish/vendor_completions.d/trireme.fish
         trireme-chaos scenarios | grep -x kubernetes-mixed; test -s man/man1/trireme-chaos-run.1.gz
         test -s trireme/monitoring/dashboard.json -a -s trireme/monitoring/alerts.yaml"
    ));
}

#[test]
#[ignore = "long"]
fn soak_a_cluster_runs_from_both_packages() {
    drill(|site: &Site| {
        let mut package = Command::new(format!("{REPOSITORY}/deploy/package.sh"));
        package.arg(binary()).arg(site.dir());
        succeeded(
            "package.sh",
            &package.env("COMPRESSION", "1").output().unwrap(),
        );

        let deb = bare_host(site, "deb");
        deb.sh("dpkg --path-include='/usr/share/*' --install trireme_*.deb");
        assert_installed(&deb, "/usr");
        let tar = bare_host(site, "tar");
        tar.sh("tar -C /usr/local --strip-components=1 -xzf trireme-*.tar.gz");
        assert_installed(&tar, "/usr/local");

        // The README's first example, from each.
        for (host, prefix) in [(&deb, "/usr"), (&tar, "/usr/local")] {
            let dev = host.spawn("exec trireme dev --masters 3 --hollow 2");
            while dev.line() != "ready" {}
            let kubectl = "kubectl --kubeconfig ~/.local/state/trireme/dev/kubeconfig";
            let rollout = format!("{kubectl} rollout status deployment/hello --timeout=60s");
            host.sh(&format!(
                "{kubectl} apply -f {prefix}/share/trireme/examples/hello.yaml; {rollout}"
            ));
            host.sh("kill -9 $(cat ~/.local/state/trireme/dev/master-1/pid)");
            until("the other masters scale it", || {
                host.succeeds(&format!(
                    "{kubectl} scale deployment/hello --replicas=3; {rollout}"
                ))
            });
            assert!(dev.end(nix::sys::signal::Signal::SIGTERM).success());
        }

        deb.sh("trireme init --address 10.0.0.1");
        deb.sh("grep ExecStart=/usr/bin/trireme /etc/trireme/trireme-server.service");
        deb.start();
        deb.wait_ready();
        tar.join_master(&deb, "");
        tar.start();
        tar.wait_ready();
        deb.wait_voters(2);

        deb.stop();
        deb.sh("dpkg --purge trireme; test ! -e /usr/bin/trireme");
        deb.sh("test -s /etc/trireme/pki/ca.key -a -s /var/lib/trireme/store/identity.json");
    });
}
