//! Text, tables and times in HTML.

use std::fmt::Display;

/// Escapes text for an element's content or a quoted attribute.
pub(super) fn text(value: impl Display) -> String {
    let mut escaped = String::new();
    for character in value.to_string().chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

/// Escapes at most `length` characters of a text.
pub(super) fn excerpt(value: &str, length: usize) -> String {
    match value.char_indices().nth(length) {
        Some((end, _)) => text(format_args!("{}…", &value[..end])),
        None => text(value),
    }
}

/// A table whose cells are HTML already.
pub(super) fn table<const N: usize>(
    class: &str,
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let head = head.map(|name| format!("<th>{name}</th>")).concat();
    let row = |cells: [String; N]| {
        let cells = cells.map(|cell| format!("<td>{cell}</td>")).concat();
        format!("<tr>{cells}</tr>\n")
    };
    let rows: String = rows.into_iter().map(row).collect();
    format!(
        "<div class=\"scroll\"><table class=\"{class}\"><tr>{head}</tr>\n{rows}</table></div>\n"
    )
}

/// A duration with two or three significant digits.
pub(super) fn duration(nanos: u64) -> String {
    let millis = nanos as f64 / 1e6;
    match millis {
        ..10.0 => format!("{millis:.1} ms"),
        ..1000.0 => format!("{millis:.0} ms"),
        _ => format!("{:.1} s", millis / 1000.0),
    }
}

/// A time since the start of the run.
pub(super) fn moment(nanos: u64) -> String {
    format!("{:.3} s", nanos as f64 / 1e9)
}
