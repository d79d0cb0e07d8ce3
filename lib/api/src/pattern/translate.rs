//! Validation of Go's syntax, and its translation to the syntax of the `regex` crate.
//!
//! The two differ in `\d`, `\w`, `\s` and `\b` (ASCII in Go), in escapes, and in the characters
//! that are literal. The output spells out everything on which they could disagree.

use super::{PatternError, class};

/// The deepest nesting of groups. Go allows 1000 levels, but `regex` compiles recursively.
pub(super) const MAX_DEPTH: u32 = 100;
const MAX_REPEAT: u64 = 1000;
const MAX_WEIGHT: u64 = 600_000;
const TOO_LARGE: &str = "expression too large";

pub(super) struct Translation {
    pub(super) text: String,
    pub(super) size: u64,
    pub(super) weight: u64,
}

/// The measures of a subexpression.
#[derive(Clone, Copy, Default)]
struct Extent {
    size: u64,
    weight: u64,
    /// The largest product of nested repetition counts.
    repeats: u64,
}

impl Extent {
    fn add(&mut self, other: Self) {
        self.size += other.size;
        self.weight += other.weight;
        self.repeats = self.repeats.max(other.repeats);
    }
}

#[derive(Clone, Copy, Default)]
struct Flags {
    fold_case: bool,
    multi_line: bool,
    dot_all: bool,
    ungreedy: bool,
}

/// An open group, or the whole expression.
#[derive(Default)]
struct Group {
    flags: Flags,
    /// Everything before `last`.
    before: Extent,
    /// The operand of a repetition that may follow.
    last: Option<Extent>,
}

impl Group {
    fn settle(&mut self) -> Extent {
        if let Some(last) = self.last.take() {
            self.before.add(last);
        }
        self.before
    }
}

struct Translator<'t> {
    whole: &'t str,
    rest: &'t str,
    out: String,
    group: Group,
    outer: Vec<Group>,
    /// The text from the previous token on, if that token was a repetition.
    repetition: Option<&'t str>,
    /// The weight of all operands so far, without repetitions.
    written: u64,
}

pub(super) fn translate(text: &str) -> Result<Translation, PatternError> {
    let mut translator = Translator {
        whole: text,
        rest: text,
        out: String::new(),
        group: Group::default(),
        outer: Vec::new(),
        repetition: None,
        written: 0,
    };
    while let Some(next) = translator.rest.chars().next() {
        translator.token(next)?;
        if translator.written > MAX_WEIGHT {
            return Err(PatternError::new(TOO_LARGE, text));
        }
    }
    if !translator.outer.is_empty() {
        return Err(PatternError::new("missing closing )", text));
    }
    let Extent { size, weight, .. } = translator.group.settle();
    if weight > MAX_WEIGHT {
        return Err(PatternError::new(TOO_LARGE, text));
    }
    let text = translator.out;
    Ok(Translation { text, size, weight })
}

/// The text that was consumed between two remainders.
pub(super) fn consumed<'t>(from: &'t str, rest: &str) -> &'t str {
    &from[..from.len() - rest.len()]
}

impl<'t> Translator<'t> {
    fn token(&mut self, next: char) -> Result<(), PatternError> {
        let start = self.rest;
        let previous = self.repetition.take();
        let flags = self.group.flags;
        self.rest = &start[next.len_utf8()..];
        match next {
            '(' => return self.open(start),
            ')' => return self.close(),
            '|' => {
                self.group.settle();
                self.group.before.weight += 1;
                self.written += 1;
                self.out.push('|');
            }
            '^' => self.operand(if flags.multi_line { "(?m:^)" } else { "^" }, 1),
            '$' => self.operand(if flags.multi_line { "(?m:$)" } else { "$" }, 1),
            '.' => self.operand(if flags.dot_all { "(?s:.)" } else { "." }, 10),
            '[' => {
                self.rest = start;
                let (text, weight) = class::bracketed(&mut self.rest)?;
                self.cased(&text, weight);
            }
            '*' => return self.repeat(start, previous, 0, None),
            '+' => return self.repeat(start, previous, 1, None),
            '?' => return self.repeat(start, previous, 0, Some(1)),
            '{' => match counts(self.rest) {
                Some((least, most, rest)) => {
                    self.rest = rest;
                    let most_or_least = most.unwrap_or(least);
                    if most_or_least > MAX_REPEAT || least > most_or_least {
                        return Err(self.error("invalid repeat count", start));
                    }
                    return self.repeat(start, previous, least, most);
                }
                None => self.literal(next.into()),
            },
            '\\' => return self.escape(start),
            _ => self.literal(next.into()),
        }
        Ok(())
    }

    fn error(&self, problem: &'static str, start: &str) -> PatternError {
        PatternError::new(problem, consumed(start, self.rest))
    }

    fn operand(&mut self, text: &str, weight: u64) {
        self.group.settle();
        let extent = Extent {
            size: 1,
            weight,
            repeats: 1,
        };
        self.group.last = Some(extent);
        self.written += weight;
        self.out.push_str(text);
    }

    /// An operand that the flag `i` applies to.
    fn cased(&mut self, text: &str, weight: u64) {
        if self.group.flags.fold_case {
            self.operand(&format!("(?i:{text})"), weight + 4);
        } else {
            self.operand(text, weight);
        }
    }

    fn literal(&mut self, code: u32) {
        let text = char::from_u32(code).map_or_else(|| class::NOTHING.into(), class::literal);
        self.cased(&text, 1);
    }

    fn escape(&mut self, start: &'t str) -> Result<(), PatternError> {
        let assertion = match self.rest.as_bytes().first() {
            Some(b'A') => r"\A",
            Some(b'z') => r"\z",
            Some(b'b') => r"(?-u:\b)",
            Some(b'B') => r"(?-u:\B)",
            Some(b'Q') => {
                let quoted = &self.rest[1..];
                let (quoted, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                quoted.chars().for_each(|c| self.literal(c.into()));
                self.rest = rest;
                return Ok(());
            }
            _ => {
                self.rest = start;
                if let Some((text, weight)) = class::named(&mut self.rest)? {
                    self.cased(&text, weight);
                } else {
                    let code = class::escaped(&mut self.rest)?;
                    self.literal(code);
                }
                return Ok(());
            }
        };
        self.rest = &self.rest[1..];
        self.operand(assertion, 1);
        Ok(())
    }

    fn repeat(
        &mut self,
        start: &'t str,
        previous: Option<&'t str>,
        least: u64,
        most: Option<u64>,
    ) -> Result<(), PatternError> {
        let lazy = self.rest.starts_with('?');
        self.rest = &self.rest[usize::from(lazy)..];
        if let Some(previous) = previous {
            return Err(self.error("invalid nested repetition operator", previous));
        }
        let Some(mut extent) = self.group.last.take() else {
            return Err(self.error("missing argument to repetition operator", start));
        };
        let times = most.unwrap_or(least).max(1);
        extent.repeats = extent.repeats.max(1) * times;
        if extent.repeats > MAX_REPEAT {
            return Err(self.error("invalid repeat count", start));
        }
        extent.size *= times;
        extent.weight = (extent.weight + 1) * times;
        self.group.before.add(extent);
        let most = most.map(|most| most.to_string()).unwrap_or_default();
        self.out.push_str(&format!("{{{least},{most}}}"));
        if lazy != self.group.flags.ungreedy {
            self.out.push('?');
        }
        self.repetition = Some(start);
        Ok(())
    }

    fn open(&mut self, start: &'t str) -> Result<(), PatternError> {
        let mut flags = self.group.flags;
        let named = self.rest.strip_prefix("?P<");
        if let Some(after) = named.or_else(|| self.rest.strip_prefix("?<")) {
            let Some((name, rest)) = after.split_once('>') else {
                return Err(PatternError::new("invalid named capture", start));
            };
            self.rest = rest;
            if name.is_empty() || !name.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric()) {
                return Err(self.error("invalid named capture", start));
            }
        } else if let Some(rest) = self.rest.strip_prefix('?') {
            self.rest = rest;
            if !self.flags(start, &mut flags)? {
                self.group.flags = flags;
                return Ok(());
            }
        }
        if self.outer.len() >= MAX_DEPTH as usize {
            return Err(PatternError::new("expression nests too deeply", self.whole));
        }
        self.group.settle();
        let inner = Group {
            flags,
            ..Group::default()
        };
        self.outer.push(std::mem::replace(&mut self.group, inner));
        self.written += 1;
        self.out.push_str("(?:");
        Ok(())
    }

    /// Reads the flags after `(?`, and tells whether they open a group.
    fn flags(&mut self, start: &str, flags: &mut Flags) -> Result<bool, PatternError> {
        let (mut on, mut complete) = (true, true);
        while let Some(next) = self.rest.chars().next() {
            self.rest = &self.rest[next.len_utf8()..];
            match next {
                'i' => flags.fold_case = on,
                'm' => flags.multi_line = on,
                's' => flags.dot_all = on,
                'U' => flags.ungreedy = on,
                '-' if on => on = false,
                ':' | ')' if complete => return Ok(next == ':'),
                _ => break,
            }
            complete = next != '-';
        }
        Err(self.error("invalid or unsupported Perl syntax", start))
    }

    fn close(&mut self) -> Result<(), PatternError> {
        let Some(outer) = self.outer.pop() else {
            return Err(PatternError::new("unexpected )", self.whole));
        };
        let mut inner = std::mem::replace(&mut self.group, outer);
        self.group.last = Some(inner.settle());
        self.out.push(')');
        Ok(())
    }
}

/// The counts of `{n}`, `{n,}` or `{n,m}` after the brace, and the remainder. Any other text after
/// a brace makes it a literal.
fn counts(text: &str) -> Option<(u64, Option<u64>, &str)> {
    fn number(text: &str) -> Option<(u64, &str)> {
        let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let is_plain = digits == "0" || !(digits.is_empty() || digits.starts_with('0'));
        is_plain.then(|| (digits.parse().unwrap_or(u64::MAX), rest))
    }
    let (least, rest) = number(text)?;
    let (most, rest) = match rest.strip_prefix(',') {
        None => (Some(least), rest),
        Some(rest) if rest.starts_with('}') => (None, rest),
        Some(rest) => number(rest).map(|(most, rest)| (Some(most), rest))?,
    };
    Some((least, most, rest.strip_prefix('}')?))
}
