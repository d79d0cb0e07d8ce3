//! Makes text from nodes and tenants safe for a terminal, and aligns it in tables. It prints nothing.

use api::codec::{json, yaml};
use serde_json::Value;

/// Unicode's `Bidi_Control` characters.
const BIDI_CONTROLS: [char; 12] = [
    '\u{61c}', '\u{200e}', '\u{200f}', '\u{202a}', '\u{202b}', '\u{202c}', '\u{202d}', '\u{202e}',
    '\u{2066}', '\u{2067}', '\u{2068}', '\u{2069}',
];

/// A list names this many.
const NAMED_MAX: usize = 5;

/// The number of names, and the first few.
pub fn counted(names: &[String]) -> String {
    let count = names.len();
    let named = names[..count.min(NAMED_MAX)].join(", ");
    match count {
        0 => "0".to_string(),
        1..=NAMED_MAX => format!("{count}: {named}"),
        _ => format!("{count}: {named} and {} more", count - NAMED_MAX),
    }
}

/// The text as one line, with a space for each character that could control the terminal.
pub fn printable(text: &str) -> String {
    text.replace(is_terminal_control, " ")
}

/// The text with `\uXXXX` for each such character but line feeds and tabs. JSON keeps its value, since it has them
/// only inside strings.
pub fn escaped(text: &str) -> String {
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

/// YAML of the same value, with every such character escaped.
pub fn escaped_yaml(value: &Value) -> anyhow::Result<String> {
    let doc = json::parse(value.to_string().into_bytes())?;
    // Like Go's, the writer escapes all of them but the bidi controls.
    Ok(escaped(&yaml::write_quoting(doc.root(), &BIDI_CONTROLS)))
}

/// Indents the lines after the first, so that none can pass for a message of its own.
pub fn indented(message: &str) -> String {
    let mut lines = message.split('\n');
    let mut out = lines.next().unwrap_or_default().to_string();
    for line in lines {
        let is_indented = line.is_empty() || line.starts_with("  ");
        out.extend([if is_indented { "\n" } else { "\n  " }, line]);
    }
    out
}

/// Columns as wide as their widest cell; the last one open.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count());
        cells
            .chain([head.get(column).map_or(0, |name| name.len())])
            .max()
            .unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |cells: Vec<&str>| {
        let padded = cells
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{:width$}", printable(cell)));
        padded.collect::<Vec<_>>().join("  ").trim_end().to_string()
    };
    let mut lines = vec![line(head.to_vec())];
    lines.extend(
        rows.iter()
            .map(|row| line(row.iter().map(String::as_str).collect())),
    );
    lines.join("\n")
}

/// C0 and C1 controls, Unicode's line and paragraph separators, and bidi controls.
fn is_terminal_control(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{2028}' | '\u{2029}')
        || BIDI_CONTROLS.contains(&letter)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
    fn yaml_keeps_its_value() {
        let long = "word \u{202e}".repeat(40);
        let value = json!({
            HOSTILE: [HOSTILE, "a\u{202e}", "a\n\u{2066}\n", "\\uFEFF\u{200f}\u{feff}\u{61c}", long],
            "\u{2069}": "plain",
        });
        let text = escaped_yaml(&value).unwrap();
        assert!(
            !text.replace('\n', "").contains(is_terminal_control),
            "{text}"
        );
        assert!(text.contains(": plain\n"), "{text}");
        let (read, _) = yaml::parse(text.as_bytes()).unwrap();
        assert_eq!(
            serde_json::from_str::<Value>(&read.root().to_string()).unwrap(),
            value
        );
    }

    #[test]
    fn a_message_cannot_forge_another() {
        assert_eq!(
            indented("error: a\nwarning: b\n\n  c"),
            "error: a\n  warning: b\n\n  c"
        );
    }

    #[test]
    fn columns_align() {
        let rows = [
            vec!["a".into(), "long cell".into()],
            vec!["longer".into(), String::new()],
        ];
        assert_eq!(
            table(&["ID", "NAME"], &rows),
            "ID      NAME\na       long cell\nlonger"
        );
    }

    #[test]
    fn a_cell_cannot_forge_a_row() {
        let rows = [vec!["a\nb\u{202e}".into(), "\x1b[2Jc".into()]];
        assert_eq!(table(&["ID", "NAME"], &rows), "ID    NAME\na b    [2Jc");
    }
}
