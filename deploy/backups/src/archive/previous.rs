//! The secrets of a cluster's earlier timelines, sealed with the current one. The newest secret thus restores every
//! point in a target, and an earlier secret opens nothing that came after it.

use deploy::backup::Secret;

use super::cipher::Cipher;
use super::context::Context;
use super::{ArchiveError, Listing, Result};

pub(super) const FOLDER: &str = "previous";
const BYTES_MAX: usize = 1 << 10;

/// Adds the kept secrets that this cluster has used in the target. Those of other clusters are left out.
pub(super) async fn publish(context: &Context) -> Result<()> {
    let Some(dir) = context.master_dir.clone() else {
        return Ok(());
    };
    let kept = context.tasks.blocking(move || Secret::kept(&dir)).await;
    let folder = context.timeline.root.child(FOLDER);
    for secret in kept.map_err(ArchiveError::failed("read the previous backup secrets"))? {
        if secret == context.secret {
            continue;
        }
        for generation in context.generations(&secret).await? {
            let name = context.names(&secret).name(generation);
            if folder.size(&name).await?.is_none() {
                let mut sealed = Vec::new();
                context
                    .cipher
                    .seal(name.as_bytes(), secret.to_string().as_bytes(), &mut sealed)?;
                folder.create(&name, sealed).await?;
            }
        }
    }
    Ok(())
}

/// Sets the secret of each timeline that `secret` opens, directly or through others: a master that joined later does
/// not know all earlier secrets, and a restored cluster shares one with its original.
pub(super) async fn assign_secrets(all: &mut [Listing], secret: &Secret) {
    let mut pending = vec![secret.clone()];
    while let Some(known) = pending.pop() {
        let id = known.id();
        for listing in all.iter_mut().filter(|listing| listing.secret.is_none()) {
            let is_sealed = listing.backups.iter().any(|record| record.secret_id == id);
            listing.secret = is_sealed.then(|| known.clone());
        }
        for holder in 0..all.len() {
            // A timeline publishes the earlier secrets before its first backup.
            let may_be_sealed = match &all[holder].secret {
                Some(own) => *own == known,
                None => all[holder].backups.is_empty(),
            };
            for closed in 0..all.len() {
                if may_be_sealed
                    && closed != holder
                    && all[closed].secret.is_none()
                    && let Some(found) = published(&all[holder], &all[closed].name, &known).await
                {
                    all[holder].secret = Some(known.clone());
                    all[closed].secret = Some(found.clone());
                    pending.push(found);
                }
            }
        }
    }
}

/// A failure must not stop the restore of later points. That of an earlier one then asks for its own secret.
async fn published(holder: &Listing, name: &str, known: &Secret) -> Option<Secret> {
    let sealed = holder
        .timeline
        .root
        .child(FOLDER)
        .get(name, BYTES_MAX)
        .await
        .ok()?;
    Secret::parse(&Cipher::new(known).open(name.as_bytes(), &sealed).ok()?)
}
