//! Checkers of the Kubernetes invariants. Each is a pure function of the evidence.

pub mod oracle;
