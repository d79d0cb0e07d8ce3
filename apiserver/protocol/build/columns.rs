//! What columns of Tables show: the documentation of the fields that `columns.txt` names.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;

const FACTS: &str = include_str!("columns.txt");
/// Where most types are.
const HOME: &str = "io.k8s.api.";

/// A static table of kind, heading and text, sorted, out of the records of [`crate::comments`].
pub(crate) fn table(records: &[String]) -> String {
    let names = records.iter().filter_map(|record| {
        let (name, rest) = record.split_once('\0')?;
        Some((name, rest))
    });
    let by_name: HashMap<&str, &str> = names.collect();
    let mut rows = BTreeMap::new();
    for line in FACTS.lines().filter(|line| !line.starts_with('#')) {
        let parts: Vec<&str> = line.split('|').collect();
        let [kind, heading, definition, field] = parts[..] else {
            panic!("columns.txt: what is {line}?");
        };
        let definition = match definition.starts_with("io.k8s.") {
            true => definition.to_string(),
            false => format!("{HOME}{definition}"),
        };
        let record = by_name.get(&*definition);
        let words = record.map(|record| record.split('\0').skip(1).collect::<Vec<_>>());
        let text = words.as_ref().and_then(|words| {
            let found = words
                .as_chunks::<2>()
                .0
                .iter()
                .find(|pair| pair[0] == field);
            found.map(|pair| pair[1])
        });
        let text = text.unwrap_or_else(|| panic!("columns.txt: {definition} has no {field}"));
        rows.insert((kind, heading), text.to_string());
    }
    let mut out = String::from("static COLUMNS: &[(&str, &str, &str)] = &[\n");
    for ((kind, heading), text) in rows {
        writeln!(out, "({kind:?}, {heading:?}, {text:?}),").unwrap();
    }
    out.push_str("];\n");
    out
}
