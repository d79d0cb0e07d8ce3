//! Checks that no other user can change a file that a master runs or obeys, as sshd's `StrictModes` does.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{getegid, geteuid};

use super::Error;

const GROUP_WRITE: u32 = 0o020;
const OTHERS_WRITE: u32 = 0o002;
const STICKY: u32 = 0o1000;
/// The kernel's limit for one path.
const LINKS_MAX: usize = 40;

/// Checks a file, every directory above it, and the same for the targets of links among them. Of a missing file, it
/// checks who could create it.
///
/// # Errors
/// If a user other than root and this process's can write one of them, or one cannot be examined.
pub fn check_writers(file: &Path) -> Result<(), Error> {
    let unsafe_file = |cause: String| Error::Writable {
        file: file.to_path_buf(),
        cause,
    };
    let mut path = std::path::absolute(file).map_err(|error| unsafe_file(error.to_string()))?;
    for _ in 0..=LINKS_MAX {
        match check_ancestors(&path).map_err(unsafe_file)? {
            Some(resolved) => path = resolved,
            None => return Ok(()),
        }
    }
    Err(unsafe_file("it has too many symbolic links".into()))
}

/// If there are links among them, returns the path with the topmost one resolved.
fn check_ancestors(path: &Path) -> Result<Option<PathBuf>, String> {
    let mut resolved = None;
    let mut has_trusted_entry = false;
    for ancestor in path.ancestors() {
        let shown = ancestor.display();
        let unknown = |error| format!("cannot examine {shown}: {error}");
        let metadata = match fs::symlink_metadata(ancestor) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            found => found.map_err(unknown)?,
        };
        if let Some(problem) = problem(&metadata, has_trusted_entry) {
            return Err(format!("{shown} {problem}"));
        }
        if metadata.is_symlink() {
            let target = fs::read_link(ancestor).map_err(unknown)?;
            let mut target = ancestor.with_file_name(target);
            target.extend(path.strip_prefix(ancestor).into_iter().flatten());
            resolved = Some(target);
        }
        has_trusted_entry = true;
    }
    Ok(resolved)
}

/// In a sticky directory such as /tmp, others cannot replace an entry that exists and is not theirs.
fn problem(metadata: &Metadata, has_trusted_entry: bool) -> Option<String> {
    let (owner, mode) = (metadata.uid(), metadata.mode());
    if owner != 0 && owner != geteuid().as_raw() {
        return Some(format!("belongs to user {owner}: run `chown root` on it"));
    }
    if metadata.is_symlink() || (has_trusted_entry && mode & STICKY != 0) {
        return None;
    }
    // An ordinary user, as of a local cluster, often has a group of its own and the umask 002.
    let is_own_group = !geteuid().is_root() && metadata.gid() == getegid().as_raw();
    let is_writable = mode & OTHERS_WRITE != 0 || (mode & GROUP_WRITE != 0 && !is_own_group);
    is_writable.then(|| {
        format!(
            "has mode {:o}: run `chmod go-w` on it, or use another place",
            mode & 0o7777
        )
    })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "checks real files")]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    use super::*;

    fn chmod(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn hook_in(dir: &Path) -> PathBuf {
        fs::create_dir(dir).unwrap();
        chmod(dir, 0o755);
        let hook = dir.join("hook");
        fs::write(&hook, "").unwrap();
        chmod(&hook, 0o755);
        hook
    }

    #[track_caller]
    fn assert_names(file: &Path, cause: &Path, problem: &str) {
        let error = check_writers(file).unwrap_err().to_string();
        assert!(
            error.contains(&format!("{} {problem}", cause.display())),
            "{error}"
        );
    }

    #[test]
    fn the_file_its_directories_and_the_targets_of_links_count() {
        let temp = tempfile::tempdir().unwrap();
        let (bin, link, linked_bin) = (
            temp.path().join("bin"),
            temp.path().join("link"),
            temp.path().join("sbin"),
        );
        let hook = hook_in(&bin);
        symlink("sbin/hook", &link).unwrap();
        symlink(&bin, &linked_bin).unwrap();
        for file in [&hook, &link, &linked_bin.join("hook")] {
            check_writers(file).unwrap();
            chmod(&hook, 0o757);
            assert_names(file, Path::new("hook"), "has mode 757");
            chmod(&hook, 0o755);
            chmod(&bin, 0o777);
            assert_names(file, &bin, "has mode 777");
            chmod(&bin, 0o755);
        }
    }

    #[test]
    fn a_sticky_directory_protects_only_what_exists() {
        let temp = tempfile::tempdir().unwrap();
        let (bin, link) = (temp.path().join("bin"), temp.path().join("link"));
        let hook = hook_in(&bin);
        symlink(&bin, &link).unwrap();
        check_writers(&bin.join("absent/hook")).unwrap();
        chmod(&bin, 0o1777);
        check_writers(&hook).unwrap();
        assert_names(&bin.join("absent/hook"), &bin, "has mode 1777");
        assert_names(&link.join("absent"), &bin, "has mode 1777");
    }

    #[test]
    fn a_loop_of_links_is_an_error() {
        let temp = tempfile::tempdir().unwrap();
        let link = temp.path().join("link");
        symlink("link", &link).unwrap();
        assert_names(&link, Path::new("it"), "has too many symbolic links");
    }

    #[test]
    fn needs_root_another_owner_or_a_group_can_write() {
        let temp = tempfile::tempdir().unwrap();
        let bin = temp.path().join("bin");
        let hook = hook_in(&bin);
        chmod(&hook, 0o775);
        assert_names(&hook, &hook, "has mode 775");
        chmod(&hook, 0o755);
        chown(&bin, Some(1000), None).unwrap();
        assert_names(&hook, &bin, "belongs to user 1000");
    }
}
