//! Regular expressions.

use api::pattern::Pattern;

use super::Catalog;
use super::strings::limit;
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::value::{List, Text, Value};

/// The steps of compiling a pattern: once, and for each unit of its weight.
const COMPILE_STEPS: (u64, u64) = (2000, 20);

pub(super) fn declare(c: &mut Catalog) {
    // cel-go has no price for the global form.
    c.shared(
        "matches",
        false,
        "string, string -> bool",
        Cost::One,
        matches,
    );
    c.shared(
        "matches",
        true,
        "string, string -> bool",
        Cost::Matches,
        matches,
    );
    c.member(
        "find",
        "string, string -> string",
        Cost::Find,
        |a, meter| Ok(find(a, 1, meter)?.pop().unwrap_or_else(|| "".into())),
    );
    for signature in [
        "string, string -> list(string)",
        "string, string, int -> list(string)",
    ] {
        c.member("findAll", signature, Cost::Find, |a, meter| {
            List::build(find(a, limit(a.get(2))?, meter)?)
        });
    }
}

/// The pattern of the second argument, with one search of the first paid for.
fn pattern(args: &[Value<'_>], prefix: &str, meter: &mut Meter) -> Result<Pattern> {
    let pattern = match &args[1] {
        Value::String(Text::Pattern(pattern)) => pattern.clone(),
        other => {
            meter.spend(16 * other.byte_len())?;
            let pattern = Pattern::new(other.text()?)
                .map_err(|error| Error::Failed(format!("{prefix}{error}")))?;
            meter.keep(&pattern);
            pattern
        }
    };
    let compiling = match pattern.is_compiled() {
        true => 0,
        false => COMPILE_STEPS.0 + COMPILE_STEPS.1 * pattern.weight(),
    };
    // Searches are linear, unless the automaton has too many states to be cached.
    let searching = args[0].byte_len() as u64 * (1 + pattern.size()) / 8;
    meter.spend(usize::try_from(compiling + searching).unwrap_or(usize::MAX))?;
    Ok(pattern)
}

fn matches<'a>(args: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>> {
    let text = args[0].text()?;
    Ok(pattern(args, "", meter)?.is_match(text).into())
}

fn find<'a>(args: &[Value<'a>], most: usize, meter: &mut Meter) -> Result<Vec<Value<'a>>> {
    let (text, mut found) = (args[0].text()?, Vec::new());
    pattern(args, "Illegal regex: ", meter)?.each_match(text, |range| {
        // Each search may read the whole rest of the text.
        let spent = meter
            .scan(text.len() - range.start)
            .and(meter.allocate(64 + range.len()));
        found.push(text[range].to_string().into());
        spent.is_ok() && found.len() < most
    });
    found.truncate(most);
    meter.spend(0).map(|()| found)
}
