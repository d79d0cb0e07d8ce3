//! A master's own certificates: reissued at start if its names changed, and renewed while it runs.

use std::path::Path;
use std::time::Duration;

use deploy::config::ServerConfig;
use deploy::master;
use seams::{Seams, Tasks, error_chain};
use tokio::time::sleep;

/// How often a master looks whether a certificate is due: many times within the third of its life
/// that is left then.
const INTERVAL: Duration = Duration::from_secs(3600);

/// Reissues the certificates of a starting master whose settings have other names. The old ones may still do, so a
/// failure is only logged.
pub fn follow_settings(config: &ServerConfig) {
    match master::follow_settings(config) {
        Ok(names) if names.is_empty() => {}
        Ok(names) => tracing::info!(?names, "reissued certificates for the settings' names"),
        Err(error) => {
            let error = error_chain(&error);
            tracing::warn!(error, "cannot reissue certificates for the settings' names");
        }
    }
}

/// Renews the certificates of a master until the tasks end, where it has such that it made itself.
/// Its servers notice by themselves.
pub fn renew(certificate: Option<&Path>, seams: &Seams, tasks: &Tasks) {
    let pki = certificate.and_then(Path::parent);
    let Some(dir) = pki.and_then(Path::parent).map(Path::to_path_buf) else {
        return;
    };
    let clock = seams.clock.clone();
    tasks.supervise("certificates", move |owner| {
        let (dir, clock) = (dir.clone(), clock.clone());
        async move {
            loop {
                let (dir, now) = (dir.clone(), clock.wall());
                let renewed = owner.blocking(move || master::renew(&dir, now)).await;
                match renewed {
                    Ok(names) if names.is_empty() => {}
                    Ok(names) => tracing::info!(?names, "renewed certificates"),
                    Err(error) => tracing::warn!(%error, "cannot renew certificates"),
                }
                tokio::select! {
                    () = sleep(INTERVAL) => {}
                    () = owner.cancelled() => return,
                }
            }
        }
    });
}
