//! The logs of members: what they write to stdout and stderr.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Command;

use crate::Error;

/// A log that is longer is put aside at the next start.
const LOG_MAX: u64 = 64 << 20;

/// The part of a log that is shown when a member does not start.
const TAIL: u64 = 4096;

/// Makes a command append its stdout and stderr to a log.
pub fn redirect(command: &mut Command, path: &Path) -> Result<(), Error> {
    if fs::metadata(path).is_ok_and(|log| log.len() > LOG_MAX) {
        fs::rename(path, path.with_extension("1")).map_err(Error::io("rename", path))?;
    }
    let log = OpenOptions::new().create(true).append(true).open(path);
    let copies = log.and_then(|log| Ok((log.try_clone()?, log)));
    let (stdout, stderr) = copies.map_err(Error::io("open", path))?;
    command.stdout(stdout).stderr(stderr);
    Ok(())
}

/// The end of a log.
pub fn tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL)))?;
    let mut bytes = Vec::new();
    file.take(TAIL).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
