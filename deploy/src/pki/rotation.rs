//! Certificates during a rotation: CA files that are bundles, and certificates that move to another CA.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rcgen::{Issuer, KeyPair};
use x509::pem::certificates;
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::nom;

use super::ledger::Ledger;
use super::{Authority, Pair, PkiError, Request, content_error, file_error, new_authority, read};
use crate::files;

/// Whether the first certificate of `certificate` is signed by a CA of the bundle. Both are PEM.
pub fn is_issued_by(certificate: &[u8], bundle: &[u8]) -> bool {
    let leaf = certificates(certificate).next();
    leaf.is_some_and(|leaf| is_der_issued_by(&leaf, bundle))
}

/// [`is_issued_by`] for a certificate in DER.
pub fn is_der_issued_by(certificate: &[u8], bundle: &[u8]) -> bool {
    let has_signed = |ca: Vec<u8>| match (parse(certificate), parse(&ca)) {
        (Ok(leaf), Ok(ca)) => leaf.verify_signature(Some(ca.public_key())).is_ok(),
        _ => false,
    };
    certificates(bundle).any(has_signed)
}

/// Whether two bundles have a certificate in common.
pub fn overlap(one: &[u8], other: &[u8]) -> bool {
    certificates(one).any(|ca| certificates(other).any(|known| known == ca))
}

/// Whether a rotation or a retirement leads from the bundle `earlier` to `later`, going by the ages of their CAs.
/// A bundle without a readable CA proves nothing.
pub fn is_rotated(earlier: &[u8], later: &[u8]) -> bool {
    let oldest_and_newest = |bundle| {
        let start = |ca: Vec<u8>| Some(parse(&ca).ok()?.validity().not_before.timestamp());
        let starts: Vec<i64> = certificates(bundle).filter_map(start).collect();
        starts
            .iter()
            .min()
            .copied()
            .zip(starts.iter().max().copied())
    };
    let ages = oldest_and_newest(earlier).zip(oldest_and_newest(later));
    ages.is_some_and(|(earlier, later)| earlier < later)
}

/// Appends the PEM blocks that a bundle lacks.
pub fn append(bundle: &mut String, more: &str) {
    let mut block = String::new();
    for line in more.lines() {
        if line.starts_with("-----BEGIN ") {
            block.clear();
        }
        block.extend([line, "\n"]);
        if line.starts_with("-----END ") && !bundle.contains(block.trim_end()) {
            if !bundle.is_empty() && !bundle.ends_with('\n') {
                bundle.push('\n');
            }
            bundle.push_str(&block);
        }
    }
}

/// The certificate and key of a new CA, as PEM.
pub(crate) fn new_ca(common_name: &str) -> Result<(String, String), PkiError> {
    new_authority(common_name).map_err(failed(common_name))
}

/// Has a CA, given as PEM, issue a pair's certificate unless it already did. Returns whether it was issued.
pub(crate) fn reissue(
    pair: &Pair,
    request: &Request,
    (bundle, ca_key): (&str, &str),
) -> Result<bool, PkiError> {
    let is_resumed = finish(pair)?;
    if is_issued_by(read(&pair.cert)?.as_bytes(), bundle.as_bytes()) && pair.load_key().is_ok() {
        return Ok(is_resumed);
    }
    let ca_key = KeyPair::from_pem(ca_key).map_err(failed(&request.common_name))?;
    let authority = Authority {
        issuer: issuer(bundle, ca_key).map_err(|why| content_error(&pair.cert, why))?,
        files: pair.clone(),
    };
    rekey(&authority, pair, request).map(|()| true)
}

/// Moves a pair to another CA, with a new key: certificates are public, so a copy of the previous key would work with
/// the new one.
pub(super) fn rekey(authority: &Authority, pair: &Pair, request: &Request) -> Result<(), PkiError> {
    let key = KeyPair::generate().map_err(failed(&request.common_name))?;
    let both = key.serialize_pem() + &authority.issue(request, &key)?;
    write(&journal(pair), &both, files::SECRET)?;
    finish(pair).map(drop)
}

/// Completes the replacements of pairs that a crash interrupted. No server can start with half of one.
///
/// # Errors
/// If a file cannot be read or written.
pub fn finish_interrupted(pki: &Path) -> Result<(), PkiError> {
    for (name, ..) in Ledger::open(pki)?.requests() {
        finish(&Pair::at(pki, name))?;
    }
    Ok(())
}

/// Has a new key and its certificate until both are in place.
fn journal(pair: &Pair) -> PathBuf {
    pair.key.with_extension("next")
}

/// Moves the journal's contents into the pair. Returns whether there was one.
fn finish(pair: &Pair) -> Result<bool, PkiError> {
    let journal = journal(pair);
    let both = match std::fs::read_to_string(&journal) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        both => both.map_err(|error| file_error("read", &journal, error))?,
    };
    let at = both.find("-----BEGIN CERTIFICATE").unwrap_or_default();
    let (key, certificate) = both.split_at(at);
    if !KeyPair::from_pem(key).is_ok_and(|key| has_key(certificate, &key)) {
        let why = "it is not a key with its certificate: remove it".into();
        return Err(content_error(&journal, why));
    }
    write(&pair.key, key, files::SECRET)?;
    write(&pair.cert, certificate, files::PUBLIC)?;
    // If a power cut undoes this, the same pair is written again.
    let removed = files::gone(std::fs::remove_file(&journal));
    removed.map_err(|error| file_error("remove", &journal, error))?;
    Ok(true)
}

fn write(path: &Path, pem: &str, mode: u32) -> Result<(), PkiError> {
    files::replace(path, pem.as_bytes(), mode).map_err(|error| file_error("write", path, error))
}

/// The CA of a bundle that has this key.
pub(super) fn issuer(bundle: &str, key: KeyPair) -> Result<Issuer<'static, KeyPair>, String> {
    for der in certificates(bundle.as_bytes()) {
        let certificate = parse(&der).map_err(|error| error.to_string())?;
        if *certificate.public_key().subject_public_key.data != *key.public_key_raw() {
            continue;
        }
        if !certificate.is_ca() {
            return Err("it is not a CA certificate".into());
        }
        let issuer = Issuer::from_ca_cert_der(&der.as_slice().into(), key);
        return issuer.map_err(|error| error.to_string());
    }
    Err("none of its certificates has the CA's key".into())
}

/// Whether a certificate of a PEM file has this key.
pub(super) fn has_key(bundle: &str, key: &KeyPair) -> bool {
    certificates(bundle.as_bytes()).any(|der| {
        let parsed = parse(&der);
        parsed.is_ok_and(|one| *one.public_key().subject_public_key.data == *key.public_key_raw())
    })
}

/// The key of each CA of a bundle; `None` if one is not among the candidates. All are PEM.
pub(crate) fn keys_of(bundle: &[u8], candidates: &[&str]) -> Option<Vec<String>> {
    let key_of = |der: Vec<u8>| {
        let ca = parse(&der).ok()?;
        let public = &*ca.public_key().subject_public_key.data;
        let is_its =
            |pem: &str| KeyPair::from_pem(pem).is_ok_and(|key| key.public_key_raw() == public);
        candidates
            .iter()
            .copied()
            .find(|pem| is_its(pem))
            .map(String::from)
    };
    certificates(bundle).map(key_of).collect()
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, nom::Err<X509Error>> {
    x509_parser::parse_x509_certificate(der).map(|(_, certificate)| certificate)
}

fn failed(subject: &str) -> impl FnOnce(rcgen::Error) -> PkiError {
    move |source| PkiError::Issue {
        subject: subject.into(),
        source,
    }
}
