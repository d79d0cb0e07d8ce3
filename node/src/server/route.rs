//! Maps a request to an endpoint, and an endpoint to its authorization attributes. Both come from
//! one parse, so a path cannot be authorized as one endpoint and served as another.

pub(super) use api::query::Query;
use http::Method;

/// The pod, and the container if there is one, that a path names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) uid: Option<String>,
    pub(super) container: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamKind {
    Exec,
    Attach,
    PortForward,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route {
    Healthz,
    Pods,
    RunningPods,
    Configz,
    NetworkPolicy,
    Summary,
    Metrics,
    ResourceMetrics,
    CadvisorMetrics,
    ProbeMetrics,
    SliMetrics,
    /// The decoded path below the node's log directory.
    NodeLogs(String),
    ContainerLogs(Target),
    Stream(StreamKind, Target),
    Unknown,
}

impl Route {
    pub(super) fn parse(path: &str) -> Self {
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let Some(segments) = segments.map(percent_decode).collect::<Option<Vec<_>>>() else {
            return Self::Unknown;
        };
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let target = |namespace: &str, pod: &str, uid: &[&str], container: &str| Target {
            namespace: namespace.into(),
            pod: pod.into(),
            uid: uid.first().map(ToString::to_string),
            container: container.into(),
        };
        match segments[..] {
            ["healthz"] | ["healthz", "ping"] => Self::Healthz,
            ["pods"] => Self::Pods,
            ["runningpods"] => Self::RunningPods,
            ["configz"] => Self::Configz,
            ["networkpolicy"] => Self::NetworkPolicy,
            ["stats", "summary"] => Self::Summary,
            ["metrics"] => Self::Metrics,
            ["metrics", "resource"] => Self::ResourceMetrics,
            ["metrics", "cadvisor"] => Self::CadvisorMetrics,
            ["metrics", "probes"] => Self::ProbeMetrics,
            ["metrics", "slis"] => Self::SliMetrics,
            ["logs", ref rest @ ..] => Self::NodeLogs(rest.join("/")),
            ["containerLogs", namespace, pod, container] => {
                Self::ContainerLogs(target(namespace, pod, &[], container))
            }
            ["exec", namespace, pod, ref uid @ .., container] if uid.len() <= 1 => {
                Self::Stream(StreamKind::Exec, target(namespace, pod, uid, container))
            }
            ["attach", namespace, pod, ref uid @ .., container] if uid.len() <= 1 => {
                Self::Stream(StreamKind::Attach, target(namespace, pod, uid, container))
            }
            ["portForward", namespace, pod, ref uid @ ..] if uid.len() <= 1 => {
                Self::Stream(StreamKind::PortForward, target(namespace, pod, uid, ""))
            }
            _ => Self::Unknown,
        }
    }

    fn is_stream(&self) -> bool {
        matches!(self, Self::Stream(..))
    }

    pub(super) fn allows(&self, method: &Method) -> bool {
        let other = match self.is_stream() {
            true => Method::POST,
            false => Method::HEAD,
        };
        [Method::GET, other].contains(method)
    }

    /// Streams need `create` even by GET, where the kubelet accepts `get`: permission to read must
    /// not allow running commands.
    pub(super) fn verb(&self) -> &'static str {
        if self.is_stream() { "create" } else { "get" }
    }

    /// The subresources of `nodes`, any one of which grants access.
    pub(super) fn subresources(&self) -> &'static [&'static str] {
        match self {
            Self::Healthz => &["healthz", "proxy"],
            Self::Pods | Self::RunningPods => &["pods", "proxy"],
            Self::Configz => &["configz", "proxy"],
            Self::Summary => &["stats"],
            Self::Metrics
            | Self::ResourceMetrics
            | Self::CadvisorMetrics
            | Self::ProbeMetrics
            | Self::SliMetrics => &["metrics"],
            Self::NodeLogs(_) => &["log"],
            _ => &["proxy"],
        }
    }
}

/// `None` for a malformed escape or invalid UTF-8.
fn percent_decode(text: &str) -> Option<String> {
    String::from_utf8(api::url::unescape(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_map_to_authorization_attributes() {
        for (path, verb, subresources) in [
            ("/healthz", "get", "healthz proxy"),
            ("/runningpods/", "get", "pods proxy"),
            ("/configz", "get", "configz proxy"),
            ("/stats/summary", "get", "stats"),
            ("/metrics/cadvisor", "get", "metrics"),
            ("/metrics/slis", "get", "metrics"),
            ("/logs/pods/a", "get", "log"),
            ("/containerLogs/n/p/c", "get", "proxy"),
            ("/exec/n/p/c", "create", "proxy"),
            ("//%65xec/n/p/u/c", "create", "proxy"),
            ("/attach/n/p/c", "create", "proxy"),
            ("/portForward/n/p", "create", "proxy"),
            ("/metrics/../exec/n/p/c", "get", "proxy"),
        ] {
            let route = Route::parse(path);
            let found = (route.verb(), &*route.subresources().join(" "));
            assert_eq!(found, (verb, subresources), "{path}");
        }
    }

    #[test]
    fn paths_are_decoded_and_may_carry_a_uid() {
        let target = Target {
            namespace: "n".into(),
            pod: "p".into(),
            uid: Some("u".into()),
            container: "c".into(),
        };
        assert_eq!(
            Route::parse("/exec/n/p/u/c"),
            Route::Stream(StreamKind::Exec, target)
        );
        let logs = Route::NodeLogs("a b+/é".into());
        assert_eq!(Route::parse("/logs/a%20b+/%C3%A9"), logs);
        for path in ["/exec/n/p", "/exec/n/p/u/x/c", "/logs/%f", "/logs/%ff", "/"] {
            assert_eq!(Route::parse(path), Route::Unknown, "{path}");
        }
    }
}
