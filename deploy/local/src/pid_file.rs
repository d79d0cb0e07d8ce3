//! The files in which scripts find the processes of a cluster.

use std::path::Path;

use deploy::files;
use hosts::process::Process;

use crate::LocalError;

/// Writes the process ID to a file.
pub(crate) fn write(process: &Process, path: &Path) -> Result<(), LocalError> {
    let line = format!("{}\n", process.pid());
    files::replace(path, line.as_bytes(), files::PUBLIC).map_err(LocalError::io("write", path))
}
