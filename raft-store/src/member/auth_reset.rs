//! Disables authentication when an operator asks for it through the data directory: the way back from a lost root
//! password on a store without certificates.

use super::Member;
use crate::auth::ChangeKind;

pub(super) const REQUEST_FILE: &str = "disable-auth";

impl Member {
    /// Runs periodically. A file is one request, so it is removed first and cannot undo a later `auth enable`.
    pub(super) async fn reset_auth_if_requested(&self) {
        if !self.mvcc().auth().is_stored() || self.leader().is_none() {
            return;
        }
        let disk = self.seams().disk.clone();
        let dir = self.config().data_dir.clone();
        let take = move || {
            let path = dir.join(REQUEST_FILE);
            let remove = || disk.remove_file(&path).and_then(|()| disk.sync_dir(&dir));
            // It looks again in a moment.
            disk.exists(&path).unwrap_or(false).then(remove)
        };
        match self.tasks().blocking(take).await {
            None => {}
            Some(Err(error)) => tracing::error!(%error, "cannot remove the file {REQUEST_FILE}"),
            Some(Ok(())) => match self.change_auth(ChangeKind::SetEnabled(false)).await {
                Ok(()) => tracing::warn!("disabled authentication: found the file {REQUEST_FILE}"),
                Err(error) => {
                    tracing::error!(%error, "cannot disable authentication: create the file {REQUEST_FILE} again");
                }
            },
        }
    }
}
