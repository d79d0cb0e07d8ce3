//! Values as Go's `fmt` writes them, for errors that upstream makes of them.

use std::sync::LazyLock;

use regex::Regex;

use crate::doc::{Kind, Node};

/// A text as `%q` writes it.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend(['\\', letter]),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{b}' => out.push_str("\\v"),
            _ if is_printed(letter) => out.push(letter),
            _ if letter.is_ascii() => out.push_str(&format!("\\x{:02x}", u32::from(letter))),
            _ if letter <= '\u{ffff}' => out.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => out.push_str(&format!("\\U{:08x}", u32::from(letter))),
        }
    }
    out.push('"');
    out
}

/// Whether a letter is written as it is: Go's `unicode.IsPrint`.
fn is_printed(letter: char) -> bool {
    static PRINTED: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("a valid pattern"));
    match letter {
        ' '..='~' => true,
        _ => PRINTED.is_match(letter.encode_utf8(&mut [0; 4])),
    }
}

/// A decoded value as `%v` writes it.
pub fn plain(node: Node<'_>) -> String {
    match node.kind() {
        Kind::Null => "<nil>".to_string(),
        Kind::String => node.as_str().unwrap_or_default().to_string(),
        Kind::List => {
            let items: Vec<String> = node.children().map(plain).collect();
            format!("[{}]", items.join(" "))
        }
        Kind::Object => format!("map[{}]", members(node, str::to_string, plain).join(" ")),
        _ => node.to_string(),
    }
}

/// A decoded value as `%#v` writes it.
pub fn source(node: Node<'_>) -> String {
    match node.kind() {
        Kind::Null => "interface {}(nil)".to_string(),
        Kind::String => quote(node.as_str().unwrap_or_default()),
        Kind::List | Kind::Object => {
            let inner = match node.kind() {
                Kind::List => node.children().map(source).collect(),
                _ => members(node, quote, source),
            };
            format!("{}{{{}}}", type_name(node), inner.join(", "))
        }
        _ => node.to_string(),
    }
}

/// The type of a decoded value, as `%T` writes it.
pub fn type_name(node: Node<'_>) -> &'static str {
    match node.kind() {
        Kind::Null => "<nil>",
        Kind::False | Kind::True => "bool",
        Kind::Int => "int64",
        Kind::Number => "float64",
        Kind::String => "string",
        Kind::List => "[]interface {}",
        Kind::Object => "map[string]interface {}",
    }
}

/// The members of an object in the order of their keys.
fn members(
    node: Node<'_>,
    key: impl Fn(&str) -> String,
    value: impl Fn(Node<'_>) -> String,
) -> Vec<String> {
    let mut members: Vec<Node<'_>> = node.children().collect();
    members.sort_by_key(|member| member.key());
    let members = members.into_iter();
    members
        .map(|member| format!("{}:{}", key(member.key()), value(member)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc::Doc;

    #[test]
    fn texts_are_quoted_as_go_does() {
        for (text, quoted) in [
            ("a'b \"c\" \\", r#""a'b \"c\" \\""#),
            ("\u{1}\t\u{7f}", r#""\x01\t\x7f""#),
            ("\u{e9}e\u{301}\u{4e16}", "\"\u{e9}e\u{301}\u{4e16}\""),
            ("\u{200b}\u{f0000}", r#""\u200b\U000f0000""#),
        ] {
            assert_eq!(quote(text), quoted);
        }
    }

    #[test]
    fn values_are_printed_as_go_does() {
        let doc = Doc::literal(r#"{"b":["x",1,true],"a":{"c":null,"d":1.5}}"#);
        assert_eq!(plain(doc.root()), "map[a:map[c:<nil> d:1.5] b:[x 1 true]]");
        assert_eq!(
            source(doc.root()),
            r#"map[string]interface {}{"a":map[string]interface {}{"c":interface {}(nil), "d":1.5}, "b":[]interface {}{"x", 1, true}}"#
        );
    }
}
