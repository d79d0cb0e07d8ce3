//! The pods of this node.

pub(crate) mod admit;
pub(crate) mod config;
pub(crate) mod runtime_class;
pub(crate) mod static_pods;
pub(crate) mod user_namespaces;
