//! Records the runner's faults for the liveness checker.

use std::collections::{BTreeMap, BTreeSet};

use chaos::history::Recorder;
use chaos::liveness::{Impact, record_heal, record_strike};
use serde_json::json;
use simulation::cluster::host_name;
use simulation::swarm::{Action, Faults, Hosts};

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
        // A faulty host may have any links. Those of one other host need no more than to leave that host out.
        let faulty = faults.hosts();
        let links = faults.links.iter().map(|(a, b)| Hosts::from([*a, *b]));
        let links = BTreeSet::from_iter(links.filter(|ends| ends.is_disjoint(&faulty)));
        if let Some(hubs) = links.iter().cloned().reduce(|hubs, ends| &hubs & &ends) {
            let impact = match hubs.is_empty() {
                true => Impact::Everything,
                false => Impact::SomeMinority,
            };
            now.insert(format!("links {links:?}"), impact);
        }
        match action {
            Action::SlowAllDisks(_) if is_lasting => {
                now = BTreeMap::from([("slow disks".to_owned(), Impact::Slowdown)]);
            }
            // That election is not needless.
            Action::Lead(_) if !is_lasting => {
                record_strike(recorder, "transfer", Impact::SomeMinority);
                record_heal(recorder, "transfer");
            }
            _ => {}
        }
        if faults.is_delayed {
            now.insert("delay".to_owned(), Impact::Slowdown);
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
