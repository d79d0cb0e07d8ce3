//! Finds and runs the machine's system tools.

use std::ffi::{OsStr, OsString};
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
    let mut command = Command::new(program);
    feed(command.args(arguments).env("PATH", search_path()), input)
}

/// Runs a command to its end and returns its stdout. The error holds its stderr.
pub fn output(command: &mut Command) -> io::Result<String> {
    feed(command, "")
}

fn feed(command: &mut Command, input: &str) -> io::Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = Vec::from_iter(words.map(OsStr::to_string_lossy)).join(" ");
    let failed = |reason: &str| io::Error::other(format!("`{line}` failed: {reason}"));
    let mut child = command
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
