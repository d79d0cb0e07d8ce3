//! PKCS#10 certificate requests. Who may request which name is up to admission, the approver and the signer.

use std::collections::BTreeSet;

use crate::der::{BIT_STRING, BOOLEAN_TRUE, INTEGER, OCTET_STRING, SEQUENCE, SET};
use crate::public_key::verify;
use crate::reader::Reader;
use crate::{Error, Subject, pem};

const LABEL: &str = "CERTIFICATE REQUEST";
/// The tag of the attributes: `[0]`, constructed.
const ATTRIBUTES: u8 = 0xa0;
/// 1.2.840.113549.1.9.14
const EXTENSION_REQUEST: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 14];
/// 2.5.29.17
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
const BOOLEAN: u8 = BOOLEAN_TRUE[0];

// The tags of the alternative names that Go reads.
const EMAIL_ADDRESS: u8 = 0x81;
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;

/// The fields of a request that a signer may use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The requested identity.
    pub subject: Subject,
    /// Alternative names, in ASCII.
    pub dns_names: Vec<String>,
    /// Alternative names, in ASCII.
    pub email_addresses: Vec<String>,
    /// Alternative names, of four or sixteen bytes each.
    pub ip_addresses: Vec<Vec<u8>>,
    /// Alternative names, in ASCII.
    pub uris: Vec<String>,
    /// The DER of the SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
    /// Whether that key signed the request.
    pub is_signed: bool,
    /// Why the request must not be approved automatically.
    pub ambiguity: Option<Ambiguity>,
}

/// Something that Go accepts, but in which another reader might see another identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Ambiguity {
    /// Some readers take the first, others the last.
    #[error("the subject has several common names")]
    SeveralCommonNames,
    /// Some readers skip these types.
    #[error("the common name or an organization is a T61String or BMPString")]
    LegacyString,
    /// Some readers end a name at a NUL, and a terminal hides text after others.
    #[error("the common name or an organization has a control character")]
    ControlCharacter,
    /// Only the first is read.
    #[error("the request has several PEM blocks")]
    SeveralBlocks,
}

impl Request {
    /// Reads the first PEM block.
    ///
    /// # Errors
    /// If that block is malformed or no request. A wrong signature is no error: see [`Self::is_signed`].
    pub fn from_pem(text: &[u8]) -> Result<Self, Error> {
        let (block, later_blocks) = pem::first(text)?;
        if block.kind != LABEL {
            return Err(Error::NoRequest);
        }
        let mut request = Self::from_der(&block.bytes)?;
        let several = (later_blocks > 0).then_some(Ambiguity::SeveralBlocks);
        request.ambiguity = request.ambiguity.or(several);
        Ok(request)
    }

    /// Reads a request in DER.
    ///
    /// # Errors
    /// If it is malformed. A wrong signature is no error.
    pub fn from_der(bytes: &[u8]) -> Result<Self, Error> {
        let mut outer = Reader::whole(bytes, SEQUENCE, "certificate request")?;
        let info = outer.element(SEQUENCE)?;
        let algorithm = outer.element(SEQUENCE)?.raw;
        let signature = outer.element(BIT_STRING)?.raw;
        outer.finish()?;

        let mut fields = Reader::new(info.content, "certificate request");
        if fields.element(INTEGER)?.content.len() != 1 {
            return Err(Error::Structure("version"));
        }
        let subject = Subject::parse(fields.element(SEQUENCE)?.raw)?;
        let public_key = fields.element(SEQUENCE)?.raw;
        let attributes = fields.element(ATTRIBUTES)?.content;
        fields.finish()?;

        check_public_key(public_key)?;
        let mut request = Self {
            ambiguity: subject.ambiguity(),
            subject,
            public_key: public_key.to_vec(),
            is_signed: verify(public_key, algorithm, signature, info.raw).is_some(),
            ..Self::default()
        };
        if let Some(names) = requested_names(attributes)? {
            request.add_names(names)?;
        }
        Ok(request)
    }

    pub(crate) fn add_names(&mut self, extension: &[u8]) -> Result<(), Error> {
        let mut names = Reader::whole(extension, SEQUENCE, "subject alternative names")?;
        while !names.is_empty() {
            let name = names.any()?;
            let ascii = |kind: &'static str| match name.content.is_ascii() {
                true => Ok(String::from_utf8_lossy(name.content).into_owned()),
                false => Err(Error::AlternativeName(kind)),
            };
            match (name.tag, name.content.len()) {
                (EMAIL_ADDRESS, _) => self.email_addresses.push(ascii("rfc822Name")?),
                (DNS_NAME, _) => self.dns_names.push(ascii("dNSName")?),
                (URI, _) => self.uris.push(ascii("uniformResourceIdentifier")?),
                (IP_ADDRESS, 4 | 16) => self.ip_addresses.push(name.content.to_vec()),
                (IP_ADDRESS, length) => return Err(Error::AddressLength(length)),
                _ => {}
            }
        }
        Ok(())
    }
}

/// The key goes into the certificate as it is, so nothing else may travel with it.
fn check_public_key(info: &[u8]) -> Result<(), Error> {
    let mut fields = Reader::whole(info, SEQUENCE, "public key")?;
    let mut algorithm = fields.enter(SEQUENCE)?;
    algorithm.object_identifier()?;
    if !algorithm.is_empty() {
        algorithm.any()?;
    }
    algorithm.finish()?;
    fields.element(BIT_STRING)?;
    fields.finish()
}

/// The value of the requested extension for alternative names. No other extension reaches a certificate.
fn requested_names(attributes: &[u8]) -> Result<Option<&[u8]>, Error> {
    let mut attributes = Reader::new(attributes, "attributes");
    let mut seen = BTreeSet::new();
    let mut names = None;
    while !attributes.is_empty() {
        let mut attribute = attributes.enter(SEQUENCE)?;
        let kind = attribute.object_identifier()?;
        let values = attribute.element(SET)?.content;
        attribute.finish()?;
        if kind != EXTENSION_REQUEST || values.is_empty() {
            continue;
        }
        let mut extensions = Reader::whole(values, SEQUENCE, "extensions")?;
        while !extensions.is_empty() {
            let (kind, value) = extension(extensions.enter(SEQUENCE)?)?;
            if !seen.insert(kind) {
                return Err(Error::DuplicateExtension);
            }
            if kind == ALTERNATIVE_NAMES {
                names = Some(value);
            }
        }
    }
    Ok(names)
}

/// The object identifier and the value of an extension.
fn extension(mut fields: Reader<'_>) -> Result<(&[u8], &[u8]), Error> {
    let kind = fields.object_identifier()?;
    if fields.next_tag() == Some(BOOLEAN) && !matches!(fields.any()?.content, [0x00 | 0xff]) {
        return Err(Error::Structure("extensions"));
    }
    let value = fields.element(OCTET_STRING)?.content;
    fields.finish()?;
    Ok((kind, value))
}
