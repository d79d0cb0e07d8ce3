//! The cluster-wide setting `network-policy`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How nodes treat NetworkPolicies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Denied packets are dropped.
    Enforce,
    /// Denied packets are recorded and pass. The default, so that an upgrade stops no traffic.
    #[default]
    Audit,
    /// Nodes get no policies and install no rules.
    Off,
}

/// A text that names no mode.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a mode: use enforce, audit or off")]
pub struct UnknownMode(String);

impl FromStr for Mode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "enforce" => Ok(Self::Enforce),
            "audit" => Ok(Self::Audit),
            // YAML 1.1 reads a bare `off` as false.
            "off" | "false" => Ok(Self::Off),
            _ => Err(UnknownMode(text.into())),
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Enforce => "enforce",
            Self::Audit => "audit",
            Self::Off => "off",
        })
    }
}
