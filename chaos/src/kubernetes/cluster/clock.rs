//! The wall clock of a host's process, shifted by the library in `clock.c`. The machine's clock never changes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Result, ensure};
use seams::lock;

use crate::sandbox::system;

const LIBRARY: &str = "clock.so";

/// Compiles the library into the directory that holds the hosts' directories.
pub(super) fn compile(hosts: &Path) -> Result<()> {
    let (source, library) = (hosts.join("clock.c"), hosts.join(LIBRARY));
    fs::write(&source, include_str!("clock.c"))?;
    let (from, to) = (source.to_string_lossy(), library.to_string_lossy());
    ensure!(
        !to.contains([' ', ':']),
        "clock faults need a directory without spaces and colons, at which LD_PRELOAD is split"
    );
    system("cc", &["-O2", "-shared", "-fPIC", "-o", &to, &from]).map(drop)
}

pub(in crate::kubernetes) struct WallClock {
    host: PathBuf,
    /// The file that the process maps, and the offset in it in nanoseconds.
    offset: Mutex<(File, i64)>,
}

impl WallClock {
    /// The clock of the host with this directory.
    pub(super) fn new(host: &Path) -> Result<WallClock> {
        let clock = WallClock {
            host: host.into(),
            offset: Mutex::new((File::create(host.join("clock"))?, 0)),
        };
        clock.shift(0)?;
        Ok(clock)
    }

    /// Makes a command's process use this clock.
    pub(super) fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", self.host.with_file_name(LIBRARY));
        command.env("CHAOS_CLOCK_FILE", self.host.join("clock"));
    }

    pub(in crate::kubernetes) fn shift(&self, millis: i64) -> Result<()> {
        let (file, nanos) = &mut *lock(&self.offset);
        *nanos += millis * 1_000_000;
        Ok(file.write_all_at(&nanos.to_ne_bytes(), 0)?)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_process_sees_the_sum_of_the_shifts() {
        const DAY_MILLIS: i64 = 86_400_000;
        let hosts = tempfile::tempdir().unwrap();
        let host = hosts.path().join("master-1");
        fs::create_dir(&host).unwrap();
        compile(hosts.path()).unwrap();
        let clock = WallClock::new(&host).unwrap();
        let now = || UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        for (shift, offset) in [
            (DAY_MILLIS, DAY_MILLIS),
            (-2 * DAY_MILLIS - 999, -DAY_MILLIS - 999),
        ] {
            clock.shift(shift).unwrap();
            let mut date = Command::new("date");
            clock.attach(date.arg("+%s%3N"));
            let before = now();
            let seen = String::from_utf8(date.output().unwrap().stdout).unwrap();
            let seen: i64 = seen.trim().parse().unwrap();
            assert!((before..=now()).contains(&(seen - offset)), "{seen}");
        }
    }
}
