//! Regular expressions in Go's syntax (RE2), for `pattern` in schemas and for CEL.
//!
//! A pattern is validated when it is made and compiled at its first match. Equal texts share one
//! compiled program for as long as one of their users lives.

mod class;
mod translate;

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError, Weak};

use regex::{Regex, RegexBuilder};

/// The total weight of the programs that are kept; a unit is up to 150 bytes. Beyond it, patterns
/// are compiled for each use.
const MAX_RETAINED: u64 = 2_000_000;

static RETAINED: AtomicU64 = AtomicU64::new(0);

/// A valid regular expression.
#[derive(Clone)]
pub struct Pattern(Arc<Shared>);

struct Shared {
    text: Arc<str>,
    /// The same expression in the syntax of the `regex` crate.
    translated: String,
    size: u64,
    weight: u64,
    compiled: OnceLock<Regex>,
}

/// An invalid regular expression, in the words of Go's `regexp/syntax`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatternError {
    problem: &'static str,
    part: String,
}

/// The live patterns by text.
static LIVE: LazyLock<Mutex<HashMap<Arc<str>, Weak<Shared>>>> = LazyLock::new(Mutex::default);

impl Pattern {
    /// Validates a pattern.
    ///
    /// # Errors
    ///
    /// If Go rejects it, or it exceeds the limits on nesting and size.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        let live = || LIVE.lock().unwrap_or_else(PoisonError::into_inner);
        let known = live().get(text).and_then(Weak::upgrade);
        if let Some(shared) = known {
            return Ok(Self(shared));
        }
        let translation = translate::translate(text)?;
        let pattern = Self(Arc::new(Shared {
            text: text.into(),
            translated: translation.text,
            size: translation.size,
            weight: translation.weight,
            compiled: OnceLock::new(),
        }));
        live().insert(pattern.0.text.clone(), Arc::downgrade(&pattern.0));
        Ok(pattern)
    }

    /// The pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// The number of characters and classes with repetitions written out: at worst, a search takes
    /// this many steps for each byte.
    pub fn size(&self) -> u64 {
        self.0.size
    }

    /// Like [`Self::size`], with large classes counted by their size: a measure of the time and
    /// memory that compiling takes.
    pub fn weight(&self) -> u64 {
        self.0.weight
    }

    /// The weight that the next search has to compile: none if its program is retained.
    pub fn pending_weight(&self) -> u64 {
        self.0.compiled.get().map_or(self.0.weight, |_| 0)
    }

    /// Whether the pattern matches anywhere in a text.
    pub fn is_match(&self, text: &str) -> bool {
        self.regex().is_some_and(|regex| regex.is_match(text))
    }

    /// Whether the next search needs no compiling.
    pub fn is_compiled(&self) -> bool {
        self.0.compiled.get().is_some()
    }

    /// Visits the ranges of the successive matches, leftmost first, while `visit` returns true.
    pub fn each_match(&self, text: &str, mut visit: impl FnMut(Range<usize>) -> bool) {
        if let Some(regex) = self.regex() {
            regex.find_iter(text).all(|found| visit(found.range()));
        }
    }

    /// The program. The translation has checked all that could make compiling fail.
    fn regex(&self) -> Option<Cow<'_, Regex>> {
        let Shared {
            compiled, weight, ..
        } = &*self.0;
        if compiled.get().is_none() {
            let regex = RegexBuilder::new(&self.0.translated)
                .size_limit(usize::MAX)
                .nest_limit(4 * translate::MAX_DEPTH + 16)
                .build()
                .ok()?;
            if RETAINED.load(Ordering::Relaxed) + weight > MAX_RETAINED {
                return Some(Cow::Owned(regex));
            }
            if compiled.set(regex).is_ok() {
                RETAINED.fetch_add(*weight, Ordering::Relaxed);
            }
        }
        compiled.get().map(Cow::Borrowed)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if self.compiled.get().is_some() {
            RETAINED.fetch_sub(self.weight, Ordering::Relaxed);
        }
        let mut live = LIVE.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = live.get(&self.text);
        if entry.is_some_and(|entry| entry.strong_count() == 0) {
            live.remove(&self.text);
        }
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Pattern {}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(out)
    }
}

impl PatternError {
    fn new(problem: &'static str, part: &str) -> Self {
        let part = part.to_string();
        Self { problem, part }
    }
}

impl std::error::Error for PatternError {}

impl fmt::Display for PatternError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { problem, part } = self;
        write!(out, "error parsing regexp: {problem}: `{part}`")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_go() {
        for (pattern, matching, other) in [
            (r"^\d+$", "42", "\u{664}\u{662}"),
            (r"^\w+$", "a_1", "\u{e9}"),
            (r"^\s$", "\t", "\u{b}"),
            (r"^[^\W_]$", "a", "_"),
            (r"a\b", "a\u{e9}", "ab"),
            (r"^a{,2}$", "a{,2}", "aa"),
            (r"^{a}$", "{a}", "a"),
            (r"^[a[b]+$", "a[b", "]"),
            (r"^[]a&&b~~-]+$", "]&~-", "c"),
            (r"^[\w-.]+$", "a-.", ","),
            (r"^\Qa.b\E+$", "a.bb", "axb"),
            (r"^\101\x42\x{43}\<\0$", "ABC<\0", "ABC"),
            (r"^(?i:a)b$", "Ab", "AB"),
            (r"^(a(?i)b|c)d$", "Cd", "CD"),
            (r"(?s)^a.$", "a\n", "b\n"),
            (r"(?m)^b$", "a\nb\nc", "ab"),
            (r"^a$", "a", "a\n"),
            (r"^\pL\p{^Greek}[[:^alpha:]]$", "\u{3b1}a1", "a\u{3b1}1"),
            (r"^(?P<x>a)(?<y>b)|$^x", "ab", "b"),
            (r"^[^\x00-\x{10FFFF}]|a|\x{D800}", "a", "b"),
        ] {
            let compiled = Pattern::new(pattern).unwrap();
            assert!(compiled.is_match(matching), "{pattern} on {matching}");
            assert!(!compiled.is_match(other), "{pattern} on {other}");
        }
        let digits = Pattern::new("[0-9]*").unwrap();
        let mut found = Vec::new();
        digits.each_match("1a22", |range| {
            found.push(range);
            true
        });
        assert_eq!(found, [0..1, 2..4]);
    }

    #[test]
    fn errors_are_those_of_go() {
        for (pattern, error) in [
            ("(a", "missing closing ): `(a`"),
            ("a)", "unexpected ): `a)`"),
            ("x[a", "missing closing ]: `[a`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            ("[[:x:]]", "invalid character class range: `[:x:]`"),
            (r"\p{Nope}", r"invalid character class range: `\p{Nope}`"),
            ("*a", "missing argument to repetition operator: `*`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("(a{100}){11}", "invalid repeat count: `{11}`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            ("(?<!a)", "invalid named capture: `(?<!a)`"),
            (r"\1", r"invalid escape sequence: `\1`"),
            (r"\u0041", r"invalid escape sequence: `\u`"),
            ("a\\", "trailing backslash at end of expression: ``"),
        ] {
            let found = Pattern::new(pattern).unwrap_err().to_string();
            assert_eq!(found, format!("error parsing regexp: {error}"));
        }
    }

    #[test]
    fn nesting_and_size_are_bounded() {
        let nested = |depth: u32| {
            let depth = depth as usize;
            format!("{}a{}", "(b|c".repeat(depth), ")*".repeat(depth))
        };
        let deepest = Pattern::new(&nested(translate::MAX_DEPTH)).unwrap();
        assert!(deepest.is_match("cca"));
        let error = Pattern::new(&nested(100_000)).unwrap_err();
        assert_eq!(error.problem, "expression nests too deeply");
        let error = Pattern::new(&r"\pL{1000}".repeat(100)).unwrap_err();
        assert_eq!(error.problem, "expression too large");
        let tag = Pattern::new(r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,256}$").unwrap();
        assert!(tag.is_match("caf\u{e9} 1"));
    }

    #[test]
    fn equal_texts_share_a_program_while_it_is_used() {
        let text = "shared-[a-z]";
        let (first, second) = (Pattern::new(text).unwrap(), Pattern::new(text).unwrap());
        assert!(Arc::ptr_eq(&first.0, &second.0));
        drop((first, second));
        assert!(!LIVE.lock().unwrap().contains_key(text));
    }

    proptest! {
        #[test]
        fn every_accepted_pattern_compiles(
            text in r"([a-c0-2^$.*+?|(){}\[\],:é-]|\\[dWbQEpx.0]|\(\?[iU:-]|\{1,2\}){0,10}"
        ) {
            if let Ok(pattern) = Pattern::new(&text) {
                prop_assert!(pattern.regex().is_some(), "{}", pattern.0.translated);
            }
        }
    }
}
