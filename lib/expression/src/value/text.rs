//! The content of strings.

use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

use api::pattern::Pattern;

/// A string that is cheap to clone.
#[derive(Clone)]
pub enum Text<'a> {
    /// Part of a document.
    Borrowed(&'a str),
    /// A literal or a result.
    Shared(Arc<str>),
    /// A literal that is used as a regular expression.
    Pattern(Pattern),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
            Self::Pattern(pattern) => pattern.as_str(),
        }
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Text<'_> {}

impl PartialOrd for Text<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Text<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        str::cmp(self, other)
    }
}
