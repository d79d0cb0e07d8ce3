//! The values of the libraries' own types.

use std::net::IpAddr;

use api::url::Url;
use api::values::ip::Cidr;

use super::named_formats::FORMATS;
use super::{AccessCheck, Amount, Decision, Semver, Stage};

const TYPE_NAMES: [&str; 11] = [
    "kubernetes.URL",
    "kubernetes.Quantity",
    "kubernetes.Semver",
    "kubernetes.NamedFormat",
    "net.IP",
    "net.CIDR",
    "kubernetes.authorization.Decision",
    "kubernetes.authorization.Authorizer",
    "kubernetes.authorization.PathCheck",
    "kubernetes.authorization.GroupCheck",
    "kubernetes.authorization.ResourceCheck",
];

/// The full name of a type, by its last part.
pub(super) fn named(last: &str) -> Option<&'static str> {
    TYPE_NAMES
        .into_iter()
        .find(|name| name.rsplit('.').next() == Some(last))
}

/// A value that only the functions of its library can read.
#[derive(PartialEq)]
pub enum Opaque {
    /// `kubernetes.URL`
    Url(Box<Url>),
    /// `kubernetes.Quantity`
    Quantity(Amount),
    /// `kubernetes.Semver`
    Semver(Semver),
    /// `kubernetes.NamedFormat`, by position.
    Format(usize),
    /// `net.IP`
    Ip(IpAddr),
    /// `net.CIDR`
    Cidr(Cidr),
    /// `kubernetes.authorization.Decision`
    Decision(Decision),
    /// An authorization check that is being put together.
    Check(Stage, Box<AccessCheck>),
}

impl Opaque {
    pub(crate) fn type_name(&self) -> &'static str {
        TYPE_NAMES[match self {
            Self::Url(_) => 0,
            Self::Quantity(_) => 1,
            Self::Semver(_) => 2,
            Self::Format(_) => 3,
            Self::Ip(_) => 4,
            Self::Cidr(_) => 5,
            Self::Decision(_) => 6,
            Self::Check(stage, _) => return stage.type_name(),
        }]
    }

    /// The size for cost: of addresses and prefixes, their bytes.
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::Ip(IpAddr::V4(_)) => 4,
            Self::Ip(IpAddr::V6(_)) => 16,
            Self::Cidr(block) => u64::from(block.bits).div_ceil(8),
            _ => 1,
        }
    }

    /// The length of the regular expression that a format is priced as.
    pub(crate) fn pattern_size(&self) -> u64 {
        match self {
            Self::Format(at) => FORMATS[*at].pattern_size,
            _ => 1,
        }
    }

    /// The length of the text in it.
    pub(crate) fn byte_len(&self) -> usize {
        match self {
            Self::Url(url) => url.byte_len(),
            Self::Semver(version) => version.byte_len(),
            Self::Check(_, check) => check.byte_len(),
            _ => 0,
        }
    }
}

impl Stage {
    pub(crate) fn type_name(self) -> &'static str {
        TYPE_NAMES[7 + self as usize]
    }
}
