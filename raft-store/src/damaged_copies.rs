//! The damaged files that repairs have replaced, kept in `DATA/damaged/NUMBER-KIND` for the operator.

use std::io;
use std::path::{Path, PathBuf};

use seams::Disk;

pub(crate) const DIR: &str = "damaged";
/// A failing disk must not fill up with copies.
const KEPT_MAX: usize = 3;

/// The copies, oldest first.
pub(crate) fn list(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let root = data_dir.join(DIR);
    let names = match disk.read_dir(&root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let paths = names.into_iter().map(|name| root.join(name));
    Ok(paths.filter(|path| number(path).is_some()).collect())
}

/// Keeps the files of `dir` by hard links, so that it can stay in use until it is removed.
pub(crate) fn keep(disk: &dyn Disk, data_dir: &Path, dir: &Path, kind: &str) -> io::Result<()> {
    let earlier = list(disk, data_dir)?;
    let latest = earlier
        .iter()
        .filter_map(|path| number(path))
        .max()
        .unwrap_or(0);
    let root = data_dir.join(DIR);
    let copy = root.join(format!("{:06}-{kind}", latest.saturating_add(1)));
    disk.create_dir_all(&copy)?;
    // Damage that hides a file must not prevent the repair.
    for name in disk.read_dir(dir).unwrap_or_default() {
        if let Err(error) = disk.hard_link(&dir.join(&name), &copy.join(&name)) {
            tracing::warn!(name, %error, "cannot keep a copy of a file");
        }
    }
    for synced in [&copy, &root, data_dir] {
        disk.sync_dir(synced)?;
    }
    tracing::warn!(path = %copy.display(), "kept a copy of the damaged files");
    earlier
        .iter()
        .rev()
        .skip(KEPT_MAX - 1)
        .try_for_each(|old| disk.remove_dir_all(old))
}

fn number(path: &Path) -> Option<u32> {
    let (number, kind) = path.file_name()?.to_str()?.split_once('-')?;
    kind.chars()
        .all(char::is_alphabetic)
        .then_some(number)?
        .parse()
        .ok()
}
