//! The credentials that the API server presents to webhooks, chosen by their address.

use std::collections::BTreeMap;

use http::HeaderValue;

/// One user of a kubeconfig file.
#[derive(Clone, Default)]
pub struct Credential {
    /// The client's certificate chain and key, in PEM.
    pub certificate: Option<(Vec<u8>, Vec<u8>)>,
    /// The Authorization header.
    pub authorization: Option<HeaderValue>,
}

/// Credentials by `host:port`, `host` or a pattern such as `*.example.com`.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The users by name.
    pub users: BTreeMap<String, Credential>,
    /// The user of the current context, for addresses that no name matches.
    pub current: String,
}

impl Credentials {
    /// The most specific credential for `host:port`. A name without a port stands for port 443.
    pub(super) fn find(&self, address: &str) -> Option<&Credential> {
        let targets = [Some(address), address.strip_suffix(":443")];
        let names = targets.into_iter().flatten().flat_map(|target| {
            let parents = target.match_indices('.');
            let patterns = parents.map(move |(dot, _)| format!("*{}", &target[dot..]));
            std::iter::once(target.to_string()).chain(patterns)
        });
        names
            .chain(["*".to_string(), self.current.clone()])
            .find_map(|name| self.users.get(&name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_name_wins() {
        let names = ["a.ns.svc:443", "b.ns.svc", "*.ns.svc", "*.svc:8443", "me"];
        let user = |name: &'static str| Credential {
            certificate: None,
            authorization: Some(HeaderValue::from_static(name)),
        };
        let credentials = Credentials {
            users: names.map(|name| (name.to_string(), user(name))).into(),
            current: "me".to_string(),
        };
        for (address, want) in [
            ("a.ns.svc:443", "a.ns.svc:443"),
            ("b.ns.svc:443", "b.ns.svc"),
            ("c.ns.svc:443", "*.ns.svc"),
            ("b.ns.svc:8443", "*.svc:8443"),
            ("b.ns.svc:1", "me"),
        ] {
            let found = credentials.find(address).unwrap();
            assert_eq!(found.authorization.as_ref().unwrap(), want, "{address}");
        }
    }
}
