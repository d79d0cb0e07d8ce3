//! Finds and runs the machine's system tools.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Where distributions and the CNI project install the plugins.
pub const CNI_DIRS: [&str; 3] = ["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni"];

/// The plugins of the built-in pod network.
pub const CNI_PLUGINS: [&str; 4] = ["ptp", "host-local", "portmap", "loopback"];

/// `PATH` with the system directories, which `su` and cron leave out.
pub fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    path
}

/// Looks a program up in [`search_path`].
pub fn find_program(name: &str) -> Option<PathBuf> {
    let path = search_path();
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join(name));
    candidates.find(|file| file.is_file())
}

/// Whether a directory has the plugins of the built-in pod network.
fn has_cni_plugins(dir: &Path) -> bool {
    CNI_PLUGINS.iter().all(|plugin| dir.join(plugin).is_file())
}

/// The first of the usual directories that has the plugins of the built-in pod network.
pub fn cni_plugin_dir() -> Option<PathBuf> {
    let mut dirs = CNI_DIRS.into_iter().map(PathBuf::from);
    dirs.find(|dir| has_cni_plugins(dir))
}

/// Runs a system tool with `input` on stdin and returns its stdout. The error holds its stderr.
pub fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let failed = |reason: &str| {
        let arguments = arguments.join(" ");
        io::Error::other(format!("`{program} {arguments}` failed: {reason}"))
    };
    let mut child = Command::new(program)
        .args(arguments)
        .env("PATH", search_path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| failed(&error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A tool that exits early explains itself on stderr.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim())),
    }
}
