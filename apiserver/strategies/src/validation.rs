//! What validation is written with: a cursor into a document, a collector of errors that knows where
//! they are, and the checks that many kinds share.
//!
//! A check reads like the rule that it is. The collector finds a field's path from its place in
//! the document (elements as `[0]`, entries of maps as `[key]`, all else as `.field`), so no check
//! carries paths around, and a pod's rules are the same inside of a Deployment. The test below is an example.
//!
//! - [`At`], [`errors`] and [`mod@place`]: the vocabulary
//! - `internal`, `diff`: values, and what differs between them, as errors show them
//! - [`labels`]: labels, annotations and selectors; [`meta`]: `metadata` of every object
//! - [`names`], [`ip`], [`pem`]: names, addresses and PEM blocks
//! - [`pod`]: pods, templates of pods and their parts; [`claim`]: what claims a volume

pub mod claim;
pub(crate) mod diff;
pub mod errors;
pub mod internal;
pub mod ip;
pub mod labels;
pub mod meta;
pub mod names;
pub mod pem;
mod place;
pub mod pod;

use api::conform::{Unknown, conform};
use api::doc::Doc;
use api::schema::Type;
use api::status::Status;
use apiserver_protocol::error::Outcome;

pub use api::at::{At, same};
pub use errors::{Errors, Raw};

/// Makes a document canonical; what its type lacks stays.
///
/// # Errors
///
/// If the document is not of the type.
pub fn canonical(doc: &mut Doc, schema: &Type) -> Outcome<()> {
    conform(doc, schema, Unknown::Keep).map_err(|error| Status::bad_request(error.to_string()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_take_their_path_from_the_cursor() {
        let doc = Doc::literal(
            r#"{"apiVersion":"v1","kind":"Pod","spec":{"containers":[{"name":"A.b"}]}}"#,
        );
        let mut errors = Errors::default();
        for container in At::root(&doc).path(&["spec", "containers"]).items() {
            if errors.need(container.get("name"), "") {
                errors.names(container.get("name"), api::name::dns_1123_label);
            }
            errors.need(container.get("terminationMessagePath"), "");
        }
        let texts: Vec<String> = errors.into_vec().iter().map(ToString::to_string).collect();
        assert!(
            texts[0]
                .starts_with(r#"spec.containers[0].name: Invalid value: "A.b": a lowercase RFC"#)
        );
        assert_eq!(
            texts[1],
            "spec.containers[0].terminationMessagePath: Required value"
        );
    }
}
