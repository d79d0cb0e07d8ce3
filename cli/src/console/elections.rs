//! Changes of leader, as seen in successive status documents.

use std::collections::{HashMap, VecDeque};

use serde::Serialize;
use serde_json::Value;

const ELECTIONS_MAX: usize = 200;

/// A role's leader from this time on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Election {
    /// Milliseconds since the epoch.
    time: i64,
    /// `store`, or the name of a Lease.
    role: String,
    /// A member's endpoint, or a Lease's holder.
    leader: Option<String>,
    term: Option<u64>,
}

#[derive(Default)]
pub(super) struct Elections {
    history: VecDeque<Election>,
    current: HashMap<String, (Option<String>, Option<u64>)>,
}

impl Elections {
    pub(super) fn history(&self) -> &VecDeque<Election> {
        &self.history
    }

    /// Records the leaders that changed. A role whose leader could not be read is left as it was.
    pub(super) fn observe(&mut self, time: i64, status: &Value) {
        let members = list(&status["members"]);
        if members.iter().any(|member| member["role"].is_string()) {
            // A deposed leader that is cut off may still claim its term.
            let leaders = members.iter().filter(|member| member["role"] == "leader");
            let leader = leaders.max_by_key(|member| member["term"].as_u64());
            let name = leader.and_then(|member| member["endpoint"].as_str());
            let term = leader.and_then(|member| member["term"].as_u64());
            self.record(time, "store", name, term);
        }
        for lease in list(&status["leaders"]) {
            if let (Some(role), Some(holder)) = (lease["lease"].as_str(), lease["holder"].as_str())
            {
                self.record(time, role, Some(holder).filter(|one| !one.is_empty()), None);
            }
        }
    }

    fn record(&mut self, time: i64, role: &str, leader: Option<&str>, term: Option<u64>) {
        let leader = leader.map(str::to_string);
        let now = (leader.clone(), term);
        if self.current.insert(role.into(), now.clone()) == Some(now) {
            return;
        }
        if self.history.len() == ELECTIONS_MAX {
            self.history.pop_front();
        }
        self.history.push_back(Election {
            time,
            role: role.into(),
            leader,
            term,
        });
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_observed_changes_are_recorded() {
        let member = |name, role, term| json!({"endpoint": name, "role": role, "term": term});
        let held = json!([{"lease": "kube-scheduler", "holder": "a_1"}]);
        let unread = json!([{"lease": "kube-scheduler", "error": "timeout"}]);
        let samples = [
            json!({"members": [member("a", "leader", 1)], "leaders": held}),
            json!({"members": [{"endpoint": "a", "errors": ["timeout"]}], "leaders": unread}),
            json!({"members": [member("b", "follower", 1)], "leaders": held}),
            json!({"members": [member("b", "leader", 2), member("a", "leader", 1)]}),
            json!({"members": [member("b", "leader", 2)]}),
        ];
        let mut elections = Elections::default();
        for (time, status) in (0..).zip(&samples) {
            elections.observe(time, status);
        }
        let seen = elections.history().iter();
        let seen = seen.map(|one| (one.time, one.role.as_str(), one.leader.as_deref()));
        let wanted = [
            (0, "store", Some("a")),
            (0, "kube-scheduler", Some("a_1")),
            (2, "store", None),
            (3, "store", Some("b")),
        ];
        assert_eq!(seen.collect::<Vec<_>>(), wanted);
    }
}
