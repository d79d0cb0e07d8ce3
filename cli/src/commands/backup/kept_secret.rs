//! Finds the secret of a backup among those that a rotation or a reset kept on this machine.

use std::path::Path;

use backups::archive::{self, S3Options, Target};
use deploy::backup::{FileTag, SealedKeys, Secret};

use super::archive::location;
use crate::base::output::complain;
use crate::cli::BackupCommand;

/// Makes it the command's `--secret-file`, unless that is given. The command itself reports an unreadable backup.
pub(super) async fn use_by_default(command: &mut BackupCommand) {
    let (backup, dir, secret_file) = match command {
        BackupCommand::Restore(restore) => (
            &restore.file,
            &restore.machine.dir,
            &mut restore.secret_file,
        ),
        BackupCommand::Get(get) => (&get.from, &get.dir, &mut get.secret_file),
        _ => return,
    };
    if let Some(backup) = backup
        && secret_file.is_none()
        && Secret::kept_dir(dir).exists()
        && let Some(id) = secret_id(backup).await
    {
        let file = Secret::kept_path(dir, &id);
        if Secret::read(&file).is_ok_and(|secret| secret.id() == id) {
            complain(&format!("note: using the secret in {}", file.display()));
            *secret_file = Some(file);
        }
    }
}

/// The ID of the secret of a file, or of the newest folder in a directory.
async fn secret_id(backup: &Path) -> Option<String> {
    if backup.is_dir() {
        let target = Target::open(&location(backup).ok()?, &S3Options::default()).ok()?;
        let mut newest = archive::list(&target).await.ok()?.pop()?;
        return Some(newest.backups.pop()?.secret_id);
    }
    archive::sealed_with(backup)
        .or_else(|| Some(FileTag::of_file(backup).ok()??.secret_id().into()))
        .or_else(|| Some(SealedKeys::of_file(backup).ok()??.secret_id()))
}
