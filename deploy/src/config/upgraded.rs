//! Migrates a settings file of release 0.1.0, which took any bare number as a duration or size.
//!
//! The first start of a role gives those numbers their units, and leaves a mark beside the file. From then on they are
//! errors, as on a new machine. Until then, the file is read as if it had been migrated.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{Mapping, Settings, Sources, written};
use crate::files;

/// A line of the files that `init` and `join` write. Those of 0.1.0 lack it.
pub const UNITS_NOTE: &str = "# Durations and sizes take a unit, such as 30s, 7d or 4GiB.";
const HEADERS: [&str; 2] = ["# Written by `trireme init", "# Written by `trireme join"];

/// Migrates the file of a role whose settings have loaded. Returns a warning for each changed value.
pub fn migrate_file<S: Settings>(sources: &Sources) -> Vec<String> {
    let Some(file) = unmigrated_file(sources) else {
        return Vec::new();
    };
    let Ok(merged) = super::merge::<S>(sources, super::Use::Run) else {
        return Vec::new();
    };
    let outcome = match rewrite(file, &merged.migrated) {
        Ok(()) => "the file now says so".to_string(),
        Err(error) => format!("write that yourself, since the migration failed: {error}"),
    };
    let warnings = merged.migrated.iter().map(|(key, value)| {
        let (value, file) = (written(value), file.display());
        format!("{key} (in {file}) had no unit, and means `{value}`; {outcome}")
    });
    warnings.collect()
}

fn rewrite(file: &Path, changes: &Mapping) -> io::Result<()> {
    if !changes.is_empty() {
        // A link stays one.
        let target = file.canonicalize()?;
        let text = super::edit(&seams::read_text(&target)?, changes).map_err(io::Error::other)?;
        files::replace(&target, text.as_bytes(), target.metadata()?.mode() & 0o777)?;
    }
    files::replace(&mark(file), b"", files::PUBLIC)
}

/// The settings file, if 0.1.0 wrote it and it has not been migrated yet.
pub(super) fn unmigrated_file(sources: &Sources) -> Option<&Path> {
    let file = sources.file.as_deref().filter(|file| file.is_file())?;
    let text = seams::read_text(file).ok()?;
    let is_generated = HEADERS.iter().any(|header| text.starts_with(header));
    (is_generated && !text.contains(UNITS_NOTE) && !mark(file).exists()).then_some(file)
}

fn mark(file: &Path) -> PathBuf {
    file.with_extension("checked")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::{NodeConfig, ServerConfig, given};
    use super::*;

    const HEADER: &str = "# Written by `trireme init` or `trireme join`, once.";

    fn with_file(dir: &Path, lines: &str) -> Sources {
        let file = dir.join("settings.yaml");
        fs::write(&file, format!("{HEADER}\n{lines}\n")).unwrap();
        Sources {
            file: Some(file),
            ..Sources::default()
        }
    }

    #[test]
    fn bare_numbers_get_their_units_once() {
        let dir = tempfile::tempdir().unwrap();
        let lines = "# Mine.\nbackup-history: '7'\nheartbeat-interval: 100";
        let sources = with_file(dir.path(), lines);
        let before = given::<ServerConfig>(&sources).unwrap();
        assert_eq!(before["backup-history"], "7ms");

        let warnings = migrate_file::<ServerConfig>(&sources);
        assert!(warnings[0].contains("means `7ms`"), "{warnings:?}");
        assert_eq!(
            fs::read_to_string(sources.file.as_ref().unwrap()).unwrap(),
            format!("{HEADER}\n# Mine.\nbackup-history: \"7ms\"\nheartbeat-interval: 100\n")
        );
        assert_eq!(given::<ServerConfig>(&sources).unwrap(), before);
        assert!(migrate_file::<ServerConfig>(&sources).is_empty());
        given::<ServerConfig>(&with_file(dir.path(), lines)).unwrap_err();
    }

    #[test]
    fn amounts_of_bytes_keep_their_value() {
        let dir = tempfile::tempdir().unwrap();
        let sources = with_file(dir.path(), "system-reserved: [cpu=1, memory=512]");
        assert_eq!(migrate_file::<NodeConfig>(&sources).len(), 1);
        let settings = given::<NodeConfig>(&sources).unwrap();
        assert_eq!(written(&settings["system-reserved"]), "cpu=1,memory=0.512k");
    }

    #[test]
    fn newer_files_and_flags_are_not_migrated() {
        let dir = tempfile::tempdir().unwrap();
        let newer = with_file(dir.path(), &format!("{UNITS_NOTE}\nbackup-history: 7"));
        given::<ServerConfig>(&newer).unwrap_err();
        let flagged = Sources {
            flags: vec![("backup-history".into(), vec!["7".into()])],
            ..with_file(dir.path(), "")
        };
        given::<ServerConfig>(&flagged).unwrap_err();
    }

    #[test]
    fn a_number_of_revisions_stays() {
        let dir = tempfile::tempdir().unwrap();
        let sources = Sources {
            flags: vec![("auto-compaction-mode".into(), vec!["revision".into()])],
            ..with_file(dir.path(), "auto-compaction-retention: '10000'")
        };
        assert!(migrate_file::<ServerConfig>(&sources).is_empty());
        let settings = given::<ServerConfig>(&sources).unwrap();
        assert_eq!(settings["auto-compaction-retention"], "10000");
    }
}
