//! Each master's record of its copy of the directory, in a ConfigMap of its own, and how the copies differ.
//!
//! An object enters a record as soon as a file has it, and leaves only after a complete reading of a directory at
//! rest. So an object that has left a record of the same `id` was removed by somebody.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::files::EMPTY;
use super::inventory::{NAME, NAMESPACE};

/// The label of the records.
pub(super) const LABEL: &str = "trireme.io/manifests-copy";
/// A report names at most so many files.
const FILES_SHOWN: usize = 10;

/// What one master's directory holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Random, and renewed when the directory is not known to be the same as before.
    pub(super) id: String,
    pub(super) master: String,
    /// Identifies the store's cluster and the directory on its disk.
    pub(super) origin: String,
    /// Checksums by file name.
    pub(super) files: BTreeMap<String, String>,
    /// The files that have, or have had, contents.
    #[serde(default)]
    pub(super) filled: BTreeSet<String>,
    /// By `Item::key`.
    pub(super) objects: BTreeSet<String>,
}

impl Record {
    /// The name of a store member's ConfigMap.
    pub(super) fn name(member: &str) -> String {
        format!("{NAME}-{member}")
    }

    /// Reads a ConfigMap.
    pub(super) fn read(object: &Value) -> serde_json::Result<Record> {
        serde_json::from_str(object["data"]["copy"].as_str().unwrap_or_default())
    }

    /// The files that have lost all contents, as after a failed `COMMAND > FILE`, a full disk or a power cut.
    pub(super) fn truncated(&self) -> impl Iterator<Item = &String> {
        let is_empty = |file: &&String| self.files.get(*file).is_some_and(|sum| sum == EMPTY);
        self.filled.iter().filter(is_empty)
    }

    /// The ConfigMap.
    pub(super) fn object(&self, name: &str) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name, "namespace": NAMESPACE, "labels": {LABEL: "true"}},
            "data": {"copy": json!(self).to_string()},
        })
    }
}

/// The API paths of the inventory and of the list of records, for [`warnings`].
pub fn status_paths() -> [String; 2] {
    let maps = format!("/api/v1/namespaces/{NAMESPACE}/configmaps");
    [
        format!("{maps}/{NAME}"),
        format!("{maps}?labelSelector={LABEL}"),
    ]
}

/// The files that differ between masters or are truncated, and the leader's errors. The arguments are the responses of
/// [`status_paths`], with null for a 404.
pub fn warnings(inventory: &Value, records: &Value) -> Vec<String> {
    let (mut warnings, mut readable) = (Vec::new(), Vec::new());
    for object in records["items"].as_array().into_iter().flatten() {
        match Record::read(object) {
            Ok(record) => readable.push(record),
            Err(error) => warnings.push(format!(
                "cannot read the ConfigMap {}: {error}",
                object["metadata"]["name"]
            )),
        }
    }
    readable.sort_by(|a, b| a.master.cmp(&b.master));
    let files: BTreeSet<&String> = readable.iter().flat_map(|one| one.files.keys()).collect();
    let mut differences = files
        .into_iter()
        .filter_map(|file| difference(file, &readable));
    warnings.extend(differences.by_ref().take(FILES_SHOWN));
    let more = differences.count();
    if more > 0 {
        warnings.push(format!("{more} more files differ between masters"));
    }
    for record in &readable {
        warnings.extend(record.truncated().take(FILES_SHOWN).map(|file| {
            format!(
                "{file} has become empty on {}; removals there wait until you restore or remove the file",
                record.master
            )
        }));
    }
    let errors = inventory["data"]["errors"].as_str().unwrap_or_default();
    warnings.extend(errors.lines().map(str::to_string));
    warnings
}

fn difference(file: &str, records: &[Record]) -> Option<String> {
    let mut masters = BTreeMap::<_, Vec<&str>>::new();
    for record in records {
        masters
            .entry(record.files.get(file))
            .or_default()
            .push(&record.master);
    }
    let versions = masters.iter().map(|(checksum, masters)| match checksum {
        Some(checksum) if checksum.as_str() == EMPTY => format!("empty on {}", masters.join(", ")),
        Some(checksum) => format!("checksum {checksum} on {}", masters.join(", ")),
        None => format!("missing or unreadable on {}", masters.join(", ")),
    });
    let versions = Vec::from_iter(versions).join("; ");
    (masters.len() > 1).then(|| format!("{file} differs between masters: {versions}"))
}
