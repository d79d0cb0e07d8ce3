//! A backup file is an etcd snapshot with the sealed keys between its database and its hash:
//!
//! ```text
//! bbolt database | zeros | sealed keys | their length, u64 little-endian | "TRIRBLK1" | SHA-256 of all before
//! ```
//!
//! bbolt ignores what follows its last page, so etcd's tools and earlier releases read the file as a snapshot.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN as HASH_BYTES};

use super::{BackupError, SealedKeys, failed};

const MAGIC: &[u8; 8] = b"TRIRBLK1";
const FOOTER_BYTES: usize = 16;
/// The block is padded to whole pages: etcd recognizes the hash by the file's length.
const PAGE_BYTES: usize = 4096;
/// Far above any master's keys and configuration files; bounds the read of a damaged length.
const SEALED_BYTES_MAX: u64 = 256 << 20;

/// Turns the stream of a snapshot into that of a backup file. It does no IO.
pub struct Attach {
    hash: Context,
    /// The last bytes so far, which may be the snapshot's hash.
    tail: Vec<u8>,
}

impl Default for Attach {
    fn default() -> Attach {
        Attach::new()
    }
}

impl Attach {
    /// Starts before a snapshot's first byte.
    pub fn new() -> Attach {
        Attach {
            hash: Context::new(&SHA256),
            tail: Vec::new(),
        }
    }

    /// Takes the snapshot's next chunk and returns the file's next bytes.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut bytes = [&self.tail, chunk].concat();
        self.tail = bytes.split_off(bytes.len().saturating_sub(HASH_BYTES));
        self.hash.update(&bytes);
        bytes
    }

    /// Returns the rest of the file.
    ///
    /// # Errors
    /// If the snapshot did not end with its hash, which the new hash would otherwise conceal.
    pub fn finish(mut self, keys: &SealedKeys) -> Result<Vec<u8>, BackupError> {
        if self.hash.clone().finish().as_ref() != self.tail {
            return Err(BackupError::Damaged("the snapshot does not match its hash"));
        }
        let sealed = keys.as_bytes();
        let used = sealed.len() + FOOTER_BYTES;
        let mut rest = vec![0; used.next_multiple_of(PAGE_BYTES) - used];
        rest.extend(sealed);
        rest.extend((sealed.len() as u64).to_le_bytes());
        rest.extend(MAGIC);
        self.hash.update(&rest);
        rest.extend(self.hash.finish().as_ref());
        Ok(rest)
    }
}

impl SealedKeys {
    /// The keys in a backup file; `None` for a plain snapshot. Verify the file first: a truncated one looks plain.
    ///
    /// # Errors
    /// If the file cannot be read or its key block is malformed.
    pub fn of_file(path: &Path) -> Result<Option<SealedKeys>, BackupError> {
        let file = File::open(path).map_err(failed("open", path))?;
        let length = file.metadata().map_err(failed("read", path))?.len();
        let Some(footer_at) = length.checked_sub((FOOTER_BYTES + HASH_BYTES) as u64) else {
            return Ok(None);
        };
        let read = |into: &mut [u8], at| file.read_exact_at(into, at).map_err(failed("read", path));
        let (mut sealed_bytes, mut magic) = ([0; 8], [0; 8]);
        read(&mut sealed_bytes, footer_at)?;
        read(&mut magic, footer_at + 8)?;
        if magic != *MAGIC {
            return Ok(None);
        }
        let sealed_bytes = u64::from_le_bytes(sealed_bytes);
        if sealed_bytes > footer_at.min(SEALED_BYTES_MAX) {
            return Err(BackupError::Damaged("its sealed keys have a wrong length"));
        }
        let mut sealed = vec![0; sealed_bytes as usize];
        read(&mut sealed, footer_at - sealed_bytes)?;
        SealedKeys::from_bytes(sealed).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use ring::digest::digest;

    use super::*;
    use crate::backup::Secret;
    use crate::master::Shared;

    fn attach(snapshot: &[u8], chunk: usize, keys: &SealedKeys) -> Result<Vec<u8>, BackupError> {
        let mut attach = Attach::new();
        let chunks = snapshot.chunks(chunk);
        let mut file: Vec<u8> = chunks.flat_map(|chunk| attach.push(chunk)).collect();
        file.extend(attach.finish(keys)?);
        Ok(file)
    }

    #[test]
    fn a_backup_is_the_database_with_keys_and_a_new_hash() {
        let keys = SealedKeys::seal(&Shared::default(), &Secret::of(1)).unwrap();
        let database = vec![7; 2 * PAGE_BYTES];
        let snapshot = [&database, digest(&SHA256, &database).as_ref()].concat();
        let stored = tempfile::NamedTempFile::new().unwrap();
        for chunk in [5, HASH_BYTES, PAGE_BYTES, snapshot.len()] {
            let file = attach(&snapshot, chunk, &keys).unwrap();
            let (body, hash) = file.split_at(3 * PAGE_BYTES);
            let length = (keys.as_bytes().len() as u64).to_le_bytes();
            let block = [keys.as_bytes(), &length, b"TRIRBLK1"].concat();
            assert!(body.starts_with(&database) && body.ends_with(&block));
            assert_eq!(digest(&SHA256, body).as_ref(), hash);
            std::fs::write(&stored, file).unwrap();
            let found = SealedKeys::of_file(stored.path()).unwrap();
            assert_eq!(found.as_ref(), Some(&keys));
        }
        std::fs::write(&stored, &snapshot).unwrap();
        assert_eq!(SealedKeys::of_file(stored.path()).unwrap(), None);
        let truncated = attach(&snapshot[..PAGE_BYTES + HASH_BYTES], 100, &keys);
        assert!(matches!(truncated, Err(BackupError::Damaged(_))));
    }
}
