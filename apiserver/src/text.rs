//! Lists of strings: read from documents, and formatted as Go does.

use api::doc::Node;

/// A text as a list of one, or the texts of a list.
pub(crate) fn texts(node: Node<'_>) -> Vec<String> {
    match node.as_str() {
        Some(text) => vec![text.to_string()],
        None => node
            .children()
            .filter_map(|item| item.as_str().map(str::to_string))
            .collect(),
    }
}

/// A list of texts as Go's `%q` writes it.
pub(crate) fn go_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}
