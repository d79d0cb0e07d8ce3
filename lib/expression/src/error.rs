//! Errors of compilation and of evaluation, in cel-go's form.

use std::fmt::{self, Write};

use crate::library::AccessCheck;

/// The number of issues that are shown.
const MAX_ISSUES: usize = 100;

/// Longer lines are not quoted.
const MAX_SNIPPET: usize = 16_384;

/// An expression that cannot become a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompileError {
    /// Errors of syntax or type, each with its position and line.
    Issues(String),
    /// A constant part fails, such as `int('x')`.
    Instantiation(String),
}

impl std::error::Error for CompileError {}

impl fmt::Display for CompileError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Issues(text) => write!(out, "compilation failed: {text}"),
            Self::Instantiation(text) => write!(out, "program instantiation failed: {text}"),
        }
    }
}

/// An evaluation without a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// An error of the language, which `&&` and `||` can absorb.
    Failed(String),
    /// The limit on cost, time or memory was exceeded.
    CostLimit,
    /// The authorizer's decision is needed; add it to the [`crate::Decisions`] and evaluate again.
    Pending(Box<AccessCheck>),
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn new(text: impl ToString) -> Self {
        Self::Failed(text.to_string())
    }

    pub(crate) fn no_overload() -> Self {
        Self::new("no such overload")
    }

    /// Whether it ends the evaluation at once.
    pub(crate) fn is_fatal(&self) -> bool {
        !matches!(self, Self::Failed(_))
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Failed(text) => text,
            Self::CostLimit => "operation cancelled: actual cost limit exceeded",
            Self::Pending(_) => "an authorization check has no decision",
        })
    }
}

/// The errors of one compilation, by byte offset; those without one concern the whole text.
#[derive(Default)]
pub(crate) struct Issues {
    shown: Vec<(Option<usize>, String)>,
    hidden: usize,
}

impl Issues {
    pub(crate) fn add(&mut self, at: impl Into<Option<usize>>, message: impl fmt::Display) {
        if self.shown.len() < MAX_ISSUES {
            self.shown.push((at.into(), message.to_string()));
        } else {
            self.hidden += 1;
        }
    }

    /// The result of a pass, unless it found issues.
    pub(crate) fn or<T>(self, result: T) -> Result<T, Self> {
        if self.shown.is_empty() {
            Ok(result)
        } else {
            Err(self)
        }
    }

    pub(crate) fn into_error(mut self, source: &str) -> CompileError {
        self.shown.sort_by_key(|(at, _)| *at);
        let shown = self.shown.iter();
        let mut lines: Vec<String> = shown.map(|(at, text)| show(source, *at, text)).collect();
        if self.hidden > 0 {
            lines.push(format!("{} more errors were truncated", self.hidden));
        }
        CompileError::Issues(lines.join("\n"))
    }
}

fn show(source: &str, at: Option<usize>, message: &str) -> String {
    let Some((before, after)) = at.and_then(|at| source.split_at_checked(at)) else {
        return format!("ERROR: <input>:-1:0: {message}");
    };
    let line = before.matches('\n').count() + 1;
    let before = before.rsplit('\n').next().unwrap_or_default();
    let after = after.split('\n').next().unwrap_or_default();
    let column = before.chars().count() + 1;
    let mut out = format!("ERROR: <input>:{line}:{column}: {message}");
    if !source.is_empty() && before.len() + after.len() <= MAX_SNIPPET {
        let snippet = format!("{before}{after}").replace('\t', " ");
        let _ = write!(out, "\n | {snippet}\n | ");
        out.extend((before.chars()).map(|c| if c.is_ascii() { '.' } else { '\u{ff0e}' }));
        let is_wide = after.starts_with(|c: char| !c.is_ascii());
        out.push(if is_wide { '\u{ff3e}' } else { '^' });
    }
    out
}
