//! A master's own certificates: reissued at start if its names changed, and renewed while it runs. Also
//! the metric of its authorities' expiry.

use std::path::Path;
use std::time::{Duration, SystemTime};

use deploy::config::ServerConfig;
use deploy::master;
use deploy::pki::Validity;
use seams::metrics::{labels, write_values};
use seams::{Duty, Seams, Tasks, error_chain};
use tokio::time::sleep;

/// How often a master looks whether a certificate is due: many times within the third of its life
/// that is left then.
const INTERVAL: Duration = Duration::from_secs(3600);
/// How soon a master notices that its clock was set.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(10);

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

/// Renews the due certificates of a starting master. Its store member cannot reach the others with invalid ones.
pub fn renew_before_start(certificate: Option<&Path>) {
    if let Some(dir) = master_dir(certificate)
        && let Err(error) = renew_due(dir, SystemTime::now())
    {
        tracing::warn!(error, "cannot renew certificates");
    }
}

/// Renews the certificates of a master until the tasks end, where it has such that it made itself.
/// Its servers notice by themselves.
pub fn renew(certificate: Option<&Path>, seams: &Seams, tasks: &Tasks) {
    let Some(dir) = master_dir(certificate).map(Path::to_path_buf) else {
        return;
    };
    let clock = seams.clock.clone();
    let duty = Duty::new("certificates", "renew certificates").remedy("check its pki directory");
    tasks.supervise(duty, move |owner, evidence| {
        let (dir, clock) = (dir.clone(), clock.clone());
        async move {
            let mut checked = SystemTime::UNIX_EPOCH;
            loop {
                // The wall clock decides, since certificates become invalid when it jumps.
                let now = clock.wall();
                if !(checked..checked + INTERVAL).contains(&now) {
                    let dir = dir.clone();
                    let renewal = owner.blocking(move || renew_due(&dir, now));
                    if evidence.attempt(renewal).await.is_ok() {
                        checked = now;
                    }
                }
                tokio::select! {
                    () = sleep(clock.until_tick(CLOCK_POLL_INTERVAL)) => {}
                    () = owner.cancelled() => return,
                }
            }
        }
    });
}

/// Adds the expiry of the master's authorities to its metrics. Each scrape reads the files, which rotations change.
pub fn publish_expiry(config: &ServerConfig) {
    let files = [
        ("api", config.api.api_client_ca_file.clone()),
        (
            "front-proxy",
            config.api.requestheader_client_ca_file.clone(),
        ),
        ("peer", config.store.peer_trusted_ca_file.clone()),
        ("store", config.store.trusted_ca_file.clone()),
    ];
    client::metrics::metrics().add("authorities", move |out| {
        let values = files.iter().filter_map(|(name, file)| {
            let expiry = first_expiry(file.as_deref()?).unwrap_or_default();
            Some((labels(&["authority"], &[*name]), expiry.as_secs_f64()))
        });
        write_values(
            out,
            "trireme_authority_expiration_timestamp_seconds",
            "When the first certificate of a CA bundle expires; 0 if the file is unreadable.",
            values,
        );
    });
}

/// Since the Unix epoch.
fn first_expiry(bundle: &Path) -> Option<Duration> {
    let all = Validity::of_bundle(seams::read_text(bundle).ok()?.as_bytes());
    let until = all.iter().map(|one| one.until).min()?;
    until.duration_since(SystemTime::UNIX_EPOCH).ok()
}

fn master_dir(certificate: Option<&Path>) -> Option<&Path> {
    certificate?.parent()?.parent()
}

fn renew_due(dir: &Path, now: SystemTime) -> Result<(), String> {
    let master::Renewal { names, warning } =
        master::renew(dir, now).map_err(|error| error_chain(&error))?;
    if !names.is_empty() {
        tracing::info!(?names, "renewed certificates");
    }
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    Ok(())
}
