//! Rotates the logs of running containers: rename, `ReopenContainerLog`, remove the oldest copies.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::View;
use futures::StreamExt;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use node_base::config::Config;
use node_base::context::Context;
use node_base::files::{at, if_exists};
use node_base::pod_table::PodTable;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use seams::{Duty, Tasks};
use tokio::time::{sleep, timeout};

use super::files::rotated_files;
use crate::runtime::{Runtime, cri, labels};

/// The kubelet's `containerLogMonitorInterval`.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Short, because a hung container delays the next check of all others.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_ROTATIONS: usize = 8;
const SUFFIX_FORMAT: &str = "%Y%m%d-%H%M%S";
const DUTY: Duty = Duty::new("log-rotation", "rotate container logs")
    .every(CHECK_INTERVAL)
    // Hung containers prolong a pass.
    .timeout(Duration::from_mins(5))
    .quiet()
    .remedy("check that log-dir is writable and has free space");

/// Keeps logs within `log_max_bytes` and `log_max_files` until the agent stops.
pub(crate) fn start_rotation(ctx: &Context, runtime: Arc<dyn Runtime>, pods: PodTable) {
    let owner = ctx.clone();
    ctx.keep(DUTY, |evidence| async move {
        loop {
            sleep(owner.seams.clock.until_tick(CHECK_INTERVAL)).await;
            evidence.record(&rotate_all(&owner, &*runtime, &pods).await);
        }
    });
}

async fn rotate_all(ctx: &Context, runtime: &dyn Runtime, pods: &PodTable) -> io::Result<()> {
    let containers = runtime
        .list_containers(None)
        .await
        .map_err(io::Error::other)?;
    let pods = pods.list();
    let log_of = |container: cri::Container| {
        let uid = container.labels.get(labels::POD_UID)?;
        let pod = &pods.iter().find(|entry| entry.pod.uid() == uid)?.pod;
        let run = container.metadata.as_ref()?;
        let log = ctx.config.container_log(pod, &run.name, run.attempt);
        let is_running = container.state() == cri::ContainerState::ContainerRunning;
        is_running.then_some((container.id, log))
    };
    let logs: Vec<(String, PathBuf)> = containers.into_iter().filter_map(log_of).collect();
    let rotate_one = |(id, log): (String, PathBuf)| async move {
        let reopen = async {
            let reopened = timeout(REOPEN_TIMEOUT, runtime.reopen_container_log(&id)).await?;
            reopened.map_err(io::Error::other)
        };
        match rotate(&ctx.tasks, &ctx.config, &log, ctx.now(), reopen).await {
            // A log that the runtime does not reopen is one container's failure, and not that of the disk.
            Err(error) if error.raw_os_error().is_none() => {
                tracing::warn!(%error, ?log, "cannot rotate a container log");
                Ok(())
            }
            result => result.map_err(at(&log)),
        }
    };
    let rotations = futures::stream::iter(logs).map(rotate_one);
    let results: Vec<_> = rotations
        .buffer_unordered(CONCURRENT_ROTATIONS)
        .collect()
        .await;
    results.into_iter().collect()
}

/// Rotates one log if it has reached the size limit.
async fn rotate(
    tasks: &Tasks,
    config: &Config,
    log: &Path,
    now: Timestamp,
    reopen: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let (max_bytes, max_files) = (config.log_max_bytes, config.log_max_files);
    let (from, log) = (log.to_path_buf(), log.to_path_buf());
    let step = move || rename_if_full(&from, now, max_bytes);
    let Some(rotated) = tasks.blocking(step).await? else {
        return Ok(());
    };
    let reopened = reopen.await;
    let step = move || match reopened {
        Ok(()) => remove_oldest(&log, max_files),
        Err(error) => {
            // The runtime still writes to the old file, unless it has created the new one.
            let _ = rename_new(&rotated, &log);
            Err(error)
        }
    };
    tasks.blocking(step).await
}

/// Returns the rotated path if the runtime must reopen the log. That includes a missing log: it was
/// deleted, or the agent stopped in the middle of a rotation.
fn rename_if_full(log: &Path, now: Timestamp, max_bytes: u64) -> io::Result<Option<PathBuf>> {
    if if_exists(fs::metadata(log))?.is_some_and(|metadata| metadata.len() < max_bytes) {
        return Ok(None);
    }
    let rotated = next_path(log, now)?;
    if_exists(rename_new(log, &rotated))?;
    Ok(Some(rotated))
}

/// Names order the copies, so a new one follows all others even if the clock was set back.
fn next_path(log: &Path, now: Timestamp) -> io::Result<PathBuf> {
    let prefix = format!("{}.", log.display());
    let second_after = |path: &PathBuf| {
        // The kubelet appends `.gz`.
        let suffix = path.to_str()?.strip_prefix(&prefix)?.split('.').next()?;
        let time = DateTime::strptime(SUFFIX_FORMAT, suffix).ok()?;
        time.checked_add(Duration::from_secs(1)).ok()
    };
    let time = rotated_files(log)?
        .iter()
        .filter_map(second_after)
        .fold(Offset::UTC.to_datetime(now), Ord::max);
    Ok(format!("{prefix}{}", time.strftime(SUFFIX_FORMAT)).into())
}

/// Renames without replacing a file.
fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?)
}

/// `max_files` includes the current file.
fn remove_oldest(log: &Path, max_files: u32) -> io::Result<()> {
    let kept = max_files.saturating_sub(1) as usize;
    for file in rotated_files(log)?.iter().rev().skip(kept) {
        if_exists(fs::remove_file(file))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use node_base::pod_table::PodEntry;

    use super::*;
    use crate::runtime::scripted::ScriptedRuntime;

    async fn rotate_at(log: &Path, second: i64, can_reopen: bool) -> io::Result<()> {
        let mut config = Config::new("node");
        (config.log_max_bytes, config.log_max_files) = (4, 3);
        let reopen = async {
            match can_reopen {
                true => fs::write(log, ""),
                false => Err(io::Error::other("the runtime is down")),
            }
        };
        let now = Timestamp::from_second(second).unwrap();
        rotate(&seams::Seams::real().tasks(), &config, log, now, reopen).await
    }

    /// The rotated files, oldest first, and then the current one.
    fn contents(log: &Path) -> Vec<String> {
        let files = rotated_files(log).unwrap().into_iter().chain([log.into()]);
        files
            .map(|path| fs::read_to_string(path).unwrap())
            .collect()
    }

    #[tokio::test]
    async fn full_logs_are_rotated_and_the_newest_copies_kept() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("0.log");
        for (second, text) in (0..).zip(["1111", "2222", "3333", "444"]) {
            fs::write(&log, text).unwrap();
            rotate_at(&log, second, true).await.unwrap();
        }
        assert_eq!(contents(&log), ["2222", "3333", "444"]);
        assert!(dir.path().join("0.log.19700101-000002").exists());
    }

    #[tokio::test]
    async fn a_failed_reopen_restores_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("0.log");
        fs::write(&log, "1111").unwrap();
        rotate_at(&log, 0, false).await.unwrap_err();
        assert_eq!(contents(&log), ["1111"]);
    }

    #[tokio::test]
    async fn only_the_logs_of_running_containers_are_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let mut ctx = crate::volumes::tests::offline(dir.path());
        let config = Arc::make_mut(&mut ctx.config);
        (config.log_dir, config.log_max_bytes) = (dir.path().into(), 4);
        let (runtime, pods) = (ScriptedRuntime::default(), PodTable::default());
        let mut pod = Pod::default();
        pod.metadata.uid = Some("uid".into());
        let logs = ["running", "exited"].map(|name| {
            let status = cri::ContainerStatus {
                id: name.into(),
                metadata: Some(cri::ContainerMetadata {
                    name: name.into(),
                    attempt: 2,
                }),
                state: cri::ContainerState::ContainerRunning.into(),
                labels: [(labels::POD_UID.into(), "uid".into())].into(),
                ..Default::default()
            };
            let containers = &mut runtime.state().containers;
            containers.insert(name.into(), (String::new(), status));
            let log = ctx.config.container_log(&pod, name, 2);
            fs::create_dir_all(log.parent().unwrap()).unwrap();
            fs::write(&log, "1111").unwrap();
            log
        });
        pods.publish(PodEntry {
            pod: Arc::new(pod),
            ..Default::default()
        });
        runtime.exit("exited", 0);
        rotate_all(&ctx, &runtime, &pods).await.unwrap();
        assert_eq!(runtime.state().journal, ["reopen the log of running"]);
        assert_eq!(logs.map(|log| rotated_files(&log).unwrap().len()), [1, 0]);
    }

    #[tokio::test]
    async fn a_missing_log_is_reopened() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("0.log");
        rotate_at(&log, 0, true).await.unwrap();
        assert_eq!(contents(&log), [""]);
    }

    #[tokio::test]
    async fn the_newest_copies_are_kept_when_the_clock_is_set_back() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("0.log");
        for (second, text) in [(900, "1111"), (910, "2222"), (5, "3333"), (5, "4444")] {
            fs::write(&log, text).unwrap();
            rotate_at(&log, second, true).await.unwrap();
        }
        assert_eq!(contents(&log), ["3333", "4444", ""]);
    }
}
