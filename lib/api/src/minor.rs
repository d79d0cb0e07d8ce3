//! The Kubernetes minors that this release serves. A cluster's format level selects one of them.

use std::fmt;
use std::str::FromStr;

/// A Kubernetes minor version that this release serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Minor {
    number: u8,
    patch: u8,
    first_level: u32,
    level: u32,
}

/// Why a version cannot be served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MinorError {
    /// The text is not a version.
    #[error("{0:?} is not a Kubernetes version such as {newest}", newest = Minor::NEWEST)]
    Malformed(String),
    /// It is too old or too new.
    #[error(
        "this release serves Kubernetes {oldest} and {newest}, not {0}.{1}",
        oldest = Minor::OLDEST,
        newest = Minor::NEWEST
    )]
    NotServed(u32, u32),
}

impl Minor {
    /// Kubernetes 1.36.
    pub const V1_36: Self = Self {
        number: 36,
        patch: 2,
        first_level: 3,
        level: 5,
    };
    /// Kubernetes 1.37.
    pub const V1_37: Self = Self {
        number: 37,
        patch: 0,
        first_level: 4,
        level: 6,
    };
    /// What the previous release served, and this one does until an upgrade is finalized.
    pub const OLDEST: Self = Self::V1_36;
    /// What a new cluster serves.
    pub const NEWEST: Self = Self::V1_37;
    /// In ascending order, as the columns of `schema/gates.txt`.
    pub const ALL: [Self; 2] = [Self::OLDEST, Self::NEWEST];

    /// The minor that a cluster with this format level serves.
    pub fn of_level(level: u32) -> Self {
        if level < Self::NEWEST.first_level || level == Self::OLDEST.level {
            Self::OLDEST
        } else {
            Self::NEWEST
        }
    }

    /// The format level of data that this minor wrote elsewhere, and that no `finalize` has prepared.
    pub const fn first_level(self) -> u32 {
        self.first_level
    }

    /// The newest format level that serves this minor.
    pub const fn level(self) -> u32 {
        self.level
    }

    /// The 36 of 1.36.
    pub const fn number(self) -> u8 {
        self.number
    }

    /// Its position in [`Self::ALL`].
    pub const fn index(self) -> usize {
        (self.number - Self::OLDEST.number) as usize
    }

    /// The upstream release that defines its behaviour, such as `v1.36.2`.
    pub fn release(self) -> String {
        format!("v{self}.{}", self.patch)
    }
}

impl fmt::Display for Minor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.number)
    }
}

impl FromStr for Minor {
    type Err = MinorError;

    fn from_str(text: &str) -> Result<Self, MinorError> {
        let (major, minor) =
            major_and_minor(text).ok_or_else(|| MinorError::Malformed(text.to_string()))?;
        let is_it = |known: &Self| (1, u32::from(known.number)) == (major, minor);
        let found = Self::ALL.into_iter().find(is_it);
        found.ok_or(MinorError::NotServed(major, minor))
    }
}

/// The first two numbers of a version such as `1.36` or `v1.36.2-eks-1`.
pub fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let version = version.strip_prefix('v').unwrap_or(version);
    let (major, rest) = version.split_once('.')?;
    let minor = rest.split(['.', '-', '+']).next()?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

/// The minors that have a field, resource, column or selector: the tables' `since=` and `until=`, both inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Minors {
    pub(crate) since: u8,
    pub(crate) until: u8,
}

impl Minors {
    /// Every minor.
    pub const ALL: Self = Self {
        since: 0,
        until: u8::MAX,
    };

    /// Whether `minor` is one of them.
    pub fn contains(self, minor: Minor) -> bool {
        (self.since..=self.until).contains(&minor.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_selects_a_minor() {
        let served = [1, 2, 3, 4, 5, 6].map(|level| Minor::of_level(level).number());
        assert_eq!(served, [36, 36, 36, 37, 36, 37]);
    }

    #[test]
    fn only_served_versions_parse() {
        for text in ["1.36", "v1.36.2", "1.36+", "v1.36.2-eks-1"] {
            assert_eq!(text.parse(), Ok(Minor::V1_36), "{text}");
        }
        assert_eq!("1.38".parse::<Minor>(), Err(MinorError::NotServed(1, 38)));
        assert_eq!("2.37".parse::<Minor>(), Err(MinorError::NotServed(2, 37)));
        for text in ["", "37", "1.", "1-37", "1.37x", "latest"] {
            let malformed = MinorError::Malformed(text.to_string());
            assert_eq!(text.parse::<Minor>(), Err(malformed));
        }
    }
}
