//! Warns of objects that upstream stored in a version which a master cannot convert.
//!
//! `migrate` rejects them. A restore continues, since the cluster that could rewrite them may be gone.

use std::collections::BTreeSet;

use api::codec::protobuf::Envelope;
use api::convert::is_unconvertible;
use raft_store::backup::Source;

use crate::base::output::complain;
use crate::commands::backup::input::Mapped;

/// The source unchanged. Reading it prints one warning for each such kind.
pub(super) fn reporting(source: &mut dyn Source) -> impl Source {
    let mut reported = BTreeSet::new();
    Mapped::new(source, move |entry| {
        if let Some(warning) = warning(&entry.value)
            && reported.insert(warning.clone())
        {
            complain(&warning);
        }
        Ok(Some(entry))
    })
}

fn warning(value: &[u8]) -> Option<String> {
    let stored = Envelope::open(value).ok()?;
    is_unconvertible(stored.api_version, stored.kind).then(|| {
        format!(
            "warning: {} objects that are stored as {} lose fields: apply their manifests again",
            stored.kind, stored.api_version
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unconvertible_version_gets_a_warning() {
        let schema = api::schema::kind("networking.k8s.io", "v1", "Ingress").unwrap();
        for (version, expected) in [
            ("networking.k8s.io/v1", false),
            ("extensions/v1beta1", true),
        ] {
            let object = api::doc::Doc::of_kind(version, "Ingress");
            let mut value = Vec::new();
            api::codec::protobuf::encode_enveloped(&object, schema, &mut value);
            assert_eq!(warning(&value).is_some(), expected, "{version}");
        }
        assert_eq!(warning(b"{}"), None);
    }
}
