//! The user names of nodes, service accounts, bootstrap tokens and the kubelet client. Whether a user's groups fit its
//! name is the caller's to check.

use crate::name;

/// The user as which API servers call kubelets, as in kubeadm, and ask each other for relays.
pub const KUBELET_CLIENT: &str = "kube-apiserver-kubelet-client";

const NODE_PREFIX: &str = "system:node:";
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";
const BOOTSTRAP_PREFIX: &str = "system:bootstrap:";

/// The user name of a node.
pub fn of_node(node: &str) -> String {
    format!("{NODE_PREFIX}{node}")
}

/// The node that a user name names. As upstream, it need not be a valid name, and may be empty.
pub fn node(user: &str) -> Option<&str> {
    user.strip_prefix(NODE_PREFIX)
}

/// The user name of a service account.
pub fn of_service_account(namespace: &str, name: &str) -> String {
    format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}")
}

/// The namespace and the name of the service account that a user name names, if both are valid.
pub fn service_account(user: &str) -> Option<(&str, &str)> {
    let (namespace, account) = user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')?;
    let is_valid =
        name::dns_1123_label(namespace).is_empty() && name::dns_1123_subdomain(account).is_empty();
    is_valid.then_some((namespace, account))
}

/// The user name of the bootstrap token with this ID.
pub fn of_bootstrap_token(id: &str) -> String {
    format!("{BOOTSTRAP_PREFIX}{id}")
}

/// The ID of the bootstrap token that a user name names, if it is valid.
pub fn bootstrap_token(user: &str) -> Option<&str> {
    let id = user.strip_prefix(BOOTSTRAP_PREFIX)?;
    crate::bootstrap_token::is_id(id).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        assert_eq!(node(&of_node("n.example")), Some("n.example"));
        let account = of_service_account("a", "b.c");
        assert_eq!(service_account(&account), Some(("a", "b.c")));
        let token = of_bootstrap_token("abc123");
        assert_eq!(bootstrap_token(&token), Some("abc123"));
    }

    #[test]
    fn malformed_names_name_no_service_account_or_token() {
        for rest in ["", "a", "a:", ":b", "a:b:c", "a.b:c", "A:b", "a:b/c"] {
            let user = format!("{SERVICE_ACCOUNT_PREFIX}{rest}");
            assert_eq!(service_account(&user), None, "{user}");
        }
        for id in ["", "abc12", "ABC123", "abc123:x"] {
            assert_eq!(bootstrap_token(&of_bootstrap_token(id)), None, "{id}");
        }
    }
}
