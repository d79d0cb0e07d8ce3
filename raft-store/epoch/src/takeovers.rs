//! Compares lists of takeovers, each oldest first.

/// The takeovers that a list holds. A member that has missed more must be replaced.
pub const MAX: usize = 32;

/// Whether `own` lacks the latest takeover of `other`.
pub fn has_missed(own: &[u64], other: &[u64]) -> bool {
    other.last().is_some_and(|latest| !own.contains(latest))
}

/// Whether each lacks the latest takeover of the other.
pub fn have_diverged(one: &[u64], other: &[u64]) -> bool {
    has_missed(one, other) && has_missed(other, one)
}
