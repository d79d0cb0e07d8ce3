//! Checks a journal against the volume life cycle of the CSI specification, and against ReadWriteOnce.
//!
//! Every call may be repeated, and an undo may come without its call, since callers do not learn every outcome.

use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Entry, Event};

/// A broken rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// `illegal-call`, `second-node`, `detached-in-use`, `mount-left` or `lost-file`.
    pub kind: &'static str,
    /// One sentence, with the entry's position in the journal.
    pub message: String,
}

/// The result of a check. Without publishes, an absence of violations shows nothing.
#[derive(Debug, Default)]
pub struct Findings {
    /// In the journal's order.
    pub violations: Vec<Violation>,
    /// The number of publishes that took effect.
    pub publishes: u32,
    /// How often a volume was published on another node than before.
    pub moves: u32,
    /// The volumes that are attached or mounted at the end.
    pub in_use: BTreeSet<String>,
}

/// A volume on one node.
#[derive(Default)]
struct State<'a> {
    is_attached: bool,
    staged_at: Option<&'a str>,
    /// An unstage may have taken effect in part, so a publish needs a new stage.
    is_unstaging: bool,
    targets: BTreeSet<&'a str>,
    calls_in_flight: u32,
}

type Nodes<'a> = BTreeMap<&'a str, State<'a>>;

/// Replays a journal.
pub fn check(journal: &[Entry]) -> Findings {
    let mut findings = Findings::default();
    let mut volumes: BTreeMap<&str, Nodes<'_>> = BTreeMap::new();
    let mut last_nodes = BTreeMap::new();
    for (
        index,
        Entry {
            volume,
            node,
            event,
        },
    ) in journal.iter().enumerate()
    {
        let nodes = volumes.entry(volume).or_default();
        let mut state = nodes.remove(node.as_str()).unwrap_or_default();
        if let Some((kind, reason)) = violation(event, &state, nodes) {
            let place = if node.is_empty() {
                "the storage"
            } else {
                node.as_str()
            };
            let message =
                format!("volume {volume} on {place}: {reason} (entry {index}: {event:?})");
            findings.violations.push(Violation { kind, message });
        }
        state.apply(event);
        nodes.insert(node, state);
        if matches!(event, Event::Applied(Call::Publish, _)) {
            let last = last_nodes.insert(volume, node);
            findings.publishes += 1;
            findings.moves += u32::from(last.is_some_and(|last| last != node));
        }
    }
    volumes.retain(|_, nodes| nodes.values().any(State::is_in_use));
    findings.in_use = volumes.into_keys().map(String::from).collect();
    findings
}

fn violation(
    event: &Event,
    own: &State<'_>,
    others: &Nodes<'_>,
) -> Option<(&'static str, &'static str)> {
    Some(match event {
        Event::Attached | Event::Applied(Call::Stage | Call::Publish, _)
            if others.values().any(State::is_in_use) =>
        {
            ("second-node", "another node still has it")
        }
        Event::Detached if own.is_mounted() => ("detached-in-use", "it is still mounted"),
        Event::Began(call, path) => ("illegal-call", own.objection(*call, path)?),
        Event::WrongContext => (
            "illegal-call",
            "the publish context is not the attachment's",
        ),
        Event::MountLeft(_) => ("mount-left", "a mount outlived the unstage"),
        Event::FileLost(_) => ("lost-file", "a file was removed or changed"),
        _ => return None,
    })
}

impl<'a> State<'a> {
    fn is_mounted(&self) -> bool {
        self.staged_at.is_some() || !self.targets.is_empty()
    }

    fn is_in_use(&self) -> bool {
        self.is_attached || self.is_mounted()
    }

    /// Why a call is illegal now.
    fn objection(&self, call: Call, path: &str) -> Option<&'static str> {
        Some(match call {
            _ if self.calls_in_flight > 0 => "another call is in flight",
            Call::Stage | Call::Publish if !self.is_attached => "it is not attached",
            Call::Stage | Call::Unstage if self.staged_at.is_some_and(|at| at != path) => {
                "it is staged at another path"
            }
            Call::Publish | Call::Expand if self.staged_at.is_none() || self.is_unstaging => {
                "it is not staged"
            }
            Call::Unstage if !self.targets.is_empty() => "it is still published",
            _ => return None,
        })
    }

    fn apply(&mut self, event: &'a Event) {
        match event {
            Event::Attached => self.is_attached = true,
            Event::Detached => self.is_attached = false,
            Event::Began(call, _) => {
                self.calls_in_flight += 1;
                self.is_unstaging |= *call == Call::Unstage;
            }
            Event::Ended => self.calls_in_flight = self.calls_in_flight.saturating_sub(1),
            Event::Applied(Call::Stage, path) => {
                self.staged_at = Some(path);
                self.is_unstaging = false;
            }
            Event::Applied(Call::Unstage, _) => self.staged_at = None,
            Event::Applied(Call::Publish, path) => _ = self.targets.insert(path),
            Event::Applied(Call::Unpublish, path) => _ = self.targets.remove(path.as_str()),
            Event::PowerCut => {
                self.staged_at = None;
                self.targets.clear();
            }
            Event::Applied(..) | Event::WrongContext | Event::MountLeft(_) | Event::FileLost(_) => {
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks steps such as `a: attach stage publish/path`. A call with `!` fails, and one with `~` hangs.
    fn checked(steps: &str) -> Findings {
        let (mut journal, mut node) = (Vec::new(), "a");
        for step in steps.split(' ') {
            let name = step.trim_end_matches(['!', '~']);
            let (name, path) = name.split_once('/').unwrap_or((name, ""));
            let call = |call| match (Event::Began(call, path.into()), step.chars().last()) {
                (began, Some('~')) => vec![began],
                (began, Some('!')) => vec![began, Event::Ended],
                (began, _) => vec![began, Event::Applied(call, path.into()), Event::Ended],
            };
            let events = match name {
                "attach" => vec![Event::Attached],
                "detach" => vec![Event::Detached],
                "cut" => vec![Event::PowerCut],
                "stale" => vec![Event::WrongContext],
                "left" => vec![Event::MountLeft(path.into())],
                "lost" => vec![Event::FileLost(path.into())],
                "stage" => call(Call::Stage),
                "publish" => call(Call::Publish),
                "expand" => call(Call::Expand),
                "unpublish" => call(Call::Unpublish),
                "unstage" => call(Call::Unstage),
                _ => {
                    node = name.strip_suffix(':').unwrap();
                    continue;
                }
            };
            let entry = |event| Entry {
                volume: "data".into(),
                node: node.into(),
                event,
            };
            journal.extend(events.into_iter().map(entry));
        }
        check(&journal)
    }

    #[test]
    fn retries_needless_undos_and_fenced_nodes_are_legal() {
        for steps in [
            "attach stage! stage stage publish publish unpublish! unpublish unstage unstage detach",
            "attach stage! unpublish unstage detach",
            "attach stage unstage! stage publish/1 publish/2 expand unpublish/1 unpublish/2 unstage",
            "attach stage publish cut detach b: attach stage publish a: unpublish unstage",
        ] {
            assert_eq!(checked(steps).violations, Vec::new(), "{steps}");
        }
    }

    #[test]
    fn each_rule_can_fail() {
        for (steps, kinds) in [
            ("stage!", "illegal-call"),
            ("attach publish!", "illegal-call"),
            ("attach expand", "illegal-call"),
            ("attach stale", "illegal-call"),
            ("attach stage~ unstage", "illegal-call"),
            ("attach stage/1 stage/2", "illegal-call"),
            ("attach stage unstage! publish", "illegal-call"),
            ("attach stage cut publish", "illegal-call"),
            ("attach stage publish unpublish! unstage", "illegal-call"),
            (
                "attach stage publish/1 publish/2 unpublish/1 unstage",
                "illegal-call",
            ),
            ("attach b: attach", "second-node"),
            ("attach b: stage", "illegal-call second-node"),
            (
                "attach stage unstage! detach b: attach",
                "detached-in-use second-node",
            ),
            ("attach stage unstage left", "mount-left"),
            ("lost", "lost-file"),
        ] {
            let found = Vec::from_iter(checked(steps).violations.iter().map(|one| one.kind));
            assert_eq!(found.join(" "), kinds, "{steps}");
        }
    }

    #[test]
    fn moves_and_leftovers_are_counted() {
        let cycle = "attach stage publish unpublish unstage detach";
        let findings = checked(&format!("{cycle} {cycle} b: {cycle}"));
        assert_eq!((findings.publishes, findings.moves), (3, 1));
        assert!(findings.in_use.is_empty());
        assert!(checked("attach").in_use.contains("data"));
    }
}
