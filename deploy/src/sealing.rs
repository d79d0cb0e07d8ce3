//! Authenticated encryption for backups, the archive, join bundles and key transfers.
//!
//! ```text
//! message = nonce[12] ciphertext tag[16]    AES-256-GCM
//! ```

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SecureRandom, SystemRandom};

/// The nonce of a key that seals one message only. It is not stored.
const ONLY_NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// Seals and opens messages. A message's `context` is authenticated but not stored.
#[derive(Clone)]
pub struct SealingKey(LessSafeKey);

impl SealingKey {
    /// How much longer a message is than its plaintext.
    pub const OVERHEAD_BYTES: usize = NONCE_LEN + 16;

    /// Takes a random or derived key.
    pub fn new(key: &[u8; 32]) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes 32 bytes");
        Self(LessSafeKey::new(key))
    }

    /// Appends a message with a random nonce to `out`.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn seal(&self, context: &[u8], plain: &[u8], out: &mut Vec<u8>) -> Result<(), Unspecified> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce)?;
        out.extend(nonce);
        self.encrypt(nonce, context, plain, out)
    }

    /// The plaintext, or `None` if the key or the context is wrong or the message was changed.
    pub fn open(&self, context: &[u8], message: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = message.split_first_chunk()?;
        self.decrypt(*nonce, context, text)
    }

    /// Seals a message without a nonce. The key must never seal another.
    pub(crate) fn seal_once(self, plain: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let mut out = Vec::new();
        self.encrypt(ONLY_NONCE, &[], plain, &mut out).map(|()| out)
    }

    /// Opens the result of [`seal_once`](Self::seal_once).
    pub(crate) fn open_once(self, text: &[u8]) -> Option<Vec<u8>> {
        self.decrypt(ONLY_NONCE, &[], text)
    }

    fn encrypt(
        &self,
        nonce: [u8; NONCE_LEN],
        context: &[u8],
        plain: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Unspecified> {
        let (nonce, context) = (Nonce::assume_unique_for_key(nonce), Aad::from(context));
        let start = out.len();
        out.extend(plain);
        let text = &mut out[start..];
        let tag = self.0.seal_in_place_separate_tag(nonce, context, text)?;
        out.extend(tag.as_ref());
        Ok(())
    }

    fn decrypt(&self, nonce: [u8; NONCE_LEN], context: &[u8], text: &[u8]) -> Option<Vec<u8>> {
        let (nonce, mut text) = (Nonce::assume_unique_for_key(nonce), text.to_vec());
        let plain = self.0.open_in_place(nonce, Aad::from(context), &mut text);
        let length = plain.ok()?.len();
        text.truncate(length);
        Some(text)
    }
}
