//! The values of literal tokens.

use super::lexer::{Class, Token};
use crate::value::Value;

pub(super) fn value(token: Token<'_>, negative: bool) -> Result<Value<'static>, &'static str> {
    let text = token.text;
    match token.class {
        Class::Int => magnitude(text)
            .map(|size| i128::from(size) * if negative { -1 } else { 1 })
            .and_then(|value| i64::try_from(value).ok())
            .map(Value::Int)
            .ok_or("invalid int literal"),
        Class::Uint => magnitude(&text[..text.len() - 1])
            .map(Value::Uint)
            .ok_or("invalid uint literal"),
        Class::Double => (text.parse::<f64>().ok())
            .filter(|value| value.is_finite())
            .map(|value| Value::Double(if negative { -value } else { value }))
            .ok_or("invalid double literal"),
        Class::Text => match text.strip_prefix(['b', 'B']) {
            Some(text) => Ok(Value::Bytes(unquote(text, true)?.into())),
            None => Ok(Value::from(
                String::from_utf8_lossy(&unquote(text, false)?).into_owned(),
            )),
        },
        _ if text == "null" => Ok(Value::Null),
        _ => Ok(Value::Bool(text == "true")),
    }
}

fn magnitude(text: &str) -> Option<u64> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

/// The content of a string whose quotes and escapes the lexer has accepted.
fn unquote(token: &str, is_bytes: bool) -> Result<Vec<u8>, &'static str> {
    let quoted = token.trim_start_matches(['r', 'R']);
    let is_triple = quoted.starts_with("'''") || quoted.starts_with("\"\"\"");
    let quotes = if is_triple { 3 } else { 1 };
    let content = &quoted[quotes..quoted.len() - quotes];
    let content = content.replace("\r\n", "\n").replace('\r', "\n");
    if quoted.len() < token.len() {
        return Ok(content.into_bytes());
    }
    let (mut out, mut rest) = (Vec::new(), content.as_str());
    while let Some((plain, escape)) = rest.split_once('\\') {
        out.extend_from_slice(plain.as_bytes());
        let number = |from, to| {
            let radix = if from == 0 { 8 } else { 16 };
            let code = u32::from_str_radix(&escape[from..to], radix);
            (code.unwrap_or(u32::MAX), to)
        };
        let (code, length) = match escape.as_bytes()[0] {
            b'u' | b'U' if is_bytes => return Err("unable to unescape string"),
            b'0'..=b'3' => number(0, 3),
            b'x' | b'X' => number(1, 3),
            b'u' => number(1, 5),
            b'U' => number(1, 9),
            b'a' => (7, 1),
            b'b' => (8, 1),
            b't' => (9, 1),
            b'n' => (10, 1),
            b'v' => (11, 1),
            b'f' => (12, 1),
            b'r' => (13, 1),
            other => (other.into(), 1),
        };
        match u8::try_from(code) {
            Ok(byte) if is_bytes => out.push(byte),
            _ => {
                let character = char::from_u32(code).ok_or("invalid unicode code point")?;
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        rest = &escape[length..];
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}
