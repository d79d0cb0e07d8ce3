//! The member record: a file outside the data directory which says that this member has had data. Format 1.
//!
//! An empty data directory looks the same before a cluster is founded and after a disk was lost. The peers can tell
//! the two apart only if they are up and `initial-cluster` names them; the record can in every case.

use std::io;
use std::path::{Path, PathBuf};

use seams::Disk;
use serde::{Deserialize, Serialize};

use super::advice;
use crate::duties::{self, UPKEEP};
use crate::member::config::{Config, RecordConfig, Start};
use crate::member::{Member, StartError, exists};

const FORMAT: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::member) struct Record {
    format: u32,
    cluster_id: u64,
    member_id: u64,
    /// Those of the other members.
    peer_urls: Vec<String>,
    /// The same. Releases up to 0.2.0 neither write nor read them.
    #[serde(default)]
    client_urls: Vec<String>,
}

/// Whether a member without data may found a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::member) enum Founding {
    Allowed,
    /// Only if every other initial member confirms that it has no such cluster either.
    IfUnanimous,
}

/// Checks the record of a member that has no data.
pub(in crate::member) fn check(config: &Config, disk: &dyn Disk) -> Result<Founding, StartError> {
    let kept = &config.record;
    let Start::New { members, .. } = &config.start else {
        return Ok(Founding::Allowed);
    };
    if seams::Mutant::WipedMasterServesEmpty.is_planted() {
        return Ok(Founding::Allowed);
    }
    let mut present = Vec::new();
    for path in &kept.files {
        present.extend(exists(disk, path)?.then_some(path));
    }
    let Some(path) = present.first() else {
        return Ok(Founding::Allowed);
    };
    // A record that cannot be read still proves that the member has run.
    let record = read(disk, path);
    let is_initial = |url: &String| members.iter().any(|(_, urls)| urls.contains(url));
    let names_all = |record: &Record| record.peer_urls.iter().all(is_initial);
    if kept.is_trial && record.as_ref().is_some_and(names_all) {
        return Ok(Founding::IfUnanimous);
    }
    let rejoin = match record.filter(|record| !record.peer_urls.is_empty()) {
        Some(record) => {
            advice::replace_through(record.member_id, &config.data_dir, &record.peer_urls)
        }
        None => format!("remove this one. Then {}", advice::rejoin(&config.data_dir)),
    };
    Err(StartError::Directory(format!(
        "{}. If it was lost and other members are left, {rejoin}. If the cluster's data is lost, \
         run `trireme backup restore`. To found a new, empty cluster instead, delete {}",
        data_is_missing(config),
        path.display()
    )))
}

/// The start of the error for a member that has a record, but no data.
pub(in crate::member) fn data_is_missing(config: &Config) -> String {
    format!(
        "member {} has been part of this cluster before, but {} holds no data: its disk was lost or \
         is not mounted. If it is not mounted, mount it and start the member",
        config.name,
        config.data_dir.display()
    )
}

/// The ID under which this member last ran, if it has a readable record.
pub(in crate::member) fn member_id(disk: &dyn Disk, kept: &RecordConfig) -> Option<u64> {
    let record = kept.files.iter().find_map(|path| read(disk, path))?;
    Some(record.member_id)
}

/// The peer URLs of the other members, if there is a record of this cluster.
pub(in crate::member) fn peer_urls(
    disk: &dyn Disk,
    kept: &RecordConfig,
    cluster: u64,
) -> Option<Vec<String>> {
    let mut records = kept.files.iter().filter_map(|path| read(disk, path));
    let record = records.find(|record| record.cluster_id == cluster)?;
    Some(record.peer_urls)
}

/// The peer URLs of the other members, as far as they are known without the log and the database.
pub(in crate::member) fn known_peer_urls(
    config: &Config,
    identity: &crate::member::Identity,
    disk: &dyn Disk,
) -> Vec<String> {
    peer_urls(disk, &config.record, identity.cluster_id).unwrap_or_else(|| match &config.start {
        Start::Join { peers, .. } => peers.clone(),
        Start::New { .. } => {
            let others = identity
                .founders
                .iter()
                .filter(|one| one.id != identity.member_id);
            others.flat_map(|one| one.peer_urls.clone()).collect()
        }
    })
}

/// The peer and client URLs of the other members, for a program beside this member. It needs no running store.
///
/// # Errors
/// If a record exists and cannot be read.
pub fn recorded_urls(disk: &dyn Disk, kept: &RecordConfig) -> io::Result<Vec<String>> {
    let mut urls = Vec::new();
    for path in &kept.files {
        let record: Record = match disk.read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            bytes => serde_json::from_slice(&bytes?)?,
        };
        urls.extend(record.peer_urls.into_iter().chain(record.client_urls));
    }
    Ok(urls)
}

fn read(disk: &dyn Disk, path: &Path) -> Option<Record> {
    serde_json::from_slice(&disk.read(path).ok()?).ok()
}

/// Writes the record, and again whenever the membership changes.
pub(in crate::member) async fn keep(member: &Member) {
    let mut change = member.consensus().next_change();
    let mut written = update(member, None).await;
    let member = member.clone();
    let tasks = member.tasks().clone();
    let follow = async move {
        loop {
            change.await;
            // Nothing is written meanwhile.
            while member.0.wal.floor().is_some() {
                tokio::time::sleep(member.election_timeout()).await;
            }
            change = member.consensus().next_change();
            written = update(&member, Some(written)).await;
        }
    };
    duties::keep(&tasks, UPKEEP.of("member record"), follow);
}

/// Writes the record if it differs from the one that was `written` last, and returns it.
pub(in crate::member) async fn update(member: &Member, written: Option<Record>) -> Record {
    if member.0.wal.floor().is_some() {
        // The record may be newer than what is left of the membership.
        return Record::default();
    }
    let mut others = member.members_now();
    others.retain(|other| other.id != member.id());
    let record = Record {
        format: FORMAT,
        cluster_id: member.cluster_id(),
        member_id: member.id(),
        peer_urls: others.iter().flat_map(|it| it.peer_ur_ls.clone()).collect(),
        client_urls: others.into_iter().flat_map(|it| it.client_ur_ls).collect(),
    };
    if written.as_ref() != Some(&record) && !member.config().record.files.is_empty() {
        let (member, record) = (member.clone(), record.clone());
        let tasks = member.tasks().clone();
        let write = move || {
            let (config, disk) = (&member.config().record, member.seams().disk.as_ref());
            // A trial without peers may always begin again, so it leaves no file behind.
            let is_needed = !config.is_trial || !record.peer_urls.is_empty();
            if is_needed
                || config
                    .files
                    .iter()
                    .any(|path| disk.exists(path).unwrap_or(true))
            {
                write(disk, &config.files, &record);
            }
        };
        tasks.blocking(write).await;
    }
    record
}

/// Writes the first of the files that can be written. Read-only configuration must keep working, so a failure
/// is only logged.
fn write(disk: &dyn Disk, files: &[PathBuf], record: &Record) {
    let mut failures = Vec::new();
    for path in files {
        if read(disk, path).as_ref() == Some(record) {
            return;
        }
        let bytes = serde_json::to_vec_pretty(record).map_err(std::io::Error::from);
        match bytes.and_then(|bytes| disk.write_atomic(path, &bytes)) {
            Ok(()) => return,
            Err(error) => failures.push(format!("{}: {error}", path.display())),
        }
    }
    tracing::warn!(
        "cannot write the member record ({}): after the loss of its disk this member could found \
         an empty cluster. Set member-file to a writable path on another disk",
        failures.join("; ")
    );
}
