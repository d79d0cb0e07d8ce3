//! Lets a machine that an earlier release set up start with the bare numbers that it has.
//!
//! They are warnings until the first start without any. That start leaves a mark beside the settings, and from then
//! on they are errors, as on a new machine.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Settings, Sources};
use crate::files;

/// A line of the files that `init` and `join` write. Those of earlier releases lack it.
pub const UNITS_NOTE: &str = "# Durations and sizes take a unit, such as 30s, 7d or 4GiB.";
const HEADERS: [&str; 2] = ["# Written by `trireme init", "# Written by `trireme join"];

/// Returns a warning for each tolerated bare number, and ends the tolerance if there is none. For the start of a role.
pub fn review_upgraded<S: Settings>(sources: &Sources) -> Vec<String> {
    let Some(file) = unchecked_file(sources) else {
        return Vec::new();
    };
    let errors = super::merge::<S>(sources, super::flag_origin)
        .map_or_else(|error| vec![error], |it| it.implausible);
    if errors.is_empty() {
        // In a read-only directory, later slips stay warnings.
        let _ = files::replace(&mark(file), b"", files::PUBLIC);
    }
    errors.iter().map(ToString::to_string).collect()
}

/// The settings file, if an earlier release wrote it and it has not passed the check of units yet.
pub(super) fn unchecked_file(sources: &Sources) -> Option<&Path> {
    let file = sources.file.as_deref().filter(|file| file.is_file())?;
    let text = fs::read_to_string(file).ok()?;
    let is_generated = HEADERS.iter().any(|header| text.starts_with(header));
    (is_generated && !text.contains(UNITS_NOTE) && !mark(file).exists()).then_some(file)
}

fn mark(file: &Path) -> PathBuf {
    file.with_extension("checked")
}

#[cfg(test)]
mod tests {
    use super::super::{ServerConfig, given};
    use super::*;

    #[test]
    fn an_earlier_releases_bare_numbers_are_warnings_until_they_are_corrected() {
        let dir = tempfile::tempdir().unwrap();
        let with = |lines: &str| {
            let file = dir.path().join("server.yaml");
            let header = "# Written by `trireme init` or `trireme join`, once.";
            fs::write(&file, format!("{header}\n{lines}\n")).unwrap();
            Sources {
                file: Some(file),
                ..Sources::default()
            }
        };
        let slip = "backup-history: '7'";
        given::<ServerConfig>(&with(&format!("{UNITS_NOTE}\n{slip}"))).unwrap_err();
        let warnings = review_upgraded::<ServerConfig>(&with(slip));
        assert!(warnings[0].contains("7 milliseconds"), "{warnings:?}");
        assert_eq!(
            given::<ServerConfig>(&with(slip)).unwrap()["backup-history"],
            "7"
        );
        assert!(review_upgraded::<ServerConfig>(&with("backup-history: 7d")).is_empty());
        given::<ServerConfig>(&with(slip)).unwrap_err();
    }
}
