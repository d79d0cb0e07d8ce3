//! The macro that declares settings.

/// Declares a struct of settings, with its `Default`, its serde format and its [`Declared`](super::Declared) table.
///
/// ```text
/// settings! {
///     /// Scheduled backups.
///     pub struct BackupConfig;
///
///     section "Backups" {
///         /// The time between backups.
///         pub backup_interval: Span = "12h", unit: Millis(60_000, "12h");
///     },
/// }
/// ```
///
/// - A `section` has settings. The comment is the help. The default is written as in a file; without one the setting
///   is unset or empty. Any `FIELD: VALUE` after it sets that field of the [`Setting`](super::Setting).
/// - An `include` has other structs, whose settings this one takes too.
/// - `derived` has fields that are not settings.
macro_rules! settings {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident;
        $(
            $(section $section:literal {$(
                $(#[doc = $help:literal])+
                $vis:vis $field:ident: $kind:ty $(= $default:literal)? $(, $property:ident: $value:expr)*;
            )+})?
            $(include {$($(#[$part_doc:meta])* pub $part:ident: $part_type:ty;)+})?
            $(derived {$($(#[$other_doc:meta])* $other_vis:vis $other:ident: $other_type:ty;)+})?,
        )+
    ) => {
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, rename_all = "kebab-case")]
        $(#[$attribute])*
        pub struct $name {$(
            $($($(#[doc = $help])+ #[serde(with = "crate::config::kind::Kind")] $vis $field: $kind,)+)?
            $($($(#[$part_doc])* #[serde(flatten)] pub $part: $part_type,)+)?
            $($($(#[$other_doc])* #[serde(skip)] $other_vis $other: $other_type,)+)?
        )+}

        impl Default for $name {
            fn default() -> Self {
                // The loader needs the defaults for each key that it checks, so they are parsed once.
                static DEFAULT: std::sync::LazyLock<$name> = std::sync::LazyLock::new(|| $name {$(
                    $($($field: settings!(@default $($default)?),)+)?
                    $($($part: Default::default(),)+)?
                    $($($other: Default::default(),)+)?
                )+});
                DEFAULT.clone()
            }
        }

        impl $crate::config::Declared for $name {
            fn table() -> &'static [$crate::config::Setting] {
                use $crate::config::declare::prelude::*;
                static TABLE: std::sync::LazyLock<Vec<Setting>> = std::sync::LazyLock::new(|| {
                    let mut table = Vec::new();
                    $(
                        $(table.extend([$(Setting {
                            $($property: $value.into(),)*
                            ..Setting::new::<$kind>(
                                stringify!($field), $section, concat!($($help),+), concat!($($default)?),
                            )
                        }),+]);)?
                        $($(table.extend_from_slice(<$part_type as $crate::config::Declared>::table());)+)?
                    )+
                    table
                });
                &TABLE
            }
        }
    };
    (@default) => { Default::default() };
    (@default $default:literal) => { $crate::config::kind::parse_default(concat!($default)) };
}
pub(super) use settings;

/// The names that declarations use without importing them.
pub(super) mod prelude {
    pub(crate) use crate::config::BareNumber::{AtMost, Bytes, Millis, Quantities};
    pub(crate) use crate::config::Change::{self, Hazardous, HazardousOnceSet, Refused};
    pub(crate) use crate::config::Scope::{Local, SharedWithTrials};
    pub(crate) use crate::config::Setting;
    pub(crate) use crate::config::Syntax::SignedList;
}
