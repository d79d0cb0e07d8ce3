//! The files of container logs: rotated copies, the links that log collectors read, and removal.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::config::Config;
use node_base::context::Context;
use node_base::files::{create_dirs, if_exists};
use seams::disk::parent;

use crate::selinux::Label;
use crate::volumes::cleanup;

const MAX_FILE_NAME_BYTES: usize = 255;
const LINK_SUFFIX: &str = ".log";

/// Links the log of one run of a container into the `containers` log directory. Idempotent.
pub(crate) async fn link(
    ctx: &Context,
    pod: &Pod,
    container: &str,
    attempt: u32,
    id: &str,
) -> io::Result<()> {
    let log = ctx.config.container_log(pod, container, attempt);
    let link = link_path(&ctx.config, pod, container, id);
    ctx.tasks.blocking(move || create_link(&log, &link)).await
}

/// Removes the log of one run of a container, its rotated copies and its link. Idempotent.
pub(crate) async fn remove_container(
    ctx: &Context,
    pod: &Pod,
    container: &str,
    attempt: u32,
    id: &str,
) -> io::Result<()> {
    let log = ctx.config.container_log(pod, container, attempt);
    let link = link_path(&ctx.config, pod, container, id);
    ctx.tasks.blocking(move || remove_log(&log, &link)).await
}

/// Removes all logs and links of a pod. Idempotent.
pub(crate) async fn remove_pod(ctx: &Context, uid: &str) -> io::Result<()> {
    let (log_dir, uid) = (ctx.config.log_dir.clone(), uid.to_string());
    let remove = move || remove_pod_logs(&log_dir, &uid);
    ctx.tasks.blocking(remove).await
}

fn link_path(config: &Config, pod: &Pod, container: &str, id: &str) -> PathBuf {
    let name = format!("{}_{}_{container}-{id}", pod.name(), pod.namespace());
    // Names of pods and containers are ASCII.
    let name = name.chars().take(MAX_FILE_NAME_BYTES - LINK_SUFFIX.len());
    let name: String = name.chain(LINK_SUFFIX.chars()).collect();
    config.log_dir.join("containers").join(name)
}

/// Runs share a link if a long name has displaced the ID; the newest run gets it.
fn create_link(log: &Path, link: &Path) -> io::Result<()> {
    if link_target(link)?.as_deref() == Some(log) {
        return Ok(());
    }
    create_dirs(&parent(link), 0o755)?;
    if_exists(fs::remove_file(link))?;
    symlink(log, link)
}

fn remove_log(log: &Path, link: &Path) -> io::Result<()> {
    if link_target(link)?.as_deref() == Some(log) {
        if_exists(fs::remove_file(link))?;
    }
    for file in rotated_files(log)? {
        if_exists(fs::remove_file(file))?;
    }
    if_exists(fs::remove_file(log)).map(drop)
}

/// Creates the directories that the manifests of log collectors require. Blocks.
pub(crate) fn create_directories(log_dir: &Path) -> io::Result<()> {
    for directory in ["pods", "containers"].map(|name| log_dir.join(name)) {
        create_dirs(&directory, 0o755)?;
        Label::Logs.apply(&directory);
    }
    Ok(())
}

pub(crate) fn remove_pod_logs(log_dir: &Path, uid: &str) -> io::Result<()> {
    let suffix = format!("_{uid}");
    for directory in entries(&log_dir.join("pods"), |name| name.ends_with(&suffix))? {
        // Links first: the directory is what a retry finds them by.
        for link in entries(&log_dir.join("containers"), |_| true)? {
            if link_target(&link)?.is_some_and(|log| log.starts_with(&directory)) {
                if_exists(fs::remove_file(link))?;
            }
        }
        cleanup::remove(&directory)?;
    }
    Ok(())
}

/// `None` if there is no link at the path.
fn link_target(link: &Path) -> io::Result<Option<PathBuf>> {
    match fs::read_link(link) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(None),
        target => if_exists(target),
    }
}

/// The rotated copies of a log, oldest first.
pub(super) fn rotated_files(log: &Path) -> io::Result<Vec<PathBuf>> {
    let prefix = format!("{}.", log.file_name().unwrap_or_default().display());
    entries(&parent(log), |name| name.starts_with(&prefix))
}

/// The selected entries of a directory, sorted; none if it does not exist.
fn entries(directory: &Path, select: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in if_exists(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(&select) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Logs {
        dir: tempfile::TempDir,
        config: Config,
    }

    impl Logs {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut config = Config::new("node");
            config.log_dir = dir.path().into();
            Self { dir, config }
        }

        /// Creates a log and its link, and returns both.
        fn add(&self, name: &str, uid: &str, attempt: u32) -> (PathBuf, PathBuf) {
            let mut pod = Pod::default();
            pod.metadata.namespace = Some("web".into());
            pod.metadata.name = Some(name.into());
            pod.metadata.uid = Some(uid.into());
            let log = self.config.container_log(&pod, "app", attempt);
            let link = link_path(&self.config, &pod, "app", &format!("{uid}{attempt}"));
            fs::create_dir_all(parent(&log)).unwrap();
            fs::write(&log, "").unwrap();
            create_link(&log, &link).unwrap();
            (log, link)
        }

        fn list(&self, directory: &str) -> Vec<String> {
            let paths = entries(&self.dir.path().join(directory), |_| true).unwrap();
            let name = |path: &PathBuf| path.file_name().unwrap().display().to_string();
            paths.iter().map(name).collect()
        }
    }

    #[test]
    fn removing_a_run_keeps_the_other_runs() {
        let logs = Logs::new();
        let (log, link) = logs.add("p", "u", 1);
        logs.add("p", "u", 10);
        fs::write(log.with_file_name("1.log.20260101-000000"), "").unwrap();
        for _ in 0..2 {
            remove_log(&log, &link).unwrap();
        }
        assert_eq!(logs.list("pods/web_p_u/app"), ["10.log"]);
        assert_eq!(logs.list("containers"), ["p_web_app-u10.log"]);
    }

    #[test]
    fn removing_a_pod_keeps_its_replacement() {
        let logs = Logs::new();
        logs.add("p", "u", 0);
        logs.add("p", "uu", 0);
        fs::write(logs.dir.path().join("containers/foreign"), "").unwrap();
        remove_pod_logs(logs.dir.path(), "u").unwrap();
        assert_eq!(logs.list("pods"), ["web_p_uu"]);
        assert_eq!(logs.list("containers"), ["foreign", "p_web_app-uu0.log"]);
    }

    #[test]
    fn a_shortened_link_belongs_to_the_newest_run() {
        let logs = Logs::new();
        let name = "p".repeat(245);
        let (old_log, old_link) = logs.add(&name, "u", 0);
        let (new_log, new_link) = logs.add(&name, "u", 1);
        assert_eq!(old_link, new_link);
        remove_log(&old_log, &old_link).unwrap();
        assert_eq!(fs::read_link(new_link).unwrap(), new_log);
    }
}
