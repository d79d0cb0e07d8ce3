//! A rollout's timeline, as a document and as text.

use std::collections::BTreeSet;

use serde::Serialize;
use terminal::{printable, table};

const BAR_WIDTH: i64 = 40;
const NAME_WIDTH: usize = 36;

/// Where the time of a rollout went. Times are milliseconds since its start.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    pub(super) headline: String,
    pub(super) state: State,
    pub(super) total_ms: Option<i64>,
    pub(super) precise: bool,
    pub(super) critical_path: Vec<Share>,
    pub(super) rows: Vec<Row>,
    pub(super) omitted_pods: usize,
    pub(super) notes: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) enum State {
    Complete,
    Progressing,
    #[default]
    Unknown,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Share {
    pub(super) phase: Phase,
    pub(super) duration_ms: i64,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) spans: Vec<Span>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Span {
    pub(super) phase: Phase,
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    pub(super) precise: bool,
    pub(super) running: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Phase {
    Rollout,
    Waiting,
    Scheduling,
    Sandbox,
    /// From `Sandbox` to `Start`, where the node reported them in one write.
    Node,
    Init,
    Pull,
    Start,
    Readiness,
    MinReady,
}

impl Phase {
    /// Its character in a bar, and its name.
    fn legend(self) -> (char, &'static str) {
        match self {
            Self::Rollout => ('=', "rollout"),
            Self::Waiting => ('.', "controllers and other pods"),
            Self::Scheduling => ('s', "scheduling"),
            Self::Sandbox => ('v', "volumes and sandbox"),
            Self::Node => ('n', "sandbox and containers"),
            Self::Init => ('i', "init containers"),
            Self::Pull => ('p', "image pull"),
            Self::Start => ('c', "container start"),
            Self::Readiness => ('r', "readiness"),
            Self::MinReady => ('m', "minReadySeconds"),
        }
    }
}

impl Row {
    pub(super) fn created(&self) -> i64 {
        let waiting = self.spans.first().filter(|one| one.phase == Phase::Waiting);
        waiting.map_or(0, |span| span.end_ms)
    }

    pub(super) fn end(&self) -> i64 {
        self.spans.last().map_or(0, |span| span.end_ms)
    }

    fn cells(&self, total: i64) -> Vec<String> {
        let mut bar = String::from_iter((0..BAR_WIDTH).map(|column| {
            let middle = total * (2 * column + 1) / (2 * BAR_WIDTH);
            let span = self.spans.iter().find(|span| middle < span.end_ms);
            span.map_or(' ', |span| span.phase.legend().0)
        }));
        if self.spans.iter().any(|span| span.running) {
            bar.push('>');
        }
        // Generated names differ at their ends.
        let room = NAME_WIDTH - self.kind.len() - 2;
        let excess = self.name.chars().count().saturating_sub(room);
        let name = String::from_iter(self.name.chars().skip(excess));
        let ellipsis = if excess > 0 { "…" } else { "" };
        vec![
            format!("{}/{ellipsis}{name}", self.kind.to_lowercase()),
            format!("+{}", duration(self.created())),
            duration(self.end() - self.created()),
            bar,
        ]
    }
}

impl Timeline {
    pub(super) fn summary(&self, kind: &str, name: &str) -> String {
        let subject = format!("{}/{name}", kind.to_lowercase());
        let total = match self.total_ms {
            None => return format!("The duration of the latest rollout of {subject} is unknown"),
            Some(total) if self.precise => duration(total),
            Some(0) => "less than a second".to_string(),
            Some(total) => format!("about {}", duration(total)),
        };
        let verb = match self.state {
            State::Progressing => "has been rolling out for",
            _ => "rolled out in",
        };
        // One second between rounded timestamps may be a millisecond.
        let longest = self
            .critical_path
            .first()
            .filter(|one| self.precise || one.duration_ms > 1000);
        let longest = longest.map(|one| {
            format!(
                "; longest: {} ({})",
                one.phase.legend().1,
                duration(one.duration_ms)
            )
        });
        format!("{subject} {verb} {total}{}", longest.unwrap_or_default())
    }

    /// The timeline for people.
    pub fn text(&self) -> String {
        let mut parts = vec![printable(&self.headline)];
        if let Some(total) = self.total_ms {
            let mut rows = Vec::from_iter(self.rows.iter().map(|row| row.cells(total)));
            if self.omitted_pods > 0 {
                rows.push(vec![format!("and {} more", self.omitted_pods)]);
            }
            parts.push(table(&["OBJECT", "START", "TOOK", "TIMELINE"], &rows));
        }
        let legend = self.legend();
        if !legend.is_empty() {
            parts.push(table(&["PHASE", "CRITICAL PATH", ""], &legend));
        }
        if !self.notes.is_empty() {
            parts.push(Vec::from_iter(self.notes.iter().map(|note| printable(note))).join("\n"));
        }
        parts.join("\n\n")
    }

    fn legend(&self) -> Vec<Vec<String>> {
        let spans = Vec::from_iter(self.rows.iter().flat_map(|row| &row.spans));
        let visible = spans
            .iter()
            .filter(|one| one.running || one.end_ms > one.start_ms);
        let mut phases = BTreeSet::from_iter(visible.map(|span| span.phase));
        phases.extend(self.critical_path.iter().map(|share| share.phase));
        phases.remove(&Phase::Rollout);
        let line = |phase: Phase| {
            let (letter, name) = phase.legend();
            let share = self.critical_path.iter().find(|one| one.phase == phase);
            let is_running = spans.iter().any(|one| one.phase == phase && one.running);
            vec![
                format!("{letter} {name}"),
                share.map_or_else(|| "-".to_string(), |one| duration(one.duration_ms)),
                String::from(if is_running { "> still running" } else { "" }),
            ]
        };
        phases.into_iter().map(line).collect()
    }
}

fn duration(ms: i64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..60 if ms == seconds * 1000 => format!("{seconds}s"),
        0 => format!("{ms}ms"),
        1..60 => format!("{seconds}.{:02}s", ms % 1000 / 10),
        60..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        _ => format!("{}h {}m", seconds / 3600, seconds % 3600 / 60),
    }
}
