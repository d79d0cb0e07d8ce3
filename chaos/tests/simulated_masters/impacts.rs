//! Records the runner's faults for the liveness checker.

use std::collections::{BTreeMap, BTreeSet};

use chaos::history::Recorder;
use chaos::liveness::{Impact, record_heal, record_strike};
use serde_json::json;
use simulation::cluster::host_name;
use simulation::swarm::{Action, Faults, Hosts, Layout};

/// The faults that are on, by name.
#[derive(Default)]
pub(crate) struct Impacts(BTreeMap<String, Impact>);

impl Impacts {
    pub(crate) fn record(
        &mut self,
        action: Action,
        faults: &Faults,
        layout: &Layout,
        is_lasting: bool,
        recorder: &Recorder,
    ) {
        let mut now = link_impacts(faults, layout);
        for name in faults.hosts().into_iter().map(host_name) {
            now.insert(name.clone(), Impact::Hosts(vec![name]));
        }
        // That election is not needless.
        if matches!(action, Action::Lead(_)) && !is_lasting {
            record_strike(recorder, "transfer", Impact::SomeMinority);
            record_heal(recorder, "transfer");
        }
        if faults.slow_everywhere.is_some() {
            now.insert("slow disks".to_owned(), Impact::Slowdown);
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

/// Either end of a bad link may lead, and the other then need not serve.
fn link_impacts(faults: &Faults, layout: &Layout) -> BTreeMap<String, Impact> {
    let mut links = BTreeSet::from_iter(faults.links.iter().map(|(a, b)| Hosts::from([*a, *b])));
    // A host with a wrong clock, latent damage or no clients still commits, if it reaches a majority.
    let may_lead = |host: &usize| {
        let reached =
            (0..layout.voters).filter(|peer| !links.contains(&Hosts::from([*host, *peer])));
        !faults.down.contains(host)
            && !faults.impaired.contains(host)
            && reached.count() > layout.voters / 2
    };
    let faulty = faults.hosts();
    let leaders = Hosts::from_iter(faulty.iter().copied().filter(may_lead));
    let mut impacts = BTreeMap::new();
    let of_faulty = links.extract_if(.., |ends| !ends.is_disjoint(&faulty));
    let stranded = of_faulty
        .filter(|ends| !ends.is_disjoint(&leaders))
        .flat_map(|ends| &ends - &faulty);
    for name in stranded.map(host_name) {
        let impact = match layout.witness {
            // A witness needs longer than the bound to take over. `Check` still requires that.
            Some(_) => Impact::Hosts(vec![name.clone()]),
            None => Impact::Server(name.clone()),
        };
        impacts.insert(format!("link of {name}"), impact);
    }
    // The links of one host need no more than to leave that host out.
    let hubs = links.iter().cloned().reduce(|hubs, ends| &hubs & &ends);
    let names = match hubs.is_some_and(|hubs| !hubs.is_empty()) {
        true => vec![format!("links {links:?}")],
        false => links.iter().map(|ends| format!("links {ends:?}")).collect(),
    };
    impacts.extend(names.into_iter().map(|name| (name, Impact::SomeMinority)));
    impacts
}
