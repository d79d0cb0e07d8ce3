//! Combines the policies' decisions with the state of the nodes that apply them. No IO.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use network_policy::report::{self as node_report, DroppedFlow, NodeStatus};
use network_policy::{Direction, Mode, Protocol};
use serde::Serialize;

use super::facts::{Facts, NodeState, Owner, Route};
use super::rules::{self, Decision};
use crate::enforcement::{ENFORCE, Enforcer};
use crate::explain::report::{Finding, Report, State, abridged};

/// The text shows this many lines below a finding; JSON has all.
const LINES_MAX: usize = 20;

/// The explanation of a connection. It serializes to the document for scripts.
#[derive(Serialize)]
pub struct Outcome {
    /// Its state is the effect on packets.
    #[serde(flatten)]
    pub(super) report: Report,
    /// The decision of the policies alone.
    pub(super) verdict: State,
    mode: Option<Mode>,
    routes: Vec<Evaluated>,
    /// The agents' reports, reduced to this connection.
    nodes: BTreeMap<String, node_report::Report>,
}

#[derive(Serialize)]
struct Evaluated {
    from: String,
    to: String,
    source: IpAddr,
    destination: SocketAddr,
    protocol: Protocol,
    state: State,
    egress: Decision,
    ingress: Decision,
}

impl Outcome {
    /// The explanation for people.
    pub fn text(&self) -> String {
        self.report.text()
    }
}

pub(super) fn outcome(title: &str, facts: &Facts) -> Outcome {
    let routes = Vec::from_iter(facts.routes.iter().map(|route| evaluate(facts, route)));
    let (verdict, state) = match facts.caveats.is_empty() {
        true => (
            over_routes(
                routes
                    .iter()
                    .map(|one| over_directions([one.egress.verdict, one.ingress.verdict]))
                    .collect(),
            ),
            over_routes(routes.iter().map(|one| one.state).collect()),
        ),
        false => (State::Unknown, State::Unknown),
    };
    let mode = facts.setting.as_ref().map(|setting| setting.mode);
    let nodes = BTreeMap::from_iter(
        facts
            .nodes
            .iter()
            .filter_map(|(name, node)| Some((name.clone(), reduce(facts, node.report.clone()?)))),
    );

    let mut findings = Vec::from_iter(
        facts
            .caveats
            .iter()
            .map(|caveat| finding("connection".into(), caveat.clone(), &[])),
    );
    findings.extend(routes.iter().flat_map(route_findings));
    findings.extend(mode.map(mode_finding));
    findings.extend(
        facts
            .nodes
            .iter()
            .map(|(name, node)| node_finding(facts, name, node, nodes.get(name))),
    );
    let report = Report {
        object: "connection".into(),
        namespace: None,
        state,
        summary: format!("The connection from {title} {}", summary(verdict, state)),
        findings,
        unreadable: facts.unreadable.clone(),
    };
    Outcome {
        report,
        verdict,
        mode,
        routes,
        nodes,
    }
}

fn evaluate(facts: &Facts, route: &Route) -> Evaluated {
    let [(egress, leaving), (ingress, arriving)] =
        [Direction::Egress, Direction::Ingress].map(|direction| {
            let decision = rules::decide(facts, route, direction);
            let state = match &route.ends(direction).0.owner {
                Owner::Pod { pod, node } => effect(facts, decision.verdict, &pod.namespace, node),
                _ => decision.verdict,
            };
            (decision, state)
        });
    Evaluated {
        from: route.source.to_string(),
        to: route.destination.end.to_string(),
        source: route.flow.source,
        destination: SocketAddr::new(route.flow.destination, route.flow.port),
        protocol: route.destination.protocol,
        state: over_directions([leaving, arriving]),
        egress,
        ingress,
    }
}

/// The effect of a verdict on the node that applies it.
fn effect(facts: &Facts, verdict: State, namespace: &str, node: &str) -> State {
    let Some(node) = facts.nodes.get(node) else {
        return State::Unknown;
    };
    match (node.enforcer, &node.report) {
        (
            Enforcer::Agent(Some(NodeStatus::Audit | NodeStatus::Off | NodeStatus::Unsupported)),
            _,
        ) => {
            if verdict == State::Denied {
                State::Unenforced
            } else {
                verdict
            }
        }
        (Enforcer::Agent(Some(NodeStatus::Enforce)), Some(report))
            if report.connected && !is_behind(facts, report, namespace) =>
        {
            // The node may have discarded the allowing rule.
            let is_isolated = report.isolated_namespaces.contains_key(namespace);
            if is_isolated && verdict == State::Allowed {
                State::Unknown
            } else {
                verdict
            }
        }
        _ => State::Unknown,
    }
}

fn is_behind(facts: &Facts, report: &node_report::Report, namespace: &str) -> bool {
    facts
        .policies
        .get(namespace)
        .is_some_and(|policies| report.revision < policies.revision)
}

/// One denial is enough, whatever the other direction does.
fn over_directions(states: [State; 2]) -> State {
    let mut precedence = [State::Denied, State::Unknown, State::Unenforced].into_iter();
    precedence
        .find(|state| states.contains(state))
        .unwrap_or(State::Allowed)
}

fn over_routes(states: Vec<State>) -> State {
    if states.is_empty() || states.contains(&State::Unknown) {
        State::Unknown
    } else if states.iter().all(|state| *state == states[0]) {
        states[0]
    } else if states.contains(&State::Denied) {
        State::Partial
    } else {
        State::Unenforced
    }
}

fn summary(verdict: State, state: State) -> String {
    let phrase = |state| match state {
        State::Allowed => "is allowed",
        State::Denied => "is denied",
        State::Partial => "is denied for some endpoints or IP families",
        _ => "cannot be decided",
    };
    match state {
        State::Unenforced => format!(
            "{} by the policies, but passes because they are not enforced",
            phrase(verdict)
        ),
        State::Unknown if verdict != State::Unknown => format!(
            "has an unknown result: it {} by the policies, but the nodes do not confirm that",
            phrase(verdict)
        ),
        _ => phrase(state).into(),
    }
}

/// Keeps the namespaces and drops that concern the routes.
fn reduce(facts: &Facts, mut report: node_report::Report) -> node_report::Report {
    let is_on_route = |drop: &DroppedFlow| {
        facts.routes.iter().any(|route| {
            route.flow.source == drop.source && route.flow.destination == drop.destination
        })
    };
    report.drops.retain(is_on_route);
    report
        .isolated_namespaces
        .retain(|namespace, _| facts.policies.contains_key(namespace));
    report
}

fn route_findings(route: &Evaluated) -> [Finding; 2] {
    let Evaluated {
        from,
        to,
        source,
        destination,
        protocol,
        ..
    } = route;
    [(from, &route.egress), (to, &route.ingress)].map(|(end, decision)| {
        finding(
            format!("{end} ({source} -> {destination}/{protocol})"),
            decision.reason.clone(),
            &decision.rules,
        )
    })
}

fn mode_finding(mode: Mode) -> Finding {
    let advice =
        (mode != Mode::Enforce).then(|| format!("To enforce policies, run on a master: {ENFORCE}"));
    finding(
        "cluster".into(),
        format!("network-policy is {mode}"),
        advice.as_slice(),
    )
}

fn node_finding(
    facts: &Facts,
    name: &str,
    node: &NodeState,
    report: Option<&node_report::Report>,
) -> Finding {
    let (mut parts, mut lines) = (vec![node.enforcer.describe().to_string()], Vec::new());
    if let Some(report) = report {
        parts.push(format!("it has applied revision {}", report.revision));
        let mut ends = facts
            .routes
            .iter()
            .flat_map(|route| [&route.source, &route.destination.end]);
        if ends.any(|end| matches!(&end.owner, Owner::Pod { pod, node } if node == name && is_behind(facts, report, &pod.namespace))) {
            parts.push("a policy is newer".into());
        }
        if !report.connected {
            parts.push("it receives no changes".into());
        }
        parts.extend(report.error.clone());
        parts.extend(
            report
                .isolated_namespaces
                .iter()
                .map(|(namespace, cause)| format!("it isolates namespace {namespace}: {cause}")),
        );
        parts.push(match (report.drops.is_empty(), report.status) {
            (true, _) => "no recent drops between these addresses".into(),
            (false, NodeStatus::Audit) => format!("{name} would have dropped:"),
            (false, _) => format!("{name} recently dropped:"),
        });
        lines.extend(report.drops.iter().map(drop_line));
    }
    finding(format!("node/{name}"), parts.join("; "), &lines)
}

fn drop_line(drop: &DroppedFlow) -> String {
    let destination = SocketAddr::new(drop.destination, drop.port);
    let line = format!(
        "{} -> {destination}/{}, packets: {}",
        drop.source, drop.protocol, drop.packets
    );
    match drop.open {
        0 => line,
        open => format!("{line}, open connections: {open}"),
    }
}

fn finding(object: String, reason: String, lines: &[String]) -> Finding {
    let mut shown = Vec::from_iter(lines.iter().take(LINES_MAX).map(|line| abridged(line)));
    if lines.len() > LINES_MAX {
        shown.push(format!(
            "{} more lines are in the output of -o json.",
            lines.len() - LINES_MAX
        ));
    }
    Finding {
        object,
        reason,
        advice: (!shown.is_empty()).then(|| shown.join("\n")),
    }
}
