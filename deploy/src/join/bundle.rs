//! The bundle for a joining master: the settings and files that all masters share,
//! sealed with a key that is told to the operator and stored nowhere.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use raft_store::pb::etcdserverpb::Member;
use seams::Rng;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::SealingKey;
use crate::config::{self, ApiConfig};
use crate::master::shared::{is_local, normalized};
use crate::master::{self, MasterError, Shared};
use crate::pki::front_proxy;

/// The key that opens a bundle: 32 bytes, written as 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct BundleKey([u8; 32]);

/// A bundle that cannot be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BundleError {
    /// The key is no key.
    #[error("a certificate key has 64 hexadecimal digits")]
    Key,
    /// It is another bundle's key, or the bundle was changed.
    #[error(
        "the certificate key does not decrypt the cluster's certificates: get a new one with \
             `trireme token create --master`"
    )]
    Sealed,
    /// What is in it cannot be read.
    #[error(
        "the bundle was written by another version of this program: install the masters' release, and get a \
         new token with `trireme token create --master`"
    )]
    Content,
}

/// What a master needs from the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bundle {
    /// The names of the existing masters.
    pub names: Vec<String>,
    /// Their peer URLs.
    pub peer_urls: Vec<String>,
    /// The URLs of their stores. Earlier releases send none.
    pub client_urls: Vec<String>,
    /// Their settings and files.
    pub shared: Shared,
    /// The cluster's format level. Up to 3 it is not sent, and arrives as 0.
    pub level: u32,
}

/// A bundle as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Encoded {
    format: u32,
    names: Vec<String>,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    shared: Shared,
}

/// The lowest format.
///
/// A higher format level takes its place, so that a release which would stop at that level never becomes a member.
const FORMAT: u32 = 3;

impl BundleKey {
    /// Draws a key.
    pub fn generate(rng: &dyn Rng) -> BundleKey {
        let mut key = [0; 32];
        rng.fill(&mut key);
        BundleKey(key)
    }
}

impl FromStr for BundleKey {
    type Err = BundleError;

    fn from_str(text: &str) -> Result<BundleKey, BundleError> {
        let key = hex::FromHex::from_hex(text);
        key.map(BundleKey).map_err(|_| BundleError::Key)
    }
}

impl fmt::Display for BundleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Logs do not get it.
impl fmt::Debug for BundleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BundleKey(…)")
    }
}

impl Bundle {
    /// Collects the bundle of the master in `dir`. `running` are the settings of its API server, which may have some
    /// from flags instead of from the master's files.
    ///
    /// # Errors
    /// If the settings, or a file that they name, cannot be read.
    pub fn collect(
        dir: &Path,
        members: Vec<Member>,
        running: &BTreeMap<String, String>,
    ) -> Result<Bundle, MasterError> {
        let mut bundle = Bundle {
            shared: Shared::read(dir)?,
            ..Bundle::default()
        };
        // Each master has its own front proxy, which it adds to its settings when it starts.
        let settings = front_proxy::completed(master::settings(dir)?.api);
        let defaults = BTreeMap::from_iter(config::listed(&ApiConfig::default()));
        for (key, in_file) in config::listed(&settings) {
            if let Some(value) = running.get(&key)
                && *value != in_file
                && defaults.get(&key) != Some(value)
                && !is_local(&key)
            {
                // A copy of one of the master's own files would not follow its rotation.
                bundle
                    .shared
                    .set_from(Some(&normalized(dir)?), &key, value.as_str().into())?;
            }
        }
        // A member that was added and has not started may be the one that joins.
        for member in members.into_iter().filter(|one| !one.name.is_empty()) {
            bundle.names.push(member.name);
            bundle.client_urls.extend(member.client_ur_ls);
            bundle.peer_urls.extend(member.peer_ur_ls);
        }
        Ok(bundle)
    }

    /// Seals the bundle: a nonce, then AES-256-GCM.
    ///
    /// # Errors
    /// If it cannot be written, which does not happen.
    pub fn seal(&self, key: &BundleKey) -> Result<Vec<u8>, BundleError> {
        let plain = self.encode()?;
        let mut bytes = Vec::new();
        let sealed = SealingKey::new(&key.0).seal(&[], &plain, &mut bytes);
        sealed.map(|()| bytes).map_err(|_| BundleError::Sealed)
    }

    /// Opens a sealed bundle.
    ///
    /// # Errors
    /// If the key is not its key, or its format is not known.
    pub fn open(sealed: &[u8], key: &BundleKey) -> Result<Bundle, BundleError> {
        let plain = SealingKey::new(&key.0).open(&[], sealed);
        Bundle::decode(&plain.ok_or(BundleError::Sealed)?)
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, BundleError> {
        let encoded = Encoded {
            format: FORMAT.max(self.level),
            names: self.names.clone(),
            peer_urls: self.peer_urls.clone(),
            client_urls: self.client_urls.clone(),
            shared: self.shared.clone(),
        };
        serde_json::to_vec(&encoded).map_err(|_| BundleError::Content)
    }

    pub(super) fn decode(json: &[u8]) -> Result<Bundle, BundleError> {
        let encoded: Encoded = serde_json::from_slice(json).map_err(|_| BundleError::Content)?;
        if !(FORMAT..=raft_store::release::NEWEST).contains(&encoded.format) {
            return Err(BundleError::Content);
        }
        Ok(Bundle {
            names: encoded.names,
            peer_urls: encoded.peer_urls,
            client_urls: encoded.client_urls,
            shared: encoded.shared,
            level: if encoded.format > FORMAT {
                encoded.format
            } else {
                0
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use seams::SeededRng;

    use super::*;

    #[test]
    fn format_3_is_read_and_unknown_ones_are_rejected() {
        let third = br#"{"format":3,"names":["a"],"peer_urls":["https://a:1"],"shared":{"files":{"pki/ca.key":"aw=="},"control_plane":"https://b:2"}}"#;
        let shared = Bundle::decode(third).unwrap().shared;
        assert_eq!(shared.files["pki/ca.key"], b"k");
        assert_eq!(shared.control_plane.as_deref(), Some("https://b:2"));
        for unknown in [br#"{"format":2}"#, br#"{"format":7}"#] {
            assert_eq!(Bundle::decode(unknown), Err(BundleError::Content));
        }
    }

    #[test]
    fn the_previous_release_reads_a_bundle_until_the_upgrade_is_finalized() {
        for (level, format) in [(1, 3), (3, 3), (4, 4), (5, 5), (6, 6)] {
            let json = Bundle {
                level,
                ..Bundle::default()
            }
            .encode()
            .unwrap();
            assert_eq!(
                serde_json::from_slice::<Encoded>(&json).unwrap().format,
                format
            );
            Bundle::decode(&json).unwrap();
        }
    }

    #[test]
    fn fixed_bytes_open() {
        let sealed = "000102030405060708090a0bc084f3495293670ddc50d4e80207a9\
                      cecbb54930aeb324222cb7e38ea45bcfd235209239ad1621f9c517";
        let bundle = Bundle::open(&hex::decode(sealed).unwrap(), &BundleKey([1; 32]));
        assert_eq!(bundle.unwrap().names, ["a"]);
    }

    #[test]
    fn only_its_key_opens_a_bundle() {
        let rng = SeededRng::new(1);
        let (key, other) = (BundleKey::generate(&rng), BundleKey::generate(&rng));
        let bundle = Bundle {
            names: vec!["secret".into()],
            ..Bundle::default()
        };
        let mut sealed = bundle.seal(&key).unwrap();
        assert!(!sealed.windows(6).any(|window| window == b"secret"));
        assert_eq!(key.to_string().parse(), Ok(key.clone()));
        assert_eq!(Bundle::open(&sealed, &key), Ok(bundle));
        assert_eq!(Bundle::open(&sealed, &other), Err(BundleError::Sealed));
        sealed[20] ^= 1;
        assert_eq!(Bundle::open(&sealed, &key), Err(BundleError::Sealed));
        assert_eq!("12".parse::<BundleKey>(), Err(BundleError::Key));
    }
}
