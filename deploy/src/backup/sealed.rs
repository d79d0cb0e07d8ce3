//! A control plane's keys and settings, encrypted with the backup secret. Format 1:
//!
//! ```text
//! "TRIRKEY1" | the secret's ID, 8 bytes | nonce, 12 bytes | AES-256-GCM of `Shared` as JSON
//! ```
//!
//! The first 16 bytes are the associated data.

use std::path::Path;

use ring::aead::NONCE_LEN;

use super::{BackupError, Secret};
use crate::SealingKey;
use crate::master::Shared;

/// The last byte is the format's version.
const MAGIC: &[u8; 8] = b"TRIRKEY1";
const HEADER_BYTES: usize = 16;

/// Sealed keys and settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedKeys(Vec<u8>);

impl SealedKeys {
    /// Seals what the master with this directory shares with the others, with its own secret.
    ///
    /// # Errors
    /// If one of its files cannot be read.
    pub fn of_master(dir: &Path) -> Result<SealedKeys, BackupError> {
        let secret = Secret::ensure(dir)?;
        SealedKeys::seal(&Shared::read(dir)?, &secret)
    }

    /// Encrypts keys and settings.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn seal(shared: &Shared, secret: &Secret) -> Result<SealedKeys, BackupError> {
        let header = [*MAGIC, secret.id_bytes()].concat();
        let plain = serde_json::to_vec(shared).map_err(|_| BackupError::Seal)?;
        let mut bytes = header.clone();
        let sealed = key(secret).seal(&header, &plain, &mut bytes);
        sealed.map_err(|_| BackupError::Seal)?;
        Ok(SealedKeys(bytes))
    }

    /// Takes the bytes of [`SealedKeys::as_bytes`].
    ///
    /// # Errors
    /// If they are not sealed keys, or of a newer format.
    pub fn from_bytes(bytes: Vec<u8>) -> Result<SealedKeys, BackupError> {
        if bytes.len() < HEADER_BYTES + NONCE_LEN || !bytes.starts_with(&MAGIC[..7]) {
            return Err(BackupError::Damaged("its sealed keys have no header"));
        }
        match bytes.starts_with(MAGIC) {
            true => Ok(SealedKeys(bytes)),
            false => Err(BackupError::NewerFormat),
        }
    }

    /// The bytes to store.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The [`Secret::id`] of the secret that opens them.
    pub fn secret_id(&self) -> String {
        hex::encode(&self.0[MAGIC.len()..HEADER_BYTES])
    }

    /// Decrypts the keys and settings.
    ///
    /// # Errors
    /// If the secret is wrong or the bytes were changed.
    pub fn open(&self, secret: &Secret) -> Result<Shared, BackupError> {
        let (needed, given) = (self.secret_id(), secret.id());
        if needed != given {
            return Err(BackupError::WrongSecret { needed, given });
        }
        let (header, message) = self.0.split_at(HEADER_BYTES);
        let plain = key(secret).open(header, message);
        let plain = plain.ok_or(BackupError::Damaged("its sealed keys do not decrypt"))?;
        serde_json::from_slice(&plain).map_err(|_| BackupError::NewerFormat)
    }
}

fn key(secret: &Secret) -> SealingKey {
    SealingKey::new(&secret.derive("keys"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared() -> Shared {
        let mut shared = Shared::default();
        shared.files.insert("pki/ca.key".into(), b"private".into());
        shared.settings.insert("event-ttl".into(), "2h".into());
        shared.names.push("api.example.com".into());
        shared
    }

    #[test]
    fn only_the_secret_opens_unchanged_keys() {
        let sealed = SealedKeys::seal(&shared(), &Secret::of(1)).unwrap();
        assert!(!sealed.0.windows(6).any(|part| part == b"ca.key"));
        assert!(sealed.open(&Secret::of(1)).unwrap() == shared());
        let wrong = sealed.open(&Secret::of(2));
        assert!(matches!(wrong, Err(BackupError::WrongSecret { .. })));
        let changed = |at: usize| {
            let mut bytes = sealed.0.clone();
            bytes[at] ^= 2;
            SealedKeys::from_bytes(bytes).and_then(|keys| keys.open(&Secret::of(1)))
        };
        assert!(matches!(changed(0), Err(BackupError::Damaged(_))));
        assert!(matches!(changed(7), Err(BackupError::NewerFormat)));
        assert!(matches!(changed(40), Err(BackupError::Damaged(_))));
        assert!(SealedKeys::from_bytes(MAGIC.to_vec()).is_err());
    }

    #[test]
    fn format_1_opens() {
        let bytes = hex::decode(FORMAT_1.concat()).unwrap();
        let sealed = SealedKeys::from_bytes(bytes).unwrap();
        assert!(sealed.open(&Secret::of(1)).unwrap() == shared());
    }

    /// `shared()`, sealed with `Secret::of(1)` by the first release that wrote this format.
    const FORMAT_1: &[&str] = &[
        "545249524b455931a2bfbba4da959fb58f764315dd31e3feeb175285abe94f5e2427a32d86b3b0ea4c814c99",
        "ccff76dce7e67675a0a98efdae1cf3b5c2a46deb8659a03dd0a7c949deab005650e626d84acf8753fdec8da8",
        "acdd81aae316b7bef7ade48f084c6d7e98430ef499f754761358dfa09a6da5d78706574d67e05e5e9e51a617",
        "8dcda032f347ca1bdbfde6b6e1330d2c83a7c998efa2cbc440f853b560a82dc9184d61469244d4142f11c5b9",
        "49ee",
    ];
}
