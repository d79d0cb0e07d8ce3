//! Tokens.

use crate::error::Issues;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Class {
    /// Punctuation and the keywords `in`, `true`, `false` and `null`.
    Symbol,
    Identifier,
    /// An identifier in backticks, which Kubernetes does not allow.
    Quoted,
    Int,
    Uint,
    Double,
    /// A string or bytes, with its prefix and quotes.
    Text,
    End,
}

#[derive(Clone, Copy)]
pub(super) struct Token<'t> {
    pub(super) class: Class,
    pub(super) text: &'t str,
    pub(super) at: usize,
}

/// All tokens, the last of which is [`Class::End`]. Unrecognized text is reported and skipped.
pub(super) fn tokens<'t>(source: &'t str, issues: &mut Issues) -> Vec<Token<'t>> {
    let (mut tokens, mut at) = (Vec::new(), 0);
    while at < source.len() {
        let rest = &source[at..];
        let blank = match rest.starts_with("//") {
            true => rest.find('\n').unwrap_or(rest.len()),
            false => run(rest.as_bytes(), 0, u8::is_ascii_whitespace),
        };
        if blank > 0 {
            at += blank;
            continue;
        }
        match token(rest.as_bytes()) {
            Ok((class, length)) => {
                let text = &rest[..length];
                tokens.push(Token { class, text, at });
                at += length;
            }
            Err(offending) => {
                let text = &rest[..rest.ceil_char_boundary(offending + 1)];
                let message = format_args!("Syntax error: token recognition error at: '{text}'");
                issues.add(at, message);
                at += text.len();
            }
        }
    }
    let (class, text) = (Class::End, "<EOF>");
    tokens.push(Token { class, text, at });
    tokens
}

/// The end of the bytes of one sort that start at an offset.
fn run(text: &[u8], from: usize, accept: impl Fn(&u8) -> bool) -> usize {
    from + text.iter().skip(from).take_while(|b| accept(b)).count()
}

/// The class and length of the first token, or the offset of the byte that spoils it.
fn token(text: &[u8]) -> Result<(Class, usize), usize> {
    let is_word = |b: &u8| *b == b'_' || b.is_ascii_alphanumeric();
    let prefix = usize::from(matches!(text, [b'b' | b'B', ..]));
    let raw = matches!(text.get(prefix), Some(b'r' | b'R'));
    let prefix = prefix + usize::from(raw);
    if matches!(text.get(prefix), Some(b'"' | b'\'')) {
        match quoted(text, prefix, raw) {
            Ok(end) => return Ok((Class::Text, end)),
            Err(offending) if prefix == 0 => return Err(offending),
            Err(_) => {}
        }
    }
    match text {
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => Ok(number(text)),
        [first, ..] if is_word(first) => {
            let end = run(text, 0, is_word);
            match &text[..end] {
                b"in" | b"true" | b"false" | b"null" => Ok((Class::Symbol, end)),
                _ => Ok((Class::Identifier, end)),
            }
        }
        [b'`', ..] => match run(text, 1, |b| is_word(b) || b".-/ ".contains(b)) {
            end if end > 1 && text.get(end) == Some(&b'`') => Ok((Class::Quoted, end + 1)),
            end => Err(end),
        },
        [b'=' | b'!' | b'<' | b'>', b'=', ..] | [b'&', b'&', ..] | [b'|', b'|', ..] => {
            Ok((Class::Symbol, 2))
        }
        [b'=' | b'&' | b'|', ..] => Err(1),
        [first, ..] if b"<>[]{}().,-!?:+*/%".contains(first) => Ok((Class::Symbol, 1)),
        _ => Err(0),
    }
}

fn number(text: &[u8]) -> (Class, usize) {
    let digits = |from| run(text, from, u8::is_ascii_digit);
    let integer = |end: usize| match text.get(end) {
        Some(b'u' | b'U') => (Class::Uint, end + 1),
        _ => (Class::Int, end),
    };
    if matches!(text, [b'0', b'x', digit, ..] if digit.is_ascii_hexdigit()) {
        return integer(run(text, 2, u8::is_ascii_hexdigit));
    }
    let whole = digits(0);
    let mut end = whole;
    if matches!(text[end..], [b'.', b'0'..=b'9', ..]) {
        end = digits(end + 1);
    }
    match text[end..] {
        [b'e' | b'E', b'0'..=b'9', ..] => end = digits(end + 1),
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => end = digits(end + 2),
        _ => {}
    }
    if end == whole {
        integer(end)
    } else {
        (Class::Double, end)
    }
}

/// The end of the string whose quote is at `start`.
fn quoted(text: &[u8], start: usize, raw: bool) -> Result<usize, usize> {
    let triple = [text[start]; 3];
    let is_triple = text[start..].starts_with(&triple);
    let quote = &triple[..if is_triple { 3 } else { 1 }];
    let mut at = start + quote.len();
    while !text[at..].starts_with(quote) {
        at = match text.get(at) {
            None => return Err(at),
            Some(b'\n' | b'\r') if !is_triple => return Err(at),
            Some(b'\\') if !raw => escape(text, at + 1)?,
            Some(_) => at + 1,
        };
    }
    Ok(at + quote.len())
}

/// The end of the escape whose letter is at `at`.
fn escape(text: &[u8], at: usize) -> Result<usize, usize> {
    let (count, radix) = match text.get(at) {
        Some(letter) if b"abfnrtv\"'\\?`".contains(letter) => (0, 10),
        Some(b'0'..=b'3') => (2, 8),
        Some(b'x' | b'X') => (2, 16),
        Some(b'u') => (4, 16),
        Some(b'U') => (8, 16),
        _ => return Err(at),
    };
    let is_digit = |at: &usize| {
        text.get(*at)
            .is_some_and(|b| char::from(*b).is_digit(radix))
    };
    let end = at + 1 + count;
    (at + 1..end).find(|at| !is_digit(at)).map_or(Ok(end), Err)
}
