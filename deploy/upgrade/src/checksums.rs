//! Reads `SHA256SUMS`, in both formats of `sha256sum`.

use std::collections::BTreeSet;
use std::path::Path;

use deploy::files::read_bounded;

use crate::{Error, Result};

/// Room for the checksums of a whole mirror. A signed file has a lower limit.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// A byte order mark counts as one, since files get concatenated.
pub(crate) const LINE_BREAKS: [char; 3] = ['\n', '\r', '\u{feff}'];

/// The checksum that the file beside a package has for it, in lower case. It blocks.
pub(crate) fn of(package: &Path) -> Result<String> {
    let file = package.with_file_name("SHA256SUMS");
    let name = package
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let mut sums = match read_bounded(&file, MAX_FILE_BYTES) {
        Ok(bytes) => find(&bytes, &name),
        Err(error) => return Err(Error::NoChecksums(file, error)),
    };
    match sums.pop_first() {
        Some(sum) if sums.is_empty() => Ok(sum),
        Some(_) => Err(Error::Ambiguous { file, name }),
        None => Err(Error::NotListed { file, name }),
    }
}

/// Whether a line has this checksum, under any name.
pub(crate) fn lists(bytes: &[u8], sha256: &str) -> bool {
    let text = decode(bytes);
    let mut entries = text.split(LINE_BREAKS).filter_map(entry);
    entries.any(|(sum, _)| sum.eq_ignore_ascii_case(sha256))
}

fn find(bytes: &[u8], name: &str) -> BTreeSet<String> {
    let text = decode(bytes);
    let entries = text.split(LINE_BREAKS).filter_map(entry);
    let named = entries.filter(|(_, path)| path.rsplit(['/', '\\']).next() == Some(name));
    named.map(|(sum, _)| sum.to_lowercase()).collect()
}

/// PowerShell redirects output as UTF-16.
pub(crate) fn decode(bytes: &[u8]) -> String {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(bytes).into_owned(),
    };
    let pairs = bytes.as_chunks::<2>().0.iter().copied();
    String::from_utf16_lossy(&Vec::from_iter(pairs.map(unit)))
}

/// The checksum and the path of a line.
fn entry(line: &str) -> Option<(&str, &str)> {
    let (sum, path) = match line.trim().strip_prefix("SHA256 (") {
        Some(tagged) => tagged.rsplit_once(") = ").map(|(path, sum)| (sum, path))?,
        None => line.trim().split_once(char::is_whitespace)?,
    };
    let is_valid = sum.len() == 64 && sum.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_valid.then(|| (sum, path.trim_start().trim_start_matches('*')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_forms_give_the_same_checksum() {
        let (sum, other) = ("ab".repeat(32), "cd".repeat(32));
        for text in [
            format!("{other}  aa.deb\n{sum}  a.deb\n#{other}  a.deb\n"),
            format!("\u{feff}{} *./dist/a.deb \r\n", sum.to_uppercase()),
            format!("SHA256 (a.deb) = {sum}"),
        ] {
            let wide = Vec::from_iter(
                format!("\u{feff}{text}")
                    .encode_utf16()
                    .flat_map(u16::to_le_bytes),
            );
            for bytes in [text.as_bytes(), &wide] {
                assert_eq!(
                    find(bytes, "a.deb"),
                    BTreeSet::from([sum.clone()]),
                    "{text}"
                );
            }
        }
        assert!(find(b"abab  a.deb", "a.deb").is_empty());
    }
}
