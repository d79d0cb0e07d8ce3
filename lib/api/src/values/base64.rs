//! Base64 as Go reads and writes bytes: the standard alphabet with padding; line breaks are ignored.

use std::fmt;

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};

/// Go ignores the unused bits of the last symbol.
const ENGINE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// Where text stops being base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CorruptInput(pub usize);

impl std::error::Error for CorruptInput {}

impl fmt::Display for CorruptInput {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "illegal base64 data at input byte {}", self.0)
    }
}

/// Appends the text of some bytes.
pub fn encode(bytes: &[u8], out: &mut String) {
    ENGINE.encode_string(bytes, out);
}

/// The bytes of a text.
///
/// # Errors
///
/// If it is not base64.
pub fn decode(text: &str) -> Result<Vec<u8>, CorruptInput> {
    // Line breaks are rare, so the text is not searched for them first.
    let decoded = ENGINE.decode(text);
    let decoded = decoded.or_else(|_| ENGINE.decode(text.replace(['\r', '\n'], "")));
    decoded.map_err(|_| CorruptInput(error_offset(text)))
}

/// The offset that Go reports for invalid text. The crate's differs around padding, and counts no line breaks.
fn error_offset(text: &str) -> usize {
    let bytes = text.bytes().enumerate();
    let symbols = bytes.filter(|(_, byte)| !matches!(byte, b'\r' | b'\n'));
    let is_data = |(_, byte): &(usize, u8)| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    let data = symbols.clone().take_while(is_data).count();
    let mut rest = symbols.skip(data);
    match (data % 4, rest.next(), rest.next(), rest.next()) {
        // The last group is incomplete.
        (partial, None, ..) => text.len() - partial,
        // The second `=` is missing.
        (2, Some((_, b'=')), None, _) => text.len(),
        (2, Some((_, b'=')), Some((at, byte)), _) if byte != b'=' => at - 1,
        // Something follows the padding.
        (2, Some((_, b'=')), _, Some((at, _))) | (3, Some((_, b'=')), Some((at, _)), _) => at,
        (_, Some((at, _)), ..) => at,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back() {
        for text in ["", "AA==", "AAA=", "AAAA", "/+8B", "aGVsbG8gd29ybGQ="] {
            let mut again = String::new();
            encode(&decode(text).unwrap(), &mut again);
            assert_eq!(again, text);
        }
        assert_eq!(decode("aGVs\r\nbG8=").unwrap(), b"hello");
        assert_eq!(decode("QR=\n=\n").unwrap(), b"A");
    }

    #[test]
    fn bad_text_is_refused() {
        for text in [
            "A", "AA", "AA=", "A===", "AAA=A", "====", "AA!A", "AAAA=", "AA=A", "é",
        ] {
            assert!(decode(text).is_err(), "{text}");
        }
        for (text, at) in [
            ("AA!A", 2),
            ("AAAA5x", 4),
            ("A", 0),
            ("AA=", 3),
            ("AA=A", 2),
            ("AA==x", 4),
            ("AAA=AAAA", 4),
            ("AA\r\nAA!", 6),
        ] {
            let error = format!("illegal base64 data at input byte {at}");
            assert_eq!(decode(text).unwrap_err().to_string(), error, "{text}");
        }
    }
}
