//! Records the runner's faults for the liveness checker.

use std::collections::BTreeMap;

use chaos::history::Recorder;
use chaos::liveness::{Impact, record_heal, record_strike};
use serde_json::json;
use simulation::cluster::host_name;
use simulation::swarm::{Action, Faults};

/// The faults that are on, by name.
#[derive(Default)]
pub(crate) struct Impacts(BTreeMap<String, Impact>);

impl Impacts {
    pub(crate) fn record(
        &mut self,
        action: Action,
        faults: &Faults,
        is_lasting: bool,
        recorder: &Recorder,
    ) {
        let mut now = BTreeMap::new();
        for name in faults.hosts().into_iter().map(host_name) {
            now.insert(name.clone(), Impact::Hosts(vec![name]));
        }
        for (a, b) in &faults.links {
            now.insert(format!("m{}-m{}", a.min(b), a.max(b)), Impact::SomeMinority);
        }
        match action {
            Action::SlowAllDisks(_) => {
                now = BTreeMap::from([("slow disks".to_owned(), Impact::Slowdown)]);
            }
            // That election is not needless.
            Action::Lead(_) if !is_lasting => {
                record_strike(recorder, "transfer", Impact::SomeMinority);
                record_heal(recorder, "transfer");
            }
            _ if faults.is_delayed => drop(now.insert("delay".to_owned(), Impact::Slowdown)),
            _ => {}
        }
        for (name, _) in self.0.extract_if(.., |name, _| !now.contains_key(name)) {
            recorder.nemesis("heal", json!({ "fault": name }));
            record_heal(recorder, &name);
        }
        for (name, impact) in now {
            if self.0.insert(name.clone(), impact.clone()).is_none() {
                recorder.nemesis(&name, json!({ "action": action.to_string() }));
                record_strike(recorder, &name, impact);
            }
        }
    }
}
