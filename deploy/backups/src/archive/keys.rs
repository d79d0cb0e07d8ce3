//! A master's keys in the archive: detecting their changes, and choosing those of a restored cluster.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use super::cipher::Cipher;
use super::segment::{self, KEYS_PERIOD};
use super::snapshot::download;
use super::{ArchiveError, Listing, Result};
use deploy::backup::{SealedKeys, Secret};
use deploy::keys::encryption;
use deploy::master::Shared;

/// The keys are read when their directory changes, and at this interval for files elsewhere.
const READ_INTERVAL: Duration = Duration::from_secs(10);
const ENCRYPTION_SETTING: &str = "encryption-provider-config";
const ENCRYPTION_FILE: &str = "pki/encryption.yaml";

/// A master's keys, unless `secret` may no longer seal them.
pub(super) fn read(dir: &Path, secret: &Secret) -> Result<Shared> {
    let keys = Shared::read(dir).map_err(ArchiveError::failed("read this master's keys"))?;
    match secret.is_replaced_in(&keys) {
        true => Err(ArchiveError::Failed {
            action: "seal the keys",
            reason: format!("{} has changed", Secret::path(dir).display()),
        }),
        false => Ok(keys),
    }
}

pub(super) fn seal(keys: &Shared, secret: &Secret) -> Result<SealedKeys> {
    SealedKeys::seal(keys, secret).map_err(ArchiveError::failed("seal the keys"))
}

/// Detects changes of a master's keys.
pub(super) struct KeyFiles {
    dir: PathBuf,
    secret: Secret,
    /// The last check, and the modification time of the key directory then.
    checked: Option<(Instant, Option<SystemTime>)>,
    current: Option<Shared>,
}

impl KeyFiles {
    pub(super) fn new(dir: &Path, secret: &Secret) -> Self {
        Self {
            dir: dir.to_path_buf(),
            secret: secret.clone(),
            checked: None,
            current: None,
        }
    }

    /// Whether the master has a new, valid secret, whose timeline archives the keys from now on.
    fn is_superseded(&self) -> bool {
        Secret::read(&Secret::path(&self.dir)).is_ok_and(|stored| stored != self.secret)
    }

    /// The sealed keys, if they differ from those returned last.
    pub(super) fn changed(&mut self) -> Option<Vec<u8>> {
        let modified = std::fs::metadata(self.dir.join("pki")).and_then(|dir| dir.modified());
        let modified = modified.ok();
        let is_fresh = |(at, then): (Instant, _)| then == modified && at.elapsed() < READ_INTERVAL;
        if self.checked.is_some_and(is_fresh) {
            return None;
        }
        self.checked = Some((Instant::now(), modified));
        match read(&self.dir, &self.secret).and_then(|keys| Ok((seal(&keys, &self.secret)?, keys)))
        {
            Ok((_, keys)) if self.current.as_ref() == Some(&keys) => None,
            Ok((sealed, keys)) => {
                self.current = Some(keys);
                Some(sealed.as_bytes().to_vec())
            }
            Err(_) if self.is_superseded() => None,
            Err(error) => {
                tracing::warn!(%error, "the archive keeps the previous keys");
                None
            }
        }
    }
}

/// The keys at the end of the archive, if that lies after `revision`. Unreadable segments become warnings.
pub(super) async fn newest(
    listing: &Listing,
    cipher: &Cipher,
    revision: i64,
    warnings: &mut Vec<String>,
) -> Result<Option<SealedKeys>> {
    for number in listing.numbers.iter().rev().take(2 * KEYS_PERIOD as usize) {
        let decoded = listing.read_segment(*number, cipher).await;
        match decoded.map(|(header, mut body)| (header.last, body.keys.pop())) {
            Ok((last, _)) if last <= revision => break,
            Ok((_, None)) => {}
            Ok((_, Some(keys))) => return decode(&keys).map(Some),
            Err(error @ (ArchiveError::Missing(_) | ArchiveError::Damaged { .. })) => {
                warnings.push(format!("{error}; it may have held newer keys"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// The newest keys of a timeline whose backup was not read.
pub(super) async fn of_timeline(
    listing: &Listing,
    cipher: &Cipher,
    scratch: &Path,
    warnings: &mut Vec<String>,
) -> Result<SealedKeys> {
    const ACTION: &str = "read the newest keys";
    // Keys are sealed, so even those of a backup that is not authenticated are genuine.
    let record = listing
        .authenticated()
        .next_back()
        .or(listing.backups.last());
    let after = record.map_or(0, |record| record.revision);
    let mut keys = newest(listing, cipher, after, warnings).await?;
    if let (None, Some(record)) = (&keys, record) {
        let file = scratch.join("newest");
        download(
            &listing.timeline.backups,
            record,
            cipher,
            &seams::RealDisk,
            &file,
        )
        .await?;
        keys = SealedKeys::of_file(&file).map_err(ArchiveError::failed(ACTION))?;
    }
    keys.ok_or_else(|| ArchiveError::Failed {
        action: ACTION,
        reason: format!(
            "{} holds none: restore from the point's own folder, with its secret",
            listing.location
        ),
    })
}

pub(super) fn decode(keys: &segment::Keys) -> Result<SealedKeys> {
    let keys = SealedKeys::from_bytes(keys.sealed.to_vec());
    keys.map_err(ArchiveError::failed("read the archived keys"))
}

/// The keys of a cluster that goes back to the data of `then`. Its authorities are the newest, since nodes and users
/// hold their certificates and retired ones must stay retired. Its encryption keys must read the old data,
/// so an operator's own encryption configuration goes back too, with a warning.
///
/// # Errors
/// If the secret does not open both.
pub fn combine(
    then: &SealedKeys,
    newest: &SealedKeys,
    secret: &Secret,
    warnings: &mut Vec<String>,
) -> Result<SealedKeys> {
    let open = |keys: &SealedKeys| {
        keys.open(secret)
            .map_err(ArchiveError::failed("open the keys"))
    };
    let (then, mut keys) = (open(then)?, open(newest)?);
    let (new, old) = (
        keys.files.remove(ENCRYPTION_FILE),
        then.files.get(ENCRYPTION_FILE),
    );
    let merged = new
        .as_ref()
        .zip(old)
        .and_then(|(new, old)| encryption::merge(new, old));
    if merged.is_none() && new.is_some() && new.as_ref() != old {
        warnings.push(
            "the encryption configuration has changed since the restored point, and goes back to that point: repeat \
             the change, since a retired key may encrypt Secrets again, or none may"
                .into(),
        );
    }
    if let Some(file) = merged.or_else(|| old.cloned()) {
        keys.files.insert(ENCRYPTION_FILE.into(), file);
    }
    keys.settings.remove(ENCRYPTION_SETTING);
    if let Some(setting) = then.settings.get(ENCRYPTION_SETTING) {
        keys.settings
            .insert(ENCRYPTION_SETTING.into(), setting.clone());
    }
    seal(&keys, secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_valid_secret_supersedes_the_key_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("pki")).unwrap();
        let files = KeyFiles::new(dir.path(), &Secret::parse(&[b'1'; 64]).unwrap());
        for (digit, expected) in [(b'1', false), (b'2', true), (b'x', false)] {
            std::fs::write(Secret::path(dir.path()), [digit; 64]).unwrap();
            assert_eq!(files.is_superseded(), expected);
        }
    }

    #[test]
    fn a_change_of_encryption_that_cannot_be_merged_is_undone_with_a_warning() {
        let secret = Secret::parse(&[b'1'; 64]).unwrap();
        let sealed = |text: &str| {
            let mut keys = Shared::default();
            keys.files.insert(ENCRYPTION_FILE.into(), text.into());
            seal(&keys, &secret).unwrap()
        };
        for (newest, count) in [("own: 1", 0), ("own: 2", 1)] {
            let mut warnings = Vec::new();
            let keys = combine(&sealed("own: 1"), &sealed(newest), &secret, &mut warnings);
            let keys = keys.unwrap().open(&secret).unwrap();
            assert_eq!(keys.encryption().unwrap(), b"own: 1");
            assert_eq!(warnings.len(), count);
        }
    }
}
