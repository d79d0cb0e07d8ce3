//! The small text files of procfs, sysfs and cgroupfs. Errors name the file.

use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

use node_base::files::{at, if_exists};

pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    fs::read_to_string(&path).map_err(at(path.as_ref()))
}

pub(crate) fn write(path: impl AsRef<Path>, value: impl Display) -> io::Result<()> {
    fs::write(&path, value.to_string()).map_err(at(path.as_ref()))
}

/// A file that holds one number.
pub(crate) fn read_number(path: impl AsRef<Path>) -> io::Result<u64> {
    let number = read(&path)?.trim().parse();
    number.map_err(|error| at(path.as_ref())(io::Error::other(error)))
}

/// The number after `key` in a file of `KEY NUMBER` lines.
pub(crate) fn field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_ascii_whitespace();
        words.next().filter(|word| *word == key)?;
        words.next()?.parse().ok()
    })
}

/// Like [`field`], for a key that must be there.
pub(crate) fn required_field(text: &str, key: &str) -> io::Result<u64> {
    field(text, key).ok_or_else(|| io::Error::other(format!("the kernel does not report {key}")))
}

/// The names of a directory's subdirectories; none if it does not exist.
pub(crate) fn subdirectories(path: &Path) -> io::Result<Vec<String>> {
    let entries = if_exists(fs::read_dir(path)).map_err(at(path))?;
    let mut names = Vec::new();
    for entry in entries.into_iter().flatten() {
        let entry = entry.map_err(at(path))?;
        if entry.file_type().map_err(at(path))?.is_dir() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(names)
}
