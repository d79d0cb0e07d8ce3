//! A backup file is an etcd snapshot with a tag and the sealed keys between its database and its hash:
//!
//! ```text
//! file = bbolt database | zeros | tag | keys | SHA-256 of all before
//! tag  = the secret's ID, 8 bytes | HMAC-SHA256 | "TRIRMAC1"
//! keys = sealed keys | their length, u64 little-endian | "TRIRBLK1"
//! ```
//!
//! The HMAC covers the SHA-256 of all before it, and the sealed keys. Files of release 0.3.0 have no tag, and those of
//! a master that `init` or `join` did not set up have no keys.
//!
//! bbolt ignores what follows its last page, so etcd's tools and earlier releases read the file as a snapshot.

use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN as HASH_BYTES};
use seams::{Disk, File, Open, RealDisk};

use super::secret::{ID_BYTES, TAG_BYTES};
use super::{BackupError, SealedKeys, Secret, failed};

const MAGIC: &[u8; 8] = b"TRIRBLK1";
const FOOTER_BYTES: usize = 16;
const TAG_MAGIC: &[u8; 8] = b"TRIRMAC1";
const TAG_BLOCK_BYTES: usize = ID_BYTES + TAG_BYTES + TAG_MAGIC.len();
const TAG_PURPOSE: &str = "file tag";
const CHUNK_BYTES: u64 = 1 << 20;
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
    pub fn finish(
        mut self,
        keys: Option<&SealedKeys>,
        secret: &Secret,
    ) -> Result<Vec<u8>, BackupError> {
        if self.hash.clone().finish().as_ref() != self.tail {
            return Err(BackupError::Damaged("the snapshot does not match its hash"));
        }
        let sealed = keys.map_or(&[][..], SealedKeys::as_bytes);
        let mut after_tag = TAG_MAGIC.to_vec();
        if keys.is_some() {
            after_tag.extend(sealed);
            after_tag.extend((sealed.len() as u64).to_le_bytes());
            after_tag.extend(MAGIC);
        }
        let used = ID_BYTES + TAG_BYTES + after_tag.len();
        let mut rest = vec![0; used.next_multiple_of(PAGE_BYTES) - used];
        rest.extend(secret.id_bytes());
        let mut before_tag = self.hash.clone();
        before_tag.update(&rest);
        rest.extend(secret.tag(
            TAG_PURPOSE,
            &[before_tag.finish().as_ref(), sealed].concat(),
        ));
        rest.extend(after_tag);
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
        let file = RealDisk
            .open(path, Open::READ)
            .map_err(failed("open", path))?;
        Ok(read_keys(&*file, path)?.0)
    }
}

/// The keys of a file, and the offset at which they, or else the hash, begin.
fn read_keys(file: &dyn File, path: &Path) -> Result<(Option<SealedKeys>, u64), BackupError> {
    let length = file.len().map_err(failed("read", path))?;
    let hash_at = length.saturating_sub(HASH_BYTES as u64);
    let Some(footer_at) = hash_at.checked_sub(FOOTER_BYTES as u64) else {
        return Ok((None, hash_at));
    };
    let read = |into: &mut [u8], at| file.read_exact_at(into, at).map_err(failed("read", path));
    let (mut sealed_bytes, mut magic) = ([0; 8], [0; 8]);
    read(&mut sealed_bytes, footer_at)?;
    read(&mut magic, footer_at + 8)?;
    if magic != *MAGIC {
        return Ok((None, hash_at));
    }
    let sealed_bytes = u64::from_le_bytes(sealed_bytes);
    if sealed_bytes > footer_at.min(SEALED_BYTES_MAX) {
        return Err(BackupError::Damaged("its sealed keys have a wrong length"));
    }
    let (mut sealed, sealed_at) = (vec![0; sealed_bytes as usize], footer_at - sealed_bytes);
    read(&mut sealed, sealed_at)?;
    Ok((Some(SealedKeys::from_bytes(sealed)?), sealed_at))
}

/// The tag by which a holder of the secret knows that a backup file is as a master wrote it.
pub struct FileTag {
    file: Box<dyn File>,
    path: PathBuf,
    secret_id: String,
    tag: Vec<u8>,
    /// The offset of the HMAC.
    offset: u64,
    keys: Option<SealedKeys>,
}

impl FileTag {
    /// The tag of a file; `None` if it has none. Verify the file first, as for [`SealedKeys::of_file`].
    ///
    /// # Errors
    /// If the file cannot be read, or its tag and its keys name different secrets.
    pub fn of_file(path: &Path) -> Result<Option<FileTag>, BackupError> {
        FileTag::read(&RealDisk, path)
    }

    /// The same on any disk.
    ///
    /// # Errors
    /// As for [`FileTag::of_file`].
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Option<FileTag>, BackupError> {
        let file = disk.open(path, Open::READ).map_err(failed("open", path))?;
        let (keys, end) = read_keys(&*file, path)?;
        let Some(start) = end.checked_sub(TAG_BLOCK_BYTES as u64) else {
            return Ok(None);
        };
        let mut block = [0; TAG_BLOCK_BYTES];
        file.read_exact_at(&mut block, start)
            .map_err(failed("read", path))?;
        let Some(fields) = block.strip_suffix(TAG_MAGIC) else {
            return Ok(None);
        };
        let (id, tag) = fields.split_at(ID_BYTES);
        let secret_id = hex::encode(id);
        if keys
            .as_ref()
            .is_some_and(|keys| keys.secret_id() != secret_id)
        {
            return Err(BackupError::Changed);
        }
        Ok(Some(FileTag {
            file,
            path: path.to_path_buf(),
            secret_id,
            tag: tag.to_vec(),
            offset: start + ID_BYTES as u64,
            keys,
        }))
    }

    /// The keys that follow the tag.
    pub fn keys(&self) -> Option<&SealedKeys> {
        self.keys.as_ref()
    }

    /// The [`Secret::id`] of the secret that verifies it.
    pub fn secret_id(&self) -> &str {
        &self.secret_id
    }

    /// Reads the whole file, and checks it against the tag.
    ///
    /// # Errors
    /// If the secret is wrong, or the file was changed or cannot be read.
    pub fn verify(&self, secret: &Secret) -> Result<(), BackupError> {
        let (needed, given) = (self.secret_id.clone(), secret.id());
        if needed != given {
            return Err(BackupError::WrongSecret { needed, given });
        }
        let (mut hash, mut chunk) = (Context::new(&SHA256), Vec::new());
        for start in (0..self.offset).step_by(CHUNK_BYTES as usize) {
            chunk.resize(CHUNK_BYTES.min(self.offset - start) as usize, 0);
            let read = self.file.read_exact_at(&mut chunk, start);
            read.map_err(failed("read", &self.path))?;
            hash.update(&chunk);
        }
        let sealed = self.keys.as_ref().map_or(&[][..], SealedKeys::as_bytes);
        let message = [hash.finish().as_ref(), sealed].concat();
        if !secret.has_tagged(TAG_PURPOSE, &message, &self.tag) {
            return Err(BackupError::Changed);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use ring::digest::digest;

    use super::*;
    use crate::master::Shared;

    fn attach(
        snapshot: &[u8],
        chunk: usize,
        keys: Option<&SealedKeys>,
    ) -> Result<Vec<u8>, BackupError> {
        let mut attach = Attach::new();
        let chunks = snapshot.chunks(chunk);
        let mut file: Vec<u8> = chunks.flat_map(|chunk| attach.push(chunk)).collect();
        file.extend(attach.finish(keys, &Secret::of(1))?);
        Ok(file)
    }

    #[test]
    fn a_backup_is_the_database_with_keys_and_a_new_hash() {
        let keys = SealedKeys::seal(&Shared::default(), &Secret::of(1)).unwrap();
        let database = vec![7; 2 * PAGE_BYTES];
        let snapshot = [&database, digest(&SHA256, &database).as_ref()].concat();
        let stored = tempfile::NamedTempFile::new().unwrap();
        for chunk in [5, HASH_BYTES, PAGE_BYTES, snapshot.len()] {
            let file = attach(&snapshot, chunk, Some(&keys)).unwrap();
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
        let truncated = attach(&snapshot[..PAGE_BYTES + HASH_BYTES], 100, Some(&keys));
        assert!(matches!(truncated, Err(BackupError::Damaged(_))));
    }

    #[test]
    fn no_changed_byte_passes_as_authenticated() {
        let keys = SealedKeys::seal(&Shared::default(), &Secret::of(1)).unwrap();
        let database = vec![7; PAGE_BYTES];
        let snapshot = [&database, digest(&SHA256, &database).as_ref()].concat();
        let stored = tempfile::NamedTempFile::new().unwrap();
        let verify = |secret| match FileTag::of_file(stored.path())? {
            Some(tag) => tag.verify(&Secret::of(secret)).map(|()| true),
            None => Ok(false),
        };
        for keys in [Some(&keys), None] {
            let file = attach(&snapshot, 100, keys).unwrap();
            assert_eq!(file.len() % PAGE_BYTES, HASH_BYTES);
            std::fs::write(&stored, &file).unwrap();
            assert!(verify(1).unwrap());
            assert!(matches!(verify(2), Err(BackupError::WrongSecret { .. })));
            for (at, byte) in file[..file.len() - HASH_BYTES].iter().enumerate() {
                stored.as_file().write_all_at(&[!byte], at as u64).unwrap();
                assert!(!matches!(verify(1), Ok(true)), "changed at {at}");
                stored.as_file().write_all_at(&[*byte], at as u64).unwrap();
            }
        }
        std::fs::write(&stored, &snapshot).unwrap();
        assert!(!verify(1).unwrap());
    }
}
