//! Reads `SHA256SUMS`, in both formats of `sha256sum`.

use std::collections::BTreeSet;
use std::path::Path;

use deploy::files::read_text_bounded;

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
    let mut sums = match read_text_bounded(&file, MAX_FILE_BYTES) {
        Ok(text) => find(&text, &name),
        Err(error) => return Err(Error::NoChecksums(file, error)),
    };
    match sums.pop_first() {
        Some(sum) if sums.is_empty() => Ok(sum),
        Some(_) => Err(Error::Ambiguous { file, name }),
        None => Err(Error::NotListed { file, name }),
    }
}

/// Whether a line has this checksum, under any name.
pub(crate) fn lists(text: &str, sha256: &str) -> bool {
    let mut entries = text.split(LINE_BREAKS).filter_map(entry);
    entries.any(|(sum, _)| sum.eq_ignore_ascii_case(sha256))
}

fn find(text: &str, name: &str) -> BTreeSet<String> {
    let entries = text.split(LINE_BREAKS).filter_map(entry);
    let named = entries.filter(|(_, path)| path.rsplit(['/', '\\']).next() == Some(name));
    named.map(|(sum, _)| sum.to_lowercase()).collect()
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
            assert_eq!(
                find(&text, "a.deb"),
                BTreeSet::from([sum.clone()]),
                "{text}"
            );
        }
        assert!(find("abab  a.deb", "a.deb").is_empty());
    }
}
