//! hostPath volumes: the check of their type, and creation for the `OrCreate` types.

use std::fs::{self, FileType};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use k8s_openapi::api::core::v1::HostPathVolumeSource;
use node_base::files::{self, if_exists};

use super::{Cause, plan};

pub(super) fn prepare(source: &HostPathVolumeSource) -> Result<(), Cause> {
    if plan::has_backstep(&source.path) {
        let message = format!("invalid HostPath `{}`: must not contain '..'", source.path);
        return Err(Cause::Invalid(message));
    }
    let kind = source.type_.as_deref().unwrap_or_default();
    let (is_wanted, noun): (fn(&FileType) -> bool, _) = match kind {
        "" => return Ok(()),
        "Directory" | "DirectoryOrCreate" => (FileType::is_dir, "directory"),
        "File" | "FileOrCreate" => (FileType::is_file, "file"),
        "Socket" => (FileType::is_socket, "socket file"),
        "CharDevice" => (FileType::is_char_device, "character device"),
        "BlockDevice" => (FileType::is_block_device, "block device"),
        _ => return Err(Cause::Invalid(format!("{kind} is an invalid volume type"))),
    };
    let path = Path::new(&source.path);
    let located = |error| Cause::Invalid(format!("hostPath {}: {error}", source.path));
    match (if_exists(fs::metadata(path)).map_err(located)?, kind) {
        (None, "DirectoryOrCreate") => files::create_dirs(path, 0o755).map_err(located),
        (None, "FileOrCreate") => {
            // Appending cannot damage a file that something else has just created.
            let created = fs::File::options().append(true).create(true).open(path);
            let created = created.and_then(|_| files::set_mode(path, 0o644));
            created.map_err(located)
        }
        (Some(found), _) if is_wanted(&found.file_type()) => Ok(()),
        _ => Err(Cause::Invalid(format!(
            "hostPath type check failed: {} is not a {noun}",
            source.path
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::tests::mode;

    #[test]
    fn types_are_checked_and_created() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let _socket = std::os::unix::net::UnixListener::bind(root.join("socket")).unwrap();
        for (path, kind, is_ok) in [
            ("a/b", "", true),
            ("a/b", "Directory", false),
            ("a/file", "FileOrCreate", false),
            ("a/b", "DirectoryOrCreate", true),
            ("a/b", "Directory", true),
            ("a/b", "FileOrCreate", false),
            ("a/file", "FileOrCreate", true),
            ("a/file", "File", true),
            ("a/file", "Socket", false),
            ("socket", "Socket", true),
            ("/dev/null", "CharDevice", true),
            ("/dev/null", "BlockDevice", false),
            ("a/../a", "", false),
        ] {
            let source = HostPathVolumeSource {
                path: root.join(path).display().to_string(),
                type_: Some(kind.into()),
            };
            assert_eq!(prepare(&source).is_ok(), is_ok, "{path} as {kind}");
        }
        assert_eq!(
            (mode(root.join("a/b")), mode(root.join("a/file"))),
            (0o755, 0o644)
        );
    }
}
