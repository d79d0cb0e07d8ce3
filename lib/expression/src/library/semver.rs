//! Semantic versions.

use std::cmp::Ordering;

use api::values::go::quote;

use super::{Catalog, Opaque};
use crate::cost::Cost;
use crate::error::{Error, Result};
use crate::value::Value;

/// A version without its build metadata, which no comparison sees.
#[derive(PartialEq)]
pub struct Semver {
    numbers: [u64; 3],
    /// Empty for a release.
    prerelease: String,
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_word(text: &str) -> bool {
    text.bytes()
        .all(|byte| byte == b'-' || byte.is_ascii_alphanumeric())
}

/// `what` starts with a capital.
fn number(text: &str, what: &str) -> Result<u64, String> {
    let quoted = || quote(text);
    match text.parse() {
        _ if !is_digits(text) => Err(format!(
            "Invalid character(s) found in {} {}",
            what.to_lowercase(),
            quoted()
        )),
        _ if text.len() > 1 && text.starts_with('0') => Err(format!(
            "{what} must not contain leading zeroes {}",
            quoted()
        )),
        Ok(number) => Ok(number),
        Err(_) if text.is_empty() => {
            Err("strconv.ParseUint: parsing \"\": invalid syntax".to_string())
        }
        Err(_) => Err(format!(
            "strconv.ParseUint: parsing {}: value out of range",
            quoted()
        )),
    }
}

impl Semver {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let [major, minor, rest] = text.splitn(3, '.').collect::<Vec<_>>()[..] else {
            let problem = if text.is_empty() {
                "Version string empty"
            } else {
                "No Major.Minor.Patch elements found"
            };
            return Err(problem.to_string());
        };
        let (rest, build) = rest
            .split_once('+')
            .map_or((rest, None), |(rest, build)| (rest, Some(build)));
        let (patch, prerelease) = rest
            .split_once('-')
            .map_or((rest, None), |(patch, pre)| (patch, Some(pre)));
        let numbers = [
            number(major, "Major number")?,
            number(minor, "Minor number")?,
            number(patch, "Patch number")?,
        ];
        for part in prerelease.iter().flat_map(|text| text.split('.')) {
            match part {
                "" => return Err("Prerelease is empty".to_string()),
                _ if is_digits(part) => drop(number(part, "Numeric PreRelease version")?),
                _ if is_word(part) => {}
                _ => {
                    return Err(format!(
                        "Invalid character(s) found in prerelease {}",
                        quote(part)
                    ));
                }
            }
        }
        for part in build.iter().flat_map(|text| text.split('.')) {
            match part {
                "" => return Err("Build meta data is empty".to_string()),
                _ if is_word(part) => {}
                _ => {
                    return Err(format!(
                        "Invalid character(s) found in build meta data {}",
                        quote(part)
                    ));
                }
            }
        }
        let prerelease = prerelease.unwrap_or_default().to_string();
        Ok(Self {
            numbers,
            prerelease,
        })
    }

    /// Also accepts a `v`, leading zeros, and missing numbers.
    fn parse_loosely(text: &str) -> Result<Self, String> {
        let stripped = |part: &str| match part.trim_start_matches('0') {
            _ if part.len() <= 1 => part.to_string(),
            rest if rest.starts_with(|c: char| c.is_ascii_digit()) => rest.to_string(),
            rest => format!("0{rest}"),
        };
        let mut parts: Vec<String> = text
            .strip_prefix('v')
            .unwrap_or(text)
            .splitn(3, '.')
            .map(stripped)
            .collect();
        if parts.len() < 3 && parts[parts.len() - 1].contains(['+', '-']) {
            return Err("short version cannot contain PreRelease/Build meta data".to_string());
        }
        parts.resize(3, "0".to_string());
        Self::parse(&parts.join("."))
    }

    pub(super) fn byte_len(&self) -> usize {
        self.prerelease.len()
    }

    fn order(&self, other: &Self) -> Ordering {
        // Numbers come before words, and a release after its prereleases.
        fn parts(version: &Semver) -> impl Iterator<Item = Result<u64, &str>> {
            let parts = version.prerelease.split('.');
            parts.map(|part| part.parse().map_err(|_| part))
        }
        let head = |version: &Self| (version.numbers, version.prerelease.is_empty());
        head(self)
            .cmp(&head(other))
            .then_with(|| parts(self).cmp(parts(other)))
    }
}

fn parsed(args: &[Value<'_>]) -> Result<Semver> {
    let is_loose = args.get(1).and_then(Value::as_bool) == Some(true);
    let parse = if is_loose {
        Semver::parse_loosely
    } else {
        Semver::parse
    };
    parse(args[0].text()?).map_err(Error::Failed)
}

fn version<'v>(value: &'v Value<'_>) -> Result<&'v Semver> {
    match value.opaque() {
        Some(Opaque::Semver(version)) => Ok(version),
        _ => Err(Error::no_overload()),
    }
}

fn order(args: &[Value<'_>]) -> Result<Ordering> {
    Ok(version(&args[0])?.order(version(&args[1])?))
}

fn part<'a>(args: &[Value<'a>], at: usize) -> Result<Value<'a>> {
    Ok(version(&args[0])?.numbers[at].cast_signed().into())
}

pub(super) fn declare(c: &mut Catalog) {
    for parameters in ["string", "string, bool"] {
        c.global(
            "semver",
            &format!("{parameters} -> Semver"),
            Cost::Parse(1),
            |a, _| Ok(Opaque::Semver(parsed(a)?).into()),
        );
        c.global(
            "isSemver",
            &format!("{parameters} -> bool"),
            Cost::Parse(1),
            |a, _| Ok(parsed(a).is_ok().into()),
        );
    }
    c.member(
        "isGreaterThan",
        "Semver, Semver -> bool",
        Cost::One,
        |a, _| Ok(order(a)?.is_gt().into()),
    );
    c.member("isLessThan", "Semver, Semver -> bool", Cost::One, |a, _| {
        Ok(order(a)?.is_lt().into())
    });
    c.member("compareTo", "Semver, Semver -> int", Cost::One, |a, _| {
        Ok(Value::Int(order(a)? as i64))
    });
    c.member("major", "Semver -> int", Cost::One, |a, _| part(a, 0));
    c.member("minor", "Semver -> int", Cost::One, |a, _| part(a, 1));
    c.member("patch", "Semver -> int", Cost::One, |a, _| part(a, 2));
}
