//! The files to which containers append a line several times a second: pod UID, node and the machine's uptime.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::objects;
use crate::kubernetes::checkers::containers::Placements;
use crate::kubernetes::checkers::identities::Stint;
use crate::kubernetes::cluster::IMAGE;

/// The mount path of the journals' directory.
pub(super) const MOUNT_PATH: &str = "/journals";
/// The containers' command. Each line is one `write` in append mode, so lines never mix.
/// The file is opened once, so a running container does not create it again while the directory is removed.
const SCRIPT: &str = r#"trap 'exit 0' TERM
exec >>"/journals/$JOURNAL"
while :; do
    read -r uptime _ </proc/uptime
    echo "$POD_UID $NODE $uptime"
    sleep 0.2
done"#;

/// The spec of a pod that writes a journal, whose name may contain `$(POD_NAME)`. The caller mounts [`MOUNT_PATH`].
pub(in crate::kubernetes) fn writer_spec(journal: &str) -> Value {
    let field = |name, path| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let mut spec = objects::inert_pod_spec();
    spec["securityContext"] = json!({});
    spec["terminationGracePeriodSeconds"] = 2.into();
    spec["containers"] = json!([{
        "name": "main",
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "command": ["/bin/sh", "-c", SCRIPT],
        "env": [
            field("POD_NAME", "metadata.name"),
            field("POD_UID", "metadata.uid"),
            field("NODE", "spec.nodeName"),
            {"name": "JOURNAL", "value": journal},
        ],
    }]);
    spec
}

/// Keeps the journal of a [`writer_spec`] in a directory that all nodes share.
pub(in crate::kubernetes) fn mount_host_path(spec: &mut Value, dir: &Path) {
    spec["volumes"] = json!([{"name": "journals", "hostPath": {"path": dir, "type": "Directory"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "journals", "mountPath": MOUNT_PATH}]);
}

/// The contents of all journals at one moment.
pub(in crate::kubernetes) struct Journals {
    /// The text of each, by file name.
    pub(in crate::kubernetes) files: Vec<(String, String)>,
    /// The machine's uptime in seconds.
    pub(super) uptime: f64,
}

impl Journals {
    pub(in crate::kubernetes) fn read(dir: &Path) -> Result<Journals> {
        let read = || -> Result<Journals> {
            let uptime = fs::read_to_string("/proc/uptime")?;
            let uptime = uptime.split(' ').next().unwrap_or_default().parse()?;
            let mut files = Vec::new();
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                files.push((name, fs::read_to_string(entry.path())?));
            }
            files.sort();
            Ok(Journals { files, uptime })
        };
        read().with_context(|| format!("cannot read the journals in {}", dir.display()))
    }

    /// The containers that wrote after an uptime.
    pub(super) fn writers_since(&self, uptime: f64) -> Placements {
        let all = self.files.iter().flat_map(|(_, text)| lines(text));
        all.filter(|(_, _, written)| *written > uptime)
            .map(|(uid, node, _)| (uid.to_owned(), node.to_owned()))
            .collect()
    }

    /// Merges the consecutive lines of each pod. `now_ns` is the history's time at which the journals were read.
    pub(in crate::kubernetes) fn stints(&self, text: &str, now_ns: u64) -> Vec<Stint> {
        let mut stints: Vec<Stint> = Vec::new();
        for (uid, node, written) in lines(text) {
            if stints.last().is_none_or(|last| last.uid != uid) {
                stints.push(Stint {
                    uid: uid.to_owned(),
                    node: node.to_owned(),
                    time_ns: now_ns.saturating_sub(((self.uptime - written) * 1e9) as u64),
                });
            }
        }
        stints
    }
}

/// The complete lines of a journal.
fn lines(text: &str) -> impl Iterator<Item = (&str, &str, f64)> {
    text.split_inclusive('\n').filter_map(|line| {
        let mut words = line.strip_suffix('\n')?.split(' ');
        Some((words.next()?, words.next()?, words.next()?.parse().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_stints_and_writers() {
        let text = "a one 1.00\na one 2.00\nb two 3.00\na one 4.00\nb two 5";
        let journals = Journals {
            files: vec![("web-0".to_owned(), text.to_owned())],
            uptime: 10.0,
        };
        let stints = journals.stints(text, 10_000_000_000);
        let starts = stints
            .iter()
            .map(|one| (&*one.uid, one.time_ns / 1_000_000_000));
        assert_eq!(starts.collect::<Vec<_>>(), [("a", 1), ("b", 3), ("a", 4)]);
        let writers = journals.writers_since(3.5);
        assert_eq!(writers, [("a".to_owned(), "one".to_owned())].into());
    }
}
