//! The CA bundle that pods get. Its file changes when the authorities are rotated.

use seams::RELOAD_INTERVAL;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::context::Context;
use crate::controller::Error;

/// Polls the file until it is dropped.
pub(crate) struct Watcher {
    _alive: oneshot::Sender<()>,
}

/// The current bundle in PEM; empty if there is none.
pub(crate) async fn read(context: &Context) -> Result<String, Error> {
    let Some(path) = context.settings.root_ca_file.clone() else {
        return Ok(context.settings.root_ca.clone());
    };
    let disk = context.seams.disk.clone();
    let read = move || {
        let pem = disk.read_text(&path);
        pem.map_err(|why| format!("cannot read {}: {why}", path.display()))
    };
    context.tasks.blocking(read).await.map_err(Error::Other)
}

/// Calls `changed` whenever the bundle changes.
pub(crate) fn watch(context: &Context, changed: impl Fn() + Send + 'static) -> Watcher {
    let (alive, dropped) = oneshot::channel::<()>();
    if context.settings.root_ca_file.is_some() {
        let (tasks, name, context) = (&context.tasks, context.name, context.clone());
        let poll = async move {
            let mut seen = context.settings.root_ca.clone();
            loop {
                sleep(context.seams.clock.until_tick(RELOAD_INTERVAL)).await;
                // An unreadable file is reported by the syncs that need it.
                if let Ok(bundle) = read(&context).await
                    && bundle != seen
                {
                    seen = bundle;
                    changed();
                }
            }
        };
        let stop = tasks.token();
        tasks.spawn(name, async move {
            tokio::select! {
                () = poll => {}
                _ = dropped => {}
                () = stop.cancelled() => {}
            }
        });
    }
    Watcher { _alive: alive }
}
