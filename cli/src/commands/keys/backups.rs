//! `trireme backup secret --rotate`, and the backup that follows a rotation.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use backups::archive::Report;
use deploy::backup::Secret;
use deploy::keys::ring::Kind;
use http::Request;
use seams::Backoff;
use tokio::time::{sleep, timeout};

use super::session::Session;
use crate::base::output::{complain, say};
use crate::base::progress::Progress;
use crate::base::this_master::ThisMaster;

/// A large backup takes longer; the masters continue after the command ends.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_DELAY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));

/// Replaces the backup secret on all masters.
pub(crate) async fn replace_secret(dir: &Path, timeout: Duration) -> Result<()> {
    let mut session = Session::open(dir, Kind::BackupSecret).await?;
    // First, since the masters finish a rotation whose command was interrupted. On standard error, since the output
    // may be redirected to a file in the belief that it is the secret.
    complain(
        "note: this does not print the new secret, which later backups need: run `trireme backup secret` afterwards and store its output",
    );
    session.rotate(&session.ring(), timeout).await?;
    let id = Secret::ensure(dir)?.id();
    say(&format!(
        "All masters have the new backup secret, with the ID {id}. Earlier backup files need the previous one, which is kept in {}.",
        Secret::kept_dir(dir).display()
    ));
    session.print_warnings();
    wait_for(&session.master, |report| {
        report.secret_id.as_ref() == Some(&id)
    })
    .await;
    Ok(())
}

/// Reports the backup that follows the rotation which has just ended.
pub(super) async fn wait_for_backup(session: &Session) {
    wait_for(&session.master, |report| {
        report.revision >= Some(session.board.revision)
    })
    .await;
}

/// The rotation has succeeded either way, so a missing backup is a warning.
async fn wait_for(master: &ThisMaster, is_current: impl Fn(&Report) -> bool) {
    let waiting = async {
        let (_progress, mut backoff) = (Progress::start("waiting for a backup"), POLL_DELAY);
        loop {
            match report(master).await {
                Ok(report) if report.as_ref().is_none_or(&is_current) => return report,
                _ => sleep(backoff.next_exact()).await,
            }
        }
    };
    match timeout(BACKUP_TIMEOUT, waiting).await {
        Ok(Some(report)) => say(&format!(
            "A backup with the current keys is in {}.",
            report.target
        )),
        Ok(None) => complain(
            "warning: scheduled backups are off: save the current keys with `trireme backup save`",
        ),
        Err(_) => complain(
            "warning: no backup has the current keys yet: see `trireme status`, or run `trireme backup save`",
        ),
    }
}

/// `None` if the master takes no backups.
async fn report(master: &ThisMaster) -> Result<Option<Report>> {
    let cluster = master.cluster().await?;
    let request = Request::get("/metrics").body(Vec::new())?;
    let page = cluster.client()?.request_text(request).await?;
    Ok(Report::from_metrics(&page))
}
