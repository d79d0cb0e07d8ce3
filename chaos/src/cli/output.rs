//! The directory of a run. In one that the user named, only the files of an earlier run are ever removed.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};

use super::options::Run;
use super::verdict;

/// Marks a directory whose evidence a run wrote.
const MARKER: &str = ".trireme-chaos";
/// The directory of the data of masters and members.
pub(super) const HOSTS: &str = "hosts";
/// The directory of the runs of `perturb`.
pub(super) const TRIALS: &str = "trials";
pub(super) const JUNIT: &str = "junit.xml";
const LOGS: &str = "logs";
const FILES: [&str; 6] = [
    "elle-list-append.edn",
    "run.json",
    "history.jsonl",
    "watch.jsonl",
    "kubernetes.json",
    "oracle.jsonl",
];

/// Creates the directory of a scenario's run, without the evidence and the results of an earlier one.
/// The returned file locks it.
pub(super) fn prepare(options: &Run, scenario: &str) -> Result<(PathBuf, fs::File)> {
    let default = options.dir.join(format!("{scenario}-{}", options.seed));
    let (dir, claimed) = match &options.out {
        Some(dir) => (dir, claim(dir)),
        None => (&default, clear(&default).and_then(|()| claim(&default))),
    };
    let lock = claimed.with_context(|| format!("cannot use {}", dir.display()))?;
    Ok((dir.clone(), lock))
}

/// Removes the evidence of a valid run, if the user asked for that.
pub(super) fn tidy(options: &Run, dir: &Path) -> Result<()> {
    match (options.tidy, &options.out) {
        (false, _) => Ok(()),
        (true, Some(_)) => {
            remove_evidence(dir)?;
            Ok(fs::remove_file(dir.join(MARKER))?)
        }
        (true, None) => Ok(fs::remove_dir_all(dir)?),
    }
}

/// Removes a directory of the tool's own, unless a run uses it.
fn clear(dir: &Path) -> Result<()> {
    if dir.exists() {
        let _lock = lock(&dir.join(MARKER))?;
        fs::remove_dir_all(dir)?;
    }
    Ok(())
}

fn claim(dir: &Path) -> Result<fs::File> {
    fs::create_dir_all(dir)?;
    let marker = dir.join(MARKER);
    if !marker.exists()
        && let Some(path) = evidence(dir)?.first()
    {
        return Err(would_overwrite(path));
    }
    let mut lock = lock(&marker)?;
    remove_evidence(dir)?;
    for result in [verdict::FILE, crate::report::FILE].map(|name| dir.join(name)) {
        if result.exists() {
            fs::remove_file(result)?;
        }
    }
    let note = "The next run of trireme-chaos in this directory replaces this run's files.\n";
    lock.write_all(note.as_bytes())?;
    Ok(lock)
}

fn lock(marker: &Path) -> Result<fs::File> {
    let file = fs::File::create(marker)?;
    file.try_lock().context("another run uses it")?;
    Ok(file)
}

/// Prepares the directory for `perturb`, which has a marker of its own. The returned file locks it.
pub(super) fn claim_trials(dir: &Path) -> Result<fs::File> {
    let trials = dir.join(TRIALS);
    let marker = trials.join(MARKER);
    let results = [verdict::FILE, crate::report::FILE, JUNIT].map(|name| dir.join(name));
    let mut existing = results.iter().filter(|path| path.exists());
    if !marker.exists()
        && let Some(path) = existing.next().or(trials.exists().then_some(&trials))
    {
        return Err(would_overwrite(path));
    }
    fs::create_dir_all(&trials)?;
    let lock = lock(&marker)?;
    existing.try_for_each(fs::remove_file)?;
    for run in entries(&trials, crate::kubernetes::perturb::is_run_name)? {
        fs::remove_dir_all(run)?;
    }
    Ok(lock)
}

fn would_overwrite(path: &Path) -> anyhow::Error {
    anyhow!(
        "a run would overwrite {}; move it, or choose another directory",
        path.display()
    )
}

fn remove_evidence(dir: &Path) -> Result<()> {
    for path in evidence(dir)? {
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    // Fails if the user has files there.
    let _ = fs::remove_dir(dir.join(LOGS));
    Ok(())
}

/// The paths in `dir` that a run writes.
fn evidence(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = entries(dir, |name| {
        FILES.contains(&name) || name == HOSTS || is_numbered(name, "events-", ".jsonl")
    })?;
    if dir.join(LOGS).is_dir() {
        paths.extend(entries(&dir.join(LOGS), |name| {
            let hosts = ["master-", "hollow-", "node-"];
            ["witness.log", "operator.log", "commands.log", "pool.log"].contains(&name)
                || hosts.iter().any(|host| is_numbered(name, host, ".log"))
        })?);
    }
    Ok(paths)
}

fn is_numbered(name: &str, prefix: &str, suffix: &str) -> bool {
    let number = name.strip_prefix(prefix);
    let number = number.and_then(|rest| rest.strip_suffix(suffix));
    number.is_some_and(|number| number.parse::<u16>().is_ok())
}

fn entries(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&is_wanted) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, names: &[&str]) {
        for path in names.iter().map(|name| dir.join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
    }

    #[test]
    fn a_second_run_removes_the_first_ones_files_and_keeps_the_users() {
        let dir = tempfile::tempdir().unwrap();
        let users = ["notes.txt", "logs/mine.log", "events-old.jsonl"];
        let ours = ["verdict.json", "events-2.jsonl", "logs/master-1.log"];
        write(dir.path(), &users);
        let running = claim(dir.path()).unwrap();
        write(dir.path(), &ours);
        assert!(claim(dir.path()).is_err() && clear(dir.path()).is_err());
        drop(running);
        claim(dir.path()).unwrap();
        assert!(users.iter().all(|name| dir.path().join(name).exists()));
        assert!(!ours.iter().any(|name| dir.path().join(name).exists()));
    }

    #[test]
    fn perturb_replaces_only_its_own_runs_and_only_after_they_have_ended() {
        let dir = tempfile::tempdir().unwrap();
        let users = ["notes.txt", "trials/001-kill.copy/history.jsonl"];
        let ours = ["junit.xml", "trials/001-kill/history.jsonl"];
        let running = claim_trials(dir.path()).unwrap();
        write(dir.path(), &[users, ours].concat());
        assert!(claim_trials(dir.path()).is_err());
        drop(running);
        claim_trials(dir.path()).unwrap();
        assert!(users.iter().all(|name| dir.path().join(name).exists()));
        assert!(!ours.iter().any(|name| dir.path().join(name).exists()));
        write(dir.path(), &["other/junit.xml"]);
        assert!(claim_trials(&dir.path().join("other")).is_err());
    }

    #[test]
    fn a_users_file_with_the_name_of_evidence_is_refused() {
        for name in ["run.json", "hosts", "hosts/inventory", "logs/node-1.log"] {
            let dir = tempfile::tempdir().unwrap();
            write(dir.path(), &[name]);
            let error = claim(dir.path()).unwrap_err().to_string();
            assert!(error.contains("would overwrite"), "{name}: {error}");
            assert!(dir.path().join(name).exists());
        }
    }
}
