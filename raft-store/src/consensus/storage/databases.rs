//! Where the applied state lives: one database directory is live, named by a pointer file.
//!
//! An installed snapshot becomes live by one atomic write of the pointer, so that a crash leaves
//! either the old database or the new one, never a mixture; and an open database never shares
//! its path with another.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use seams::Disk;

use crate::damaged_copies;
use crate::position::LogPosition;

const POINTER: &str = "CURRENT";
const FIRST: &str = "0";
const EMPTY: &str = "empty";

/// The directory of a member's databases.
pub(crate) fn root(data_dir: &Path) -> PathBuf {
    data_dir.join("db")
}

/// The path of the live database below the directory of databases.
pub(crate) fn live(disk: &dyn Disk, root: &Path) -> io::Result<PathBuf> {
    let pointer = root.join(POINTER);
    let name = if disk.exists(&pointer)? {
        String::from_utf8(disk.read(&pointer)?)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?
    } else {
        FIRST.to_owned()
    };
    if name.is_empty() || name.contains(['/', '\\']) || name.starts_with('.') {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} names no database: {name:?}", pointer.display()),
        ));
    }
    Ok(root.join(name))
}

fn is_database(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_digit()) || name.starts_with(EMPTY)
}

/// The database directories of one member: `DATA/db/NAME` and `DATA/db/CURRENT`.
#[derive(Clone)]
pub struct Databases {
    root: PathBuf,
    disk: Arc<dyn Disk>,
}

impl Databases {
    /// The databases below a member's data directory.
    pub fn new(data_dir: &Path, disk: Arc<dyn Disk>) -> Self {
        Self {
            root: root(data_dir),
            disk,
        }
    }

    /// The path of the live database; a new member's is named but does not exist yet.
    pub fn live(&self) -> io::Result<PathBuf> {
        live(self.disk.as_ref(), &self.root)
    }

    /// Moves a complete directory here under `name`, or a name like it if that is taken: the
    /// database of that name may be open. It is not live yet.
    pub fn adopt(&self, complete: &Path, name: &str) -> io::Result<PathBuf> {
        let taken = self.disk.read_dir(&self.root)?;
        let mut path = self.root.join(name);
        let mut again = 0;
        while taken.iter().any(|name| path.ends_with(name)) {
            again += 1;
            path = self.root.join(format!("{name}-{again}"));
        }
        // `sweep` relies on the live database's name being durable before any other.
        self.disk.sync_dir(&self.root)?;
        self.disk.rename(complete, &path)?;
        self.disk.sync_dir(&self.root)?;
        Ok(path)
    }

    /// The name for a database that has applied this entry.
    pub(crate) fn name_for(applied: Option<LogPosition>) -> String {
        applied.map_or(EMPTY.to_owned(), |at| format!("{}-{}", at.term, at.index))
    }

    /// Keeps a copy of a damaged database that is about to be replaced.
    pub(crate) fn keep_damaged(&self, path: &Path) -> io::Result<()> {
        damaged_copies::keep(
            &*self.disk,
            &seams::disk::parent(&self.root),
            path,
            "database",
        )
    }

    /// Makes an adopted database the live one.
    pub fn make_live(&self, path: &Path) -> io::Result<()> {
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or(io::ErrorKind::InvalidInput)?;
        self.disk
            .write_atomic(&self.root.join(POINTER), name.as_bytes())
    }

    /// Removes a database that was replaced and is open no more.
    pub fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)?;
        self.disk.sync_dir(&self.root)
    }

    /// Writes the pointer anew if it names no database, and there is only one that it could name.
    pub(crate) fn repair_pointer(&self) -> io::Result<()> {
        let is_sound = match self.live() {
            Ok(live) => self.disk.exists(&live)?,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => false,
            Err(error) => return Err(error),
        };
        if is_sound || !self.disk.exists(&self.root)? {
            return Ok(());
        }
        let mut names = self.disk.read_dir(&self.root)?;
        names.retain(|name| is_database(name));
        let [only] = &names[..] else { return Ok(()) };
        tracing::warn!(
            database = only,
            "repairing the pointer to the live database"
        );
        self.make_live(&self.root.join(only))
    }

    /// Removes the databases that are not live. Call it only while no other database is open.
    ///
    /// # Errors
    /// If the live database is missing while others exist: the pointer is lost or wrong, and one of them has the data.
    pub fn sweep(&self) -> io::Result<()> {
        self.disk.create_dir_all(&self.root)?;
        let live = self.live()?;
        let names = self.disk.read_dir(&self.root)?;

        if !self.disk.exists(&live)?
            && let Some(other) = names.iter().find(|name| is_database(name))
        {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "{} is missing or names no database, but the database {other} exists: write its name \
                     into that file, without a newline, or replace this member",
                    self.root.join(POINTER).display()
                ),
            ));
        }
        // Other names are files, such as that of an interrupted write of the pointer.
        for name in names.iter().filter(|name| is_database(name)) {
            let path = self.root.join(name);
            if path != live {
                // The last process may have died before it synced the pointer.
                self.disk.sync_dir(&self.root)?;
                self.disk.remove_dir_all(&path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use seams::FaultDisk;

    #[test]
    fn a_lost_or_wrong_pointer_deletes_no_database() {
        let disk = Arc::new(FaultDisk::new(1));
        let databases = Databases::new(Path::new("/data"), disk.clone());
        let only = Path::new("/data/db/3-17");
        disk.create_dir_all(only).unwrap();
        assert!(databases.sweep().is_err());
        databases.make_live(Path::new("/data/db/3-16")).unwrap();
        assert!(databases.sweep().is_err());
        databases.make_live(only).unwrap();
        databases.sweep().unwrap();
        assert!(disk.exists(only).unwrap());
    }

    #[test]
    fn a_live_database_is_never_replaced() {
        let disk = Arc::new(FaultDisk::new(1));
        let databases = Databases::new(Path::new("/data"), disk.clone());
        databases.sweep().unwrap();
        let mut adopted = Vec::new();
        for round in 0..3 {
            let complete = Path::new("/data/incoming");
            disk.create_dir_all(complete).unwrap();
            let path = databases.adopt(complete, "3-17").unwrap();
            databases.make_live(&path).unwrap();
            assert_eq!(databases.live().unwrap(), path);
            adopted.push(path);
            for path in &adopted {
                assert!(
                    disk.exists(path).unwrap(),
                    "{} in round {round}",
                    path.display()
                );
            }
        }
        databases.remove(&adopted[1]).unwrap();
        assert!(!disk.exists(&adopted[1]).unwrap() && disk.exists(&adopted[2]).unwrap());
        databases.sweep().unwrap();
        assert!(!disk.exists(&adopted[0]).unwrap() && disk.exists(&adopted[2]).unwrap());
    }
}
