//! Data from the binary's build script. It is passed in at start, so that a new commit recompiles only `main.rs`.

use std::sync::OnceLock;

/// The output of the build script.
pub struct Embedded {
    /// `VERSION (COMMIT DATE)`.
    pub version: &'static str,
    /// The files of the web console, by their path.
    pub console: &'static [(&'static str, &'static [u8])],
}

/// Unset in unit tests.
static EMBEDDED: OnceLock<Embedded> = OnceLock::new();

pub(crate) fn set(embedded: Embedded) {
    EMBEDDED.get_or_init(|| embedded);
}

pub(crate) fn version() -> &'static str {
    EMBEDDED
        .get()
        .map_or(env!("CARGO_PKG_VERSION"), |embedded| embedded.version)
}

pub(crate) fn console() -> &'static [(&'static str, &'static [u8])] {
    EMBEDDED.get().map_or(&[], |embedded| embedded.console)
}
