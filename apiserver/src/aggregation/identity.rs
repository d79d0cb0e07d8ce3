//! How a backend learns who sent a request: the server shows the front proxy's client certificate and names the
//! user in `X-Remote-*` headers.

use std::path::PathBuf;
use std::sync::Arc;

use apiserver_access::outbound::{self, Identity, Servers};
use apiserver_protocol::user::User;
use arc_swap::ArcSwapOption;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use seams::Disk;

/// The bytes that are escaped in the key of an extra value: `%`, and all that a header name cannot hold.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A certificate chain and its key, in PEM.
#[derive(PartialEq, Eq)]
pub(super) struct KeyPair {
    pub(super) chain: Vec<u8>,
    pub(super) key: Vec<u8>,
}

/// The client certificate for aggregated API servers. The default has none.
#[derive(Default)]
pub struct ProxyCertificate {
    files: Option<(PathBuf, PathBuf)>,
    current: ArcSwapOption<KeyPair>,
}

impl ProxyCertificate {
    /// Reads the certificate and its key.
    ///
    /// # Errors
    ///
    /// If a file is unreadable, or the two do not belong together.
    pub fn load(certificate: PathBuf, key: PathBuf, disk: &dyn Disk) -> Result<Self, String> {
        let loaded = Self {
            files: Some((certificate, key)),
            current: ArcSwapOption::empty(),
        };
        loaded.reload(disk)?;
        Ok(loaded)
    }

    /// Reads the files again. After an error the previous certificate stays in use.
    pub(crate) fn reload(&self, disk: &dyn Disk) -> Result<(), String> {
        let Some((certificate, key)) = &self.files else {
            return Ok(());
        };
        let read = |path: &PathBuf| {
            let bytes = disk.read_text(path).map(String::into_bytes);
            bytes.map_err(|error| format!("{}: {error}", path.display()))
        };
        let pair = KeyPair {
            chain: read(certificate)?,
            key: read(key)?,
        };
        let identity = Identity {
            certificate: Some((&pair.chain, &pair.key)),
            ..Identity::default()
        };
        outbound::connector(&identity, Servers::Any)
            .map_err(|error| format!("{}: {error}", certificate.display()))?;
        self.current.store(Some(Arc::new(pair)));
        Ok(())
    }

    pub(super) fn current(&self) -> Option<Arc<KeyPair>> {
        self.current.load_full()
    }
}

/// Adds the headers that name a user. The client's own must have been removed.
///
/// # Errors
///
/// If a header cannot hold a value unchanged. Dropping or trimming it would change who the user is.
pub(crate) fn set_user_headers(headers: &mut HeaderMap, user: &User) -> Result<(), String> {
    let mut append = |name: &str, value: &str| {
        let invalid = || format!("cannot send {value:?} in the header {name}");
        // Receivers strip blanks around a value.
        if value.trim_matches([' ', '\t']) != value {
            return Err(invalid());
        }
        let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
        headers.try_append(header, value).map_err(|_| invalid())
    };
    append("x-remote-user", &user.name)?;
    if !user.uid.is_empty() {
        append("x-remote-uid", &user.uid)?;
    }
    for group in &user.groups {
        append("x-remote-group", group)?;
    }
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", utf8_percent_encode(key, ESCAPED));
        for value in values {
            append(&name, value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_keys_are_escaped() {
        let mut user = User::new("jürgen", &["a", "b"]);
        user.extra
            .insert("x.io/100%".into(), vec!["1".into(), "2".into()]);
        let mut headers = HeaderMap::new();
        set_user_headers(&mut headers, &user).unwrap();
        assert_eq!(headers["x-remote-user"].as_bytes(), "jürgen".as_bytes());
        assert_eq!(
            Vec::from_iter(headers.get_all("x-remote-group")),
            ["a", "b"]
        );
        let extra = headers.get_all("x-remote-extra-x.io%2f100%25");
        assert_eq!(Vec::from_iter(extra), ["1", "2"]);
    }

    #[test]
    fn names_that_a_header_would_change_are_rejected() {
        for name in ["eve\r\nx-remote-group: system:masters", " admin"] {
            let result = set_user_headers(&mut HeaderMap::new(), &User::new(name, &[]));
            assert!(result.unwrap_err().contains("x-remote-user"), "{name}");
        }
    }
}
