//! Small helpers for text: lists of strings as Go formats them, and generated names.

use api::doc::Node;

/// A text as a list of one, or the texts of a list.
pub fn texts(node: Node<'_>) -> Vec<String> {
    match node.as_str() {
        Some(text) => vec![text.to_string()],
        None => node
            .children()
            .filter_map(|item| item.as_str().map(str::to_string))
            .collect(),
    }
}

/// A list of texts as Go's `%q` writes it.
pub fn go_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

/// Letters of generated names, without those that make words or look alike.
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Letters behind a generateName.
const SUFFIX: usize = 5;
/// The longest part of a generateName that is kept.
const BASE_MAX: usize = 63 - SUFFIX;

/// A name of a prefix and a random suffix.
pub fn generate_name(prefix: &str, mut random: u64) -> String {
    let mut end = prefix.len().min(BASE_MAX);
    while !prefix.is_char_boundary(end) {
        end -= 1;
    }
    let mut name = prefix[..end].to_string();
    for _ in 0..SUFFIX {
        let letters = ALPHABET.len() as u64;
        let at = usize::try_from(random % letters).unwrap_or_default();
        name.push(char::from(ALPHABET[at]));
        random /= letters;
    }
    name
}
