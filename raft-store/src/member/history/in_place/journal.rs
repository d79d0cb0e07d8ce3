//! The journal of a restore in place: `restore.json` in the data directory. Format 1.
//!
//! Writing it commits the restore. Whoever holds the directory's lock next carries it out, by renames that can be
//! repeated after a crash at any point. No file of the old member is deleted.

use std::io::ErrorKind;
use std::path::Path;

use seams::{Disk, Seams};
use serde::{Deserialize, Serialize};

use crate::backup::boundary::{DB_DIR, IDENTITY_FILE, WAL_DIR};
use crate::lineage::{self, LINEAGE_FILE};
use crate::member::history::takeover;
use crate::member::leadership::placement;
use crate::member::{StartError, exists, start};

pub(super) const FILE: &str = "restore.json";
const FORMAT: u32 = 1;
/// The directory in which the new member is built.
pub(super) const STAGING_DIR: &str = "restore.new";
/// The identity leaves first and arrives last, so that an incomplete directory is no member.
const MEMBER_FILES: [&str; 7] = [
    IDENTITY_FILE,
    LINEAGE_FILE,
    WAL_DIR,
    DB_DIR,
    start::SNAPSHOTS_DIR,
    placement::FILE,
    takeover::SPLIT_FILE,
];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Journal {
    format: u32,
    /// The name of the directory for the old member.
    pub(super) aside: String,
    /// Whether the old member is there. The member files in the data directory are then the new ones.
    pub(super) is_set_aside: bool,
    /// `None` if the new member is staged here.
    pub(super) join: Option<Join>,
}

/// How a follower joins the restored cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Join {
    /// The peer URLs to ask.
    pub(super) peers: Vec<String>,
    /// The IDs of its former clusters, whose members may still run at those URLs.
    pub(super) former_clusters: Vec<u64>,
    /// Whether it was a read replica.
    pub(super) learner: bool,
}

impl Journal {
    pub(super) fn new(seams: &Seams, join: Option<Join>) -> Journal {
        let millis = lineage::micros(seams.clock.wall()) / 1000;
        Journal {
            format: FORMAT,
            aside: format!("before-restore-{millis}"),
            is_set_aside: false,
            join,
        }
    }

    pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Journal>, StartError> {
        let path = dir.join(FILE);
        let bytes = match disk.read(&path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            read => read.map_err(|error| StartError::io("read", &path, error))?,
        };
        let why = match serde_json::from_slice::<Journal>(&bytes) {
            Ok(journal) if journal.format <= FORMAT => return Ok(Some(journal)),
            Ok(journal) => format!("it has format {}: use a newer trireme", journal.format),
            Err(error) => error.to_string(),
        };
        Err(StartError::Directory(format!("{}: {why}", path.display())))
    }

    pub(super) fn save(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
        let path = dir.join(FILE);
        let bytes = serde_json::to_vec_pretty(self).map_err(std::io::Error::from);
        let saved = bytes.and_then(|bytes| disk.write_atomic(&path, &bytes));
        saved.map_err(|error| StartError::io("write", &path, error))
    }

    /// Sets the old member aside and moves a staged one in. The journal of a follower stays until it has joined.
    pub(super) fn apply(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
        let (aside, staged) = (dir.join(&self.aside), dir.join(STAGING_DIR));
        if !self.is_set_aside {
            if self.join.is_none() && !exists(disk, &staged.join(IDENTITY_FILE))? {
                return Err(StartError::Directory(format!(
                    "the restored data is missing from {}: delete {} to keep the current data",
                    staged.display(),
                    dir.join(FILE).display()
                )));
            }
            let created = disk
                .create_dir_all(&aside)
                .and_then(|()| disk.sync_dir(dir));
            created.map_err(|error| StartError::io("create", &aside, error))?;
            move_all(disk, MEMBER_FILES.into_iter(), dir, &aside)?;
            self.is_set_aside = true;
            self.save(disk, dir)?;
        }
        if self.join.is_none() {
            move_all(disk, MEMBER_FILES.into_iter().rev(), &staged, dir)?;
            remove_staged(disk, dir)?;
            Journal::remove(disk, dir)?;
        }
        Ok(())
    }

    pub(super) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
        let path = dir.join(FILE);
        let removed = disk.remove_file(&path).and_then(|()| disk.sync_dir(dir));
        removed.map_err(|error| StartError::io("remove", &path, error))
    }
}

pub(super) fn remove_staged(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    remove_dir(disk, &dir.join(STAGING_DIR))
}

pub(super) fn remove_dir(disk: &dyn Disk, path: &Path) -> Result<(), StartError> {
    match disk.remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|error| StartError::io("remove", path, error)),
    }
}

fn move_all<'a>(
    disk: &dyn Disk,
    names: impl Iterator<Item = &'a str>,
    from: &Path,
    to: &Path,
) -> Result<(), StartError> {
    for name in names {
        let path = from.join(name);
        let moved = match disk.rename(&path, &to.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound && !exists(disk, &path)? => continue,
            moved => moved,
        };
        let synced = moved
            .and_then(|()| disk.sync_dir(to))
            .and_then(|()| disk.sync_dir(from));
        synced.map_err(|error| StartError::io("move", &path, error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use seams::RealDisk;

    use super::*;

    fn fill(dir: &Path, text: &str) {
        RealDisk.create_dir_all(dir).unwrap();
        for name in MEMBER_FILES {
            RealDisk
                .write_atomic(&dir.join(name), text.as_bytes())
                .unwrap();
        }
    }

    fn holds(dir: &Path, text: &str) -> bool {
        let read = |name| RealDisk.read(&dir.join(name)).unwrap();
        MEMBER_FILES
            .into_iter()
            .all(|name| read(name) == text.as_bytes())
    }

    #[test]
    fn a_restore_in_place_resumes_after_any_number_of_renames() {
        let (seams, count) = (Seams::real(), MEMBER_FILES.len());
        let disk = &*seams.disk;
        for (is_set_aside, done) in (0..=count).flat_map(|done| [(false, done), (true, done)]) {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            let journal = Journal {
                is_set_aside,
                ..Journal::new(&seams, None)
            };
            let (aside, staged) = (dir.join(&journal.aside), dir.join(STAGING_DIR));
            fill(dir, "old");
            fill(&staged, "new");
            disk.create_dir_all(&aside).unwrap();
            let (left, arrived) = if is_set_aside {
                (count, done)
            } else {
                (done, 0)
            };
            move_all(disk, MEMBER_FILES.into_iter().take(left), dir, &aside).unwrap();
            move_all(
                disk,
                MEMBER_FILES.into_iter().rev().take(arrived),
                &staged,
                dir,
            )
            .unwrap();
            journal.save(disk, dir).unwrap();

            let mut journal = Journal::load(disk, dir).unwrap().unwrap();
            journal.apply(disk, dir).unwrap();
            assert!(
                holds(dir, "new") && holds(&aside, "old"),
                "{left}, {arrived}"
            );
            assert!(Journal::load(disk, dir).unwrap().is_none());
        }
    }

    #[test]
    fn a_followers_journal_of_format_1_sets_its_data_aside_once() {
        let (disk, dir) = (&RealDisk, tempfile::tempdir().unwrap());
        let dir = dir.path();
        let stored = r#"{"format":1,"aside":"before-restore-1","is_set_aside":false,
            "join":{"peers":["https://a:2380"],"former_clusters":[7],"learner":false}}"#;
        disk.write_atomic(&dir.join(FILE), stored.as_bytes())
            .unwrap();
        for text in ["old", "new"] {
            fill(dir, text);
            let mut journal = Journal::load(disk, dir).unwrap().unwrap();
            journal.apply(disk, dir).unwrap();
        }
        assert!(holds(dir, "new") && holds(&dir.join("before-restore-1"), "old"));
    }

    #[test]
    fn a_restore_in_place_without_its_staged_data_moves_nothing() {
        let (seams, dir) = (Seams::real(), tempfile::tempdir().unwrap());
        fill(dir.path(), "old");
        let applied = Journal::new(&seams, None).apply(&*seams.disk, dir.path());
        assert!(matches!(applied, Err(StartError::Directory(_))));
        assert!(holds(dir.path(), "old"));
    }
}
