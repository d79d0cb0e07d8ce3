//! Sets of logical CPUs, and the kernel's list notation for them.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::{Deref, Sub};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Logical CPU IDs, written as `0-3,8`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuSet(BTreeSet<u16>);

/// Text that is not a CPU list.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a list of CPU IDs such as 0-3,8")]
pub struct InvalidCpuSet(String);

impl FromStr for CpuSet {
    type Err = InvalidCpuSet;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut set = Self::default();
        for range in text.trim().split_terminator(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            match (first.parse::<u16>(), last.parse::<u16>()) {
                (Ok(first), Ok(last)) if first <= last => set.0.extend(first..=last),
                _ => return Err(InvalidCpuSet(text.into())),
            }
        }
        Ok(set)
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = Vec::from_iter(self.iter().copied());
        for (index, range) in ids.chunk_by(|one, next| next - one == 1).enumerate() {
            write!(out, "{}{}", if index == 0 { "" } else { "," }, range[0])?;
            if let [_, .., last] = range {
                write!(out, "-{last}")?;
            }
        }
        Ok(())
    }
}

impl Deref for CpuSet {
    type Target = BTreeSet<u16>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl FromIterator<u16> for CpuSet {
    fn from_iter<I: IntoIterator<Item = u16>>(ids: I) -> Self {
        Self(ids.into_iter().collect())
    }
}

impl Sub for &CpuSet {
    type Output = CpuSet;

    fn sub(self, other: Self) -> CpuSet {
        CpuSet(&self.0 - &other.0)
    }
}

impl CpuSet {
    /// The CPUs that are in any of the sets.
    pub fn union_of<'a>(sets: impl IntoIterator<Item = &'a Self>) -> Self {
        sets.into_iter()
            .flat_map(|set| set.iter().copied())
            .collect()
    }

    /// The intersection.
    pub fn within(&self, other: &Self) -> Self {
        Self(&self.0 & &other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_parsed_and_normalized() {
        for (text, normal) in [
            ("\n", ""),
            ("8,0-2,3,2\n", "0-3,8"),
            ("5-5,65535", "5,65535"),
        ] {
            assert_eq!(text.parse::<CpuSet>().unwrap().to_string(), normal);
        }
        for text in ["3-1", "-1", "1-", "1,,2", "1-2-3", "500m", "0-4000000000"] {
            assert_eq!(text.parse::<CpuSet>(), Err(InvalidCpuSet(text.into())));
        }
    }
}
