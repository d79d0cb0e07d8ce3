//! Encryption at rest and the rotation of keys, as `docs/operate/keys.md` describes them.

mod authorities;
mod credentials;
mod kubelet_client;
mod secrets;
mod writers;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::Value;

use super::Host;
use crate::support::{BOUND, Kubectl, eventually, text, until};

/// The log line of the leader that has stored a phase.
const NEW_PHASE: &str = "the rotation entered a new phase";

/// kubectl with a master's admin kubeconfig, at that master.
fn at(master: &Host) -> Kubectl {
    master
        .kubectl()
        .with(&[&format!("--server=https://{}:6443", master.address)])
}

/// The output of `trireme GROUP status`.
#[track_caller]
fn status(master: &Host, group: &str) -> Value {
    eventually("the status is known", || {
        let output = master
            .command(&format!("trireme {group} status -o json"))
            .output()
            .unwrap();
        eprint!("{}", text(&output.stderr));
        serde_json::from_slice(&output.stdout).ok()
    })
}

fn phase(master: &Host, group: &str) -> String {
    status(master, group)["phase"].as_str().unwrap().into()
}

/// Runs `trireme GROUP ACTION` on the first of three masters. The command and the last master are killed in the first
/// phase, and the leader whenever it has stored another. Returns the phases that were open while a master was dead,
/// in each of which `check` gets the survivors.
fn interrupted(
    masters: &[Host],
    group: &str,
    action: &str,
    check: impl Fn(&[&Host]),
) -> BTreeSet<String> {
    let counts = || -> Vec<usize> {
        masters
            .iter()
            .map(|one| one.log().matches(NEW_PHASE).count())
            .collect()
    };
    let mut dead = &masters[2];
    dead.kill();
    phase(&masters[0], group);
    let command = masters[0].spawn(&format!("exec trireme {group} {action}"));
    until("the first phase is open", || {
        phase(&masters[0], group) != "idle"
    });
    command.end(Signal::SIGKILL);
    let mut phases = BTreeSet::new();
    loop {
        let survivors: Vec<&Host> = masters.iter().filter(|one| one.name != dead.name).collect();
        survivors.iter().for_each(|one| one.wait_ready());
        check(&survivors);
        let (before, open) = (counts(), status(survivors[0], group));
        dead.start();
        if open["phase"] == "idle" {
            dead.wait_ready();
            return phases;
        }
        phases.insert(open["phase"].as_str().unwrap().into());
        // Phases of Secrets last milliseconds, so this polls faster than `until`.
        let started = Instant::now();
        let leader = loop {
            if let Some(at) = counts()
                .iter()
                .zip(&before)
                .position(|(now, before)| now > before)
            {
                break at;
            }
            assert!(started.elapsed() < BOUND, "the phase does not end: {open}");
            thread::sleep(Duration::from_millis(5));
        };
        dead = &masters[leader];
        dead.kill();
    }
}

/// Waits until all masters have confirmed that nothing is in progress.
fn wait_settled(master: &Host, group: &str) {
    until("all masters are up to date", || {
        let status = status(master, group);
        let mut masters = status["masters"].as_array().unwrap().iter();
        status["phase"] == "idle" && masters.all(|one| one["pending"].is_null())
    });
}
