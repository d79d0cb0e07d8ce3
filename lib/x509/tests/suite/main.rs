//! The parser on hand-made input, and against Go on seeded input.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod build;
mod generate;
mod needs_go;
mod requests;
mod subjects;
