//! The fields of a certificate that API validation checks. Its signature is not verified.

use jiff::Timestamp;
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::time::ASN1Time;

use crate::{Error, Request, Subject};

const MALFORMED: Error = Error::Structure("certificate");

/// A well-formed certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// Whether its basic constraints have the CA bit.
    pub is_ca: bool,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// The end of its validity, or the last time that the type can hold.
    pub not_after: Timestamp,
    /// The DER of the SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
    /// Alternative names, in ASCII.
    pub dns_names: Vec<String>,
    /// Alternative names, in ASCII.
    pub email_addresses: Vec<String>,
}

impl Certificate {
    /// Reads exactly one certificate.
    ///
    /// # Errors
    /// If it is malformed, repeats an extension, or is followed by more bytes.
    pub fn from_der(bytes: &[u8]) -> Result<Self, Error> {
        Subject::of_certificate(bytes)?;
        let (_, parsed) = x509_parser::parse_x509_certificate(bytes).or(Err(MALFORMED))?;
        let extensions = parsed.extensions_map().or(Err(MALFORMED))?;
        let constraints = parsed.basic_constraints().or(Err(MALFORMED))?;
        let mut names = Request::default();
        if let Some(extension) = extensions.get(&OID_X509_EXT_SUBJECT_ALT_NAME) {
            names.add_names(extension.value)?;
        }
        // RFC 5280's "no expiry", the last second of the year 9999, is out of range.
        let time = |at: ASN1Time| Timestamp::from_second(at.timestamp()).unwrap_or(Timestamp::MAX);
        Ok(Self {
            is_ca: constraints.is_some_and(|found| found.value.ca),
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            public_key: parsed.public_key().raw.to_vec(),
            dns_names: names.dns_names,
            email_addresses: names.email_addresses,
        })
    }
}
