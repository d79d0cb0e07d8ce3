//! Sheds load while the process needs more memory than it may: refuses what needs most of it, so that
//! what others depend on goes on.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use apiserver_access::authorization::bootstrap_policy::is_controller;
use apiserver_protocol::request::{Query, RequestInfo};
use apiserver_protocol::user::{MASTERS, User};
use seams::Disk;

/// The kernel counts memory in these.
const PAGE_BYTES: u64 = 4096;
/// What is shed is taken again once this part of the limit is free.
const CALM_PART: u64 = 20;

/// The largest page that users may list while memory is short: kubectl's, with which it finds what to delete.
const PAGE_ITEMS_MAX: usize = 500;
/// Components that must keep their informers, or deletions and scale-downs would have no effect.
const CONTROL_PLANE: [&str; 5] = [
    "system:kube-controller-manager",
    "system:cloud-controller-manager",
    "system:kube-scheduler",
    "system:serviceaccount:kube-system:kube-controller-manager",
    "system:serviceaccount:kube-system:kube-scheduler",
];

/// What the process may need, and whether it needs more.
#[derive(Default)]
pub struct Memory {
    /// 0 is no limit.
    limit: u64,
    is_short: AtomicBool,
}

impl Memory {
    /// Bytes that the process may need; 0 is no limit.
    pub fn new(limit: u64) -> Self {
        Self {
            limit,
            is_short: AtomicBool::new(false),
        }
    }

    /// Looks at what the process needs now.
    pub fn look(&self, disk: &dyn Disk) {
        if self.limit == 0 {
            return;
        }
        self.take_in(resident_bytes(disk));
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    fn take_in(&self, resident: u64) {
        let was_short = self.is_short.load(Ordering::Relaxed);
        let bound = match was_short {
            true => self.limit - self.limit / CALM_PART,
            false => self.limit,
        };
        let is_short = resident > bound;
        self.is_short.store(is_short, Ordering::Relaxed);
        if is_short != was_short {
            let limit = self.limit;
            match is_short {
                true => tracing::warn!(
                    resident,
                    limit,
                    "memory is near its limit; rejecting creates, large lists and new watches"
                ),
                false => tracing::info!(
                    resident,
                    limit,
                    "memory has recovered; accepting all requests"
                ),
            }
        }
    }

    /// Whether a request has to wait until there is memory: what makes objects or reads many at once.
    /// Masters are let through, since somebody has to be able to help.
    pub fn refuses(&self, info: &RequestInfo, query: &Query, user: &User) -> bool {
        self.is_short.load(Ordering::Relaxed)
            && info.is_resource
            && !user.is_in(MASTERS)
            && match &*info.verb {
                "list" | "watch" if is_control_plane(user) => false,
                "list" => info.name.is_empty() && query.limit() > PAGE_ITEMS_MAX,
                "watch" => {
                    let starts_anew = matches!(query.text("resourceVersion"), "" | "0");
                    info.name.is_empty() && (starts_anew || query.flag("sendInitialEvents"))
                }
                "create" => self.refuses_create(info, user),
                _ => false,
            }
    }

    /// Whether a request may not create its object now, whatever its verb.
    pub fn refuses_create(&self, info: &RequestInfo, user: &User) -> bool {
        // Leases elect the controllers that free memory. Reviews store nothing.
        let exempt = [
            "coordination.k8s.io",
            "authentication.k8s.io",
            "authorization.k8s.io",
        ];
        self.is_short.load(Ordering::Relaxed)
            && !user.is_in(MASTERS)
            && info.subresource.is_empty()
            && !exempt.contains(&&*info.group)
    }
}

/// Of this process; 0 if it is unknown.
pub(crate) fn resident_bytes(disk: &dyn Disk) -> u64 {
    let text = disk.read(Path::new("/proc/self/statm")).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let pages = text.split(' ').nth(1).and_then(|pages| pages.parse().ok());
    pages.map_or(0, |pages: u64| pages * PAGE_BYTES)
}

fn is_control_plane(user: &User) -> bool {
    CONTROL_PLANE.contains(&&*user.name) || is_controller(user)
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;

    #[test]
    fn controllers_stop_creating_and_users_can_still_free_memory() {
        let memory = Memory::new(1000);
        memory.take_in(2000);
        let controller = "system:serviceaccount:kube-system:statefulset-controller";
        let add_on = "system:serviceaccount:kube-system:add-on";
        let namesake = "system:serviceaccount:a:statefulset-controller";
        let pods = "/api/v1/namespaces/a/pods";
        let scale = "/apis/apps/v1/namespaces/a/statefulsets/s/scale";
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
        let reviews = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        for (user, method, path, query, want) in [
            (controller, Method::POST, pods, "", true),
            (CONTROL_PLANE[0], Method::POST, pods, "", true),
            (controller, Method::GET, pods, "", false),
            (add_on, Method::GET, pods, "", true),
            (add_on, Method::GET, pods, "watch=1", true),
            (namesake, Method::GET, pods, "", true),
            (CONTROL_PLANE[0], Method::GET, pods, "watch=1", false),
            (CONTROL_PLANE[0], Method::POST, leases, "", false),
            (
                CONTROL_PLANE[0],
                Method::PUT,
                &format!("{leases}/l"),
                "",
                false,
            ),
            ("system:node:n", Method::POST, reviews, "", false),
            ("anna", Method::PATCH, scale, "", false),
            ("anna", Method::DELETE, pods, "", false),
            ("anna", Method::GET, pods, "limit=500", false),
            ("anna", Method::GET, pods, "limit=501", true),
        ] {
            let query = Query::parse(query);
            let info = RequestInfo::new(&method, path, &query);
            let is_refused = memory.refuses(&info, &query, &User::new(user, &[]));
            assert_eq!(is_refused, want, "{user} {method} {path}");
        }
    }

    #[test]
    fn what_needs_memory_waits_until_there_is_some() {
        let memory = Memory::new(1000);
        let user = User::new("u", &[]);
        let is_refused = |method: Method, path: &str, query: &str| {
            let query = Query::parse(query);
            let info = RequestInfo::new(&method, path, &query);
            memory.refuses(&info, &query, &user)
        };
        let pods = "/api/v1/namespaces/a/pods";
        memory.take_in(1000);
        assert!(!is_refused(Method::GET, pods, ""));
        memory.take_in(1001);
        assert!(is_refused(Method::GET, pods, ""));
        assert!(is_refused(Method::POST, pods, ""));
        assert!(is_refused(Method::GET, pods, "watch=1&resourceVersion=0"));
        assert!(!is_refused(Method::GET, pods, "watch=1&resourceVersion=7"));
        assert!(!is_refused(Method::GET, "/api/v1/namespaces/a/pods/p", ""));
        assert!(!is_refused(
            Method::DELETE,
            "/api/v1/namespaces/a/pods/p",
            ""
        ));
        let info = RequestInfo::new(&Method::GET, pods, &Query::default());
        let master = User::new("m", &[MASTERS]);
        assert!(!memory.refuses(&info, &Query::default(), &master));
        // It does not turn back and forth at the limit.
        memory.take_in(960);
        assert!(is_refused(Method::GET, pods, ""));
        memory.take_in(950);
        assert!(!is_refused(Method::GET, pods, ""));
    }
}
