//! The API server's authentication, authorization, admission and audit.
//!
//! - [`authentication`]: finds out who sends it; [`service_account_tokens`] issues what service accounts show
//! - [`authorization`]: what they may do; [`reviews`] answers questions about both
//! - [`admission`]: built-in plugins, webhooks and policies
//! - [`audit`]: the record of requests
//! - [`outbound`]: requests to webhooks, identity providers and nodes

pub mod admission;
pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod outbound;
pub mod reviews;
pub mod service_account_tokens;
