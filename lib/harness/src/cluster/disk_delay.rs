//! Slow and hung disks for any program, through the launcher in `disk_delay.c`. It needs `cc` and Linux 5.5, but no root.

use std::fs::{self, File};
use std::io::Result;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use seams::lock;

use super::system;

/// The speed of one process's disk. A hang and a delay are independent, so that faults can overlap.
pub struct DiskDelay {
    launcher: PathBuf,
    path: PathBuf,
    file: File,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_hung: bool,
    sync_delay: Duration,
}

impl DiskDelay {
    /// A healthy disk. Its files go to `dir`, where the first one compiles the launcher.
    pub fn new(dir: &Path, name: &str) -> Result<DiskDelay> {
        let path = dir.join(format!("{name}.disk-delay"));
        let disk = DiskDelay {
            launcher: dir.join("disk-delay"),
            file: File::create(&path)?,
            path,
            state: Mutex::default(),
        };
        disk.heal()?;
        if !disk.launcher.exists() {
            disk.compile()?;
        }
        Ok(disk)
    }

    /// A command whose process becomes `program` on this disk. `create` makes a command for a path, as `Command::new`.
    pub(super) fn command(&self, program: &Path, create: impl FnOnce(&Path) -> Command) -> Command {
        let mut command = create(&self.launcher);
        command.arg(&self.path).arg(program);
        command
    }

    /// Makes every sync take this much longer.
    pub(super) fn delay_syncs(&self, delay: Duration) -> Result<()> {
        self.update(|state| state.sync_delay = delay)
    }

    /// Blocks or releases syncs, positioned writes, allocations, renames and deletions.
    pub(super) fn set_hung(&self, is_hung: bool) -> Result<()> {
        self.update(|state| state.is_hung = is_hung)
    }

    /// Ends a hang and a delay.
    fn heal(&self) -> Result<()> {
        self.update(|state| *state = State::default())
    }

    fn update(&self, change: impl FnOnce(&mut State)) -> Result<()> {
        let mut state = lock(&self.state);
        change(&mut state);
        let millis = match state.is_hung {
            true => -1,
            false => i64::try_from(state.sync_delay.as_millis()).unwrap_or(i64::MAX),
        };
        self.file.write_all_at(&millis.to_ne_bytes(), 0)
    }

    fn compile(&self) -> Result<()> {
        let source = self.launcher.with_extension("c");
        fs::write(&source, include_str!("disk_delay.c"))?;
        let (launcher, file) = (self.launcher.to_string_lossy(), self.path.to_string_lossy());
        system("cc", &["-O2", "-o", &launcher, &source.to_string_lossy()])?;
        system(&launcher, &[&file, "sync", &file]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_sync_is_delayed_or_blocked_until_the_disk_is_healed() {
        let dir = tempfile::tempdir().unwrap();
        let [slow, hung] = ["slow", "hung"].map(|name| DiskDelay::new(dir.path(), name).unwrap());
        let sync = |disk: &DiskDelay| {
            let mut command = disk.command(Path::new("sync"), |path| Command::new(path));
            command.arg(dir.path()).spawn().unwrap()
        };
        hung.set_hung(true).unwrap();
        hung.delay_syncs(Duration::ZERO).unwrap();
        let (mut blocked, mut killed) = (sync(&hung), sync(&hung));
        slow.delay_syncs(Duration::from_millis(501)).unwrap();
        let start = Instant::now();
        assert!(sync(&slow).wait().unwrap().success());
        assert!(start.elapsed() >= Duration::from_millis(500));
        killed.kill().unwrap();
        assert!(!killed.wait().unwrap().success());
        assert_eq!(blocked.try_wait().unwrap(), None);
        hung.heal().unwrap();
        assert!(blocked.wait().unwrap().success());
    }
}
