//! How priority levels and their queues are, as tables for people under
//! `/debug/api_priority_and_fairness/`, in the columns of upstream.

use std::collections::BTreeMap;

use apiserver_protocol::metrics::Metrics;

use super::{Flow, Running};

const LEVELS: [&str; 10] = [
    "PriorityLevelName",
    "ActiveQueues",
    "IsIdle",
    "IsQuiescing",
    "WaitingRequests",
    "ExecutingRequests",
    "DispatchedRequests",
    "RejectedRequests",
    "TimedoutRequests",
    "CancelledRequests",
];
const QUEUES: [&str; 5] = [
    "PriorityLevelName",
    "Index",
    "PendingRequests",
    "ExecutingRequests",
    "SeatsInUse",
];

impl Flow {
    /// One of the tables; none under other names.
    pub fn dump(&self, name: &str, metrics: &Metrics) -> Option<String> {
        let state = self.state();
        let levels: BTreeMap<&String, &Running> = state.levels.iter().collect();
        let mut rows = Vec::new();
        match name {
            "dump_priority_levels" => {
                rows.push(LEVELS.map(str::to_string).to_vec());
                for (name, level) in levels {
                    rows.push(of_level(name, level, metrics));
                }
            }
            "dump_queues" => {
                rows.push(QUEUES.map(str::to_string).to_vec());
                for (name, level) in levels {
                    for (at, [waiting, executing, seats]) in level.set.queues().enumerate() {
                        let numbers = [at, waiting, executing, seats].map(|one| one.to_string());
                        rows.push([name.clone()].into_iter().chain(numbers).collect());
                    }
                }
            }
            _ => return None,
        }
        Some(aligned(&rows))
    }
}

fn of_level(name: &str, level: &Running, metrics: &Metrics) -> Vec<String> {
    let of = ("priority_level", name);
    let late = metrics.flow_rejected.sum(&[of, ("reason", "time-out")]);
    let waits = level.set.queues();
    let refused = metrics.flow_rejected.sum(&[of]) - late;
    let busy = waits.filter(|[waiting, ..]| *waiting > 0).count();
    let [waiting, executing] = level.set.requests();
    vec![
        name.to_string(),
        busy.to_string(),
        level.set.is_idle().to_string(),
        level.is_leaving.to_string(),
        waiting.to_string(),
        executing.to_string(),
        metrics.flow_dispatched.sum(&[of]).to_string(),
        refused.to_string(),
        late.to_string(),
        // Whose clients gave up are counted nowhere.
        "0".to_string(),
    ]
}

/// Rows whose columns stand below each other, with commas between them.
fn aligned(rows: &[Vec<String>]) -> String {
    let mut out = String::new();
    for row in rows {
        for (at, cell) in row.iter().enumerate() {
            if at + 1 == row.len() {
                out.push_str(cell);
                continue;
            }
            let widths = rows.iter().map(|row| row[at].len());
            let width = widths.max().unwrap_or_default() + 2;
            let cell = format!("{cell},");
            out.push_str(&format!("{cell:width$}"));
        }
        out.push('\n');
    }
    out
}
