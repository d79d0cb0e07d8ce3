//! Ends an evicted pod without the runtime, which can neither stop nor remove containers once the machine has run out
//! of disk space or PIDs.

use std::io;
use std::path::{Path, PathBuf};

use client::View;
use node_base::files::if_exists;
use node_base::pod_table::PodEntry;
use rustix::process::{Signal, kill_process};

use super::Evictor;
use crate::logs::remove_pod_logs;
use crate::volumes::cleanup;

impl Evictor {
    /// Sends SIGKILL to a pod's processes. Returns whether it is known to have had none left.
    pub(super) async fn kill_processes(&self, entry: &PodEntry) -> bool {
        let mut processes = self.stats.processes(vec![entry.clone()]).await;
        let pids = processes.remove(entry.pod.uid());
        for pid in pids.iter().flatten() {
            // It may have exited since.
            let _ = kill_process(*pid, Signal::KILL);
        }
        pids.is_some_and(|pids| pids.is_empty())
    }

    /// Removes the ephemeral storage of a pod that will never run again, and empties its writable `layers`.
    pub(super) async fn remove_files(&self, uid: &str, layers: Vec<PathBuf>) {
        let (config, uid) = (self.ctx.config.clone(), uid.to_string());
        let remove = move || {
            let own = [
                config.empty_dirs(&uid),
                config.termination_logs(&uid),
                config.hosts_file(&uid),
            ];
            let results = own.iter().map(|path| cleanup::remove(path));
            let results = results.chain(layers.iter().map(|layer| empty(layer)));
            let results = results.chain([remove_pod_logs(&config.log_dir, &uid)]);
            for error in results.filter_map(Result::err) {
                tracing::warn!(uid, %error, "cannot remove the files of a stopped pod");
            }
        };
        self.ctx.tasks.blocking(remove).await;
    }
}

/// The directory itself is the runtime's.
fn empty(layer: &Path) -> io::Result<()> {
    let mut entries = if_exists(layer.read_dir())?.into_iter().flatten();
    entries.try_for_each(|entry| cleanup::remove(&entry?.path()))
}
