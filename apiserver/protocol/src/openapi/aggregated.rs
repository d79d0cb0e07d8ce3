//! The documents of aggregated APIs: listed in the index of version 3, merged into version 2.

use std::collections::HashSet;

use api::doc::{Doc, Node};
use api::structural::MAX_DEPTH;
use bytes::Bytes;

use super::writer::Writer;

/// The OpenAPI documents of a group version that another server serves.
#[derive(Debug, Clone)]
pub struct Aggregated {
    /// Its path below the index, such as `apis/metrics.k8s.io/v1beta1`.
    pub key: String,
    /// The hash of its document of version 3; empty if it has none.
    pub hash: String,
    /// Its server's whole document of version 2, as JSON.
    pub v2: Option<Bytes>,
}

/// The documents of version 2, each with the prefix of the paths that are taken from it.
pub(super) struct Merged(Vec<(String, Doc)>);

impl Merged {
    /// Documents that are malformed, or too deep to be encoded as protobuf, are left out.
    pub(super) fn of(all: &[Aggregated]) -> Self {
        let parsed = all.iter().filter_map(|one| {
            let doc = api::codec::json::parse(one.v2.as_ref()?.to_vec()).ok()?;
            (doc.root().depth() <= MAX_DEPTH).then(|| (format!("/{}/", one.key), doc))
        });
        Self(parsed.collect())
    }

    /// Appends the members of a top-level section. Names that are `taken` keep their meaning.
    pub(super) fn write<'a>(
        &'a self,
        section: &str,
        taken: impl Iterator<Item = &'a str>,
        out: &mut Writer,
    ) {
        let mut taken: HashSet<&str> = taken.collect();
        for (prefix, doc) in &self.0 {
            for member in doc.root().get(section).into_iter().flat_map(Node::children) {
                let is_own = section != "paths" || member.key().starts_with(prefix);
                if is_own && taken.insert(member.key()) {
                    out.raw(member.key(), &member.to_string());
                }
            }
        }
    }
}
