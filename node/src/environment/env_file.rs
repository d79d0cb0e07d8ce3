//! The files of `fileKeyRef`: lines of `NAME='value'`, where a value may span lines.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{FileType, ResolveFlags, fstat};

use crate::volumes::handles;

/// A container writes the file, so its size is not trusted.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// A syntax error. It does not quote the file, which may hold secrets.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid environment variable format at line {line}: {problem}")]
struct SyntaxError {
    line: usize,
    problem: &'static str,
}

/// Looks a key up in a file of a volume. Symlinks resolve as if the volume were the root.
pub(super) fn read(volume: &Path, path: &str, key: &str) -> io::Result<Option<String>> {
    let root = handles::open(volume)?;
    let handle = handles::resolve(&root, Path::new(path), ResolveFlags::IN_ROOT)?;
    // Opening a FIFO or a device could block or have side effects.
    if FileType::from_raw_mode(fstat(&handle)?.st_mode) != FileType::RegularFile {
        return Err(io::Error::other("not a regular file"));
    }
    let mut text = String::new();
    let file = File::open(handles::path(&handle))?;
    if file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text)? as u64 > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    find(&text, key).map_err(io::Error::other)
}

/// The first value of a key. What follows it is not parsed.
fn find(text: &str, key: &str) -> Result<Option<String>, SyntaxError> {
    const BLANKS: [char; 2] = [' ', '\t'];
    let mut lines = text.lines().zip(1..);
    while let Some((text, line)) = lines.next() {
        let invalid = |problem| SyntaxError { line, problem };
        let text = text.trim_start_matches(BLANKS);
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let (name, assigned) = text.split_once('=').ok_or(invalid("missing '='"))?;
        if name.is_empty() {
            return Err(invalid("empty variable name"));
        }
        if name.ends_with(BLANKS) {
            return Err(invalid("whitespace before '=' is not allowed"));
        }
        let mut value = String::new();
        // As in a shell, a blank after the equals sign ends an empty value.
        if !assigned.starts_with(BLANKS) {
            let unquoted = invalid("value must be enclosed in single quotes");
            let mut rest = assigned.strip_prefix('\'').ok_or(unquoted)?;
            let trailer = loop {
                if let Some((last, trailer)) = rest.split_once('\'') {
                    value.push_str(last);
                    break trailer.trim_start_matches(BLANKS);
                }
                value.extend([rest, "\n"]);
                (rest, _) = lines.next().ok_or(invalid("unclosed single quote"))?;
            };
            if !trailer.is_empty() && !trailer.starts_with('#') {
                return Err(invalid("unexpected content after closing quote"));
            }
        }
        if name == key {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_and_may_span_lines() {
        let text = "# note\n\n  A='1' # one\nB='x\nC='\nD= 'no'\nA='2'\n";
        for (key, value) in [
            ("A", Some("1")),
            ("B", Some("x\nC=")),
            ("C", None),
            ("D", Some("")),
        ] {
            assert_eq!(find(text, key).unwrap().as_deref(), value, "{key}");
        }
        for bad in ["A", "='1'", "A ='1'", "A=1", "A='1", "A='1' x"] {
            assert_eq!(find(&format!("\n{bad}"), "A").unwrap_err().line, 2, "{bad}");
        }
    }

    #[test]
    fn only_regular_files_of_the_volume_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let volume = directory.path().join("volume");
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(directory.path().join("env"), "A='host'").unwrap();
        std::fs::write(volume.join("env"), "A='volume'").unwrap();
        std::os::unix::fs::symlink("../env", volume.join("link")).unwrap();
        assert_eq!(read(&volume, "link", "A").unwrap().unwrap(), "volume");
        nix::unistd::mkfifo(&volume.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert!(read(&volume, "fifo", "A").is_err());
    }
}
