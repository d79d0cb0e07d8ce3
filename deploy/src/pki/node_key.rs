//! The keys of a node.
//!
//! Its client certificate shares one file with a key, and each renewal replaces both. The machine key is that of the
//! first certificate. It is kept beside that file, with the extension `key`, and proves the node's name at a later join.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, KeyPair, PublicKeyData};
use ring::digest::{SHA256, digest};

use super::{
    Authority, PkiError, Request, content_error, file_error, read, subject, with_certificate,
};
use crate::files;

/// A key of a node, and the request for its certificate.
pub struct NodeKey {
    pair: KeyPair,
    /// The request, as PEM.
    pub request: String,
}

impl NodeKey {
    /// Generates a key.
    ///
    /// # Errors
    /// If that fails.
    pub fn generate(node: &str) -> Result<NodeKey, PkiError> {
        NodeKey::new(node, None)
    }

    /// The machine key that belongs to the file of a certificate, or a new one. Nothing is written.
    ///
    /// # Errors
    /// If the stored key is unreadable. It is never replaced, since the name would be lost.
    pub fn of_machine(node: &str, certificate: &Path) -> Result<NodeKey, PkiError> {
        let pair = stored(certificate)?.or_else(|| key_in(certificate));
        NodeKey::new(node, pair)
    }

    /// The file of the machine key.
    pub fn machine_key_file(certificate: &Path) -> PathBuf {
        certificate.with_extension("key")
    }

    /// Makes the key in the file of a certificate the machine key, unless there is one.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn ensure_machine_key(certificate: &Path) -> Result<(), PkiError> {
        let path = NodeKey::machine_key_file(certificate);
        let Some(pair) = key_in(certificate).filter(|_| !path.exists()) else {
            return Ok(());
        };
        match files::create(&path, pair.serialize_pem().as_bytes(), files::SECRET) {
            // A master and its node both do this.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created.map_err(|error| file_error("create", &path, error)),
        }
    }

    /// The fingerprint of the machine key, if there is such a key.
    ///
    /// # Errors
    /// If it is unreadable.
    pub fn machine_fingerprint(certificate: &Path) -> Result<Option<String>, PkiError> {
        Ok(stored(certificate)?.as_ref().map(fingerprint))
    }

    /// Whether the certificate in a file is that of this node.
    ///
    /// # Errors
    /// If the file has no readable certificate.
    pub fn is_of(path: &Path, node: &str) -> Result<bool, PkiError> {
        let user = api::user_name::of_node(node);
        with_certificate(path, |certificate| {
            let subject = x509::Subject::of_certificate(certificate.as_raw());
            subject.is_ok_and(|subject| subject.common_name() == user)
        })
    }

    /// Writes a certificate for the machine key, as [`NodeKey::keep`] does. Unless an `owner` is given it
    /// names that key, so that not even a master's node takes the name of another machine.
    pub(crate) fn issue(
        authority: &Authority,
        node: &str,
        path: &Path,
        owner: Option<&str>,
    ) -> Result<(), PkiError> {
        let key = NodeKey::of_machine(node, path)?;
        let request = Request::client(&api::user_name::of_node(node), "system:nodes");
        let owner = owner.map_or_else(|| fingerprint(&key.pair), String::from);
        let certificate = authority.issue_with_uri(&request, &key.pair, Some(&owner))?;
        key.keep(certificate.as_bytes(), path)
    }

    /// Replaces a file with the certificate and this key, so that a reader finds two that belong together.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn keep(&self, certificate: &[u8], path: &Path) -> Result<(), PkiError> {
        let both = [certificate, b"\n", self.pair.serialize_pem().as_bytes()].concat();
        if let Some(dir) = path.parent().filter(|dir| !dir.exists()) {
            files::private_dir(dir).map_err(|error| file_error("create", dir, error))?;
        }
        // Before, for a node that has only a certificate so far; after, for a first join.
        NodeKey::ensure_machine_key(path)?;
        files::replace(path, &both, files::SECRET)
            .map_err(|error| file_error("write", path, error))?;
        NodeKey::ensure_machine_key(path)
    }

    fn new(node: &str, pair: Option<KeyPair>) -> Result<NodeKey, PkiError> {
        let common_name = api::user_name::of_node(node);
        let made = || {
            let pair = pair.map_or_else(KeyPair::generate, Ok)?;
            let mut params = CertificateParams::default();
            params.distinguished_name = subject(&common_name, &["system:nodes".into()]);
            let request = params.serialize_request(&pair)?.pem()?;
            Ok(NodeKey { pair, request })
        };
        made().map_err(|source| PkiError::Issue {
            subject: common_name.clone(),
            source,
        })
    }
}

/// The name that the API server gives a key in a certificate request.
fn fingerprint(pair: &KeyPair) -> String {
    let hash = digest(&SHA256, &pair.subject_public_key_info());
    format!("urn:trireme:node-key:{}", hex::encode(hash))
}

fn stored(certificate: &Path) -> Result<Option<KeyPair>, PkiError> {
    let path = NodeKey::machine_key_file(certificate);
    if !path.exists() {
        return Ok(None);
    }
    let pair = KeyPair::from_pem(&read(&path)?).map_err(|error| {
        let remedy = "restore it, or delete it and the machine's Node";
        content_error(&path, format!("{error}: {remedy}"))
    });
    pair.map(Some)
}

/// `None` if the file is missing or damaged, which a join repairs.
fn key_in(certificate: &Path) -> Option<KeyPair> {
    let blocks = x509::pem::blocks(read(certificate).ok()?.as_bytes());
    let block = blocks.iter().find(|block| block.kind == "PRIVATE KEY")?;
    KeyPair::try_from(block.bytes.as_slice()).ok()
}
