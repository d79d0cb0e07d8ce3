//! Per-kind strategies and validation, as pure functions of documents.
//!
//! - [`strategy`]: the trait that the registry calls
//! - [`kinds`]: its implementations, by API group
//! - [`validation`]: the checks that they share

pub mod kinds;
pub mod strategy;
pub mod validation;
