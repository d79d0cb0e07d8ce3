//! Conversions between the forms of a private key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::der::{self, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE};
use crate::reader::Reader;
use crate::{Error, pem};

/// The tag of `[0]`, the curve in an ECPrivateKey.
const PARAMETERS: u8 = 0xa0;

/// Wraps a PKCS #1 or SEC 1 key and its AlgorithmIdentifier in PKCS #8 (RFC 5208). All are DER.
pub fn to_pkcs8(key: &[u8], algorithm: &[u8]) -> Vec<u8> {
    der::sequence([
        &der::unsigned(&[0]),
        algorithm,
        &der::value(OCTET_STRING, key),
    ])
}

/// The `client-key-data` of a key in PEM. An EC key becomes SEC 1, since Java clients take all PKCS #8 keys for RSA.
pub fn kubeconfig_data(key: &[u8]) -> String {
    STANDARD.encode(to_sec1(key).as_ref().map_or(key, String::as_bytes))
}

/// An EC key in SEC 1 (RFC 5915); `None` unless the text is one EC key in PKCS #8. Both are PEM.
fn to_sec1(text: &[u8]) -> Option<String> {
    let [block] = pem::blocks(text).try_into().ok()?;
    let key = unwrap_ec(&block.bytes).ok()?;
    Some(pem::encode("EC PRIVATE KEY", &key))
}

fn unwrap_ec(pkcs8: &[u8]) -> Result<Vec<u8>, Error> {
    let mut info = Reader::whole(pkcs8, SEQUENCE, "PrivateKeyInfo")?;
    info.element(INTEGER)?;
    let mut algorithm = info.enter(SEQUENCE)?;
    algorithm.object_identifier()?;
    // No other algorithm has an identifier as its parameter.
    let curve = der::explicit(0, algorithm.element(OBJECT_IDENTIFIER)?.raw);
    let mut key = info.enter(OCTET_STRING)?.enter(SEQUENCE)?;
    let mut fields = vec![key.element(INTEGER)?.raw, key.element(OCTET_STRING)?.raw];
    if key.next_tag() != Some(PARAMETERS) {
        fields.push(&curve);
    }
    while !key.is_empty() {
        fields.push(key.any()?.raw);
    }
    Ok(der::sequence(fields))
}
