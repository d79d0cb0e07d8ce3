//! Evaluates one direction of a route, and says why each rule matches or not. No IO.

use std::net::IpAddr;

use network_policy::{
    Direction, Endpoint, Namespaces, Peer, Pods, Policy, Port, Rule, RuleMatch, Verdict, evaluate,
};
use serde::Serialize;

use super::facts::{Facts, Owner, Route};
use crate::explain::report::State;

/// A line names this many policies, peers or ports.
const NAMED_MAX: usize = 5;

/// The decision of the policies in one direction.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Decision {
    /// `Allowed`, `Denied` or `Unknown`.
    pub(super) verdict: State,
    pub(super) reason: String,
    isolated_by: Vec<String>,
    /// A line for each rule of those policies.
    pub(super) rules: Vec<String>,
}

pub(super) fn decide(facts: &Facts, route: &Route, direction: Direction) -> Decision {
    let (subject, peer) = route.ends(direction);
    let word = word(direction);
    let plain = |verdict, cause: &str| Decision {
        verdict,
        reason: format!("{word} is {cause}"),
        isolated_by: Vec::new(),
        rules: Vec::new(),
    };
    if matches!(subject.owner, Owner::External) && !facts.caveats.is_empty() {
        return plain(State::Unknown, "unknown: the address may be a pod's");
    }
    let Owner::Pod { pod, node } = &subject.owner else {
        return plain(
            State::Allowed,
            "allowed: policies isolate only pods on the pod network",
        );
    };
    if route.flow.source == route.flow.destination {
        return plain(State::Allowed, "allowed: a pod always reaches itself");
    }
    if direction == Direction::Ingress
        && matches!(&peer.owner, Owner::Node(own) if own.name() == node.as_str())
    {
        return plain(
            State::Allowed,
            "allowed: a node always reaches its own pods",
        );
    }
    let Some(policies) = facts.policies.get(&pod.namespace) else {
        return plain(State::Unknown, "unknown: the policies are unreadable");
    };
    let result = evaluate_visible(facts, route, direction, pod, &policies.all);
    if result.0.is_empty() {
        return plain(State::Allowed, "allowed: no policy isolates the pod");
    }
    let isolated_by = Vec::from_iter(result.0.iter().map(|(policy, _)| name(policy)));
    let rules = Vec::from_iter(result.0.iter().flat_map(|(policy, matches)| {
        let rules = policy
            .rules(direction)
            .unwrap_or_default()
            .iter()
            .zip(matches);
        rules.enumerate().map(move |(at, (rule, matched))| {
            (format!("{} {word}[{at}]", name(policy)), rule, *matched)
        })
    }));
    let is_masqueraded = direction == Direction::Ingress && route.destination.is_masqueraded;
    let allowing = rules.iter().find(|(_, rule, matched)| {
        matched.allows() && (!is_masqueraded || admits_all(rule, route.flow.source))
    });
    let (verdict, cause) = match allowing {
        Some((label, ..)) => (State::Allowed, format!("allowed by {label}")),
        None if peer.endpoint().is_some_and(|pod| !facts.namespaces.contains_key(&pod.namespace)) && !rules.is_empty() => {
            return plain(State::Unknown, "unknown: the labels of the peer's namespace are unreadable");
        }
        None if is_masqueraded && rules.iter().any(|(.., matched)| matched.port) => (
            State::Unknown,
            "unknown: through another node it has that node's address, unless externalTrafficPolicy is Local; try node/NAME as the source".into(),
        ),
        None => (State::Denied, format!("denied by {}", listed(isolated_by.clone(), ", "))),
    };
    let empty = result.0.iter().filter(|(_, matches)| matches.is_empty());
    let empty = empty.map(|(policy, _)| match &policy.error {
        Some(error) => format!("{} is unusable and allows nothing: {error}", name(policy)),
        None => format!("{} has no {word} rules", name(policy)),
    });
    let lines = rules
        .iter()
        .map(|(label, rule, matched)| format!("{label} {}", describe(rule, *matched, direction)));
    Decision {
        isolated_by,
        rules: lines.chain(empty).collect(),
        ..plain(verdict, &cause)
    }
}

/// Selectors do not match a peer whose namespace is unreadable, so only an allowing rule is conclusive then.
fn evaluate_visible<'p>(
    facts: &Facts,
    route: &Route,
    direction: Direction,
    pod: &Endpoint,
    policies: &'p [Policy],
) -> Verdict<'p> {
    let peer = route.ends(direction).1.endpoint();
    let peers = Pods {
        pods: peer.map(std::slice::from_ref).unwrap_or_default(),
        namespaces: &facts.namespaces,
    };
    evaluate(policies, direction, pod, &route.flow, &peers)
}

/// Whether every address of the same family is a peer.
fn admits_all(rule: &Rule, address: IpAddr) -> bool {
    let is_all = |peer: &Peer| matches!(peer, Peer::Block(block) if block.cidr.prefix_len() == 0 && block.except.is_empty() && block.contains(address));
    rule.peers.is_empty() || rule.peers.iter().any(is_all)
}

fn describe(rule: &Rule, matched: RuleMatch, direction: Direction) -> String {
    let preposition = if direction == Direction::Ingress {
        "from"
    } else {
        "to"
    };
    let peers = || listed(rule.peers.iter().map(peer).collect(), " or ");
    let ports = || listed(rule.ports.iter().map(port).collect(), " or ");
    match (matched.peer, matched.port) {
        (true, true) => "matches".into(),
        (true, false) => format!("allows only port {}", ports()),
        (false, true) => format!("allows only traffic {preposition} {}", peers()),
        (false, false) => format!(
            "allows only port {}, and only {preposition} {}",
            ports(),
            peers()
        ),
    }
}

fn peer(peer: &Peer) -> String {
    match peer {
        Peer::Block(block) if block.except.is_empty() => block.cidr.to_string(),
        Peer::Block(block) => format!(
            "{} (except {})",
            block.cidr,
            listed(block.except.iter().map(ToString::to_string).collect(), ", ")
        ),
        Peer::Pods(set) => {
            let namespaces = match set.namespaces() {
                Namespaces::Named(name) => format!("namespace {name}"),
                Namespaces::Selected(selector) if selector.0.is_empty() => "any namespace".into(),
                Namespaces::Selected(selector) => format!("namespaces with {selector}"),
            };
            match set.pods().0.is_empty() {
                true => format!("pods in {namespaces}"),
                false => format!("pods with {} in {namespaces}", set.pods()),
            }
        }
    }
}

fn port(port: &Port) -> String {
    match port {
        Port::Named(port) => format!("{}/{}", port.name, port.protocol),
        Port::Range {
            protocol,
            first,
            last,
        } if first == last => format!("{first}/{protocol}"),
        Port::Range {
            protocol,
            first,
            last,
        } => format!("{first}-{last}/{protocol}"),
    }
}

fn listed(mut all: Vec<String>, separator: &str) -> String {
    if all.len() > NAMED_MAX {
        let more = all.split_off(NAMED_MAX).len();
        all.push(format!("{more} more"));
    }
    all.join(separator)
}

fn name(policy: &Policy) -> String {
    format!("{}/{}", policy.namespace, policy.name)
}

fn word(direction: Direction) -> &'static str {
    match direction {
        Direction::Ingress => "ingress",
        Direction::Egress => "egress",
    }
}
