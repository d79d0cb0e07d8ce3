//! The secrets of a cluster's earlier timelines, sealed with the current one. The newest secret thus restores every
//! point in a target, and an earlier secret opens nothing that came after it.

use std::path::Path;

use deploy::backup::{SealedKeys, Secret};

use super::cipher::Cipher;
use super::context::Context;
use super::snapshot::download;
use super::timeline::timeline_name;
use super::{ArchiveError, Listing, Result, keys};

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
    /// A timeline of the given secret. It may have no backup yet.
    successor: &'a Listing,
}

/// The earlier timelines that `secret` opens, directly or through one another: a master that joined later does not
/// know all earlier secrets, and a restored cluster shares one with its original.
pub(super) async fn find<'a>(all: &'a [Listing], secret: &Secret) -> Result<Vec<Replaced<'a>>> {
    let (own, mut closed): (Vec<&Listing>, Vec<&Listing>) = all
        .iter()
        .partition(|listing| listing.backups.is_empty() || is_sealed_with(listing, secret));
    let mut pending = Vec::from_iter(own.into_iter().map(|one| (one, secret.clone(), one)));
    let mut found = Vec::new();
    while let Some((holder, known, successor)) = pending.pop() {
        for listing in std::mem::take(&mut closed) {
            let Some(secret) = secret_of(listing, holder, &known).await? else {
                closed.push(listing);
                continue;
            };
            pending.push((listing, secret.clone(), successor));
            found.push(Replaced {
                listing,
                secret,
                successor,
            });
        }
    }
    Ok(found)
}

/// Whether `later` is the same cluster's timeline under a newer secret. The two overlap.
pub(super) fn continues(later: &Listing, earlier: &Listing, replaced: &[Replaced<'_>]) -> bool {
    let successor = |listing: &Listing| {
        let found = replaced
            .iter()
            .find(|one| one.listing.location == listing.location);
        found.map(|one| one.successor.location.as_str())
    };
    let start = |listing: &Listing| listing.backups.first().map(|one| (one.revision, one.time));
    let [cluster, other] = [later, earlier].map(|listing| listing.name().split('-').next());
    cluster == other
        && start(later) > start(earlier)
        && successor(earlier) == successor(later).or(Some(later.location.as_str()))
}

fn is_sealed_with(listing: &Listing, secret: &Secret) -> bool {
    let newest = listing.backups.last();
    newest.is_some_and(|record| record.secret_id == secret.id())
}

/// The secret of a timeline, if it is `known` or is published in `holder`, which that one opens.
async fn secret_of(listing: &Listing, holder: &Listing, known: &Secret) -> Result<Option<Secret>> {
    if is_sealed_with(listing, known) {
        return Ok(Some(known.clone()));
    }
    let (folder, name) = (holder.timeline.root.child(FOLDER), listing.name());
    let sealed = match folder.get(name, BYTES_MAX).await {
        // Damage must not stop the restore of later points. That of an earlier one asks for its own secret.
        Err(ArchiveError::Missing(_) | ArchiveError::Damaged { .. }) => return Ok(None),
        sealed => sealed?,
    };
    let opened = Cipher::new(known).open(name.as_bytes(), &sealed).ok();
    Ok(opened.and_then(|text| Secret::parse(&text)))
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
        let (cipher, record) = (Cipher::new(secret), self.successor.backups.last());
        let folder = &self.successor.timeline.backups;
        let after = record.map_or(0, |record| record.revision);
        let mut newest = keys::newest(self.successor, &cipher, after, warnings).await?;
        if let (None, Some(record)) = (&newest, record) {
            let file = scratch.join("newest");
            download(folder, record, &cipher, &file).await?;
            newest = SealedKeys::of_file(&file).map_err(ArchiveError::failed(ACTION))?;
        }
        let newest = newest.ok_or_else(|| ArchiveError::Failed {
            action: ACTION,
            reason: format!(
                "{} holds none: pass the previous backup secret",
                self.successor.location
            ),
        })?;
        let then = then
            .open(&self.secret)
            .map_err(ArchiveError::failed(ACTION))?;
        keys::combine(&keys::seal(&then, secret)?, &newest, secret, warnings)
    }
}
