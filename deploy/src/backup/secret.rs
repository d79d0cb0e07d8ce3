//! The backup secret: 32 bytes that seal the keys in every backup of a cluster.
//!
//! It is derived once from the peer CA's key and then kept in a file. All masters of a cluster therefore arrive at
//! the same secret without coordination, whichever release set them up, and it outlives the rotation of that CA.
//! A secret that is replaced or reset is copied to a directory that nothing deletes.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ring::hmac;

use super::{BackupError, failed};
use crate::files;
use crate::master::Shared;

/// A secret's file has 65 bytes; this bounds the read of a wrong one, such as the backup itself.
const FILE_BYTES_MAX: u64 = 1024;
pub(super) const ID_BYTES: usize = 8;
pub(super) const TAG_BYTES: usize = 32;
const FILE: &str = "pki/backup.secret";

/// The backup secret. `Display` prints it as 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret([u8; 32]);

impl Secret {
    /// The secret's file in a master's directory.
    pub fn path(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// The secret of the master with this directory. Its file is created if it is missing.
    ///
    /// # Errors
    /// If the file is unreadable, or is missing and cannot be created.
    pub fn ensure(dir: &Path) -> Result<Secret, BackupError> {
        let path = Secret::path(dir);
        match Secret::read(&path) {
            Err(BackupError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            read => return read,
        }
        let source = dir.join("pki/peer-ca.key");
        // Raw bytes, not decoded text: every release must derive the same secret.
        let key = fs::read(&source).map_err(failed("read", &source))?;
        let secret = Secret(mac(key.trim_ascii(), "trireme backup secret 1"));
        match files::create(&path, format!("{secret}\n").as_bytes(), files::SECRET) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Secret::read(&path),
            created => created.map(|()| secret).map_err(failed("create", &path)),
        }
    }

    /// Reads a secret from a file or pipe. See [`Secret::parse`].
    ///
    /// # Errors
    /// If the file is unreadable or holds anything else.
    pub fn read(path: &Path) -> Result<Secret, BackupError> {
        let mut text = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut text))
            .map_err(failed("read", path))?;
        Secret::parse(&text).ok_or_else(|| BackupError::NotASecret(path.to_path_buf()))
    }

    /// Parses the contents of a file with 64 digits. Only visible ASCII characters count.
    pub fn parse(file: &[u8]) -> Option<Secret> {
        let mut digits = plain_text::decode(file).ok()?.into_owned();
        digits.retain(|c| c.is_ascii_graphic());
        let mut bytes = [0; 32];
        hex::decode_to_slice(digits, &mut bytes).ok()?;
        Some(Secret(bytes))
    }

    /// The directory of a master's former secrets.
    pub fn kept_dir(dir: &Path) -> PathBuf {
        dir.join("backup-secrets")
    }

    /// The file of the former secret with this ID.
    pub fn kept_path(dir: &Path, id: &str) -> PathBuf {
        Secret::kept_dir(dir).join(format!("{id}.secret"))
    }

    /// Copies the secret durably to [`Secret::kept_dir`], and returns the copy's path.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn keep(&self, dir: &Path) -> Result<PathBuf, BackupError> {
        let kept = Secret::kept_dir(dir);
        let path = Secret::kept_path(dir, &self.id());
        files::private_dir(&kept)
            .and_then(|()| File::open(dir)?.sync_all())
            .and_then(|()| files::replace(&path, format!("{self}\n").as_bytes(), files::SECRET))
            .map_err(failed("write", &path))?;
        Ok(path)
    }

    /// The secrets that were kept in a master's directory.
    ///
    /// # Errors
    /// If one cannot be read.
    pub fn kept(dir: &Path) -> Result<Vec<Secret>, BackupError> {
        let kept = Secret::kept_dir(dir);
        let entries = match fs::read_dir(&kept) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed("read", &kept))?,
        };
        let mut secrets = Vec::new();
        for entry in entries {
            let path = entry.map_err(failed("read", &kept))?.path();
            if path
                .extension()
                .is_some_and(|extension| extension == "secret")
            {
                secrets.push(Secret::read(&path)?);
            }
        }
        Ok(secrets)
    }

    /// Whether a master's keys hold another secret. Sealing them with this one would reveal its successor.
    pub fn is_replaced_in(&self, keys: &Shared) -> bool {
        Secret::in_keys(keys).is_some_and(|found| found.as_ref() != Ok(self))
    }

    /// The secret among a master's keys, or the contents of its file if that holds none.
    pub fn in_keys(keys: &Shared) -> Option<Result<Secret, &[u8]>> {
        let file = keys.files.get(FILE)?;
        Some(Secret::parse(file).ok_or(file))
    }

    /// Identifies the secret without revealing it: 16 hexadecimal digits.
    pub fn id(&self) -> String {
        hex::encode(self.id_bytes())
    }

    pub(super) fn id_bytes(&self) -> [u8; ID_BYTES] {
        let id = self.derive("id");
        std::array::from_fn(|at| id[at])
    }

    /// A key for one purpose, independent of those for other purposes.
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        mac(&self.0, purpose)
    }

    /// The HMAC of a message, with the key for a purpose.
    pub fn tag(&self, purpose: &str, message: &[u8]) -> [u8; TAG_BYTES] {
        mac(&self.derive(purpose), message)
    }

    /// Whether `tag` is the result of [`Secret::tag`]. It compares in constant time.
    pub fn has_tagged(&self, purpose: &str, message: &[u8], tag: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.derive(purpose));
        hmac::verify(&key, message, tag).is_ok()
    }
}

fn mac(key: &[u8], message: impl AsRef<[u8]>) -> [u8; 32] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_ref());
    std::array::from_fn(|at| tag.as_ref()[at])
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Shows the ID alone, so that logs never hold the secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.id())
    }
}

#[cfg(test)]
impl Secret {
    pub(super) fn of(byte: u8) -> Secret {
        Secret([byte; 32])
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn master_with(peer_ca_key: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pki")).unwrap();
        fs::write(dir.path().join("pki/peer-ca.key"), peer_ca_key).unwrap();
        dir
    }

    #[test]
    fn masters_of_one_cluster_agree_on_a_secret_that_outlives_the_ca() {
        let (first, second, other) = (master_with("a"), master_with("a\n"), master_with("b"));
        let secret = Secret::ensure(first.path()).unwrap();
        // Masters of different releases must derive the same one.
        let derived = "88a1cb0ffde32e38f6f8661d543b21cab0c66bedb2cf2dc8c276fb94c9145d8d";
        assert_eq!(secret.to_string(), derived);
        assert_eq!(Secret::ensure(second.path()).unwrap(), secret);
        assert_ne!(Secret::ensure(other.path()).unwrap(), secret);
        fs::write(first.path().join("pki/peer-ca.key"), "rotated").unwrap();
        assert_eq!(Secret::ensure(first.path()).unwrap(), secret);
        let file = Secret::path(first.path()).metadata().unwrap();
        assert_eq!(file.permissions().mode() & 0o777, files::SECRET);
    }

    #[test]
    fn a_damaged_secret_is_an_error_and_is_not_replaced() {
        let dir = master_with("a");
        let path = Secret::path(dir.path());
        for text in ["", "12", &"g".repeat(64), &"0".repeat(66)] {
            fs::write(&path, text).unwrap();
            let error = Secret::ensure(dir.path()).unwrap_err();
            assert!(matches!(error, BackupError::NotASecret(_)), "{text}");
        }
        fs::write(&path, format!("\u{feff} {}\r\n", "AB".repeat(32))).unwrap();
        assert_eq!(Secret::read(&path).unwrap(), Secret::of(0xab));
        let powershell = format!("\u{feff}{}\r\n", Secret::of(7));
        let utf16 = Vec::from_iter(powershell.encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(Secret::parse(&utf16), Some(Secret::of(7)));
    }
}
