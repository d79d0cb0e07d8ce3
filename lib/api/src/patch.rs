//! Patches: the ways in which a client says what should change.
//!
//! Each works on plain trees and knows no more of a type than the patch's own rules need. What comes
//! out has to be made to conform ([`mod@crate::conform`]) as if it had just been decoded.

pub mod json;
pub mod merge;
mod repeats;
pub mod strategic;

use std::fmt;

use crate::codec::json::{SyntaxError, parse};
use crate::conform::Strict;
use crate::doc::{Doc, Kind};

/// Why a patch cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatchError {
    /// What the server answers.
    pub class: Class,
    /// Upstream's text.
    pub message: String,
}

/// The answers that upstream gives to patches it cannot apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// 400: it is no patch.
    BadRequest,
    /// 413: it asks for too much.
    TooLarge,
    /// 422: it does not fit the object.
    Unprocessable,
    /// 500: upstream has no better answer.
    Internal,
}

impl std::error::Error for PatchError {}

impl fmt::Display for PatchError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.message)
    }
}

impl PatchError {
    pub(crate) fn new(class: Class, message: impl Into<String>) -> Self {
        Self {
            class,
            message: message.into(),
        }
    }

    /// Something is not what is decoded from such patches.
    fn mismatch(found: Kind, go_type: &str) -> String {
        let found = found.go_name();
        format!("json: cannot unmarshal {found} into Go value of type {go_type}")
    }

    /// The same where a patch is decoded twice, the first time for its mistakes alone.
    fn undecodable(found: Kind, go_type: &str) -> Self {
        let message = format!("error decoding patch: {}", Self::mismatch(found, go_type));
        Self::new(Class::BadRequest, message)
    }
}

/// A patch as a document, and the fields that it names twice, of which the last counts.
///
/// # Errors
///
/// If it is not JSON.
pub fn read(bytes: Vec<u8>) -> Result<(Doc, Vec<Strict>), SyntaxError> {
    let mut doc = parse(bytes)?;
    let repeated = repeats::find(doc.root());
    if !repeated.is_empty() {
        doc.drop_duplicates();
    }
    Ok((doc, repeated))
}
