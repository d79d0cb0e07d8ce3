//! The pods of this node.

pub(crate) mod config;
pub(crate) mod runtime_class;
pub(crate) mod user_namespaces;
