//! The writer: compact, with Go's escapes (which include `<`, `>` and `&`).

use crate::doc::{Doc, Kind, Node, Span};

/// Appends a value as compact JSON.
pub fn write(node: Node<'_>, out: &mut Vec<u8>) {
    match node.kind() {
        Kind::Null => out.extend_from_slice(b"null"),
        Kind::False => out.extend_from_slice(b"false"),
        Kind::True => out.extend_from_slice(b"true"),
        Kind::Int => write_int(node.cell().as_int(), out),
        Kind::Number => out.extend_from_slice(node.as_number().unwrap_or("0").as_bytes()),
        Kind::String => write_span(node.doc(), node.cell().span(), out),
        Kind::List => {
            out.push(b'[');
            for (at, child) in node.children().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                write(child, out);
            }
            out.push(b']');
        }
        Kind::Object => {
            out.push(b'{');
            for (at, child) in node.children().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                write_span(child.doc(), child.cell().key, out);
                out.push(b':');
                write(child, out);
            }
            out.push(b'}');
        }
    }
}

fn write_int(value: i64, out: &mut Vec<u8>) {
    let mut digits = [0; 20];
    let mut at = digits.len();
    let mut rest = value.unsigned_abs();
    loop {
        at -= 1;
        digits[at] = b'0' + u8::try_from(rest % 10).unwrap_or_default();
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&digits[at..]);
}

/// Bytes that cannot be copied: controls, quote, backslash, what HTML minds, and the first byte of
/// U+2028 and U+2029, which JavaScript minds.
const SPECIAL: [bool; 256] = {
    let mut table = [false; 256];
    let mut at = 0;
    while at < 0x20 {
        table[at] = true;
        at += 1;
    }
    let mut others: &[u8] = b"\"\\<>&\xe2";
    while let [first, rest @ ..] = others {
        table[*first as usize] = true;
        others = rest;
    }
    table
};

/// How many bytes at the start of a word need no attention.
fn plain_bytes(word: [u8; 8]) -> usize {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const HIGH: u64 = 0x8080_8080_8080_8080;
    // The classic test for a byte below a bound; it errs only behind one that is.
    let below = |x: u64, bound: u64| x.wrapping_sub(ONES * bound) & !x & HIGH;
    let word = u64::from_le_bytes(word);
    let is = |byte: u8, ignored: u8| {
        let [byte, ignored] = [byte | ignored, ignored].map(|one| ONES * u64::from(one));
        below((word | ignored) ^ byte, 1)
    };
    // `<` and `>` differ in one bit, as do `"` and `&`.
    let found = is(b'<', 2) | is(b'"', 4) | is(b'\\', 0) | is(0xe2, 0) | below(word, 0x20);
    found.trailing_zeros() as usize / 8
}

/// Appends a string of a document. Most are short and plain: they are copied in whole words, with whatever follows
/// them in the document, and cut to length.
fn write_span(doc: &Doc, span: Span, out: &mut Vec<u8>) {
    let (start, len) = (out.len(), span.len as usize);
    out.push(b'"');
    let (words, _) = doc.text.as_bytes()[span.at as usize..].as_chunks::<8>();
    for (at, word) in words.iter().enumerate() {
        out.extend_from_slice(word);
        let plain = plain_bytes(*word);
        if at * 8 + plain >= len {
            out.truncate(start + 1 + len);
            return out.push(b'"');
        }
        if plain < 8 {
            break;
        }
    }
    out.truncate(start);
    write_string(doc.slice(span), out);
}

/// Appends a JSON string.
pub fn write_string(text: &str, out: &mut Vec<u8>) {
    let bytes = text.as_bytes();
    out.reserve(bytes.len() + 2);
    out.push(b'"');
    let mut start = 0;
    // Most texts need nothing, which is found out eight bytes at a time.
    let words = bytes.as_chunks::<8>().0.iter();
    let plain = words.take_while(|word| plain_bytes(**word) == 8).count() * 8;
    for (at, byte) in bytes.iter().enumerate().skip(plain) {
        if !SPECIAL[usize::from(*byte)] {
            continue;
        }
        if *byte == 0xe2 {
            let separator =
                bytes.get(at + 1) == Some(&0x80) && matches!(bytes.get(at + 2), Some(0xa8 | 0xa9));
            if separator {
                out.extend_from_slice(&bytes[start..at]);
                out.extend_from_slice(b"\\u202");
                out.push(if bytes[at + 2] == 0xa8 { b'8' } else { b'9' });
                start = at + 3;
            }
            continue;
        }
        out.extend_from_slice(&bytes[start..at]);
        start = at + 1;
        escape(*byte, out);
    }
    out.extend_from_slice(&bytes[start..]);
    out.push(b'"');
}

fn escape(byte: u8, out: &mut Vec<u8>) {
    let short = match byte {
        b'"' | b'\\' => byte,
        0x08 => b'b',
        0x0c => b'f',
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        _ => {
            const HEX: &[u8; 16] = b"0123456789abcdef";
            out.extend_from_slice(b"\\u00");
            out.push(HEX[usize::from(byte >> 4)]);
            out.push(HEX[usize::from(byte & 15)]);
            return;
        }
    };
    out.extend_from_slice(&[b'\\', short]);
}

/// A float as Go writes it: shortest digits, an exponent below 1e-6 and from 1e21.
pub(crate) fn float(value: f64) -> String {
    let size = value.abs();
    if size != 0.0 && !(1e-6..1e21).contains(&size) {
        // Rust writes `1e21` where Go writes `1e+21`.
        let text = format!("{value:e}");
        return match text.contains("e-") {
            true => text,
            false => text.replace('e', "e+"),
        };
    }
    format!("{value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_is_written_alike_wherever_it_stands_in_a_word() {
        for character in ('\0'..='\u{ff}').chain(['\u{2028}', '€']) {
            let mut alone = Vec::new();
            write_string(&character.to_string(), &mut alone);
            let alone = str::from_utf8(&alone[1..alone.len() - 1]).unwrap();
            for before in (0..18).map(|count| "a".repeat(count)) {
                let mut doc = Doc::new();
                let id = doc.set_path(&["a key that follows"], &format!("{before}{character}"));
                assert_eq!(doc.node(id).to_string(), format!("\"{before}{alone}\""));
            }
        }
    }
}
