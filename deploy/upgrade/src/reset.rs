//! The part of `trireme reset`. An installer that kept running would restart the services that a reset has stopped.

use std::fs::File;
use std::path::{Path, PathBuf};

use deploy::files::tree;

use crate::error::failed;
use crate::installation::Unit;
use crate::journal::{Journal, Step};
use crate::workspace::ROOT;
use crate::{Result, Role, installer};

/// No installation proceeds while this exists.
pub struct Reset {
    dir: PathBuf,
    _lock: File,
}

impl Reset {
    /// Waits for a running installer to end. `None` if systemd's services do not have their settings in `dir`.
    pub async fn begin(dir: &Path) -> Result<Option<Reset>> {
        let mut is_managed = dir.join(installer::UNIT).exists();
        for role in [Role::Server, Role::Store, Role::Node] {
            let command = Unit::show(role).await?.command();
            is_managed |= command.is_some_and(|(_, config)| config.parent() == Some(dir));
        }
        if !is_managed {
            return Ok(None);
        }
        Ok(Some(Reset {
            dir: dir.into(),
            _lock: installer::lock().await?,
        }))
    }

    /// Removes the installer and the files of all upgrades. The services must have stopped.
    pub async fn finish(self) -> Result<()> {
        installer::remove_unit(&self.dir.join(installer::UNIT)).await?;
        // An installer that was interrupted leaves a program that never became ready.
        if let Some(journal) = Journal::read().await?
            && matches!(journal.step, Step::Try | Step::RollBack(_))
        {
            installer::restore_previous(&journal).await?;
        }
        let root = Path::new(ROOT);
        tree::remove(root).map_err(failed("remove", root))
    }
}
