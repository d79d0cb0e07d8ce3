//! Builds subjects, requests and certificates from raw parts, including those that no library would write.

use std::sync::LazyLock;

use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use x509::der::{self, sequence, value};
use x509::pem;

pub(crate) const CN: &[u8] = &[0x55, 4, 3];
pub(crate) const O: &[u8] = &[0x55, 4, 10];
pub(crate) const OU: &[u8] = &[0x55, 4, 11];
pub(crate) const UID: &[u8] = &[0x2b, 6, 1, 4, 1, 0x83, 0xc2, 0x53, 2];

pub(crate) const UTF8: u8 = 0x0c;
pub(crate) const PRINTABLE: u8 = 0x13;
pub(crate) const T61: u8 = 0x14;
pub(crate) const BMP: u8 = 0x1e;
pub(crate) const SET: u8 = 0x31;

static KEY: LazyLock<KeyPair> =
    LazyLock::new(|| KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap());

fn oid(content: &[u8]) -> Vec<u8> {
    value(der::OBJECT_IDENTIFIER, content)
}

fn ed25519() -> Vec<u8> {
    sequence([oid(&[0x2b, 101, 112])])
}

fn signed(body: Vec<u8>) -> Vec<u8> {
    let signature = der::bits(&KEY.sign(&body).unwrap());
    sequence([body, ed25519(), signature])
}

pub(crate) fn attribute(kind: &[u8], tag: u8, text: impl AsRef<[u8]>) -> Vec<u8> {
    sequence([oid(kind), value(tag, text.as_ref())])
}

/// A relative distinguished name of one attribute.
pub(crate) fn rdn(kind: &[u8], tag: u8, text: impl AsRef<[u8]>) -> Vec<u8> {
    value(SET, &attribute(kind, tag, text))
}

pub(crate) fn bmp(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// The attribute that requests these alternative names.
pub(crate) fn names(names: &[Vec<u8>]) -> Vec<u8> {
    let names = value(der::OCTET_STRING, &sequence(names));
    let extensions = sequence([sequence([oid(&[0x55, 29, 17]), names])]);
    let kind = oid(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 14]);
    sequence([kind, value(SET, &extensions)])
}

pub(crate) fn request(subject: &[u8], attributes: &[u8]) -> String {
    let body = sequence([
        der::unsigned(&[0]),
        subject.to_vec(),
        KEY.subject_public_key_info(),
        der::explicit(0, attributes),
    ]);
    pem::encode("CERTIFICATE REQUEST", &signed(body))
}

/// A certificate with the subject as it is, which is how release 0.2.0 signed.
pub(crate) fn certificate(subject: &[u8]) -> Vec<u8> {
    let time = der::time(jiff::Timestamp::UNIX_EPOCH);
    signed(sequence([
        der::explicit(0, &der::unsigned(&[2])),
        der::unsigned(&[1]),
        ed25519(),
        sequence([rdn(CN, UTF8, "ca")]),
        sequence([&time, &time]),
        subject.to_vec(),
        KEY.subject_public_key_info(),
    ]))
}
