//! What becomes of each flag, kubelet field and default feature gate of Kubernetes.
//!
//! The table is `docs/reference/upstream-flags.md`, so that the manual and the loader cannot differ. A row applies to
//! the programs that its section's heading names.

use std::collections::BTreeSet;
use std::sync::LazyLock;

const PAGE: &str = include_str!("../../../../docs/reference/upstream-flags.md");
const ALL_COMPONENTS: &str = "All components";
const GATES: &str = "Feature gates";

/// One name of upstream's.
#[derive(Debug)]
pub(crate) struct Row {
    section: &'static str,
    pub(crate) name: &'static str,
    pub(crate) state: State,
    pub(crate) note: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// A setting has this name, apart from dashes and case.
    Implemented,
    /// An alias of that setting.
    SameAs(&'static str),
    NoEffect,
    /// The accepted values, each in backticks.
    Only(&'static str),
    Refused,
}

/// If the page is malformed, every test that loads a role panics.
static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
    let mut rows = Vec::new();
    let mut section = "";
    for line in PAGE.lines() {
        section = line.strip_prefix("## ").unwrap_or(section);
        if line.starts_with("| `") {
            let parsed = parse_line(section, line);
            rows.extend(parsed.unwrap_or_else(|| panic!("invalid row: {line}")));
        }
    }
    rows
});

fn parse_line(section: &'static str, line: &'static str) -> Option<impl Iterator<Item = Row>> {
    let cells = Vec::from_iter(line.split('|').map(str::trim));
    let ["", names, state, note, ""] = cells[..] else {
        return None;
    };
    let state = match state.split('`').next()? {
        "implemented" => State::Implemented,
        "same as " => State::SameAs(quoted(state).next()?),
        "no effect" => State::NoEffect,
        "only " => State::Only(state),
        "refused" => State::Refused,
        _ => return None,
    };
    Some(quoted(names).map(move |name| Row {
        section,
        name,
        state,
        note,
    }))
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The flags and fields of these programs.
pub(crate) fn rows(programs: &[&str]) -> impl Iterator<Item = &'static Row> {
    ROWS.iter().filter(|row| row.is_of(programs))
}

pub(crate) fn find(programs: &[&str], name: &str) -> Option<&'static Row> {
    ROWS.iter()
        .find(|row| row.name == name && row.is_of(programs))
}

pub(super) fn gate(name: &str) -> Option<&'static Row> {
    ROWS.iter()
        .find(|row| row.name == name && row.section == GATES)
}

impl Row {
    fn is_of(&self, programs: &[&str]) -> bool {
        programs
            .iter()
            .any(|program| self.section == ALL_COMPONENTS || self.section.contains(program))
    }

    /// Whether the kubelet reads this value of a field as unset.
    pub(crate) fn is_unset_by(&self, value: &str) -> bool {
        match (self.name, value) {
            ("resolvConf", _) => false,
            ("maxPods" | "nodeLeaseDurationSeconds", "0") => true,
            (name, "" | "0s") => name.contains(char::is_uppercase),
            _ => false,
        }
    }

    /// Whether this is a name of that setting.
    pub(crate) fn means(&self, key: &str) -> bool {
        match self.state {
            State::Implemented => letters(self.name).eq(letters(key)),
            State::SameAs(setting) => setting == key,
            _ => false,
        }
    }

    /// For a name that is no setting of the role: the notice to print, if any, or why the value is refused.
    pub(crate) fn check(&self, value: &str) -> Result<Option<String>, String> {
        let Self { name, note, .. } = self;
        match self.state {
            State::NoEffect => Ok(Some(format!("{name} has no effect. {note}"))),
            State::Refused if value.is_empty() => Ok(None),
            State::Only(values) if quoted(values).any(|it| is_same(it, value)) => Ok(None),
            State::Only(values) => Err(format!("it can be {values}. {note}")),
            State::Refused => Err(format!("it is not supported. {note}")),
            State::Implemented | State::SameAs(_) => {
                Err(format!("a master does not have it. {note}"))
            }
        }
    }
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes()
        .filter(|it| *it != b'-')
        .map(|it| it.to_ascii_lowercase())
}

/// Whether a value equals a listed one, as a set of items, a duration or a boolean. `""` is the empty value.
pub(crate) fn is_same(listed: &str, value: &str) -> bool {
    let items = |text| BTreeSet::from_iter(str::trim_matches(text, '"').split(','));
    let duration = |text| api::values::duration::parse(text).ok();
    items(listed) == items(value)
        || duration(listed).is_some_and(|it| Some(it) == duration(value))
        || listed
            .parse()
            .is_ok_and(|it| Ok(it) == super::parse_bool(value))
}

#[cfg(test)]
mod tests;
