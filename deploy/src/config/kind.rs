//! The types that a setting can have: how each is serialized, and what its flag looks like.

use std::fmt::Display;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Deserializer, Serializer};

use super::upstream::parse_bool;
use super::values::{self, texts};
use super::{Label, MaxStaleness, MemoryLimit, PublicKeys};

/// How a flag takes its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// One value.
    Single,
    /// One number, which may be negative.
    Signed,
    /// A boolean as in Go: `--flag` or `--flag=false`, but not `--flag false`.
    Bool,
    /// Values separated by commas. The flag may be repeated.
    List,
    /// A list whose values may begin with `-`.
    SignedList,
}

/// The type of a setting.
pub(super) trait Kind: Sized {
    const SYNTAX: Syntax;
    /// The placeholder of one value in `--help`.
    const VALUE_NAME: &'static str;

    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error>;
    fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;

    /// Reads the value of an optional setting.
    fn deserialize_some<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::deserialize(from)
    }
}

/// Implements [`Kind`] through `FromStr` and `Display` (`text`), or through the type's own format (`serde`).
macro_rules! kinds {
    (text, $($rest:tt)+) => {
        kinds!($crate::config::values::text::serialize, $crate::config::values::text::deserialize, $($rest)+);
    };
    (serde, $($rest:tt)+) => {
        kinds!(serde::Serialize::serialize, serde::Deserialize::deserialize, $($rest)+);
    };
    ($write:path, $read:path, $syntax:ident: $($kind:ty = $name:literal),+) => {$(
        impl $crate::config::kind::Kind for $kind {
            const SYNTAX: $crate::config::Syntax = $crate::config::Syntax::$syntax;
            const VALUE_NAME: &'static str = $name;

            fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                $write(self, out)
            }

            fn deserialize<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                $read(from)
            }
        }
    )+};
}
pub(super) use kinds;

kinds!(values::text::serialize, go_bool, Bool: bool = "BOOL");
kinds!(text, Signed: i32 = "N", i64 = "N");
kinds!(text, Single:
    u8 = "N", u16 = "N", u32 = "N", u64 = "N", usize = "N", f64 = "N", Label = "KEY=VALUE",
    IpAddr = "IP", ipnet::IpNet = "CIDR", values::Url = "URL", values::InitialMember = "NAME=URL",
    values::Span = "TIME", values::ElectionTimeout = "TIME", MaxStaleness = "TIME",
    values::ByteSize = "SIZE", MemoryLimit = "SIZE", std::num::NonZeroU16 = "N",
    values::AuditMode = "MODE", values::AuditFormat = "FORMAT", values::VipMode = "MODE",
    values::LogFormat = "FORMAT", values::Ingress = "NAME", values::CloudProvider = "PROVIDER",
    values::PodNetwork = "MODE", values::CompactionMode = "MODE", network_policy::Mode = "MODE",
    values::RegionTakeover = "MODE", values::PodSecurity = "MODE"
);
kinds!(serde, Single:
    PathBuf = "FILE", client::pod_encryption::Mode = "MODE",
    values::Threads = "N", values::Days = "N", values::Mebibytes = "N"
);
kinds!(serde, List: PublicKeys = "KEY");

/// Installers write booleans in all of Go's spellings, such as `True`.
fn go_bool<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    let text: String = values::text::deserialize(from)?;
    parse_bool(&text)
        .or_else(|_| text.parse())
        .map_err(serde::de::Error::custom)
}

impl Kind for String {
    const SYNTAX: Syntax = Syntax::Single;
    const VALUE_NAME: &'static str = "NAME";

    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(self)
    }

    fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        values::text::deserialize(from)
    }

    /// Rejects a boolean: `false` is an attempt to turn the setting off, not a name.
    fn deserialize_some<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(from)
    }
}

impl<T: Kind> Kind for Option<T> {
    const SYNTAX: Syntax = T::SYNTAX;
    const VALUE_NAME: &'static str = T::VALUE_NAME;

    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self {
            Some(value) => value.serialize(out),
            None => out.serialize_none(),
        }
    }

    fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(transparent, bound = "T: Kind")]
        struct Given<T>(#[serde(deserialize_with = "Kind::deserialize_some")] T);

        let given: Option<Given<T>> = Deserialize::deserialize(from)?;
        Ok(given.map(|given| given.0))
    }
}

impl<T: Kind + Display + FromStr<Err: Display>> Kind for Vec<T> {
    const SYNTAX: Syntax = Syntax::List;
    const VALUE_NAME: &'static str = T::VALUE_NAME;

    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        texts::serialize(self, out)
    }

    fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        texts::deserialize(from)
    }
}

/// Parses a declared default. If it is invalid, every test that loads the role panics.
pub(super) fn parse_default<T: Kind>(text: &'static str) -> T {
    T::deserialize(StrDeserializer::<Error>::new(text))
        .unwrap_or_else(|error| panic!("invalid default `{text}`: {error}"))
}
