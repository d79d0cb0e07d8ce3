//! The systemd units of masters and nodes: the files of `deploy/systemd`, with a machine's own paths.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::config::{BackupLocation, ConfigError, ServerConfig};
use crate::{files, master};

/// The directories that `ProtectSystem=full` makes read-only.
const PROTECTED: [&str; 4] = ["/usr", "/etc", "/boot", "/efi"];

/// What a unit runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A master.
    Master,
    /// A real node.
    Node,
    /// A hollow node, which needs no privileges and is sandboxed.
    HollowNode,
    /// A witness, under the restrictions of a master.
    Witness,
}

impl Unit {
    /// The subcommand that it runs, and the name of the file with its settings.
    pub fn role(self) -> &'static str {
        match self {
            Unit::Master => "server",
            Unit::Witness => "store",
            Unit::Node | Unit::HollowNode => "node",
        }
    }

    /// Writes the unit into a machine's directory, where `systemctl enable` takes it from. An equal file is left alone.
    ///
    /// # Errors
    /// If it cannot be written, or the machine's settings are invalid.
    pub fn write(self, program: &Path, dir: &Path) -> io::Result<PathBuf> {
        let text = match self {
            Unit::Master | Unit::Witness => include_str!("../systemd/trireme-server.service"),
            Unit::Node => include_str!("../systemd/trireme-node.service"),
            Unit::HollowNode => include_str!("../systemd/trireme-hollow-node.service"),
        };
        let text = match self {
            Unit::Witness => text
                .replace("server", "store")
                .replace("master", "witness")
                .replace(" a virtual IP with ARP or NDP,", "")
                .replace(" CAP_NET_ADMIN CAP_NET_RAW", "")
                .replace(" AF_NETLINK AF_PACKET", ""),
            _ => text.to_string(),
        };
        let mut text = text
            .replace("/etc/trireme", &dir.display().to_string())
            .replace("/usr/local/bin/trireme", &program.display().to_string());
        text += &self.storage(dir).map_err(io::Error::other)?;
        let path = dir.join(format!("trireme-{}.service", self.role()));
        if !fs::read_to_string(&path).is_ok_and(|written| written == text) {
            files::replace(&path, text.as_bytes(), files::PUBLIC)?;
        }
        label_unit(&path);
        Ok(path)
    }

    /// The sections for the paths that the settings in `dir` write to.
    fn storage(self, dir: &Path) -> Result<String, ConfigError> {
        let file = dir.join(format!("{}.yaml", self.role()));
        Ok(match self {
            Unit::Master if file.exists() => {
                let config = master::settings(dir)?;
                storage_sections(&config.store.data_dir, &outputs(&config))
            }
            Unit::Witness if file.exists() => {
                storage_sections(&master::witness_settings(dir)?.data_dir, &[])
            }
            _ => String::new(),
        })
    }
}

/// Gives a file the SELinux label of units. systemd lets no service start one whose file has another.
pub fn label_unit(file: &Path) {
    const ATTRIBUTE: &str = "security.selinux";
    let mut label = [0; 256];
    // There is none without SELinux.
    if let Ok(length) = getxattr("/etc/systemd/system", ATTRIBUTE, &mut label)
        && let Err(error) = setxattr(file, ATTRIBUTE, &label[..length], XattrFlags::empty())
    {
        tracing::warn!(file = %file.display(), %error, "cannot set the SELinux label");
    }
}

/// The directories that a master writes to, besides its data directory.
fn outputs(config: &ServerConfig) -> Vec<PathBuf> {
    let audit_dir = config.api.audit_log_path.as_deref().and_then(Path::parent);
    let mut paths = Vec::from_iter(audit_dir.map(Path::to_path_buf));
    if let Some(Ok(BackupLocation::Directory(dir))) =
        config.backup.backup_target.as_deref().map(str::parse)
    {
        paths.push(dir);
    }
    // The audit log may be `-`.
    paths.retain(|path| path.is_absolute());
    paths
}

/// Orders the service after the mounts of these paths, and makes them writable. Only the data's mount is required:
/// a master runs without its backup target.
fn storage_sections(data_dir: &Path, outputs: &[PathBuf]) -> String {
    let mut text = format!("\n[Unit]\nRequiresMountsFor={}\n", quote(data_dir));
    for path in outputs {
        let mounts = Vec::from_iter(path.ancestors().filter_map(mount_unit)).join(" ");
        text += &format!("# Whichever holds {}.\nAfter={mounts}\n", quote(path));
    }
    // The service also creates siblings of the data directory.
    for dir in outputs
        .iter()
        .map(PathBuf::as_path)
        .chain(data_dir.parent())
    {
        match PROTECTED.iter().find(|top| dir.starts_with(top)) {
            // For the same directory, `ProtectSystem` wins over `ReadWritePaths`.
            Some(top) if dir == Path::new(top) => text += "\n[Service]\nProtectSystem=no\n",
            // Only what exists can be made writable. `+` runs the command outside the sandbox.
            Some(_) => {
                let dir = quote(dir);
                text += &format!("\n[Service]\nExecStartPre=-:+mkdir -p {dir}\n");
                text += &format!("ReadWritePaths=-{dir}\n");
            }
            None => {}
        }
    }
    text
}

/// A path as one word of a list in a unit.
fn quote(path: &Path) -> String {
    let text = path
        .to_string_lossy()
        .replace('%', "%%")
        .replace('\\', r"\\");
    format!("\"{}\"", text.replace('"', "\\\"").replace('\n', r"\n"))
}

/// The unit of a mount point below the root, as `systemd-escape --path` names it.
fn mount_unit(point: &Path) -> Option<String> {
    let escape = |(at, byte): (usize, u8)| match byte {
        b'/' => "-".to_string(),
        b'.' if at > 0 => ".".to_string(),
        b':' | b'_' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    let relative = point.to_str()?.trim_matches('/');
    let name: String = relative.bytes().enumerate().map(escape).collect();
    (!name.is_empty()).then(|| name + ".mount")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_has_the_paths_of_its_machine() {
        let dir = tempfile::tempdir().unwrap();
        for unit in [Unit::Master, Unit::Node, Unit::HollowNode, Unit::Witness] {
            let path = unit.write(Path::new("/opt/trireme"), dir.path()).unwrap();
            let text = std::fs::read_to_string(&path).unwrap();
            let (role, at) = (unit.role(), dir.path().display());
            let start = format!("ExecStart=/opt/trireme {role} --config {at}/{role}.yaml\n");
            assert!(text.contains(&start), "{text}");
            let is_sandboxed = text.contains("\nProtect") || text.contains("\nPrivate");
            assert_eq!(is_sandboxed, unit != Unit::Node, "{text}");
            assert_eq!(
                text.contains("CAP_NET_ADMIN"),
                unit == Unit::Master,
                "{text}"
            );
            let is_writable = text.contains(&format!("\nReadWritePaths={at}\n"));
            assert_eq!(is_writable, is_sandboxed, "{text}");
        }
    }

    #[test]
    fn a_unit_follows_mounts_and_opens_only_protected_paths() {
        let text = storage_sections(
            Path::new("/usr/100% absent/store"),
            &["/srv/nfs-1/a.b".into()],
        );
        let lines = text.lines().filter(|line| line.contains('='));
        let expected = [
            r#"RequiresMountsFor="/usr/100%% absent/store""#,
            r"After=srv-nfs\x2d1-a.b.mount srv-nfs\x2d1.mount srv.mount",
            r#"ExecStartPre=-:+mkdir -p "/usr/100%% absent""#,
            r#"ReadWritePaths=-"/usr/100%% absent""#,
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        assert!(storage_sections(Path::new("/usr/store"), &[]).contains("ProtectSystem=no"));
    }
}
