//! Spare masters, as `docs/setup/spare-masters.md` describes them.

use std::time::Instant;

use serde_json::{Value, json};

use super::{Host, Load, Site, drill};
use crate::support::{BOUND, eventually, text, until};

const TIMEOUT: &str = "--set dead-voter-timeout=5s";
/// Makes openraft log these two steps of a swap.
const VERBOSE: &str = "--set log-level=info,openraft=error,openraft::raft::api::management=debug";
const STEPS: [&str; 2] = ["start to commit joint config", "committed a joint config"];

fn document(master: &Host, command: &str) -> Value {
    let output = master
        .command(&format!("trireme {command} -o json"))
        .output()
        .unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// The sorted names of the members whose `field` has this value.
fn names(list: &Value, field: &str, value: bool) -> Vec<String> {
    let members = list["members"].as_array().into_iter().flatten();
    let members = members.filter(|one| one[field] == value);
    let mut names = Vec::from_iter(members.map(|one| one["name"].as_str().unwrap().to_string()));
    names.sort();
    names
}

/// Waits for these spares, so many voters and so many recorded swaps, which it returns.
#[track_caller]
fn wait_roles(via: &Host, spares: &[&str], voters: usize, swaps: usize) -> Vec<String> {
    eventually(
        &format!("the spares are {spares:?} after {swaps} swaps"),
        || {
            let list = document(via, "member list");
            let line = |swap: &Value| {
                ["reason", "demoted", "promoted"]
                    .map(|key| swap[key].as_str().unwrap())
                    .join(" ")
            };
            let history = Vec::from_iter(list["swaps"].as_array()?.iter().map(line));
            let has_roles = names(&list, "isSpare", true) == spares
                && names(&list, "isLearner", false).len() == voters;
            (has_roles && history.len() == swaps).then_some(history)
        },
    )
}

/// A voter that dies earlier is replaced too, but is a spare only once it returns.
fn wait_registered(master: &Host) {
    until("the master has registered", || {
        master.log().contains("registered for voter swaps")
    });
}

fn join(site: &Site, via: &Host, name: &str, flags: &str) -> Host {
    let host = site.host(name);
    host.join_master(via, flags);
    start(&host);
    host
}

fn start(master: &Host) {
    master.start();
    master.wait_ready();
}

#[test]
fn a_spare_votes_for_a_dead_master_until_that_restores_the_spread() {
    drill(|site| {
        let m1 = &site.cluster(1, &format!("--zone a {TIMEOUT}"))[0];
        let spare = &join(site, m1, "s", "--zone a --spare");
        until("status warns of too few voters", || {
            let warnings = document(m1, "status")["spares"]["warnings"].to_string();
            warnings.contains("the spare s cannot take over")
        });
        let plan = m1.sh("trireme reset --dry-run");
        assert!(plan.contains("trireme member promote"), "{plan}");
        let m2 = &join(site, m1, "m2", "--zone b");
        let m3 = &join(site, spare, "m3", "--zone c");
        wait_roles(spare, &["s"], 3, 0);
        let load = Load::start(&[spare]);
        load.wait_for(5);

        wait_registered(m3);
        m3.kill();
        assert_eq!(wait_roles(m2, &["m3"], 3, 1), ["DeadVoter m3 s"]);
        let error = m2.fails("trireme member replace m3 https://10.0.0.9:2380 --wait 1");
        assert!(error.contains("is a spare"), "{error}");
        // Without the swap, this would lose the quorum.
        m1.kill();
        load.wait_for(5);
        m1.start();
        let history = load.stop();
        until("status shows the new spare", || {
            document(m2, "status")["spares"]["members"] == json!([{"name": "m3", "up": false}])
        });

        m1.wait_ready();
        start(m3);
        // The leader is never demoted, so either master of zone a may be.
        until("m3 votes again", || {
            let list = document(m3, "member list");
            let voters = names(&list, "isLearner", false);
            (voters == ["m1", "m2", "m3"] || voters == ["m2", "m3", "s"])
                && list["swaps"][1]["reason"] == "Spread"
        });
        history.assert_kept(m3);
    });
}

#[test]
fn a_spare_in_a_third_region_returns_its_vote_even_if_it_leads() {
    drill(|site| {
        let m1 = &site.cluster(1, &format!("--region a {TIMEOUT}"))[0];
        let m2 = &join(site, m1, "m2", "--region a");
        let _others = ["m3", "m4"].map(|name| join(site, m1, name, "--region b"));
        let spare = &join(site, m1, "s", "--region c --spare");
        wait_roles(spare, &["s"], 4, 0);
        wait_registered(m2);
        m2.kill();
        wait_roles(m1, &["m2"], 4, 1);
        until("the spare leads", || {
            m1.succeeds("trireme member move-leader s")
        });

        start(m2);
        let swaps = wait_roles(m1, &["s"], 4, 2);
        assert_eq!(swaps, ["DeadVoter m2 s", "Spread s m2"]);
    });
}

#[test]
#[ignore = "four swaps, each after a timeout"]
fn soak_a_swap_survives_the_death_of_the_leader_or_the_spare() {
    drill(|site| {
        let mut masters = site.cluster(1, &format!("{TIMEOUT} {VERBOSE}"));
        for (name, flags) in [("m2", ""), ("m3", ""), ("s", "--spare")] {
            masters.push(join(site, &masters[0], name, &format!("{flags} {VERBOSE}")));
        }
        let mut spare = &masters[3];
        wait_roles(spare, &["s"], 3, 0);
        let load = Load::start(&Vec::from_iter(&masters));
        for round in 0..4 {
            let count = |master: &Host| master.log().matches(STEPS[round % 2]).count();
            let before = Vec::from_iter(masters.iter().map(|master| (master, count(master))));
            let dead = &masters[round];
            wait_registered(dead);
            dead.kill();
            // It does not sleep, since a step takes one round trip.
            let began = Instant::now();
            let leader = loop {
                if let Some((master, _)) =
                    before.iter().find(|(master, seen)| count(master) > *seen)
                {
                    break *master;
                }
                assert!(began.elapsed() < BOUND, "no swap begins");
            };
            let victim = if round < 2 { leader } else { spare };
            victim.kill();
            if victim.name == spare.name {
                load.wait_for(5);
            }
            start(victim);
            let swaps = wait_roles(spare, &[&dead.name], 3, round + 1);
            assert_eq!(
                swaps[round],
                format!("DeadVoter {} {}", dead.name, spare.name)
            );
            start(dead);
            wait_roles(dead, &[&dead.name], 3, round + 1);
            load.wait_for(5);
            spare = dead;
        }
        let history = load.stop();
        masters
            .iter()
            .for_each(|master| history.assert_kept(master));
    });
}

#[test]
#[ignore = "five masters, with restarts, a restore and a recovery"]
fn soak_swapped_roles_outlast_the_procedures_of_an_operator() {
    drill(|site| {
        let masters = site.cluster(3, TIMEOUT);
        let [m1, m2, m3] = [&masters[0], &masters[1], &masters[2]];
        let replica = join(site, m1, "r", "--read-replica");
        m1.sh("trireme backup save early.backup");
        m3.cut_off();
        until("the others have a leader", || {
            m1.succeeds("trireme member list")
        });
        let spare = &join(site, m1, "s", "--spare");
        assert_eq!(wait_roles(m1, &[], 3, 1), ["DeadVoter m3 s"]);
        m3.reconnect();
        wait_roles(m3, &["m3"], 3, 1);
        let status = text(&m3.command("trireme status").output().unwrap().stdout);
        assert!(
            status.contains("SPARE") && status.contains("dead voter"),
            "{status}"
        );
        m3.sh("trireme member remove r");
        drop(replica);

        let error = m3.fails("trireme config set dead-voter-timeout=1s");
        assert!(error.contains("at least 5s"), "{error}");
        m3.sh("trireme config set dead-voter-timeout=0s");
        until("status warns", || {
            document(m3, "status")["spares"]["warnings"][0].is_string()
        });

        m3.sh("trireme backup save own.backup");
        let error = m3.fails("trireme backup restore --in-place --yes own.backup");
        assert!(error.contains("no vote"), "{error}");
        m1.sh("trireme backup restore --in-place --yes early.backup");
        wait_roles(m1, &["m3"], 3, 0);

        m2.stop();
        m2.sh("trireme reset --yes");
        wait_roles(m3, &["m3"], 2, 0);
        for master in [m3, m1, spare] {
            master.kill();
        }
        m3.sh("trireme recover --yes /var/lib/trireme/store");
        start(m3);
        wait_roles(m3, &[], 1, 0);
    });
}
