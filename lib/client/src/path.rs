//! Names in the paths of requests. Many references accept any text as a name: an owner called `s/proxy/x` or `a?b` would
//! make a component request something else, with its own permissions.
//!
//! `kube` checks and escapes the name of an object, so it takes the plain name. Paths that we build need [`segment`].

use std::fmt::Debug;

use api::name::path_segment;
use api::values::go::quote;
use kube::Api;
use kube::core::request::Error::Validation;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A name as one segment of a path.
///
/// # Errors
///
/// Those of [`checked`].
pub fn segment(name: &str) -> kube::Result<String> {
    checked(name).map(escape)
}

/// A name that an object can have.
///
/// # Errors
///
/// As in client-go, if no object can have the name. Escaping would not do: servers decode a path before they split it.
pub fn checked(name: &str) -> kube::Result<&str> {
    let message = match &path_segment(name)[..] {
        [] if name.is_empty() => "resource name may not be empty".to_string(),
        [] => return Ok(name),
        problems => format!(
            "invalid resource name {}: [{}]",
            quote(name),
            problems.join(" ")
        ),
    };
    Err(kube::Error::BuildRequest(Validation(message)))
}

/// As `Api::get_opt`, for a name that was not validated. No object has a name that [`checked`] rejects.
///
/// # Errors
///
/// Those of the request.
pub async fn get_opt<K: Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
    name: &str,
) -> kube::Result<Option<K>> {
    match checked(name) {
        Ok(name) => api.get_opt(name).await,
        Err(_) => Ok(None),
    }
}

/// Percent-encodes a path segment or a query value.
pub fn escape(value: &str) -> String {
    utf8_percent_encode(value, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use apiserver_protocol::request::{Query, RequestInfo};
    use http::{Method, Uri};

    use super::*;

    #[test]
    fn the_server_reads_the_name_that_was_meant() {
        for name in ["a", "system:a", "a?watch=1", "a#b", "a b+é"] {
            let own = format!("/api/v1/nodes/{}", segment(name).unwrap());
            let of_kube = kube::core::Request::new("/api/v1/nodes").get(name, &Default::default());
            for uri in [own.parse::<Uri>().unwrap(), of_kube.unwrap().uri().clone()] {
                let info = RequestInfo::new(&Method::GET, uri.path(), &Query::default());
                assert_eq!(
                    (&*info.name, &*info.subresource, uri.query()),
                    (name, "", None)
                );
            }
        }
        for name in ["", ".", "..", "a/proxy", "a%2Fproxy"] {
            assert!(segment(name).is_err(), "{name}");
        }
    }
}
