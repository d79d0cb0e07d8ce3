//! Encryption with a key derived from the backup secret: of messages, and of whole files as streams.
//!
//! ```text
//! message = nonce[12] ciphertext tag[16]                     AES-256-GCM, random nonce
//! file    = "TRIRSEAL" format:u32 secret-ID[16] salt[16] frame* end
//! frame   = length:u32 message                               authenticates the head and its own index
//! end     = a frame with an empty plaintext
//! ```
//!
//! Integers are little-endian. This is format 1.

use deploy::SealingKey;
use deploy::backup::Secret;
use ring::rand::{SecureRandom, SystemRandom};

use super::{ArchiveError, Result};

pub(super) const MAGIC: &[u8; 8] = b"TRIRSEAL";
const FORMAT: u32 = 1;
pub(super) const ID: std::ops::Range<usize> = 12..28;
const HEAD_BYTES: usize = 44;
const FRAME_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct Cipher {
    key: SealingKey,
    pub(super) secret_id: String,
}

impl Cipher {
    pub(super) fn new(secret: &Secret) -> Self {
        Self {
            key: SealingKey::new(&secret.derive("archive")),
            secret_id: secret.id(),
        }
    }

    /// Fails unless this is the secret with the given ID.
    pub(super) fn check_id(&self, wanted: &str) -> Result<()> {
        if wanted == self.secret_id {
            return Ok(());
        }
        Err(ArchiveError::WrongSecret {
            wanted: wanted.escape_debug().to_string(),
            given: self.secret_id.clone(),
        })
    }

    /// Appends an encrypted message to `out`. `context` is authenticated but not stored.
    pub(super) fn seal(&self, context: &[u8], plain: &[u8], out: &mut Vec<u8>) -> Result<()> {
        self.key.seal(context, plain, out).map_err(unavailable)
    }

    pub(super) fn open(&self, context: &[u8], message: &[u8]) -> Result<Vec<u8>, &'static str> {
        const CHANGED: &str = "it is truncated or its contents were changed";
        self.key.open(context, message).ok_or(CHANGED)
    }
}

pub(super) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(unavailable)?;
    Ok(bytes)
}

fn unavailable(_: ring::error::Unspecified) -> ArchiveError {
    ArchiveError::Failed {
        action: "encrypt",
        reason: "the cipher or the random number generator failed".into(),
    }
}

fn frame_context(head: &[u8], index: u64) -> Vec<u8> {
    [head, &index.to_le_bytes()].concat()
}

/// Encrypts a file chunk by chunk.
pub(super) struct Sealer {
    cipher: Cipher,
    head: Vec<u8>,
    frames: u64,
}

impl Sealer {
    pub(super) fn new(cipher: &Cipher) -> Result<Self> {
        let mut head = [&MAGIC[..], &FORMAT.to_le_bytes()].concat();
        head.extend(cipher.secret_id.bytes());
        head.resize(ID.end, 0);
        head.extend(random::<16>()?);
        Ok(Self {
            cipher: cipher.clone(),
            head,
            frames: 0,
        })
    }

    pub(super) fn push(&mut self, plain: &[u8]) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        for frame in plain.chunks(FRAME_BYTES) {
            self.frame(frame, &mut out)?;
        }
        Ok(out)
    }

    pub(super) fn finish(mut self) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        self.frame(&[], &mut out)?;
        Ok(out)
    }

    fn frame(&mut self, plain: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if self.frames == 0 {
            out.extend(&self.head);
        }
        out.extend(((plain.len() + SealingKey::OVERHEAD_BYTES) as u32).to_le_bytes());
        let context = frame_context(&self.head, self.frames);
        self.frames += 1;
        self.cipher.seal(&context, plain, out)
    }
}

/// Decrypts a file chunk by chunk.
pub(super) struct Opener<'a> {
    cipher: &'a Cipher,
    /// The file's name, for errors.
    path: String,
    head: Vec<u8>,
    pending: Vec<u8>,
    frames: u64,
    has_ended: bool,
}

impl<'a> Opener<'a> {
    pub(super) fn new(cipher: &'a Cipher, path: String) -> Self {
        Self {
            cipher,
            path,
            head: Vec::new(),
            pending: Vec::new(),
            frames: 0,
            has_ended: false,
        }
    }

    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<Vec<u8>> {
        self.pending.extend(chunk);
        let mut out = Vec::new();
        if self.head.is_empty() {
            if self.pending.len() < HEAD_BYTES {
                return Ok(out);
            }
            self.head = self.pending.drain(..HEAD_BYTES).collect();
            if self.head[..ID.start] != [&MAGIC[..], &FORMAT.to_le_bytes()].concat() {
                return Err(self.damaged("it is not a sealed backup, or a newer release wrote it"));
            }
            let id = String::from_utf8_lossy(&self.head[ID]);
            self.cipher.check_id(id.trim_end_matches('\0'))?;
        }
        let mut rest = &self.pending[..];
        while let Some((length, body)) = rest.split_first_chunk() {
            let length = u32::from_le_bytes(*length) as usize;
            if self.has_ended || length > FRAME_BYTES + SealingKey::OVERHEAD_BYTES {
                return Err(self.damaged("its contents were changed"));
            }
            let Some((message, after)) = body.split_at_checked(length) else {
                break;
            };
            let context = frame_context(&self.head, self.frames);
            let plain = self.cipher.open(&context, message);
            let plain = plain.map_err(|reason| self.damaged(reason))?;
            self.has_ended = plain.is_empty();
            self.frames += 1;
            out.extend(plain);
            rest = after;
        }
        self.pending = rest.to_vec();
        Ok(out)
    }

    pub(super) fn finish(self) -> Result<()> {
        match self.has_ended && self.pending.is_empty() {
            true => Ok(()),
            false => Err(self.damaged("it is truncated")),
        }
    }

    fn damaged(&self, reason: &str) -> ArchiveError {
        ArchiveError::Damaged {
            path: self.path.clone(),
            reason: reason.into(),
        }
    }
}
