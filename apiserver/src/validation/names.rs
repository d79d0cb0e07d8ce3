//! Name rules that also apply to a `generateName` prefix.

use api::name;

/// Names of most kinds.
pub fn dns_subdomain(value: &str, is_prefix: bool) -> Vec<String> {
    name::dns_1123_subdomain(&masked(value, is_prefix))
}

/// Names of services, namespaces and the like.
pub fn dns_label(value: &str, is_prefix: bool) -> Vec<String> {
    name::dns_1123_label(&masked(value, is_prefix))
}

/// A prefix may end in a dash, since something follows it.
pub fn masked(value: &str, is_prefix: bool) -> String {
    match value.strip_suffix('-') {
        Some(start) if is_prefix && value.len() > 1 => format!("{start}a"),
        _ => value.to_string(),
    }
}
