//! The manifest directory. A pod ends only when its file is gone: a file that is unreadable or
//! invalid keeps its last valid pod, also across a restart of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use seams::{Duty, Evidence};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::manifest;

const POLL_PERIOD: Duration = Duration::from_secs(2);
const MAX_MANIFEST_BYTES: u64 = 10 << 20;
pub(super) const DUTY: Duty = Duty::new("static-pod-manifests", "list the static pod manifests")
    .remedy("check the directory of the static pods");

/// The content of each file, or why it cannot be read.
type Files = BTreeMap<PathBuf, Result<Vec<u8>, String>>;
/// The last valid pod of each file.
type Pods = BTreeMap<PathBuf, Pod>;

/// Publishes the directory's pods, and again whenever they change.
pub(super) async fn follow(
    ctx: Context,
    sender: watch::Sender<Option<Vec<Arc<Pod>>>>,
    evidence: Evidence,
) {
    let Some(directory) = ctx.config.static_pod_dir.clone() else {
        sender.send_replace(Some(Vec::new()));
        evidence.succeeded();
        return std::future::pending().await;
    };
    let checkpoint = Checkpoint::<Pods>::new(&ctx, "static-pods");
    let saved = checkpoint.update(|saved| saved.clone()).await;
    let saved = saved.inspect_err(|error| warn!(%error, "cannot load the last static pods"));
    let mut is_complete = saved.is_ok();
    let mut pods = saved.unwrap_or_default();
    let mut last = None;
    loop {
        let path = directory.clone();
        let files = evidence
            .attempt(ctx.tasks.blocking(move || read_all(&path)))
            .await;
        let files = files.map_err(|error| error.to_string());
        if last.as_ref() != Some(&files) {
            if let Ok(files) = &files {
                update(&mut pods, files, &ctx.config.name, ctx.now());
                is_complete = true;
                let current = pods.clone();
                if let Err(error) = checkpoint.update(|saved| *saved = current).await {
                    warn!(%error, "cannot save the static pods");
                }
            }
            if is_complete {
                sender.send_replace(Some(without_duplicates(&pods)));
            }
            last = Some(files);
        }
        sleep(ctx.seams.clock.until_tick(POLL_PERIOD)).await;
    }
}

/// A missing directory is empty. Hidden files, and all but regular files, are skipped.
fn read_all(directory: &Path) -> io::Result<Files> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Files::new()),
        entries => entries?,
    };
    let mut files = Files::new();
    for entry in entries {
        let entry = entry?;
        let is_manifest = entry
            .file_name()
            .to_str()
            .is_some_and(|name| !name.starts_with('.'));
        if is_manifest && let Some(content) = read(&entry.path()).transpose() {
            files.insert(entry.path(), content.map_err(|error| error.to_string()));
        }
    }
    Ok(files)
}

fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Ok(None);
    }
    if metadata.len() > MAX_MANIFEST_BYTES {
        return Err(ErrorKind::FileTooLarge.into());
    }
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_MANIFEST_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

fn update(pods: &mut Pods, files: &Files, node: &str, now: Timestamp) {
    pods.retain(|path, _| files.contains_key(path));
    for (path, content) in files {
        let decode =
            |bytes| manifest::decode(bytes, path, node, now).map_err(|error| error.to_string());
        let previous = pods.get(path).map(View::uid);
        match content.as_deref().map_err(String::clone).and_then(decode) {
            // The previous pod has the time at which it was first seen.
            Ok(pod) if previous == Some(pod.uid()) => {}
            Ok(pod) => {
                info!(
                    ?path,
                    pod = pod.name(),
                    uid = pod.uid(),
                    "loaded a static pod manifest"
                );
                pods.insert(path.clone(), pod);
            }
            Err(error) => {
                let keeps_previous = previous.is_some();
                warn!(?path, %error, keeps_previous, "cannot load a static pod manifest");
            }
        }
    }
}

/// Of files that name the same pod, the first in sort order counts: `a.yaml`, not `a.yaml.bak`.
fn without_duplicates(pods: &Pods) -> Vec<Arc<Pod>> {
    let mut names = BTreeSet::new();
    let mut unique = Vec::new();
    for (path, pod) in pods {
        match names.insert((pod.namespace(), pod.name())) {
            true => unique.push(Arc::new(pod.clone())),
            false => warn!(
                ?path,
                pod = pod.name(),
                "ignoring a second manifest for a static pod"
            ),
        }
    }
    unique
}

#[cfg(test)]
mod tests {
    use super::super::tests::manifest;
    use super::*;

    #[test]
    fn a_pod_ends_only_when_its_file_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("web.yaml");
        let (mut pods, mut seconds) = (Pods::new(), 0);
        let mut scan = || {
            seconds += 1;
            let now = Timestamp::from_second(seconds).unwrap();
            update(&mut pods, &read_all(directory.path()).unwrap(), "node", now);
            without_duplicates(&pods)
        };
        fs::write(&path, manifest("web", "nginx:1")).unwrap();
        let first = scan();
        assert_eq!(first.len(), 1);

        fs::write(
            directory.path().join(".hidden"),
            manifest("hidden", "nginx"),
        )
        .unwrap();
        fs::write(
            directory.path().join("web.yaml.bak"),
            manifest("web", "nginx:0"),
        )
        .unwrap();
        fs::create_dir(directory.path().join("nested")).unwrap();
        assert_eq!(scan(), first);
        fs::remove_file(directory.path().join("web.yaml.bak")).unwrap();

        for broken in ["", "spec: ["] {
            fs::write(&path, broken).unwrap();
            assert_eq!(scan(), first);
        }
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("nowhere", &path).unwrap();
        assert_eq!(scan(), first);

        fs::remove_file(&path).unwrap();
        fs::write(&path, manifest("web", "nginx:2")).unwrap();
        assert_ne!(scan()[0].uid(), first[0].uid());
        fs::remove_file(&path).unwrap();
        assert_eq!(scan(), []);
    }
}
