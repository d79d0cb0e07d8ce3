//! Character classes and escapes of Go's syntax. Each function consumes from the front of `rest`;
//! a class comes back in the syntax of the `regex` crate, with its weight.

use super::PatternError;
use super::translate::consumed;

/// A class without members.
pub(super) const NOTHING: &str = "[a&&b]";

const BAD_RANGE: &str = "invalid character class range";

/// About the number of automaton states of a large Unicode class.
const UNICODE_WEIGHT: u64 = 350;

/// The weight that all characters beyond ASCII add to a class.
const WIDE_WEIGHT: u64 = 10;

const POSIX: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// A character in a form that is literal inside and outside classes.
pub(super) fn literal(character: char) -> String {
    if character.is_ascii_alphanumeric() {
        return character.to_string();
    }
    format!("\\x{{{:x}}}", u32::from(character))
}

fn next(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

/// A class in brackets.
pub(super) fn bracketed(rest: &mut &str) -> Result<(String, u64), PatternError> {
    let start = *rest;
    let negated = start.starts_with("[^");
    *rest = &start[1 + usize::from(negated)..];
    let mut out = String::from(if negated { "[^" } else { "[" });
    let mut weight = if negated { WIDE_WEIGHT } else { 0 };
    let character = |rest: &mut &str| match rest.starts_with('\\') {
        true => escaped(rest),
        false => next(rest)
            .map(u32::from)
            .ok_or_else(|| PatternError::new("missing closing ]", start)),
    };
    let mut first = true;
    while first || !rest.starts_with(']') {
        first = false;
        let class = match posix(rest)? {
            None => named(rest)?,
            class => class,
        };
        if let Some((class, class_weight)) = class {
            out.push_str(&class);
            // A union of large classes is hardly larger than one.
            weight = weight.max(class_weight) + class_weight.min(WIDE_WEIGHT);
            continue;
        }
        let range = *rest;
        let low = character(rest)?;
        let mut high = low;
        if rest.len() >= 2 && rest.starts_with('-') && !rest.starts_with("-]") {
            *rest = &rest[1..];
            high = character(rest)?;
            if high < low {
                return Err(PatternError::new(BAD_RANGE, consumed(range, rest)));
            }
        }
        // Surrogates occur in no text.
        let low = char::from_u32(low).unwrap_or('\u{e000}');
        let high = char::from_u32(high).unwrap_or('\u{d7ff}');
        match low <= high {
            true => out.push_str(&format!("{}-{}", literal(low), literal(high))),
            false => out.push_str(NOTHING),
        }
        weight += if high.is_ascii() { 1 } else { WIDE_WEIGHT };
    }
    *rest = &rest[1..];
    out.push(']');
    Ok((out, weight))
}

/// `[:alpha:]` and its like.
fn posix(rest: &mut &str) -> Result<Option<(String, u64)>, PatternError> {
    let Some(after) = rest.strip_prefix("[:") else {
        return Ok(None);
    };
    // Names are short, and an unbounded search would be quadratic.
    let mut pairs = after.as_bytes().windows(2).take(64);
    let Some(end) = pairs.position(|pair| pair == b":]") else {
        return Ok(None);
    };
    let (class, name) = (&rest[..end + 4], &after[..end]);
    if !POSIX.contains(&name.strip_prefix('^').unwrap_or(name)) {
        return Err(PatternError::new(BAD_RANGE, class));
    }
    *rest = &after[end + 2..];
    Ok(Some((class.to_string(), WIDE_WEIGHT)))
}

/// `\d`, `\pL` and their like.
pub(super) fn named(rest: &mut &str) -> Result<Option<(String, u64)>, PatternError> {
    let class = match rest.as_bytes() {
        [b'\\', b'd', ..] => "[0-9]",
        [b'\\', b'D', ..] => "[^0-9]",
        [b'\\', b's', ..] => r"[\t\n\f\r ]",
        [b'\\', b'S', ..] => r"[^\t\n\f\r ]",
        [b'\\', b'w', ..] => "[0-9A-Za-z_]",
        [b'\\', b'W', ..] => "[^0-9A-Za-z_]",
        [b'\\', b'p' | b'P', ..] => return unicode(rest).map(Some),
        _ => return Ok(None),
    };
    *rest = &rest[2..];
    Ok(Some((class.to_string(), WIDE_WEIGHT)))
}

fn unicode(rest: &mut &str) -> Result<(String, u64), PatternError> {
    let start = *rest;
    *rest = &start[2..];
    let name = if let Some(braced) = rest.strip_prefix('{') {
        let unclosed = || PatternError::new(BAD_RANGE, start);
        let (name, after) = braced.split_once('}').ok_or_else(unclosed)?;
        *rest = after;
        name
    } else {
        next(rest);
        consumed(&start[2..], rest)
    };
    let negated = start.starts_with(r"\P") != name.starts_with('^');
    let name = name.strip_prefix('^').unwrap_or(name);
    let letter = if negated { 'P' } else { 'p' };
    let is_plain = |b: u8| b.is_ascii_alphabetic() || b"_- ".contains(&b);
    // Go knows general categories and scripts, and no other properties.
    let candidates = ["gc", "sc"].map(|property| format!("\\{letter}{{{property}={name}}}"));
    let known = (candidates.into_iter())
        .find(|class| name.bytes().all(is_plain) && regex_syntax::parse(class).is_ok());
    match known {
        Some(class) => Ok((class, UNICODE_WEIGHT)),
        None if name == "Cs" && negated => Ok((r"\p{Any}".to_string(), WIDE_WEIGHT)),
        None if name == "Cs" => Ok((NOTHING.to_string(), 1)),
        None => Err(PatternError::new(BAD_RANGE, consumed(start, rest))),
    }
}

/// The code point of an escape that stands for one.
pub(super) fn escaped(rest: &mut &str) -> Result<u32, PatternError> {
    let start = *rest;
    *rest = &start[1..];
    let trailing = || PatternError::new("trailing backslash at end of expression", "");
    let octal = |rest: &str| rest.chars().next().and_then(|c| c.to_digit(8));
    let code = match next(rest).ok_or_else(trailing)? {
        // A single digit would be a backreference.
        '1'..='7' if octal(rest).is_none() => None,
        first @ '0'..='7' => {
            let mut code = u32::from(first) - u32::from('0');
            for _ in 0..2 {
                let Some(digit) = octal(rest) else { break };
                code = code * 8 + digit;
                next(rest);
            }
            Some(code)
        }
        'x' => hexadecimal(rest),
        'a' => Some(7),
        'f' => Some(12),
        'n' => Some(10),
        'r' => Some(13),
        't' => Some(9),
        'v' => Some(11),
        other if other.is_ascii() && !other.is_ascii_alphanumeric() => Some(other.into()),
        _ => None,
    };
    code.ok_or_else(|| PatternError::new("invalid escape sequence", consumed(start, rest)))
}

fn hexadecimal(rest: &mut &str) -> Option<u32> {
    let first = next(rest)?;
    if first != '{' {
        let second = next(rest)?;
        return Some(first.to_digit(16)? * 16 + second.to_digit(16)?);
    }
    let mut code = None;
    loop {
        match next(rest)? {
            '}' => return code,
            digit => code = Some(code.unwrap_or(0) * 16 + digit.to_digit(16)?),
        }
        if code > Some(char::MAX.into()) {
            return None;
        }
    }
}
