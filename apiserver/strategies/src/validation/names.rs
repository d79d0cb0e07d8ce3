//! Name rules that several kinds share. Those for object names also apply to a `generateName` prefix.

use api::name;

use super::{At, Errors};

/// Names of most kinds.
pub fn dns_subdomain(value: &str, is_prefix: bool) -> Vec<String> {
    name::dns_1123_subdomain(&masked(value, is_prefix))
}

/// Names of services, namespaces and the like.
pub fn dns_label(value: &str, is_prefix: bool) -> Vec<String> {
    name::dns_1123_label(&masked(value, is_prefix))
}

/// Names of ClusterTrustBundles, which start with the signer if there is one.
pub(crate) fn trust_bundle(signer: &str, name: &str, is_prefix: bool) -> Vec<String> {
    let prefix = format!("{}:", signer.replace('/', ":"));
    match (signer, name.strip_prefix(&prefix)) {
        ("", _) if name.contains(':') => {
            vec![r#"ClusterTrustBundle without signer name must not have ":" in its name"#.into()]
        }
        ("", _) => dns_subdomain(name, is_prefix),
        (_, Some(rest)) => dns_subdomain(rest, is_prefix),
        (_, None) => vec![format!(
            "ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"
        )],
    }
}

/// A prefix may end in a dash, since something follows it.
pub fn masked(value: &str, is_prefix: bool) -> String {
    match value.strip_suffix('-') {
        Some(start) if is_prefix && value.len() > 1 => format!("{start}a"),
        _ => value.to_string(),
    }
}

/// `example.com/some/path`.
pub(crate) fn domain_path(errors: &mut Errors, at: At<'_>) {
    const PATH: &str = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+";
    if !errors.need(at, "") {
        return;
    }
    let (host, path) = at.str().split_once('/').unwrap_or_default();
    if host.is_empty() || path.is_empty() {
        let detail = r#"must be a domain-prefixed path (such as "acme.io/foo")"#;
        return errors.invalid(at, detail);
    }
    for complaint in name::dns_1123_subdomain(host) {
        errors.invalid_value(at, host, complaint);
    }
    let is_good = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte);
    if !path.bytes().all(is_good) {
        let detail = format!("Invalid path (regex used for validation is '{PATH}')");
        errors.invalid_value(at, path, detail);
    }
}
