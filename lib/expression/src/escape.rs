//! Property names as CEL identifiers: `a-b` is `a__dash__b`, and `if` is `__if__`.

use std::borrow::Cow;

const RESERVED: [&str; 21] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "false",
    "for",
    "function",
    "if",
    "import",
    "in",
    "let",
    "loop",
    "namespace",
    "null",
    "package",
    "return",
    "true",
    "var",
    "void",
    "while",
];

/// In the order in which they are escaped.
const ESCAPES: [(&str, &str); 4] = [
    ("__", "underscores"),
    (".", "dot"),
    ("-", "dash"),
    ("/", "slash"),
];

pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name)
}

fn is_word(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|b| b == b'_' || b.is_ascii_alphanumeric())
}

/// Whether a name can be that of a variable.
pub fn is_identifier(name: &str) -> bool {
    is_word(name) && !is_reserved(name)
}

/// The identifier of a property; none if expressions cannot name it.
pub(crate) fn escape(name: &str) -> Option<Cow<'_, str>> {
    if is_reserved(name) {
        return Some(format!("__{name}__").into());
    }
    let mut escaped = Cow::Borrowed(name);
    for (plain, word) in ESCAPES {
        if escaped.contains(plain) {
            escaped = escaped.replace(plain, &format!("__{word}__")).into();
        }
    }
    is_word(&escaped).then_some(escaped)
}

/// The property of an identifier; none if it has an unknown escape.
pub(crate) fn unescape(escaped: &str) -> Option<Cow<'_, str>> {
    if !escaped.contains('_') {
        return Some(escaped.into());
    }
    let (mut name, mut rest) = (String::new(), escaped);
    while let Some(at) = rest.find("__") {
        let after = &rest[at + 2..];
        let (word, after) = after.split_at(after.find('_').unwrap_or(after.len()));
        let Some(after) = after.strip_prefix("__").filter(|_| !word.is_empty()) else {
            name.push_str(&rest[..=at]);
            rest = &rest[at + 1..];
            continue;
        };
        name.push_str(&rest[..at]);
        match ESCAPES.iter().find(|(_, known)| *known == word) {
            Some((plain, _)) => name.push_str(plain),
            None if is_reserved(word) && escaped.len() == word.len() + 4 => name.push_str(word),
            None => return None,
        }
        rest = after;
    }
    Some((name + rest).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_and_restored() {
        for (name, escaped) in [
            ("a_b", "a_b"),
            ("a-b.c/d", "a__dash__b__dot__c__slash__d"),
            ("a___b", "a__underscores___b"),
            ("_-", "___dash__"),
            ("namespace", "__namespace__"),
        ] {
            assert_eq!(escape(name).unwrap(), escaped);
            assert_eq!(unescape(escaped).unwrap(), name);
        }
        assert_eq!(
            [escape(""), escape("1a"), escape("a b")],
            [None, None, None]
        );
        assert_eq!([unescape("a__if__"), unescape("__x__")], [None, None]);
    }
}
