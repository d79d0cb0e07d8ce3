//! The value of `upgrade-public-keys`. The `upgrader` crate verifies packages with them.

use std::str::FromStr;

use minisign_verify::PublicKey;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Begins the first line of a key file.
const COMMENT: &str = "untrusted comment:";

/// Minisign public keys, as bare keys or as the contents of their files. Each is kept with its base64 text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PublicKeys(Vec<(String, PublicKey)>);

/// Why a text is not a list of keys. It never quotes the text, which may be a secret key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublicKeysError {
    /// As from `"$(cat FILE)"` with a wrong name, which must not switch verification off.
    #[error("there is no key in it: to accept unsigned packages, unset the setting")]
    Empty,
    /// As when the lines of a file were joined.
    #[error("an `untrusted comment:` has no key on the next line")]
    CommentAlone,
    /// With its position, from 1.
    #[error(
        "key {0} is not a minisign public key, which has 56 characters and begins with RW: \
         give the contents of the .pub file, not its path or the secret key"
    )]
    Invalid(usize),
}

impl PublicKeys {
    /// Whether packages need no signature.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys, in the order of the setting.
    pub fn iter(&self) -> impl Iterator<Item = &PublicKey> {
        self.0.iter().map(|(_, key)| key)
    }
}

impl FromStr for PublicKeys {
    type Err = PublicKeysError;

    fn from_str(text: &str) -> Result<PublicKeys, PublicKeysError> {
        let is_separator =
            |letter: char| letter.is_whitespace() || matches!(letter, ',' | '\u{feff}');
        let mut keys = Vec::new();
        let mut awaits_key = false;
        for line in text.split(['\n', '\r']) {
            let comment = line.find(COMMENT);
            let words = line[..comment.unwrap_or(line.len())].split(is_separator);
            for word in words.filter(|word| !word.is_empty()) {
                let key = PublicKey::from_base64(word);
                let key = key.map_err(|_| PublicKeysError::Invalid(keys.len() + 1))?;
                keys.push((word.to_string(), key));
                awaits_key = false;
            }
            if comment.is_some() && std::mem::replace(&mut awaits_key, true) {
                return Err(PublicKeysError::CommentAlone);
            }
        }
        match (awaits_key, keys.is_empty()) {
            (true, _) => Err(PublicKeysError::CommentAlone),
            (_, true) => Err(PublicKeysError::Empty),
            _ => Ok(PublicKeys(keys)),
        }
    }
}

impl Serialize for PublicKeys {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(self.0.iter().map(|(text, _)| text))
    }
}

impl<'de> Deserialize<'de> for PublicKeys {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<PublicKeys, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a list of minisign public keys")]
        enum Given {
            Many(Vec<String>),
            One(String),
        }
        let text = match Given::deserialize(from)? {
            Given::Many(texts) if texts.is_empty() => return Ok(PublicKeys::default()),
            Given::Many(texts) => texts.join("\n"),
            Given::One(text) => text,
        };
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    const A: &str = "RWSrUONxJgp9r1jc9WH8xcuosIZYmOgDMb7woEO0N+tiFBOozHxB7Pvw";
    const B: &str = "RWTmfZ1Ct0NC5ZFIGk2pHXBMu4N5pWJIQRLZ9ZJuawT5FuE02hKtygGE";

    #[test]
    fn keys_are_read_as_people_paste_them() {
        for given in [
            json!([A, B]),
            json!(format!(" {A}, {B} ")),
            json!(format!(
                "{COMMENT} key 1\n{A}\n{COMMENT} ours, new\n{B}\n\n"
            )),
            json!(format!(
                "\u{feff}{COMMENT} key 1\r\n{A} \t\r\n\u{feff}{COMMENT} key 2\r\n{B}\r"
            )),
            json!(format!("{COMMENT} key 1\n{A}{COMMENT} key 2\n{B}")),
            json!([format!("{COMMENT} key 1\n{A}\n"), B]),
        ] {
            let keys: PublicKeys = from_value(given.clone()).unwrap();
            assert_eq!(json!(keys), json!([A, B]), "{given}");
        }
        assert!(from_value::<PublicKeys>(json!([])).unwrap().is_empty());
    }

    #[test]
    fn no_key_is_dropped_silently() {
        for (text, error) in [
            (" \n".to_string(), PublicKeysError::Empty),
            (
                format!("{A} {COMMENT} key 2 {B}"),
                PublicKeysError::CommentAlone,
            ),
            (
                format!("{COMMENT} key 1 {A}\n{COMMENT}\n{B}"),
                PublicKeysError::CommentAlone,
            ),
            (format!("{A},{}", &B[..52]), PublicKeysError::Invalid(2)),
            ("minisign.pub".to_string(), PublicKeysError::Invalid(1)),
        ] {
            assert_eq!(text.parse::<PublicKeys>(), Err(error), "{text}");
        }
    }
}
