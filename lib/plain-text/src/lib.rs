//! The one function that turns the bytes of a file into text. `seams::Disk::read_text` applies it to a path.

use std::borrow::Cow;
use std::fmt::Display;
use std::io;
use std::path::Path;

/// The bytes are malformed in their encoding. It quotes none of them, since they may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid {encoding}: save the file as UTF-8")]
pub struct NotText {
    /// `UTF-8`, `UTF-16LE` or `UTF-16BE`.
    pub encoding: &'static str,
    /// Counted from 1.
    pub line: usize,
}

/// Decodes UTF-8, or the encoding that a byte order mark names. The mark is not part of the text.
///
/// # Errors
/// If any byte is malformed: nothing is replaced.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, encoding, had_errors) = encoding_rs::UTF_8.decode(bytes);
    if !had_errors {
        return Ok(text);
    }
    let valid = text.chars().take_while(|c| *c != '\u{fffd}');
    Err(NotText {
        encoding: encoding.name(),
        line: 1 + valid.filter(|c| *c == '\n').count(),
    })
}

/// [`decode`] for the contents of the file at `path`.
///
/// # Errors
/// Also if a byte order mark is left at the start of a line, where it would hide a PEM block or change a token. The
/// error has the file's name; callers add the path, as for any `io::Error`.
pub fn decode_file(bytes: &[u8], path: &Path) -> io::Result<String> {
    let invalid = |why: &dyn Display| {
        let name = path.file_name().unwrap_or_default().display();
        io::Error::new(io::ErrorKind::InvalidData, format!("in {name}, {why}"))
    };
    let text = decode(bytes).map_err(|error| invalid(&error))?;
    match text.lines().position(|line| line.starts_with('\u{feff}')) {
        Some(index) => Err(invalid(&format_args!(
            "line {} begins with a byte order mark: save files without one before you join them",
            index + 1
        ))),
        None => Ok(text.into_owned()),
    }
}
