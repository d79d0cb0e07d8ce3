//! The API server's requests, responses and discovery documents. Nothing here reads the store.
//!
//! - [`request`]: what a request asks for; [`user`]: who sends it; [`metrics`]: what is counted
//! - [`negotiate`], [`respond`], [`body`], [`mod@table`], [`error`], [`text`]: in what encoding and form, and what errors say
//! - [`catalog`]: what is served, with [`discovery`] and [`openapi`], which tell clients (as a [`document`])

pub mod body;
pub mod catalog;
pub mod discovery;
pub mod document;
pub mod error;
pub mod metrics;
pub mod negotiate;
pub mod openapi;
pub mod request;
pub mod respond;
pub mod table;
pub mod text;
pub mod user;
