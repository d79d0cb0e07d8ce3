//! Divides the connections to a node among users, so that none fills the node's tunnel or its kubelet API, and likewise
//! the watches and sessions of an aggregated API.
//!
//! The limit is a dynamic threshold: a user gets another connection while it holds less than a quarter of what is
//! still free. Each heavy user therefore leaves most of the rest to others.

use api::status::Status;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::user::{MASTERS, User};
use seams::{Permit, Permits};

/// Of a tunnel's 2048 streams, the rest stays free for metrics, aggregated APIs and `system:masters`.
const NODE_MAX: usize = 1536;
const FREE_PER_HELD: usize = 4;
const RETRY_AFTER_SECONDS: u32 = 1;
/// One user's logs and sessions of one pod. Through three masters they stay below the kubelet API's limit for a pod.
pub(crate) const POD_MAX: usize = 128;
/// A user's first connections to a node, enough for a log and a shell, are exempt from the node's own limits.
const EXEMPT_MAX: usize = 2;
/// Of one aggregated API. A DaemonSet's pods count as one user, and may each have a watch.
const WATCHES_MAX: usize = 16384;

/// The open connections of one API server.
#[derive(Default)]
pub(crate) struct Reservations(Permits<Key>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Node(String),
    UserOnNode(Tenant, String),
    /// With the pod's namespace and name. Proxied requests are not counted per pod.
    UserOnPod(Tenant, Option<(String, String)>),
    /// By the APIService's name.
    Api(String, Lasting),
    UserOnApi(Tenant, String, Lasting),
}

/// A request to an aggregated API that has no deadline.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lasting {
    Watch,
    Session,
}

/// The right to one connection to a node.
pub(crate) struct Reservation {
    pub(crate) permit: Permit<Key>,
    /// The node cannot tell users apart, so it is told who must not be locked out by others.
    pub(crate) is_exempt: bool,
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
    #[error("this user has too many watches or sessions of the aggregated API open; close some")]
    Api,
}

impl From<LimitError> for Status {
    fn from(error: LimitError) -> Self {
        Self::too_many_requests(error.to_string(), RETRY_AFTER_SECONDS)
    }
}

impl Tenant {
    fn of(user: &User) -> Self {
        match user.service_account() {
            Some((namespace, _)) => Self::ServiceAccounts(namespace.into()),
            None => Self::User(user.name.clone()),
        }
    }
}

impl Reservations {
    pub(crate) fn acquire(
        &self,
        user: &User,
        node: &str,
        info: &RequestInfo,
    ) -> Result<Reservation, LimitError> {
        let is_proxied = info.subresource == "proxy";
        let mut is_exempt = true;
        if user.is_in(MASTERS) {
            let permit = self.0.try_acquire([], |[]| Ok(()));
            return permit.map(|permit| Reservation { permit, is_exempt });
        }
        let tenant = Tenant::of(user);
        let pod = (!is_proxied).then(|| (info.namespace.clone(), info.name.clone()));
        let keys = [
            Key::Node(node.into()),
            Key::UserOnNode(tenant.clone(), node.into()),
            Key::UserOnPod(tenant, pod),
        ];
        let permit = self.0.try_acquire(keys, |[of_all, on_node, on_pod]| {
            is_exempt &= on_node < EXEMPT_MAX;
            if !is_proxied && on_pod >= POD_MAX {
                Err(LimitError::Pod)
            } else if on_node * FREE_PER_HELD >= NODE_MAX - of_all {
                Err(LimitError::Node)
            } else {
                Ok(())
            }
        })?;
        Ok(Reservation { permit, is_exempt })
    }

    pub(crate) fn acquire_aggregated(
        &self,
        user: &User,
        api_service: String,
        kind: Lasting,
    ) -> Result<Permit<Key>, LimitError> {
        if user.is_in(MASTERS) {
            return self.0.try_acquire([], |[]| Ok(()));
        }
        let max = match kind {
            Lasting::Watch => WATCHES_MAX,
            Lasting::Session => NODE_MAX,
        };
        let keys = [
            Key::Api(api_service.clone(), kind),
            Key::UserOnApi(Tenant::of(user), api_service, kind),
        ];
        self.0.try_acquire(keys, |[of_all, of_user]| {
            match of_user * FREE_PER_HELD < max - of_all {
                true => Ok(()),
                false => Err(LimitError::Api),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use apiserver_protocol::request::Query;
    use http::Method;

    use super::*;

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
        let exempt = held.iter().filter(|one| one.is_exempt);
        assert_eq!(exempt.count(), EXEMPT_MAX);
        assert_eq!(
            acquire(&account(0), &[], "a", 0).err(),
            Some(LimitError::Node)
        );
        assert!(acquire(&account(0), &[], "b", 0).is_ok());
        assert!(acquire("jane", &[], "a", 0).unwrap().is_exempt);

        let all =
            (0..2 * NODE_MAX).filter_map(|index| acquire(&format!("u{index}"), &[], "a", 0).ok());
        let all = Vec::from_iter(all);
        assert_eq!(held.len() + all.len(), NODE_MAX);
        assert!(acquire("admin", &[MASTERS], "a", 0).unwrap().is_exempt);
    }
}
