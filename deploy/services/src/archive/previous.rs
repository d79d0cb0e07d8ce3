//! The secrets of a cluster's earlier timelines, sealed with the current one. The newest secret thus restores every
//! point in a target, and an earlier secret opens nothing that came after it.

use std::path::Path;

use deploy::backup::{SealedKeys, Secret};

use super::cipher::Cipher;
use super::service::Context;
use super::snapshot::download;
use super::timeline::timeline_name;
use super::{ArchiveError, Listing, Record, Result, keys};

const FOLDER: &str = "previous";
const BYTES_MAX: usize = 1 << 10;

/// Adds the kept secrets that this cluster has used in the target. Those of other clusters are left out.
pub(super) async fn publish(context: &Context) -> Result<()> {
    let Some(dir) = context.master_dir.clone() else {
        return Ok(());
    };
    let kept = context.tasks.blocking(move || Secret::kept(&dir)).await;
    let folder = context.timeline.root.child(FOLDER);
    for secret in kept.map_err(ArchiveError::failed("read the previous backup secrets"))? {
        let name = timeline_name(
            context.member.cluster_id(),
            &context.archive_id,
            &secret.id(),
        );
        if name != context.name
            && folder.size(&name).await?.is_none()
            && context.target.folders().await?.contains(&name)
        {
            let mut sealed = Vec::new();
            context
                .cipher
                .seal(name.as_bytes(), secret.to_string().as_bytes(), &mut sealed)?;
            folder.create(&name, sealed).await?;
        }
    }
    Ok(())
}

/// A timeline whose secret was replaced by the given one.
pub(super) struct Replaced<'a> {
    pub(super) listing: &'a Listing,
    pub(super) secret: Secret,
    pub(super) successor: &'a Listing,
    /// The successor's newest backup.
    newest: &'a Record,
}

/// The earlier timelines that `secret` opens.
pub(super) async fn find<'a>(all: &'a [Listing], secret: &Secret) -> Result<Vec<Replaced<'a>>> {
    let (cipher, mut found) = (Cipher::new(secret), Vec::new());
    let (own, others): (Vec<_>, Vec<_>) = all
        .iter()
        .filter_map(|listing| Some((listing, listing.backups.last()?)))
        .partition(|(_, record)| record.secret_id == cipher.secret_id);
    for (successor, newest) in own {
        let folder = successor.timeline.root.child(FOLDER);
        for &(listing, record) in &others {
            let sealed = match folder.get(&record.timeline, BYTES_MAX).await {
                Err(ArchiveError::Missing(_)) => continue,
                sealed => sealed?,
            };
            // Damage must not stop the restore of later points. That of an earlier one asks for its own secret.
            let opened = cipher.open(record.timeline.as_bytes(), &sealed).ok();
            let secret = opened.and_then(|text| Secret::parse(&text));
            found.extend(secret.map(|secret| Replaced {
                listing,
                secret,
                successor,
                newest,
            }));
        }
    }
    Ok(found)
}

impl Replaced<'_> {
    /// Combines keys of this timeline with the successor's newest, so that retired credentials stay retired.
    pub(super) async fn update_keys(
        &self,
        then: &SealedKeys,
        secret: &Secret,
        scratch: &Path,
        warnings: &mut Vec<String>,
    ) -> Result<SealedKeys> {
        const ACTION: &str = "open the keys";
        let (cipher, record) = (Cipher::new(secret), self.newest);
        let folder = &self.successor.timeline.backups;
        let mut newest =
            keys::newest(self.successor, record, &cipher, record.revision, warnings).await?;
        if newest.is_none() {
            let file = scratch.join("newest");
            download(folder, record, &cipher, &file).await?;
            newest = SealedKeys::of_file(&file).map_err(ArchiveError::failed(ACTION))?;
        }
        let newest = newest.ok_or_else(|| folder.damaged(&record.file, "it holds no keys"))?;
        let then = then
            .open(&self.secret)
            .map_err(ArchiveError::failed(ACTION))?;
        keys::combine(&keys::seal(&then, secret)?, &newest, secret)
    }
}
