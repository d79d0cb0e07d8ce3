//! One of two sites takes over by itself (`docs/setup/two-sites.md`).

use std::fs;
use std::path::Path;
use std::time::Instant;

use super::archive::needs_seaweedfs::{CREDENTIALS, start_s3};
use super::{Host, Load, Site, drill};
use crate::support::{binary, eventually, until};

const TAKEN_OVER: &str = "this site has taken over";

/// One master in each of two regions, with the bucket at `s3` as their arbiter.
fn two_sites(site: &Site, s3: &Host, binary: &str) -> [Host; 2] {
    let flags = format!(
        "--set region-takeover=arbiter --set backup-target=s3://backups/production \
         --set backup-s3-endpoint=http://{}:8333",
        s3.address
    );
    let start = |master: &Host| {
        fs::write(master.path("/etc/trireme/server.env"), CREDENTIALS).unwrap();
        master.start();
        master.wait_ready();
    };
    let [m1, m2] = ["m1", "m2"].map(|name| site.host_with(name, Path::new(binary)));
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

fn wait_automatic(masters: &[Host; 2]) {
    until("either site would take over", || {
        let status = masters[0].sh("trireme status || true");
        status.starts_with("Healthy") && !status.contains("cannot take over automatically")
    });
}

/// Adds or deletes the routes that cut the link between the masters.
fn set_blackhole([m1, m2]: &[Host; 2], verb: &str) {
    m1.sh(&format!("ip route {verb} blackhole {}", m2.address));
    m2.sh(&format!("ip route {verb} blackhole {}", m1.address));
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
        let _server = start_s3(&s3, &s3.address);
        let masters = two_sites(site, &s3, binary());
        let [m1, m2] = &masters;
        wait_automatic(&masters);
        let load = Load::start(&[m1, m2]);
        load.wait_for(5);

        set_blackhole(&masters, "add");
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
        set_blackhole(&masters, "del");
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
#[ignore = "needs an S3 server and the previous release: make soak"]
fn soak_needs_previous_release_one_site_continues_at_each_step_of_an_upgrade_needs_seaweedfs() {
    drill(|site| {
        let (old, new) = (std::env::var("PREVIOUS_TRIREME").unwrap(), binary());
        let s3 = site.host("s3");
        let _server = start_s3(&s3, &s3.address);
        let masters = two_sites(site, &s3, &old);
        let [m1, m2] = &masters;
        let replace = |master: &Host, binary: &str| {
            master.install(Path::new(binary));
            master.restart();
            wait_rejoined(&masters);
        };
        let load = Load::start(&[m1, m2]);
        let cut_until = |action: &dyn Fn()| {
            load.wait_for(5);
            set_blackhole(&masters, "add");
            action();
            set_blackhole(&masters, "del");
            wait_rejoined(&masters);
        };
        wait_automatic(&masters);

        // Neither release grants a takeover beside the other.
        replace(m1, new);
        until("the old master has no arbiter", || {
            m2.log().contains("m1 is not registered")
        });
        let before = takeovers(m1) + takeovers(m2);
        cut_until(&|| {
            for (master, reason) in [(m1, "upgrade finalize"), (m2, "m1 is not registered")] {
                until(reason, || {
                    master
                        .fails("trireme region takeover --yes")
                        .contains(reason)
                });
            }
        });
        replace(m2, new);
        cut_until(&|| {
            until("the takeover needs --force", || {
                m2.fails("trireme region takeover --yes")
                    .contains("--force")
            });
            m2.sh("trireme region takeover --force --yes");
        });
        assert_eq!(takeovers(m1) + takeovers(m2), before + 1);

        let total = || takeovers(m1) + takeovers(m2);
        let one_site_continues = || {
            wait_automatic(&masters);
            let before = total();
            cut_until(&|| until("a site takes over", || total() > before));
            assert_eq!(total(), before + 1);
        };
        masters.iter().for_each(|master| replace(master, &old));
        one_site_continues();
        masters.iter().for_each(|master| replace(master, new));
        until("it is finalized", || {
            m1.succeeds("trireme upgrade finalize")
        });
        one_site_continues();
        let history = load.stop();
        history.assert_kept(m1);
        history.assert_kept(m2);
    });
}

#[test]
fn the_provider_mode_is_refused_and_becomes_manual_where_it_is_stored() {
    drill(|site| {
        let master = &site.cluster(1, "")[0];
        let refusal = master.fails("trireme config set region-takeover=provider");
        assert!(refusal.contains("manual, arbiter"), "{refusal}");
        master.sh("echo 'region-takeover: provider' >> /etc/trireme/server.yaml");
        master.restart();
        assert!(
            master
                .log()
                .contains("region-takeover=provider no longer exists")
        );
        assert_eq!(
            master.sh("trireme config get region-takeover").trim(),
            "manual"
        );
    });
}
