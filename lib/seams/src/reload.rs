//! Reloads files that change while a server runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::{Disk, Tasks};

/// How often the files are compared with their last contents.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(3);

/// Calls `load` whenever the files change, until the tasks end. An error is logged once for each change.
///
/// The first call is immediate, since the files may have changed after the caller read them.
pub fn follow_files(
    paths: Vec<PathBuf>,
    disk: Arc<dyn Disk>,
    tasks: &Tasks,
    load: impl Fn(&dyn Disk) -> Result<(), String> + Send + Sync + 'static,
) {
    let poll = Arc::new(move |seen: Option<Vec<Option<Vec<u8>>>>| {
        let found = Vec::from_iter(paths.iter().map(|path| disk.read(path).ok()));
        if seen.as_ref() != Some(&found) {
            match load(&*disk) {
                Ok(()) if seen.is_none() => {}
                Ok(()) => tracing::info!(?paths, "reloaded the files"),
                Err(error) => tracing::error!(
                    ?paths,
                    error,
                    "cannot reload the files; keeping their previous contents"
                ),
            }
        }
        found
    });
    tasks.supervise("file-reload", move |owner| {
        let poll = poll.clone();
        owner.token().run_until_cancelled_owned(async move {
            let mut seen = None;
            loop {
                let poll = poll.clone();
                seen = Some(owner.blocking(move || poll(seen)).await);
                tokio::time::sleep(RELOAD_INTERVAL).await;
            }
        })
    });
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test plays the operator")]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;
    use crate::Seams;

    #[tokio::test(start_paused = true)]
    async fn files_are_loaded_at_the_start_and_once_for_each_change() {
        let (seams, directory) = (Seams::real(), tempfile::tempdir().unwrap());
        let (tasks, path) = (seams.tasks(), directory.path().join("ca.crt"));
        let (sender, mut loads) = mpsc::channel(8);
        std::fs::write(&path, "changed before the first poll").unwrap();
        let file = path.clone();
        follow_files(vec![path.clone()], seams.disk, &tasks, move |disk| {
            let text = disk.read_text(&file).map_err(|error| error.to_string());
            sender.try_send(text.clone().ok()).unwrap();
            text.map(drop)
        });
        let mut next = async || timeout(RELOAD_INTERVAL * 3, loads.recv()).await.ok()?;
        assert_eq!(
            next().await.unwrap().unwrap(),
            "changed before the first poll"
        );
        assert_eq!(next().await, None);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(next().await, Some(None));
        assert_eq!(next().await, None);
        std::fs::write(&path, "new").unwrap();
        assert_eq!(next().await, Some(Some("new".into())));
        tasks.shutdown().await;
    }
}
