//! What other components know of automatic fencing.

/// A Node with this label is never powered off, and does not count as silent.
pub const EXCLUDE_LABEL: &str = "trireme.io/exclude-from-fencing";
