//! What is written, after the templates of upstream's scheduler_perf.

/// Where pods go.
pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
/// Where Deployments go.
pub(crate) const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Pods that share a colour are at most this share of the nodes, as upstream has it: each of them wants a
/// node without the others.
const SHARE: (usize, usize) = (3, 5);

/// What pods ask the scheduler for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Basic,
    PreferredAffinity,
    RequiredAffinity,
    RequiredAntiAffinity,
    ZoneSpread,
}

impl Kind {
    /// How many zones the nodes of this measurement are in.
    pub(crate) fn zones(self) -> usize {
        if self == Kind::ZoneSpread { 3 } else { 1 }
    }
}

/// A node that is ready, without anybody behind it.
pub(crate) fn node(at: usize, zones: usize) -> String {
    let zone = at % zones + 1;
    let resources = r#"{"cpu":"4","memory":"32Gi","pods":"110"}"#;
    format!(
        r#"{{"apiVersion":"v1","kind":"Node","metadata":{{"name":"bare-{at}","labels":{{"kubernetes.io/hostname":"bare-{at}","topology.kubernetes.io/zone":"zone{zone}"}}}},"status":{{"capacity":{resources},"allocatable":{resources},"conditions":[{{"type":"Ready","status":"True"}}]}}}}"#
    )
}

/// The number `at` of pods for so many nodes.
pub(crate) fn pod(name: &str, at: usize, kind: Kind, nodes: usize) -> String {
    let group = match kind {
        Kind::RequiredAntiAffinity => at / (nodes * SHARE.0 / SHARE.1).max(1),
        _ => 0,
    };
    let color = format!("color-{group}");
    let selector = format!(r#""labelSelector":{{"matchLabels":{{"color":"{color}"}}}}"#);
    let host = format!(r#"{{{selector},"topologyKey":"kubernetes.io/hostname"}}"#);
    let zone = format!(r#"{{{selector},"topologyKey":"topology.kubernetes.io/zone"}}"#);
    let wish = match kind {
        Kind::Basic => String::new(),
        Kind::PreferredAffinity => format!(
            r#""affinity":{{"podAffinity":{{"preferredDuringSchedulingIgnoredDuringExecution":[{{"weight":1,"podAffinityTerm":{host}}}]}}}},"#
        ),
        Kind::RequiredAffinity => format!(
            r#""affinity":{{"podAffinity":{{"requiredDuringSchedulingIgnoredDuringExecution":[{zone}]}}}},"#
        ),
        Kind::RequiredAntiAffinity => format!(
            r#""affinity":{{"podAntiAffinity":{{"requiredDuringSchedulingIgnoredDuringExecution":[{host}]}}}},"#
        ),
        Kind::ZoneSpread => format!(
            r#""topologySpreadConstraints":[{{"maxSkew":5,"whenUnsatisfiable":"DoNotSchedule","topologyKey":"topology.kubernetes.io/zone",{selector}}}],"#
        ),
    };
    let container = container();
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}","labels":{{"color":"{color}"}}}},"spec":{{{wish}"containers":[{container}]}}}}"#
    )
}

fn container() -> &'static str {
    r#"{"name":"pause","image":"registry.k8s.io/pause:3.10","ports":[{"containerPort":80}],"resources":{"requests":{"cpu":"100m","memory":"500Mi"},"limits":{"cpu":"100m","memory":"500Mi"}}}"#
}

/// A Deployment whose pods ask for little, so that the number of pods limits how many fit.
pub(crate) fn deployment(name: &str, replicas: usize) -> String {
    format!(
        r#"{{"apiVersion":"apps/v1","kind":"Deployment","metadata":{{"name":"{name}"}},"spec":{{"replicas":{replicas},"selector":{{"matchLabels":{{"app":"{name}"}}}},"template":{{"metadata":{{"labels":{{"app":"{name}"}}}},"spec":{{"containers":[{{"name":"pause","image":"registry.k8s.io/pause:3.10"}}]}}}}}}}}"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_json() {
        let kinds = [
            Kind::Basic,
            Kind::PreferredAffinity,
            Kind::RequiredAffinity,
            Kind::RequiredAntiAffinity,
            Kind::ZoneSpread,
        ];
        let bodies = kinds.map(|kind| pod("a", 7, kind, 10));
        for body in bodies.iter().chain([&node(1, 3), &deployment("a", 2)]) {
            assert!(
                serde_json::from_str::<serde_json::Value>(body).is_ok(),
                "{body}"
            );
        }
        // 6 of 10 nodes: the seventh pod begins another colour.
        assert!(bodies[3].contains("color-1") && bodies[0].contains("color-0"));
    }
}
