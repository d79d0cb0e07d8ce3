//! Repeated lookups in one list or map, in constant time each.

use std::collections::HashMap;

use super::At;

/// Up to this length a search is cheaper than building a table.
const SEARCHED_MAX: usize = 16;

/// The elements of a list or map by a text. Of several with the same text, the first counts.
pub struct Index<'d> {
    all: At<'d>,
    by: By,
    table: Option<HashMap<&'d str, At<'d>>>,
}

#[derive(Clone, Copy)]
enum By {
    Key,
    Value,
    Field(&'static str),
}

impl<'d> At<'d> {
    /// An index of a map, for many calls of [`Self::entry`].
    pub fn by_key(self) -> Index<'d> {
        Index::new(self, By::Key)
    }

    /// An index of a list of texts, for many calls of [`Self::contains`].
    pub fn by_value(self) -> Index<'d> {
        Index::new(self, By::Value)
    }

    /// An index of a list of structs, for many calls of [`Self::find`].
    pub fn by_field(self, field: &'static str) -> Index<'d> {
        Index::new(self, By::Field(field))
    }
}

impl<'d> Index<'d> {
    /// The element with this text.
    pub fn get(&self, text: &str) -> Option<At<'d>> {
        match &self.table {
            Some(table) => table.get(text).copied(),
            None => self.all.items().find(|item| self.by.text(*item) == text),
        }
    }

    /// Whether an element has this text.
    pub fn contains(&self, text: &str) -> bool {
        self.get(text).is_some()
    }

    fn new(all: At<'d>, by: By) -> Self {
        let table = all.items().nth(SEARCHED_MAX).map(|_| {
            let mut table = HashMap::new();
            for item in all.items() {
                table.entry(by.text(item)).or_insert(item);
            }
            table
        });
        Self { all, by, table }
    }
}

impl By {
    fn text(self, item: At<'_>) -> &str {
        match self {
            Self::Key => item.key(),
            Self::Value => item.str(),
            Self::Field(field) => item.get(field).str(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc::Doc;

    #[test]
    fn short_and_long_lists_give_the_first_match() {
        for count in [4, SEARCHED_MAX * 2] {
            let item = |at: usize| format!(r#"{{"name":"n{}","at":{at}}}"#, at / 2);
            let items: Vec<String> = (0..count).map(item).collect();
            let doc = Doc::literal(&format!("[{}]", items.join(",")));
            let index = At::root(&doc).by_field("name");
            assert_eq!(index.get("n1").unwrap().get("at").int(), 2);
            assert!(!index.contains("n99"));
        }
    }
}
