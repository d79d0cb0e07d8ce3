//! Reloads files that change while a server runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::{Disk, Duty, Tasks};

/// How often the files are compared with their last contents.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(3);

const DUTY: Duty = Duty::new("file-reload", "reload the files")
    .remedy("repair them: their previous contents apply only until a restart");

/// The contents of the files, and the result of loading them.
type Seen = (Vec<Option<Vec<u8>>>, Result<(), String>);

/// Calls `load` whenever the files change, until the tasks end. An error is a finding until a change ends it.
///
/// The first call is immediate, since the files may have changed after the caller read them.
pub fn follow_files(
    paths: Vec<PathBuf>,
    disk: Arc<dyn Disk>,
    tasks: &Tasks,
    load: impl Fn(&dyn Disk) -> Result<(), String> + Send + Sync + 'static,
) {
    let names = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    let poll = Arc::new(move |seen: Option<Seen>| -> Seen {
        let found = Vec::from_iter(paths.iter().map(|path| disk.read(path).ok()));
        let is_first = seen.is_none();
        if let Some(unchanged) = seen.filter(|(contents, _)| *contents == found) {
            return unchanged;
        }
        let loaded = load(&*disk);
        if loaded.is_ok() && !is_first {
            tracing::info!(?paths, "reloaded the files");
        }
        (found, loaded)
    });
    let duty = DUTY.of(names.join(", ")).every(RELOAD_INTERVAL);
    tasks.keep(duty, move |owner, evidence| {
        let poll = poll.clone();
        async move {
            let mut seen = None;
            loop {
                let poll = poll.clone();
                let (contents, loaded) = owner.blocking(move || poll(seen)).await;
                evidence.record(&loaded);
                seen = Some((contents, loaded));
                tokio::time::sleep(RELOAD_INTERVAL).await;
            }
        }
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
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(tasks.duties().findings()[0].message.contains("ca.crt"));
        std::fs::write(&path, "new").unwrap();
        assert_eq!(next().await, Some(Some("new".into())));
        assert_eq!(next().await, None);
        assert_eq!(tasks.duties().findings(), []);
        tasks.shutdown().await;
    }
}
