//! Turns `schema/*.txt` into static tables (`schema/README.md` explains the format, `src/schema.rs`
//! the types). Whatever the tables cannot hold stops the build with the line's number.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a build script; it reads what is compiled in and writes to OUT_DIR"
)]

#[path = "schema/gates.rs"]
mod gates;
#[path = "schema/resources.rs"]
mod resources;
#[path = "schema/rules.rs"]
mod rules;
#[path = "src/schema/slots.rs"]
mod slots;
#[path = "schema/types.rs"]
mod types;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=schema");
    println!("cargo::rerun-if-changed=src/schema/slots.rs");
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR").unwrap());
    let types = types::generate(include_str!("schema/types.txt"));
    std::fs::write(out.join("types.rs"), types).unwrap();
    let resources = resources::generate(include_str!("schema/resources.txt"));
    std::fs::write(out.join("resources.rs"), resources).unwrap();
    std::fs::write(out.join("gates.rs"), gates::generate()).unwrap();
}

/// The lines of a table with their numbers, without comments and empty lines.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let numbered = text.lines().enumerate().map(|(at, line)| (at + 1, line));
    numbered.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'))
}

/// `["a", "b"]` of `a,b`.
fn list(words: &str) -> String {
    let words: Vec<&str> = words.split(',').filter(|word| !word.is_empty()).collect();
    format!("&{words:?}")
}

/// Rust source for the `since=` and `until=` among the words of a line; `None` if it has neither.
fn minors(words: &[&str]) -> Option<String> {
    let bound = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
    let since = bound("since=");
    let until = bound("until=");
    since.or(until).map(|_| {
        let since = since.unwrap_or("0");
        let until = until.unwrap_or("u8::MAX");
        format!("Minors {{ since: {since}, until: {until} }}")
    })
}

fn minors_or_all(words: &[&str]) -> String {
    minors(words).unwrap_or_else(|| "Minors::ALL".to_string())
}
