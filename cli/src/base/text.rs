//! Makes text from nodes and tenants safe for a terminal.

/// The text as one line, with a space for each character that could control the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.replace(is_terminal_control, " ")
}

/// The text with `\uXXXX` for each such character but line feeds and tabs. JSON keeps its value, since it has them
/// only inside strings.
pub(crate) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_terminal_control(letter) && !matches!(letter, '\n' | '\t') {
            out += &format!("\\u{:04x}", u32::from(letter));
        } else {
            out.push(letter);
        }
    }
    out
}

/// Indents the lines after the first, so that none can pass for a message of its own.
pub(super) fn indented(message: &str) -> String {
    let mut lines = message.split('\n');
    let mut out = lines.next().unwrap_or_default().to_string();
    for line in lines {
        let is_indented = line.is_empty() || line.starts_with("  ");
        out.extend([if is_indented { "\n" } else { "\n  " }, line]);
    }
    out
}

/// C0 and C1 controls, Unicode's line and paragraph separators, and its `Bidi_Control` characters.
fn is_terminal_control(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOSTILE: &str = "é\x1b\r\x7f\u{9b}\u{202e}\u{2066}\u{2028}\\\u{200f}\n\t.";

    #[test]
    fn no_control_character_is_printed() {
        assert_eq!(printable(HOSTILE), "é       \\   .");
        assert_eq!(
            escaped(HOSTILE),
            "é\\u001b\\u000d\\u007f\\u009b\\u202e\\u2066\\u2028\\\\u200f\n\t."
        );
    }

    #[test]
    fn json_keeps_its_value() {
        let value = json!({ HOSTILE: [HOSTILE] });
        for text in [value.to_string(), format!("{value:#}")] {
            assert_eq!(
                serde_json::from_str::<Value>(&escaped(&text)).unwrap(),
                value
            );
        }
    }

    #[test]
    fn a_message_cannot_forge_another() {
        assert_eq!(
            indented("error: a\nwarning: b\n\n  c"),
            "error: a\n  warning: b\n\n  c"
        );
    }
}
