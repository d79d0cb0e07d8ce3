//! The minisign signature of `SHA256SUMS`, which vouches for every package that the file lists.
//!
//! Both are small, so a member verifies an order before it has the package. The checksum then binds the bytes.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use deploy::config::PublicKeys;
use deploy::files::read_bounded;
use serde::{Deserialize, Serialize};

use crate::checksums;

/// Room for hundreds of checksums. Both files go into the store.
const MAX_FILE_BYTES: u64 = 64 << 10;
const CHECKSUMS: &str = "SHA256SUMS";
const MINISIG_FILE: &str = "SHA256SUMS.minisig";
const UNTRUSTED_COMMENT: &str = "untrusted comment:";

/// The files beside a package, not yet verified. It is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature {
    /// The bytes of `SHA256SUMS`, in base64.
    checksums: String,
    /// The text of `SHA256SUMS.minisig`.
    minisig: String,
}

/// Why a package is not accepted under `upgrade-public-keys`.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SignatureError {
    #[error("upgrade-public-keys requires a signature, and {0} cannot be read")]
    File(PathBuf, #[source] io::Error),
    #[error("upgrade-public-keys requires a signature, and the package has none")]
    Missing,
    #[error("SHA256SUMS.minisig is damaged, or is not a minisign signature")]
    Damaged,
    #[error("in {0}, {1}")]
    NotText(&'static str, plain_text::NotText),
    #[error("SHA256SUMS is signed by the key {0:016X}, which is not in upgrade-public-keys")]
    ForeignKey(u64),
    #[error(
        "SHA256SUMS.minisig does not match SHA256SUMS: one of them was changed, or is from another build"
    )]
    Mismatch,
    #[error("the signed SHA256SUMS does not have the package's checksum {0:.64}")]
    NotListed(String),
}

impl Signature {
    /// Reads the files beside a package. It blocks.
    pub fn beside(package: &Path) -> Result<Signature, SignatureError> {
        let read = |name| {
            let path = package.with_file_name(name);
            read_bounded(&path, MAX_FILE_BYTES).map_err(|error| SignatureError::File(path, error))
        };
        Signature::new(&read(CHECKSUMS)?, &read(MINISIG_FILE)?)
    }

    /// Succeeds if one of the keys has signed this checksum.
    pub fn verify(&self, keys: &PublicKeys, sha256: &str) -> Result<(), SignatureError> {
        let (key_id, signatures) = self.parse().ok_or(SignatureError::Damaged)?;
        let saved = STANDARD
            .decode(&self.checksums)
            .map_err(|_| SignatureError::Damaged)?;
        let text =
            plain_text::decode(&saved).map_err(|why| SignatureError::NotText(CHECKSUMS, why))?;
        // The file may have been saved anew since it was signed.
        let original = lines(&text)
            .map(|line| format!("{}\n", line.trim()))
            .collect::<String>();
        let mut error = SignatureError::ForeignKey(key_id);
        for key in keys.iter() {
            for bytes in [saved.as_slice(), original.as_bytes()] {
                for signature in &signatures {
                    match key.verify(bytes, signature, true) {
                        Ok(()) if checksums::lists(&text, sha256) => return Ok(()),
                        Ok(()) => return Err(SignatureError::NotListed(sha256.into())),
                        Err(minisign_verify::Error::UnexpectedKeyId) => {}
                        Err(_) => error = SignatureError::Mismatch,
                    }
                }
            }
        }
        Err(error)
    }

    fn new(checksums: &[u8], minisig: &[u8]) -> Result<Signature, SignatureError> {
        let minisig = plain_text::decode(minisig)
            .map_err(|why| SignatureError::NotText(MINISIG_FILE, why))?;
        Ok(Signature {
            checksums: STANDARD.encode(checksums),
            minisig: minisig.into_owned(),
        })
    }

    /// The key's ID and two readings: blanks at the end of the trusted comment may have been signed, or added since.
    fn parse(&self) -> Option<(u64, [minisign_verify::Signature; 2])> {
        let signed = lines(&self.minisig).filter(|line| !line.starts_with(UNTRUSTED_COMMENT));
        let [first, comment, last] = <[&str; 3]>::try_from(Vec::from_iter(signed)).ok()?;
        let first = first.trim();
        let decode = |comment| {
            let text = format!("{UNTRUSTED_COMMENT}\n{first}\n{comment}\n{}", last.trim());
            minisign_verify::Signature::decode(&text).ok()
        };
        let exact = decode(comment)?;
        let trimmed = decode(comment.trim_end()).unwrap_or_else(|| exact.clone());
        let key_id = STANDARD.decode(first).ok()?.get(2..10)?.try_into().ok()?;
        Some((u64::from_le_bytes(key_id), [trimmed, exact]))
    }
}

/// The lines that are not blank, without their indentation.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split(checksums::LINE_BREAKS).map(str::trim_start);
    lines.filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "RWSrUONxJgp9r1jc9WH8xcuosIZYmOgDMb7woEO0N+tiFBOozHxB7Pvw";
    const B: &str = "RWTmfZ1Ct0NC5ZFIGk2pHXBMu4N5pWJIQRLZ9ZJuawT5FuE02hKtygGE";
    /// By minisign 0.11, with the key `A`.
    const MINISIG: &str = "untrusted comment: signature from minisign secret key
RUSrUONxJgp9r7D8zJCCcmFOjZklXG9p8YCXiDxshOxsi3IUqZNLGiA3IejioGI7c1qPqAEfyIjbwhkvpnL0PB+pmmtJljzzzwc=
trusted comment: trireme 1
tG5lccK4iI1DcEBrfC3YMERZ8IltfOnwgTPvXLezqck0QEdb4rT6OKEk76shED2Jy41hBpM5DXCk5R6HLEJcCw==
";

    fn sum() -> String {
        "ab".repeat(32)
    }

    fn checksums() -> String {
        format!("{}  trireme.deb\n", sum())
    }

    fn error(keys: &str, checksums: &str, minisig: &str, sha256: &str) -> String {
        let signature = Signature::new(checksums.as_bytes(), minisig.as_bytes());
        signature
            .unwrap()
            .verify(&keys.parse().unwrap(), sha256)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let forms: [fn(&str) -> Vec<u8>; 5] = [
            |text| text.into(),
            |text| text.trim_end().into(),
            |text| format!("\u{feff}{}\r\n", text.replace('\n', "\r\n")).into(),
            |text| format!("\n  {}", text.replace('\n', " \t\n  ")).into(),
            |text| {
                format!("\u{feff}{text}")
                    .encode_utf16()
                    .flat_map(u16::to_le_bytes)
                    .collect()
            },
        ];
        let keys = format!("{B},{A}").parse().unwrap();
        for form in forms {
            for minisig in [MINISIG, MINISIG.split_once('\n').unwrap().1] {
                let signature = Signature::new(&form(&checksums()), &form(minisig)).unwrap();
                signature.verify(&keys, &sum()).unwrap();
            }
        }
    }

    #[test]
    fn each_fault_has_its_own_error() {
        let other = "cd".repeat(32);
        let extended = format!("{}{other}  other.deb\n", checksums());
        let relabelled = MINISIG.replace("trireme 1", "trireme 2");
        for (error, expected) in [
            (
                error(B, &checksums(), MINISIG, &sum()),
                "key AF7D0A2671E350AB, which is not",
            ),
            (
                error(A, &checksums(), MINISIG, &other),
                "does not have the package's",
            ),
            (error(A, &extended, MINISIG, &other), "does not match"),
            (
                error(A, &checksums(), &relabelled, &sum()),
                "does not match",
            ),
            (error(A, &checksums(), &MINISIG[..200], &sum()), "damaged"),
            (error(A, &checksums(), "", &sum()), "damaged"),
        ] {
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn format_1_is_read() {
        let stored =
            serde_json::json!({"checksums": STANDARD.encode(checksums()), "minisig": MINISIG});
        let signature: Signature = serde_json::from_value(stored).unwrap();
        signature.verify(&A.parse().unwrap(), &sum()).unwrap();
    }
}
