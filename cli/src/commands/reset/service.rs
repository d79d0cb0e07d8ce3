//! Stopping the process of a role that runs with a given configuration file.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::commands::systemctl;

/// Stops and disables the role's unit, if systemd has one that uses this file.
pub(super) async fn stop(role: &str, config: &Path) -> Result<()> {
    if !systemctl::is_booted() {
        return Ok(());
    }
    let unit = format!("trireme-{role}.service");
    let start = systemctl::run(&["show", "--property=ExecStart", &unit]).await?;
    if start.contains(&format!(" --config {} ", config.display())) {
        systemctl::run(&["stop", &unit]).await?;
        systemctl::run(&["disable", &unit]).await?;
    }
    Ok(())
}

/// Fails if a process that was started by hand still runs the role with this file.
pub(super) fn ensure_ended(role: &str, config: &Path) -> Result<()> {
    let Ok(config) = fs::metadata(config) else {
        return Ok(());
    };
    for process in fs::read_dir("/proc")
        .context("cannot list the processes")?
        .flatten()
    {
        // Most entries are not processes, and a process may end at any time.
        let line = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        let Some(file) = config_of(role, &line) else {
            continue;
        };
        // The path is that of the process's own mount namespace and working directory.
        let start = if file.starts_with('/') { "root" } else { "cwd" };
        let file = process
            .path()
            .join(start)
            .join(file.trim_start_matches('/'));
        if fs::metadata(file)
            .is_ok_and(|file| (file.dev(), file.ino()) == (config.dev(), config.ino()))
        {
            let pid = process.file_name();
            bail!(
                "the {role} is still running as process {}: stop it, and run this again",
                pid.display()
            );
        }
    }
    Ok(())
}

/// The value of `--config` in the NUL-separated command line of a role.
fn config_of<'a>(role: &str, line: &'a str) -> Option<&'a str> {
    let mut words = line.split('\0').skip(1);
    words.next().filter(|word| *word == role)?;
    match words.find_map(|word| word.strip_prefix("--config"))? {
        "" => words.next(),
        rest => rest.strip_prefix('='),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_found_in_both_spellings_and_only_for_the_role() {
        assert_eq!(
            config_of("node", "trireme\0node\0--config\0/a\0"),
            Some("/a")
        );
        assert_eq!(
            config_of("node", "t\0node\0-v\0--config=a b\0"),
            Some("a b")
        );
        assert_eq!(config_of("node", "trireme\0server\0--config\0/a\0"), None);
        assert_eq!(config_of("node", ""), None);
    }
}
