//! `tls-min-version` and `tls-cipher-suites`, with Go's names.

use std::fmt;
use std::str::FromStr;

/// The suites that rustls implements.
const IMPLEMENTED: [&str; 9] = [
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// Go's other suites. They may be listed, and are never offered.
const OBSOLETE: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    Tls10,
    Tls11,
    Tls12,
    Tls13,
}

impl FromStr for TlsVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "VersionTLS10" => Ok(Self::Tls10),
            "VersionTLS11" => Ok(Self::Tls11),
            "VersionTLS12" | "" => Ok(Self::Tls12),
            "VersionTLS13" => Ok(Self::Tls13),
            _ => Err(format!(
                "unknown tls version {text:?}; use VersionTLS12 or VersionTLS13"
            )),
        }
    }
}

impl fmt::Display for TlsVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "VersionTLS1{}", *self as u8)
    }
}

/// A cipher suite, by its IANA name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CipherSuite(&'static str);

impl FromStr for CipherSuite {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // Go also names these two without their hash.
        let name = match text.ends_with("_WITH_CHACHA20_POLY1305") {
            true => format!("{text}_SHA256"),
            false => text.to_string(),
        };
        let found = IMPLEMENTED
            .into_iter()
            .chain(OBSOLETE)
            .find(|known| *known == name);
        found
            .map(Self)
            .ok_or_else(|| format!("Cipher suite {text} not supported or doesn't exist"))
    }
}

impl fmt::Display for CipherSuite {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.0)
    }
}

pub(crate) fn notices(version: Option<TlsVersion>, suites: &[CipherSuite]) -> Vec<String> {
    let old = version.filter(|version| *version < TlsVersion::Tls12);
    let old = old
        .map(|version| format!("tls-min-version={version} has no effect: TLS 1.2 is the minimum"));
    let obsolete = suites.iter().filter(|suite| OBSOLETE.contains(&suite.0));
    let obsolete =
        obsolete.map(|suite| format!("tls-cipher-suites: {suite} is obsolete and is not offered"));
    old.into_iter().chain(obsolete).collect()
}
