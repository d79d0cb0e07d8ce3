//! Shared test data: upstream's fixtures in `$TEST_DATA` and `$API_FIXTURES`.

#![allow(
    clippy::disallowed_methods,
    reason = "tests read fixtures from the disk"
)]

pub(crate) mod generate;
pub(crate) mod kinds;

use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// A fixture: a kind in three encodings.
pub(crate) struct Fixture {
    folder: PathBuf,
    pub(crate) name: String,
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
}

impl Fixture {
    /// The file's bytes in an encoding (`json`, `yaml`, `pb`).
    pub(crate) fn read(&self, extension: &str) -> Vec<u8> {
        let path = self.folder.join(format!("{}.{extension}", self.name));
        std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Its schema.
    pub(crate) fn schema(&self) -> &'static api::schema::Type {
        api::schema::kind(&self.group, &self.version, &self.kind)
            // The one top-level message without kind and apiVersion.
            .or_else(|| api::schema::type_named(&format!("meta/v1.{}", self.kind)))
            .unwrap_or_else(|| panic!("no schema for {}", self.name))
    }
}

/// A folder of `$TEST_DATA`.
pub(crate) fn shared(name: &str) -> PathBuf {
    let shared = PathBuf::from(std::env::var_os("TEST_DATA").expect("cargo sets TEST_DATA"));
    shared.join(name)
}

/// The rows of a table in `$TEST_DATA/facts`, by column.
pub(crate) fn facts(table: &str) -> Vec<HashMap<String, String>> {
    let path = shared("facts").join(format!("{table}.csv"));
    let text = std::fs::read_to_string(path).expect("the fact tables in $TEST_DATA");
    let mut lines = text.lines().map(cells);
    let header = lines.next().expect("a header");
    lines
        .map(|line| header.iter().cloned().zip(line).collect())
        .collect()
}

/// The cells of a line of CSV, whose quoted cells hold no line breaks.
fn cells(line: &str) -> Vec<String> {
    let mut found = vec![String::new()];
    let mut is_quoted = false;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        let cell = found.len() - 1;
        match c {
            '"' if is_quoted && chars.peek() == Some(&'"') => {
                chars.next();
                found[cell].push('"');
            }
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => found.push(String::new()),
            c => found[cell].push(c),
        }
    }
    found
}

/// Upstream's fixtures (`GROUP.VERSION.KIND.json` and so on) in a folder, without alpha and beta versions.
pub(crate) fn fixtures(folder: &Path) -> Vec<Fixture> {
    let entries = std::fs::read_dir(folder).expect("a folder of fixtures");
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let mut fixtures: Vec<Fixture> = names
        .filter_map(|name| fixture(folder, name.strip_suffix(".json")?))
        .filter(|it| !it.version.contains("alpha") && !it.version.contains("beta"))
        .collect();
    assert!(fixtures.len() > 50, "{} fixtures", fixtures.len());
    fixtures.sort_by(|a, b| a.name.cmp(&b.name));
    fixtures
}

fn fixture(folder: &Path, name: &str) -> Option<Fixture> {
    let (rest, kind) = name.rsplit_once('.')?;
    let (group, version) = rest.rsplit_once('.')?;
    let group = if group == "core" { "" } else { group };
    let [group, version, kind] = [group, version, kind].map(str::to_string);
    Some(Fixture {
        folder: folder.into(),
        name: name.to_string(),
        group,
        version,
        kind,
    })
}
