//! Divides the connections to a node among users, so that none fills the node's tunnel or its kubelet API.
//!
//! The limit is a dynamic threshold: a user gets another connection while it holds less than a quarter of what is
//! still free. Each heavy user therefore leaves most of the rest to others.

use seams::{Permit, Permits};

use crate::request::RequestInfo;
use crate::user::{MASTERS, User};

/// Of a tunnel's 2048 streams, the rest stays free for metrics, aggregated APIs and `system:masters`.
const NODE_MAX: usize = 1536;
const FREE_PER_HELD: usize = 4;
/// One user's logs and sessions of one pod. Through three masters they stay below the kubelet API's limit for a pod.
pub(crate) const POD_MAX: usize = 128;

/// The open connections of one API server.
#[derive(Default)]
pub(crate) struct Reservations(Permits<Key>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Node(String),
    UserOnNode(Tenant, String),
    /// With the pod's namespace and name. Proxied requests have none, since they bypass the kubelet.
    UserOnPod(Tenant, Option<(String, String)>),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tenant {
    User(String),
    /// All of one namespace, whose editors can create any number.
    ServiceAccounts(String),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LimitError {
    #[error(
        "this user has too many logs, sessions and proxied requests open on the node; close some"
    )]
    Node,
    #[error("this user has {POD_MAX} logs and sessions of the pod open; close some")]
    Pod,
}

impl Reservations {
    pub(crate) fn acquire(
        &self,
        user: &User,
        node: &str,
        info: &RequestInfo,
    ) -> Result<Permit<Key>, LimitError> {
        if user.is_in(MASTERS) {
            return self.0.try_acquire([], |[]| Ok(()));
        }
        let tenant = match user.service_account() {
            Some((namespace, _)) => Tenant::ServiceAccounts(namespace.into()),
            None => Tenant::User(user.name.clone()),
        };
        let is_proxied = info.subresource == "proxy";
        let pod = (!is_proxied).then(|| (info.namespace.clone(), info.name.clone()));
        let keys = [
            Key::Node(node.into()),
            Key::UserOnNode(tenant.clone(), node.into()),
            Key::UserOnPod(tenant, pod),
        ];
        self.0.try_acquire(keys, |[of_all, on_node, on_pod]| {
            if !is_proxied && on_pod >= POD_MAX {
                Err(LimitError::Pod)
            } else if on_node * FREE_PER_HELD >= NODE_MAX - of_all {
                Err(LimitError::Node)
            } else {
                Ok(())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::request::Query;

    #[test]
    fn many_pods_and_service_accounts_leave_room_for_other_users() {
        let reservations = Reservations::default();
        let acquire = |user: &str, groups: &[&str], node, pod: usize| {
            let path = format!("/api/v1/namespaces/shop/pods/p{pod}/log");
            let info = RequestInfo::new(&Method::GET, &path, &Query::parse(""));
            reservations.acquire(&User::new(user, groups), node, &info)
        };
        let account = |index| format!("system:serviceaccount:shop:a{index}");
        let held = (0..NODE_MAX).map_while(|index| acquire(&account(index), &[], "a", index).ok());
        let held = Vec::from_iter(held);
        assert_eq!(held.len(), 308);
        assert_eq!(
            acquire(&account(0), &[], "a", 0).err(),
            Some(LimitError::Node)
        );
        assert!(acquire(&account(0), &[], "b", 0).is_ok());
        assert!(acquire("jane", &[], "a", 0).is_ok());

        let all =
            (0..2 * NODE_MAX).filter_map(|index| acquire(&format!("u{index}"), &[], "a", 0).ok());
        let all = Vec::from_iter(all);
        assert_eq!(held.len() + all.len(), NODE_MAX);
        assert!(acquire("admin", &[MASTERS], "a", 0).is_ok());
    }
}
