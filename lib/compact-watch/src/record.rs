//! One change as a line of tab-separated fields. Compact JSON contains neither tabs nor newlines.
//!
//! ```text
//! REVISION  MODIFIED|DELETED  KEY  CRC32  PIECE...
//! ```
//!
//! The pieces make up the object's text: `+TEXT` is a literal, and `=START-END` a byte range of its previous text.

use std::collections::HashMap;
use std::ops::Range;

use crate::{DECODED_BYTES_MAX, Error};

/// A change to encode.
pub struct Record<'a> {
    /// The revision of the write.
    pub revision: u64,
    /// Identifies the object among those of its resource.
    pub key: &'a str,
    /// Whether the write deleted the object.
    pub is_deleted: bool,
    /// The text that the client has; empty if it has none.
    pub base: &'a str,
    /// The new text, or the last one of a deleted object.
    pub text: &'a str,
}

impl Record<'_> {
    /// Appends the line.
    pub fn write(&self, out: &mut String) {
        let event = if self.is_deleted { DELETED } else { MODIFIED };
        let key = self.key.escape_default();
        let checksum = checksum(self.text);
        out.push_str(&format!("{}\t{event}\t{key}\t{checksum:x}", self.revision));
        for piece in diff(self.base, self.text) {
            match piece {
                Piece::Copy(range) => out.push_str(&format!("\t={}-{}", range.start, range.end)),
                Piece::Literal(range) => out.extend(["\t+", &self.text[range]]),
            }
        }
        out.push('\n');
    }
}

pub(crate) const DELETED: &str = "DELETED";
/// Also for a new object: informers treat both alike.
const MODIFIED: &str = "MODIFIED";

/// A parsed line, whose delta is yet to be applied.
pub(crate) struct Line<'a> {
    pub(crate) revision: u64,
    pub(crate) event: &'a str,
    pub(crate) key: &'a str,
    checksum: u32,
    pieces: &'a str,
}

impl<'a> Line<'a> {
    pub(crate) fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(5, '\t');
        Some(Self {
            revision: fields.next()?.parse().ok()?,
            event: fields
                .next()
                .filter(|it| [MODIFIED, DELETED].contains(it))?,
            key: fields.next()?,
            checksum: u32::from_str_radix(fields.next()?, 16).ok()?,
            pieces: fields.next()?,
        })
    }

    pub(crate) fn apply(&self, base: &str) -> Result<String, Error> {
        let mut text = String::new();
        for piece in self.pieces.split('\t') {
            text.push_str(match piece.strip_prefix('+') {
                Some(literal) => literal,
                None => {
                    let range = parse_copy(piece).ok_or(Error::Malformed)?;
                    base.get(range).ok_or(Error::WrongBase)?
                }
            });
            if text.len() > DECODED_BYTES_MAX {
                return Err(Error::Malformed);
            }
        }
        match checksum(&text) == self.checksum {
            true => Ok(text),
            false => Err(Error::WrongBase),
        }
    }
}

fn parse_copy(piece: &str) -> Option<Range<usize>> {
    let (start, end) = piece.strip_prefix('=')?.split_once('-')?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

pub(crate) fn checksum(text: &str) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(text.as_bytes());
    crc.sum()
}

enum Piece {
    /// A range of the base.
    Copy(Range<usize>),
    /// A range of the new text.
    Literal(Range<usize>),
}

/// A greedy diff in linear time. Its tokens end at commas, so an endpoint that has moved is found by its address.
fn diff(base: &str, text: &str) -> Vec<Piece> {
    if base.is_empty() {
        return vec![Piece::Literal(0..text.len())];
    }
    let known: HashMap<_, _> = tokens(base).collect();
    let mut pieces = Vec::new();
    for (token, range) in tokens(text) {
        match (pieces.last_mut(), known.get(token)) {
            (Some(Piece::Copy(last)), _) if base[last.end..].starts_with(token) => {
                last.end += token.len();
            }
            (_, Some(found)) => pieces.push(Piece::Copy(found.clone())),
            (Some(Piece::Literal(last)), None) => last.end = range.end,
            (_, None) => pieces.push(Piece::Literal(range)),
        }
    }
    pieces
}

fn tokens(text: &str) -> impl Iterator<Item = (&str, Range<usize>)> {
    text.split_inclusive(',').scan(0, |end, token| {
        *end += token.len();
        Some((token, *end - token.len()..*end))
    })
}
