//! The queries in `deploy/monitoring`, and the tasks on a page of metrics.

use std::time::Duration;

use seams::wait::blocking::within;
use serde_json::Value;

/// A PromQL expression, with the legend or the annotations that use its labels.
pub(crate) struct Query {
    pub(crate) expression: String,
    pub(crate) text: String,
}

/// Those of the alerts, then those of the dashboard.
pub(crate) fn queries() -> Vec<Query> {
    let alerts: Value =
        deploy::yaml::decode(include_bytes!("../../../deploy/monitoring/alerts.yaml")).unwrap();
    let dashboard: Value =
        serde_json::from_str(include_str!("../../../deploy/monitoring/dashboard.json")).unwrap();
    let mut queries = Vec::new();
    for (parents, children, text) in [
        (&alerts["groups"], "rules", "annotations"),
        (&dashboard["panels"], "targets", "legendFormat"),
    ] {
        let found = parents
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|parent| parent[children].as_array());
        let before = queries.len();
        queries.extend(found.flatten().map(|one| Query {
            expression: one["expr"].as_str().unwrap().to_string(),
            text: one[text].to_string(),
        }));
        assert!(queries.len() > before, "no {children}");
    }
    queries
}

/// Waits until each task on a page of metrics has a duty of its name, or is among the `others`. Short tasks pass by.
#[track_caller]
pub(crate) fn tasks_have_duties(fetch: impl Fn() -> String, others: &[&str]) {
    within(Duration::from_secs(60), || {
        let page = fetch();
        let names = |family: &'static str| {
            let samples = page.lines().filter(move |line| line.starts_with(family));
            Vec::from_iter(samples.filter_map(|line| line.split('"').nth(1)))
        };
        let (mut tasks, duties) = (names("trireme_tasks{"), names("trireme_finding{"));
        assert!(tasks.contains(&"listener"), "{tasks:?}");
        tasks.retain(|name| !duties.contains(name) && !others.contains(name));
        match tasks.is_empty() {
            true => Ok(()),
            false => Err(format!("these tasks end, or have a duty: {tasks:?}")),
        }
    });
}
