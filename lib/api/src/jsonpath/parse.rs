//! The parser of JSONPath expressions.

use super::Step;
use crate::doc::{Doc, New};

/// Filters and unions nest at most this deep.
const MAX_NESTING: usize = 8;

const OPERATOR: [char; 4] = ['!', '<', '>', '='];

/// A step and the text after it.
type Parsed<'t> = Result<(Step, &'t str), String>;

pub(super) fn steps(mut text: &str, depth: usize) -> Result<Vec<Step>, String> {
    if depth > MAX_NESTING {
        return Err("too deeply nested".to_string());
    }
    let mut all = Vec::new();
    // Upstream puts the expression in braces and uses the first pair.
    while let Some(first) = text.chars().next().filter(|first| *first != '}') {
        let rest = &text[first.len_utf8()..];
        text = match first {
            ' ' | '@' | '$' => rest,
            '[' if !rest.starts_with("?(") => {
                let (inner, rest) = rest.split_once(']').ok_or("unterminated array")?;
                all.extend(subscript(inner, depth)?);
                rest
            }
            '.' if rest.starts_with('.') => {
                if matches!(all.last(), Some(Step::Descendants)) {
                    return Err("invalid multiple recursive descent".to_string());
                }
                all.push(Step::Descendants);
                // A name may follow at once: then the second dot is also its own.
                if rest[1..].starts_with(is_word) {
                    rest
                } else {
                    &rest[1..]
                }
            }
            _ => {
                let (step, rest) = match first {
                    '[' => filter(&rest[2..], depth)?,
                    '.' => field(rest),
                    '"' | '\'' => quoted(rest, first)?,
                    '+' | '-' | '0'..='9' => number(text)?,
                    '\r' | '\n' => return Err("unclosed action".to_string()),
                    _ if is_word(first) => word(text),
                    _ => {
                        let code = u32::from(first);
                        return Err(format!(
                            "unrecognized character in action: U+{code:04X} '{first}'"
                        ));
                    }
                };
                all.push(step);
                rest
            }
        };
    }
    Ok(all)
}

fn is_word(letter: char) -> bool {
    letter == '_' || letter.is_alphanumeric()
}

fn is_terminator(letter: char) -> bool {
    " \t\r\n.,[]$@{}".contains(letter)
}

/// Splits before the first character that `ends` and that no backslash escapes.
fn split_unescaped(text: &str, ends: impl Fn(char) -> bool) -> (&str, &str) {
    let mut is_escaped = false;
    let end = text.find(|letter: char| {
        let is_end = !is_escaped && ends(letter);
        is_escaped = !is_escaped && letter == '\\';
        is_end
    });
    text.split_at(end.unwrap_or(text.len()))
}

fn field(text: &str) -> (Step, &str) {
    match split_unescaped(text, is_terminator) {
        ("*", rest) => (Step::Wildcard, rest),
        (name, rest) => (Step::Field(name.replace('\\', "")), rest),
    }
}

fn word(text: &str) -> (Step, &str) {
    let (word, rest) = text.split_at(text.find(is_terminator).unwrap_or(text.len()));
    match word.parse::<bool>() {
        Ok(value) => (literal(New::Bool(value)), rest),
        Err(_) => (Step::Identifier(word.to_string()), rest),
    }
}

fn number(text: &str) -> Parsed<'_> {
    let end = text[1..].find(|letter: char| letter != '.' && !letter.is_ascii_digit());
    let (number, rest) = text.split_at(end.map_or(text.len(), |end| end + 1));
    match (number.parse::<i64>(), number.parse::<f64>()) {
        (Ok(value), _) => Ok((literal(New::Int(value)), rest)),
        (_, Ok(value)) => Ok((literal(New::Number(&value.to_string())), rest)),
        _ => Err(format!("cannot parse number {number}")),
    }
}

fn quoted(text: &str, quote: char) -> Parsed<'_> {
    let (inner, rest) = split_unescaped(text, |letter| letter == quote);
    let rest = rest.get(1..).ok_or("unterminated quoted string")?;
    let (mut value, mut letters) = (String::new(), inner.chars());
    while let Some(letter) = letters.next() {
        value.push(match (letter == '\\').then(|| letters.next()).flatten() {
            None => letter,
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some(escaped) if escaped == quote || escaped == '\\' => escaped,
            Some(_) => {
                return Err(format!(
                    "unquote string {quote}{inner}{quote} error invalid syntax"
                ));
            }
        });
    }
    Ok((literal(New::Str(&value)), rest))
}

fn literal(value: New<'_>) -> Step {
    let mut doc = Doc::new();
    doc.set_path(&[], value);
    Step::Literal(doc)
}

/// The text between square brackets.
fn subscript(text: &str, depth: usize) -> Result<Vec<Step>, String> {
    if text.contains(',') {
        let branches = text
            .split(',')
            .map(|one| subscript(one.trim_matches(' '), depth + 1));
        return Ok(vec![Step::Union(branches.collect::<Result<_, _>>()?)]);
    }
    if let Some(key) = text
        .strip_prefix('\'')
        .and_then(|key| key.strip_suffix('\''))
    {
        return steps(&format!(".{key}"), depth + 1);
    }
    let bound = |part: &str| match part {
        "" => Ok(None),
        _ => part
            .parse()
            .map(Some)
            .map_err(|_| format!("invalid array index {text}")),
    };
    let step = match Vec::from_iter(text.splitn(3, ':'))[..] {
        ["*"] => Step::Slice([None; 3]),
        [start, end] => Step::Slice([bound(start)?, bound(end)?, None]),
        [start, end, step] => Step::Slice([bound(start)?, bound(end)?, bound(step)?]),
        _ => Step::Index(bound(text)?.unwrap_or(0)),
    };
    Ok(vec![step])
}

/// The text after `[?(`.
fn filter(text: &str, depth: usize) -> Parsed<'_> {
    let mut end = 0;
    loop {
        end += text[end..]
            .find([')', '"', '\''])
            .ok_or("unterminated filter")?;
        match char::from(text.as_bytes()[end]) {
            ')' => break,
            quote => {
                let (inner, rest) = split_unescaped(&text[end + 1..], |letter| letter == quote);
                end += 1 + inner.len() + rest.len().min(1);
            }
        }
    }
    let rest = text[end + 1..]
        .strip_prefix(']')
        .ok_or("unclosed array expect ]")?;
    let condition = &text[..end];
    let (left, tail) = condition.split_at(condition.find(OPERATOR).unwrap_or(end));
    let right = tail.trim_start_matches(OPERATOR);
    if left.is_empty() || right.is_empty() {
        return Ok((Step::Exists(steps(condition, depth + 1)?), rest));
    }
    let operator = tail[..tail.len() - right.len()].to_string();
    let (left, right) = (steps(left, depth + 1)?, steps(right, depth + 1)?);
    Ok((Step::Compare(left, operator, right), rest))
}
