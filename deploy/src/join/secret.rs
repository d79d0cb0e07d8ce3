//! The join secret: a text that the operator chooses before the cluster exists.
//!
//! A bootstrap token and an Ed25519 key are derived from it. The cluster keeps the token and the public key, from
//! which neither the secret nor the private key follows. The derivation is a stored format: never change it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZeroU32;
use std::path::Path;
use std::str::FromStr;

use client::bootstrap_token::Token;
use ring::signature::{Ed25519KeyPair, KeyPair};
use ring::{hmac, pbkdf2};
use seams::Rng;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Everyone may read the token's signature and so test guesses offline. 20 hexadecimal digits are 80 bits.
const LENGTH_MIN: usize = 20;
/// Random text of the minimum length has more; a repeated word has as many as it has letters.
const TRIGRAMS_MIN: usize = 14;
/// A larger file is not a secret.
const MAX_BYTES: usize = 1024;
/// Makes each guess expensive, and costs a command a fraction of a second.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
/// Fixed, since the machines share nothing but the secret.
const SALT: &[u8] = b"trireme join secret 1";

/// The [`Seed`] in the directory of a first master that has not started yet.
pub const SEED_FILE: &str = "pki/join-secrets.json";

/// The keys that follow from a join secret.
pub struct JoinSecret {
    token: Token,
    key: Ed25519KeyPair,
}

/// Why a text cannot be a join secret. No message contains the text.
#[derive(Debug, Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file is not text.
    #[error(transparent)]
    NotText(#[from] plain_text::NotText),
    /// Nothing was filled in.
    #[error("it is empty")]
    Empty,
    /// It is some other file.
    #[error("it must be one line of text of at most {MAX_BYTES} bytes")]
    NotOneLine,
    /// A provisioning tool did not fill it in.
    #[error("it is a template variable that was not replaced")]
    Template,
    /// It is short or repetitive.
    #[error(
        "it is too easy to guess: use at least {LENGTH_MIN} random characters, as from `trireme token generate`"
    )]
    Weak,
}

/// What a cluster knows of a join secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Registration {
    /// The bootstrap token, as `ID.SECRET`.
    pub token: String,
    /// The public key in hexadecimal, if masters may join.
    pub master_key: Option<String>,
}

/// The join secrets that `init` leaves for the master's first start.
#[derive(Serialize, Deserialize)]
pub struct Seed {
    /// The API's URL, for `cluster-info`.
    pub server: String,
    /// The secrets.
    pub secrets: Vec<Registration>,
}

impl JoinSecret {
    /// The text of a new random secret.
    pub fn generate(rng: &dyn Rng) -> String {
        let mut bytes = [0; 32];
        rng.fill(&mut bytes);
        hex::encode(bytes)
    }

    /// Reads a secret from a file or a pipe.
    ///
    /// # Errors
    /// If it cannot be read, or its contents are no valid secret.
    pub fn read(path: &Path) -> Result<JoinSecret, SecretError> {
        let mut bytes = Vec::new();
        let limit = MAX_BYTES as u64 + 1;
        File::open(path)?.take(limit).read_to_end(&mut bytes)?;
        if bytes.len() > MAX_BYTES {
            return Err(SecretError::NotOneLine);
        }
        plain_text::decode(&bytes)?.parse()
    }

    /// The bootstrap token.
    pub fn token(&self) -> &Token {
        &self.token
    }

    /// The registration that admits nodes, and masters too if `for_masters`.
    pub fn registration(&self, for_masters: bool) -> Registration {
        Registration {
            token: self.token.to_string(),
            master_key: for_masters.then(|| hex::encode(self.key.public_key())),
        }
    }

    /// A signature in hexadecimal.
    pub(super) fn sign(&self, message: &[u8]) -> String {
        hex::encode(self.key.sign(message))
    }
}

impl FromStr for JoinSecret {
    type Err = SecretError;

    /// White space around the secret is ignored.
    fn from_str(text: &str) -> Result<JoinSecret, SecretError> {
        let (text, mut root) = (validate(text)?.as_bytes(), [0; 32]);
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            ITERATIONS,
            SALT,
            text,
            &mut root,
        );
        let root = hmac::Key::new(hmac::HMAC_SHA256, &root);
        let derive = |purpose: &str| hmac::sign(&root, purpose.as_bytes());
        let word = |purpose: &str, length: usize| -> String {
            let digit = |byte: &u8| char::from_digit(u32::from(*byte) % 36, 36);
            let bytes = derive(purpose);
            bytes.as_ref()[..length].iter().filter_map(digit).collect()
        };
        Ok(JoinSecret {
            token: Token {
                id: word("token id", 6),
                secret: word("token secret", 16),
            },
            key: Ed25519KeyPair::from_seed_unchecked(derive("master key").as_ref())
                .expect("any 32 bytes are a seed"),
        })
    }
}

fn validate(text: &str) -> Result<&str, SecretError> {
    // Part of the derivation: a file that got a second byte order mark has the same keys.
    let secret = text.trim_start_matches('\u{feff}').trim();
    if text.len() > MAX_BYTES || secret.contains(char::is_control) {
        return Err(SecretError::NotOneLine);
    }
    if secret.is_empty() {
        return Err(SecretError::Empty);
    }
    let encloses = |(open, close)| secret.starts_with(open) && secret.ends_with(close);
    if [("{{", "}}"), ("${", "}"), ("$(", ")")]
        .into_iter()
        .any(encloses)
    {
        return Err(SecretError::Template);
    }
    let characters: Vec<char> = secret.chars().collect();
    let trigrams: BTreeSet<&[char]> = characters.windows(3).collect();
    if characters.len() < LENGTH_MIN || trigrams.len() < TRIGRAMS_MIN {
        return Err(SecretError::Weak);
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "c81f2a7be04d9365f1a8";

    /// The values were computed with Python's hashlib and OpenSSL.
    #[test]
    fn derivation_and_seed_format_are_fixed() {
        let seed = r#"{"server": "https://a:1", "secrets": [{"token": "x2o6y5.gh27cwl7r0mrulmq",
            "master-key": "847897440f0d462d3a1013983830b2f4e6542766569ecd61244fe28e0b58184f"}]}"#;
        let seed: Seed = serde_json::from_str(seed).unwrap();
        let secret: JoinSecret = SECRET.parse().unwrap();
        assert!(seed.secrets == [secret.registration(true)]);
        assert_eq!(secret.registration(false).master_key, None);
    }

    #[test]
    fn line_ends_and_byte_order_marks_are_ignored() {
        for (before, after) in [("", "\n"), ("\u{feff}", "\r\n"), ("\n  ", " \n\n")] {
            assert_eq!(
                validate(&format!("{before}{SECRET}{after}")).unwrap(),
                SECRET
            );
        }
    }

    #[test]
    fn a_file_from_powershell_holds_the_same_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("\u{feff}{SECRET}\r\n");
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        std::fs::write(&file, utf16).unwrap();
        let token = JoinSecret::read(file.path()).unwrap().token().to_string();
        assert_eq!(token, "x2o6y5.gh27cwl7r0mrulmq");
    }

    #[test]
    fn weak_secrets_and_other_texts_are_rejected() {
        for (text, message) in [
            ("\n", "empty"),
            (&SECRET[1..], "easy to guess"),
            ("changeme-changeme-changeme", "easy to guess"),
            ("{{ vault_trireme_join_secret }}", "template"),
            ("${var.trireme_join_secret}", "template"),
            (&format!("# ours\n{SECRET}"), "one line"),
            (&SECRET.repeat(60), "one line"),
        ] {
            let error = validate(text).unwrap_err().to_string();
            assert!(error.contains(message), "{text}: {error}");
        }
    }
}
