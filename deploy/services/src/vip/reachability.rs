//! Decides from the masters' probes of each other's API ports whether one must leave the address to another. No IO.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Consecutive probes that change a verdict. Recovery takes longer, so that an unstable port stays unreachable.
const FAILURE_THRESHOLD: u32 = 3;
const SUCCESS_THRESHOLD: u32 = 10;

/// A master's value in the store. Fields may be added.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Report {
    /// `HOST:PORT` of its API; `None` unless it could hold the address, by its own checks.
    pub(super) candidate: Option<String>,
    /// Whether it reaches the API of each other master, by member ID. Absent if unknown.
    pub(super) reaches: BTreeMap<u64, bool>,
    /// Why its `vip-hook` does not work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) hook_error: Option<String>,
}

/// A member of the store that has a report.
pub(super) struct Master<'a> {
    pub(super) id: u64,
    pub(super) report: &'a Report,
    /// The store's leader reports it silent or impaired.
    pub(super) is_silent: bool,
    /// Its peer port responds to this master.
    pub(super) is_connected: bool,
}

impl Master<'_> {
    /// The address to probe. A master that is down has none, so that it is eligible as soon as it returns.
    pub(super) fn target(&self) -> Option<&str> {
        let candidate = self.report.candidate.as_deref();
        candidate.filter(|_| self.is_connected || !self.is_silent)
    }

    fn reaches(&self, id: u64) -> Option<bool> {
        self.report.reaches.get(&id).copied()
    }
}

/// The latest run of equal results from the probes of one master.
#[derive(Default)]
pub(super) struct Streak {
    result: Option<bool>,
    length: u32,
}

impl Streak {
    /// Returns the verdict that follows `verdict`. `result` is `None` if the master was not probed.
    pub(super) fn record(&mut self, result: Option<bool>, verdict: Option<bool>) -> Option<bool> {
        if result != self.result {
            *self = Streak { result, length: 0 };
        }
        self.length = self.length.saturating_add(1);
        match (result, verdict) {
            (Some(false), _) if self.length < FAILURE_THRESHOLD => verdict,
            (Some(true), Some(false)) if self.length < SUCCESS_THRESHOLD => verdict,
            (None, Some(false)) => verdict,
            _ => result,
        }
    }
}

/// Whether this master is blocked, and one of those that cannot reach it does reach a successor.
pub(super) fn must_yield(id: u64, masters: &[Master<'_>]) -> bool {
    masters.iter().any(|successor| {
        let prefers = |one: &Master<'_>| {
            one.reaches(id) == Some(false) && one.reaches(successor.id) == Some(true)
        };
        let is_available = successor.report.candidate.is_some() && !successor.is_silent;
        is_available && !is_blocked(successor.id, masters) && masters.iter().any(prefers)
    }) && is_blocked(id, masters)
}

/// Whether most other masters, and at least two, cannot reach it. A silent master's last report counts only against it,
/// so that a second failure neither hides the fault nor returns the address to it.
pub(super) fn is_blocked(id: u64, masters: &[Master<'_>]) -> bool {
    let others = masters.iter().filter(|one| one.id != id);
    let (failing, rest): (Vec<_>, Vec<_>) = others.partition(|one| one.reaches(id) == Some(false));
    failing.len() > rest.iter().filter(|one| !one.is_silent).count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(mark: char) -> Option<bool> {
        "+-".contains(mark).then_some(mark == '+')
    }

    /// A word for each master: whom it reaches. Its own place has `s` if it is silent, and `u` if it is not ready.
    fn yielding(words: &str) -> Vec<u64> {
        let report = |word: &str| Report {
            candidate: (!word.contains('u')).then(String::new),
            reaches: (0u64..)
                .zip(word.chars())
                .filter_map(|(id, mark)| Some((id, verdict(mark)?)))
                .collect(),
            hook_error: None,
        };
        let reports: Vec<_> = words.split(' ').map(|word| (report(word), word)).collect();
        let masters = (0u64..).zip(&reports).map(|(id, (report, word))| Master {
            id,
            report,
            is_silent: word.contains('s'),
            is_connected: true,
        });
        let masters: Vec<_> = masters.collect();
        let ids = masters.iter().map(|one| one.id);
        ids.filter(|id| must_yield(*id, &masters)).collect()
    }

    #[test]
    fn a_master_that_the_majority_cannot_reach_yields() {
        for (words, case) in [
            (".++ -.+ -+.", "blocked inbound"),
            (".-- -.+ -+.", "blocked both ways"),
            (".?+ -s+ -?.", "its successor has died"),
            (".++?? -.+?? -+.?? +++s+ ++++s", "two of five are down"),
        ] {
            assert_eq!(yielding(words), [0u64], "{case}");
        }
    }

    #[test]
    fn nobody_yields_without_a_majority_and_a_successor() {
        for (words, case) in [
            (".-+ -.+ ++.", "one broken link"),
            (".++ -.- ++.", "one master reaches nobody"),
            (".-- -.- --.", "a firewall between all"),
            (".++ -.- --.", "the same, with a late report"),
            (".--? -.-? --.? ???.", "the same, with a new master"),
            (".++ -u+ -+s", "no other can hold it"),
            (".+ -.", "only two report"),
            (".++++ -.+++ -+.++ +++.+ ++++.", "two of five"),
        ] {
            assert!(yielding(words).is_empty(), "{case}");
        }
    }

    #[test]
    fn only_a_run_of_probes_changes_a_verdict() {
        let results = "-+--+?+---?++-++++++++++";
        let expected = "?++++?+++--------------+";
        let mut streak = Streak::default();
        let mut current = None;
        for (at, (result, expected)) in results.chars().zip(expected.chars()).enumerate() {
            current = streak.record(verdict(result), current);
            assert_eq!(current, verdict(expected), "probe {at}");
        }
    }
}
