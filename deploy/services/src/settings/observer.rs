//! Follows a master's own files. It reads them only after their metadata has changed. All calls block.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use deploy::backup::Secret;
use deploy::config::ServerConfig;
use deploy::master::change::rollout::Version;
use deploy::master::change::{ChangeError, Directory, Snapshot};
use seams::error_chain;

use super::Report;

/// Inode, size and time of the last change; `None` for a file that cannot be examined.
type Stamp = Option<(u64, u64, i64, i64)>;

/// A master's files at one time.
#[derive(Default)]
pub(super) struct Observation {
    /// The part of the report that follows from them.
    pub(super) report: Report,
    /// The last committed change; `None` if its record is unreadable.
    pub(super) applied: Option<Version>,
    /// The settings; `None` if they, or a file that they name, cannot be read.
    pub(super) config: Option<ServerConfig>,
    stamps: Vec<(PathBuf, Stamp)>,
}

impl Observation {
    pub(super) fn is_outdated(&self) -> bool {
        self.stamps.is_empty() || self.stamps.iter().any(|(path, then)| stamp(path) != *then)
    }

    /// Reads the files again. `running` are the settings of the process.
    pub(super) fn next(
        &self,
        directory: &Directory,
        running: &Snapshot,
        cluster: u64,
    ) -> Observation {
        let mut paths = Vec::from(directory.own_files());
        paths.push(Secret::path(directory.path()));
        // Stamps precede the read, so that no edit is missed. A newly named file has none, and is read once more.
        let known = self
            .stamps
            .iter()
            .map(|(path, _)| path)
            .chain(&running.paths)
            .chain(&paths);
        let before = Vec::from_iter(known.map(|path| (path.clone(), stamp(path))));
        let mut next = Observation::default();
        match next.read(directory, running, cluster) {
            Ok(snapshot) => paths.extend(snapshot.paths),
            Err(error) => next.report.problem = Some(error_chain(&error)),
        }
        for path in paths {
            let found = before.iter().find(|(known, _)| *known == path);
            next.stamps
                .push((path, found.and_then(|(_, stamp)| *stamp)));
        }
        next
    }

    fn read(
        &mut self,
        directory: &Directory,
        running: &Snapshot,
        cluster: u64,
    ) -> Result<Snapshot, ChangeError> {
        self.report.applied = directory.applied()?.version_in(cluster);
        self.applied = Some(self.report.applied);
        let secret = Secret::ensure(directory.path())?;
        self.report.secret_id = secret.id();
        let (config, snapshot) = directory.current()?;
        self.config = snapshot.problem.is_none().then_some(config);
        self.report.settings = snapshot.published(&secret);
        self.report.needing_restart = snapshot.needing_restart(running);
        self.report.problem.clone_from(&snapshot.problem);
        Ok(snapshot)
    }
}

fn stamp(path: &Path) -> Stamp {
    let file = path.metadata().ok()?;
    Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}
