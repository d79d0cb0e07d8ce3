//! One of two sites takes over by itself (`docs/setup/two-sites.md`).

use std::fs;
use std::time::Instant;

use super::archive::needs_seaweedfs::{CREDENTIALS, start_s3};
use super::{Host, Load, Site, drill};
use crate::support::{eventually, until};

const TAKEN_OVER: &str = "this site has taken over";

/// One master in each of two regions. `flags` are added to `trireme init`.
fn two_sites(site: &Site, flags: &str) -> [Host; 2] {
    let start = |master: &Host| {
        fs::write(master.path("/etc/trireme/server.env"), CREDENTIALS).unwrap();
        master.start();
        master.wait_ready();
    };
    let [m1, m2] = ["m1", "m2"].map(|name| site.host(name));
    m1.sh(&format!(
        "trireme init --address {} --region a {flags}",
        m1.address
    ));
    start(&m1);
    m2.join_master(&m1, "--region b");
    start(&m2);
    m1.wait_voters(2);
    [m1, m2]
}

fn takeovers(master: &Host) -> usize {
    master.log().matches(TAKEN_OVER).count()
}

/// Runs `action`, and waits for a new log line with `text`.
fn logs_after(master: &Host, text: &str, action: impl FnOnce()) {
    let count = || master.log().matches(text).count();
    let before = count();
    action();
    until(text, || count() > before);
}

fn assert_rejects_writes(master: &Host) {
    let server = format!("--server=https://{}:6443", master.address);
    let kubectl = master.kubectl().with(&[&server, "--request-timeout=2s"]);
    assert!(!kubectl.succeeds(&["create", "configmap", &master.name]));
}

fn wait_rejoined(masters: &[Host; 2]) {
    for master in masters {
        master.wait_ready();
        master.wait_voters(2);
    }
}

fn print_resumption(master: &Host, cause: &str, since: Instant) {
    let load = Load::start(&[master]);
    load.wait_for(1);
    println!("writes resumed {:.1?} after {cause}", since.elapsed());
    load.stop().assert_kept(master);
}

#[test]
#[ignore = "needs an S3 server: make soak"]
fn soak_the_arbiter_lets_one_site_continue_needs_seaweedfs() {
    const SUPERSEDED: &str = "the other site has taken over, or was granted that";
    drill(|site| {
        let s3 = site.host("s3");
        let ip = &s3.address;
        let _server = start_s3(&s3, ip);
        let flags = format!(
            "--set region-takeover=arbiter --set backup-target=s3://backups/production \
             --set backup-s3-endpoint=http://{ip}:8333"
        );
        let masters = two_sites(site, &flags);
        let [m1, m2] = &masters;
        let list = format!(
            "curl -fs --aws-sigv4 aws:amz:us-east-1:s3 --user drill:right \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://{ip}:8333/backups"
        );
        until("both masters are registered", || {
            s3.sh(&list).matches("/member-").count() >= 2
        });
        let blackhole = |verb: &str| {
            m1.sh(&format!("ip route {verb} blackhole {}", m2.address));
            m2.sh(&format!("ip route {verb} blackhole {}", m1.address));
        };
        let load = Load::start(&[m1, m2]);
        load.wait_for(5);

        blackhole("add");
        let cut = Instant::now();
        let (winner, loser) = eventually("a site takes over", || {
            [(m1, m2), (m2, m1)]
                .into_iter()
                .find(|(one, _)| takeovers(one) > 0)
        });
        print_resumption(winner, "the cut", cut);
        until(SUPERSEDED, || loser.log().contains(SUPERSEDED));
        assert_rejects_writes(loser);
        assert_eq!(takeovers(loser), 0);
        blackhole("del");
        wait_rejoined(&masters);

        winner.kill();
        print_resumption(loser, "the loss of a site", Instant::now());

        // The first winner lacks that write, and boots alone.
        loser.kill();
        logs_after(winner, SUPERSEDED, || winner.start());
        assert_rejects_writes(winner);
        assert_eq!(takeovers(winner), 1);
        loser.start();
        wait_rejoined(&masters);

        // A master boots without the other site and the bucket, and takes over once the bucket is back.
        // It must know after the restart that its promotion is committed, which reaches its disk with later entries.
        let later = Load::start(&[m2]);
        later.wait_for(2);
        later.stop().assert_kept(m2);
        s3.cut_off();
        m1.kill();
        m2.kill();
        logs_after(m2, "cannot take over automatically", || m2.start());
        logs_after(m2, TAKEN_OVER, || s3.reconnect());
        m1.start();
        wait_rejoined(&masters);
        load.wait_for(5);
        let history = load.stop();
        history.assert_kept(m1);
        history.assert_kept(m2);
        let backups = m1.sh("trireme backup list -o json");
        assert!(!backups.contains("arbiter"), "{backups}");
    });
}

#[test]
fn a_site_takes_over_once_the_provider_reports_the_other_as_off() {
    drill(|site| {
        let dir = site.dir().display();
        let write = |name: &str, text: &str| fs::write(site.dir().join(name), text).unwrap();
        let provider = |exec: &str| {
            let head = "apiVersion: trireme.io/v1\nkind: MachineProviderConfiguration";
            write("provider.yaml", &format!("{head}\nexec: {{{exec}}}"));
        };
        let masters = two_sites(site, "");
        let [m1, m2] = &masters;
        let set = "trireme config set region-takeover=provider";
        assert!(m1.fails(set).contains("needs machine-provider-config"));
        let set = format!("{set} machine-provider-config={dir}/provider.yaml");
        provider("list: [/bin/true]");
        assert!(m1.fails(&set).contains("with powerState"));
        provider(&format!(
            "powerState: [/bin/cat, '{dir}/$(MACHINE_NAME)'], powerOff: [/bin/touch, {dir}/powered-off]"
        ));
        // The provider fails, since the files do not exist yet. The masters start regardless.
        logs_after(m2, "powerState m1", || drop(m1.sh(&set)));
        write("m1", "on");
        write("m2", "on");
        wait_rejoined(&masters);
        let load = Load::start(&[m2]);
        load.wait_for(5);

        logs_after(m2, "does not report m1 as off", || m1.cut_off());
        m2.fails("trireme region takeover --yes");
        logs_after(m2, "neither onStates nor offStates", || {
            write("m1", "unknown")
        });
        assert_rejects_writes(m2);
        assert_eq!(takeovers(m1) + takeovers(m2), 0);

        m1.kill();
        write("m1", "off");
        print_resumption(m2, "the power-off", Instant::now());

        write("m1", "on");
        m1.reconnect();
        m1.start();
        wait_rejoined(&masters);
        load.stop().assert_kept(m1);
        assert!(!site.dir().join("powered-off").exists());
    });
}
