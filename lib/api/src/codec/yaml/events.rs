//! Parser events from libyaml-safer, adapted to go-yaml. Both are ports of libyaml, but go-yaml also accepts `\'` in
//! double quotes and `[a:, b]`, and libyaml-safer panics on some input that ends without a line break. So the text is
//! padded before it is scanned, and the padding is removed from the scalars.

use std::io::{BufReader, Cursor};
use std::panic::{AssertUnwindSafe, catch_unwind};

use libyaml_safer::{Encoding, EventData, Mark, Parser, ScalarStyle};

use super::YamlError;

/// The error for the one panic that padding does not prevent: a tag before a comma, as in `[!a, b]`.
pub(super) const SCANNER_FAILED: &str = "did not find expected whitespace after a tag";
/// The parser compares each `%TAG` directive with all others, and copies its prefix into every tag.
const TAG_DIRECTIVES_MAX_BYTES: usize = 1024;
/// Ends a last line that has no line break. Unlike `\n`, it can be recognised in a block scalar.
const FINAL_BREAK: char = '\u{2028}';
const BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];
const BOM: char = '\u{feff}';

/// The events of a text.
pub(super) struct Events {
    parser: Parser<BufReader<Cursor<String>>>,
    /// The character that the text was padded with, if it was.
    padding: Option<char>,
    /// The length of the scanned text, if [`FINAL_BREAK`] was appended to it.
    padded_end: Option<u64>,
    line: usize,
}

impl Events {
    pub(super) fn new(text: &str) -> Result<Self, YamlError> {
        let directives = text.split(BREAKS).map(|line| line.trim_start_matches(BOM));
        let directives = directives.filter(|line| line.starts_with("%TAG"));
        if directives.map(str::len).sum::<usize>() > TAG_DIRECTIVES_MAX_BYTES {
            return Err(YamlError::at(0, "too many %TAG directives"));
        }
        let (mut text, padding) = pad(text);
        let padded_end = (!text.ends_with(BREAKS)).then(|| {
            text.push(FINAL_BREAK);
            text.len() as u64
        });
        let mut parser = Parser::new();
        parser.set_encoding(Encoding::Utf8);
        parser.set_input(BufReader::new(Cursor::new(text)));
        Ok(Self {
            parser,
            padding,
            padded_end,
            line: 0,
        })
    }

    /// The next event and its line. Must not be called again after an error.
    pub(super) fn next_event(&mut self) -> Result<(EventData, usize), YamlError> {
        let mut event = catch_unwind(AssertUnwindSafe(|| self.parser.parse()))
            .map_err(|_| YamlError::at(self.line, SCANNER_FAILED))?
            .map_err(|error| {
                YamlError::at(error.problem_mark().map_or(0, line), error.problem())
            })?;
        self.line = line(event.start_mark);
        if let EventData::Scalar { value, style, .. } = &mut event.data {
            let is_block = matches!(style, ScalarStyle::Literal | ScalarStyle::Folded);
            let is_last = self.padded_end == Some(event.end_mark.index);
            if is_block && is_last && value.ends_with(FINAL_BREAK) {
                value.pop();
            }
            if let Some(padding) = self.padding.filter(|padding| value.contains(*padding)) {
                *value = value
                    .replace(&format!("\\{padding}"), "")
                    .replace(padding, "");
            }
        }
        Ok((event.data, self.line))
    }
}

fn line(mark: Mark) -> usize {
    usize::try_from(mark.line + 1).unwrap_or(usize::MAX)
}

/// Rewrites `\'` to `\\P'` and `a:,` to `a:P,`, where `P` is the padding. Both scan in every style of scalar.
/// Byte order marks at the start of a line, which come from concatenating files, are dropped.
fn pad(text: &str) -> (String, Option<char>) {
    let has = |patterns: &[&str]| patterns.iter().any(|pattern| text.contains(pattern));
    let padding = has(&["\\'", ":,", ":]", ":}"]).then(|| unused_character(text));
    let padding = padding.flatten();
    if padding.is_none() && !text.contains(BOM) {
        return (text.to_string(), None);
    }
    let mut padded = String::with_capacity(text.len());
    let (mut previous, mut is_escaped) = (['\n'; 2], false);
    for next in text.chars() {
        match (previous, next, padding) {
            ([_, '\n'], BOM, _) => continue,
            (_, '\'', Some(padding)) if is_escaped => padded.extend(['\\', padding]),
            ([word, ':'], ',' | ']' | '}', Some(padding))
                if !word.is_whitespace() && !"\"'[]{},".contains(word) =>
            {
                padded.push(padding);
            }
            _ => {}
        }
        padded.push(next);
        is_escaped = next == '\\' && !is_escaped;
        previous = [previous[1], next];
    }
    (padded, padding)
}

/// A Unicode noncharacter that the text has neither literally nor as an escape.
fn unused_character(text: &str) -> Option<char> {
    let text = text.to_ascii_lowercase();
    ('\u{fdd0}'..='\u{fdef}')
        .find(|one| !text.contains(*one) && !text.contains(&format!("{:x}", u32::from(*one))))
}
