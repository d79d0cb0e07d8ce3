//! The properties of settings. The loader, the flags, `docs/reference/settings.md` and the rules for masters all read
//! them here.

use std::any::TypeId;

use super::BareNumber;
use super::kind::{Kind, Syntax};

/// A struct that `settings!` declared.
pub trait Declared {
    /// Its settings and those that it includes, in the order of their declarations.
    fn table() -> &'static [Setting];

    /// The setting with this name.
    fn setting(key: &str) -> Option<&'static Setting> {
        Self::table().iter().find(|setting| setting.key == key)
    }
}

/// The declaration of one setting.
#[derive(Debug, Clone)]
pub struct Setting {
    /// The name, such as `data-dir`.
    pub key: String,
    /// The heading in `--help`. It also selects the table in `docs/reference/settings.md`.
    pub section: &'static str,
    /// The meaning, in Markdown with links relative to `docs/reference/settings.md`.
    pub help: &'static str,
    /// The default, in Markdown. Declare it if the effective default is computed later.
    pub shown_default: String,
    /// The placeholder in `--help`; by default that of the type.
    pub value_name: String,
    /// The syntax of the flag; by default that of the type.
    pub syntax: Syntax,
    pub(crate) scope: Scope,
    pub(crate) change: Change,
    /// A running master follows the contents of this file.
    pub(crate) is_reloaded: bool,
    /// Whether a running master takes over a new value too, and not only new contents.
    pub(crate) is_live: bool,
    /// It concerns clients of the store, so a witness lacks it.
    pub(crate) is_for_clients: bool,
    /// A test fails for a duration or size that has none.
    pub(super) unit: Option<BareNumber>,
    pub(super) is_text: bool,
}

/// The machines that get the value of a master's setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// It describes one machine.
    Local,
    /// All masters, also those that join or are restored. The default.
    Shared,
    /// Trial restores too: it says how to interpret the data, and names no address, file or credential.
    SharedWithTrials,
}

/// How `trireme config` treats a change of a shared setting, with the reason that it prints.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change {
    /// The default.
    Allowed,
    /// It needs `--force`: something breaks although the masters become ready.
    Hazardous(&'static str),
    /// The same, unless the setting has no value yet.
    HazardousOnceSet(&'static str),
    /// The same, unless a list keeps all its items.
    HazardousToShorten(&'static str),
    Refused(&'static str),
}

impl Change {
    pub(super) const FIXED: Self = Self::Refused("it is fixed when the cluster is created");
    pub(super) const BY_ROTATION: Self =
        Self::Refused("replace the cluster's CAs and keys with `trireme certs rotate`");
    pub(super) const KEEPS_POD_CIDRS: Self = Self::Hazardous("existing nodes keep their podCIDRs");
    pub(super) const BREAKS_TOKENS: Self = Self::HazardousToShorten(
        "the tokens of running pods may be rejected unless the list keeps its values",
    );
}

impl Setting {
    /// Gives a boolean the one spelling that checks of the text, and earlier releases, understand.
    pub fn normalize(&self, value: String) -> String {
        match super::upstream::parse_bool(&value) {
            Ok(flag) if self.syntax == Syntax::Bool => flag.to_string(),
            _ => value,
        }
    }

    pub(super) fn new<T: Kind + 'static>(
        field: &str,
        section: &'static str,
        help: &'static str,
        default: &str,
    ) -> Self {
        Self {
            key: field.replace('_', "-"),
            section,
            help: help.trim(),
            shown_default: match default {
                "" => "none".into(),
                value => format!("`{value}`"),
            },
            value_name: match T::SYNTAX {
                Syntax::List => format!("{},...", T::VALUE_NAME),
                _ => T::VALUE_NAME.into(),
            },
            syntax: T::SYNTAX,
            scope: Scope::Shared,
            change: Change::Allowed,
            is_reloaded: false,
            is_live: false,
            is_for_clients: false,
            unit: None,
            is_text: [
                TypeId::of::<String>(),
                TypeId::of::<Option<String>>(),
                TypeId::of::<Vec<String>>(),
            ]
            .contains(&TypeId::of::<T>()),
        }
    }
}

#[cfg(test)]
mod tests;
