//! A watch's bytes: cut into lines, an event each, and relieved of what nobody here reads.

use std::borrow::Cow;
use std::sync::LazyLock;

use bytes::{Buf, Bytes, BytesMut};
use memchr::{memchr, memchr_iter, memchr3, memmem};

/// Cuts bytes into lines. A line that comes in one piece is not copied.
#[derive(Default)]
pub(super) struct Lines {
    /// The beginning of a line whose end did not come yet.
    begun: BytesMut,
    rest: Bytes,
}

impl Lines {
    pub(super) fn add(&mut self, piece: Bytes) {
        self.rest = piece;
    }

    pub(super) fn next(&mut self) -> Option<Bytes> {
        loop {
            let Some(end) = memchr(b'\n', &self.rest) else {
                self.begun
                    .extend_from_slice(&std::mem::take(&mut self.rest));
                return None;
            };
            let line = self.rest.split_to(end);
            self.rest.advance(1);
            let line = match self.begun.is_empty() {
                true => line,
                false => {
                    self.begun.extend_from_slice(&line);
                    // With its capacity, which would stay as large as the largest object.
                    std::mem::take(&mut self.begun).freeze()
                }
            };
            if !line.is_empty() {
                return Some(line);
            }
        }
    }
}

/// The key of what objects say of who manages their fields. A quote within a text has a backslash before
/// it, so that these bytes are a key wherever they stand.
const MANAGED_FIELDS: &[u8] = b"\"managedFields\":[";

/// An event without the first `managedFields` in it, which are its object's: often half of it.
pub(super) fn without_managed_fields(line: &[u8]) -> Cow<'_, [u8]> {
    static FINDER: LazyLock<memmem::Finder> = LazyLock::new(|| memmem::Finder::new(MANAGED_FIELDS));
    let found = FINDER.find(line);
    let cut = found.and_then(|start| {
        let inside = start + MANAGED_FIELDS.len();
        let end = inside + end_of_list(&line[inside..])?;
        // Of the commas around it one stays.
        match line.get(end) {
            Some(b',') => Some((start, end + 1)),
            _ if start > 0 && line[start - 1] == b',' => Some((start - 1, end)),
            _ => Some((start, end)),
        }
    });
    match cut {
        Some((start, end)) => Cow::Owned([&line[..start], &line[end..]].concat()),
        None => Cow::Borrowed(line),
    }
}

/// Where a list ends whose bracket was opened before.
fn end_of_list(bytes: &[u8]) -> Option<usize> {
    let (mut depth, mut quotes, mut at) = (1, 0, 0);
    while depth > 0 {
        // Brackets and escapes are rare and quotes are not, so those are only counted.
        let rest = bytes.get(at..)?;
        let found = memchr3(b'[', b']', b'\\', rest)?;
        quotes += memchr_iter(b'"', &rest[..found]).count();
        at += found + 1;
        match (rest[found], quotes % 2) {
            (b'\\', _) => at += 1,
            (b'[', 0) => depth += 1,
            (b']', 0) => depth -= 1,
            _ => {}
        }
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_come_whole_however_they_were_cut() {
        let text = b"one\ntwo\n\nthree\n";
        for step in 1..=text.len() {
            let mut lines = Lines::default();
            let mut found = Vec::new();
            for piece in text.chunks(step) {
                lines.add(Bytes::copy_from_slice(piece));
                while let Some(line) = lines.next() {
                    found.push(line);
                }
            }
            assert_eq!(found, ["one", "two", "three"], "{step}");
        }
    }

    #[test]
    fn no_buffer_outlives_its_line() {
        let mut lines = Lines::default();
        lines.add(vec![b'x'; 1000].into());
        assert_eq!(lines.next(), None);
        lines.add(Bytes::from_static(b"x\n"));
        assert!(lines.next().unwrap().is_unique());
    }

    #[test]
    fn managed_fields_are_cut_out_and_nothing_else() {
        let fields =
            r#""managedFields":[{"fieldsV1":{"f:a":{"k:{\"x\":\"]\"}":[1]}},"manager":"m"}]"#;
        for (before, after, wanted) in [
            (r#"{"a":1,"#, r#","z":2}"#, r#"{"a":1,"z":2}"#),
            (r#"{"a":1,"#, "}", r#"{"a":1}"#),
            ("{", r#","z":2}"#, r#"{"z":2}"#),
            ("{", "}", "{}"),
        ] {
            let line = format!("{before}{fields}{after}");
            assert_eq!(
                &*without_managed_fields(line.as_bytes()),
                wanted.as_bytes(),
                "{line}"
            );
        }
        for same in [
            r#"{"a":"\"managedFields\":[{"}"#,
            r#"{"managedFields":[{"a":"#,
            r#"{"managedFields":null}"#,
            "",
        ] {
            assert_eq!(&*without_managed_fields(same.as_bytes()), same.as_bytes());
        }
    }
}
