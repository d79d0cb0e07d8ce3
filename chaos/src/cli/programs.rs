//! Finds the binary under test and other programs.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The binary that was named, or else `trireme` beside this program or on `PATH`.
pub(super) fn trireme(named: Option<&Path>) -> Result<PathBuf> {
    let beside = std::env::current_exe().map(|own| own.with_file_name("trireme"));
    let path = named
        .map(Path::to_path_buf)
        .or_else(|| beside.ok().filter(|path| is_executable(path)))
        .or_else(|| on_path("trireme"))
        .context("trireme is neither beside this program nor on PATH; name it with --binary")?;
    let found = fs::canonicalize(&path).ok();
    found
        .filter(|path| is_executable(path))
        .with_context(|| format!("no such binary: {}", path.display()))
}

/// The first executable of this name on `PATH`.
pub(super) fn on_path(name: &str) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH")?;
    let mut candidates = std::env::split_paths(&directories).map(|dir| dir.join(name));
    candidates.find(|path| is_executable(path))
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Whether the binary was built with the planted bugs: only then does it contain the warning of `seams::Mutant`.
pub(super) fn has_planted_bugs(binary: &Path) -> Result<bool> {
    const CHUNK_BYTES: u64 = 1 << 20;
    let warning = b"running with a planted bug";
    let unreadable = || format!("cannot read {}", binary.display());
    let (file, mut window) = (File::open(binary).with_context(unreadable)?, Vec::new());
    loop {
        let read = (&file).take(CHUNK_BYTES).read_to_end(&mut window);
        if read.with_context(unreadable)? == 0 {
            return Ok(false);
        }
        if memchr::memmem::find(&window, warning).is_some() {
            return Ok(true);
        }
        window.drain(..window.len().saturating_sub(warning.len()));
    }
}
