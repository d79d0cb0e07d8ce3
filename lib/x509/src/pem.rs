//! PEM blocks, by the rules of Go's `encoding/pem`.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, PAD};

use crate::Error;

/// The label of a certificate.
pub const CERTIFICATE: &str = "CERTIFICATE";

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
const COLUMNS: usize = 64;
/// Go ignores the unused bits of the last digit.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// A block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The label, such as `CERTIFICATE`.
    pub kind: String,
    /// Whether `key: value` lines precede the content.
    pub has_headers: bool,
    /// The decoded content, usually DER.
    pub bytes: Vec<u8>,
}

/// The well-formed blocks of a text. Malformed blocks and other text are skipped.
pub fn blocks(text: &[u8]) -> Vec<Block> {
    candidates(text).into_iter().flatten().collect()
}

/// The DER of the certificates in a text. Like Go, it skips those with headers.
pub fn certificates(text: &[u8]) -> impl Iterator<Item = Vec<u8>> + use<> {
    let blocks = blocks(text).into_iter();
    blocks
        .filter(|block| block.kind == CERTIFICATE && !block.has_headers)
        .map(|block| block.bytes)
}

/// One block, in lines of 64 characters.
pub fn encode(label: &str, content: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in content.chunks(COLUMNS / 4 * 3) {
        BASE64.encode_string(line, &mut text);
        text.push('\n');
    }
    text + &format!("-----END {label}-----\n")
}

/// The first block, and the number of things after it that begin like a block. Unlike [`blocks`], it skips nothing.
pub(crate) fn first(text: &[u8]) -> Result<(Block, usize), Error> {
    let mut candidates = candidates(text).into_iter();
    match candidates.next() {
        Some(Some(block)) => Ok((block, candidates.len())),
        Some(None) if candidates.any(|later| later.is_some()) => Err(Error::MalformedFirstBlock),
        _ => Err(Error::NoRequest),
    }
}

/// One item for each line that has the start of a block anywhere in it: the block, or `None` if it is malformed.
fn candidates(text: &[u8]) -> Vec<Option<Block>> {
    let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
    let has_begin = |line: &[u8]| line.windows(BEGIN.len()).any(|part| part == BEGIN);
    let sections = lines.chunk_by(|_, next| !has_begin(next));
    sections
        .filter(|section| has_begin(section[0]))
        .map(block)
        .collect()
}

/// Reads the lines from one start of a block to the next.
fn block(lines: &[&[u8]]) -> Option<Block> {
    let (begin, rest) = lines.split_first()?;
    let kind = label(begin, BEGIN)?;
    let end = rest.iter().position(|line| line.starts_with(END))?;
    let headers = rest.iter().take_while(|line| line.contains(&b':')).count();
    if label(rest[end], END)? != kind || (headers > 0 && headers >= end) {
        return None;
    }
    let mut digits = rest[headers..end].concat();
    digits.retain(|byte| !b" \t\r\n".contains(byte));
    Some(Block {
        kind: String::from_utf8_lossy(kind).into_owned(),
        has_headers: headers > 0,
        bytes: BASE64.decode(digits).ok()?,
    })
}

fn label<'a>(line: &'a [u8], marker: &[u8]) -> Option<&'a [u8]> {
    let without_break = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n"));
    let mut line = without_break.unwrap_or(line);
    while let [rest @ .., b' ' | b'\t'] = line {
        line = rest;
    }
    line.strip_prefix(marker)?.strip_suffix(DASHES)
}
