//! Collects the results of the pod network, the service proxy and cluster DNS, and decides which
//! failures are lasting. The heartbeat reports those as the condition `NetworkUnavailable`.
//!
//! That taints the node, so it has stricter timings than the parts' duties, and takes precedence over their findings.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Several retries fit in, so that a firewall reload or a link flap does not taint the node.
const TOLERANCE: Duration = Duration::from_secs(15);
/// Enough to list the Services and Nodes of a large cluster.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The check that stands for a part until its first result.
const START: &str = "start";
/// Every agent watches every Node, so a message must stay small.
const MAX_ERROR_CHARS: usize = 400;

/// A part of the agent that pods need for their traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The node's own address.
    Machine,
    /// Routes, tunnels and the CNI configuration.
    PodNetwork,
    /// The service proxy.
    Proxy,
    /// Cluster DNS.
    Dns,
    /// NetworkPolicy enforcement.
    Policy,
    /// The runtime's CNI plugins.
    Plugins,
    /// The runtime's ability to start sandboxes.
    Sandboxes,
}

/// The state of all parts.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum NetworkState {
    /// A part has no result yet.
    #[default]
    Unknown,
    /// No failure is lasting.
    Working,
    /// A failure is lasting.
    Failed {
        /// The first that fails.
        part: Part,
        /// Names every failure.
        message: String,
    },
}

/// Takes the results. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct NetworkHealth(watch::Sender<Checks>);

/// The last result of each action.
type Checks = BTreeMap<(Part, &'static str), Option<Failure>>;

#[derive(Debug, Clone, PartialEq)]
struct Failure {
    error: String,
    lasting_at: Instant,
}

impl Part {
    /// The code of the duty that fails with this part.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Machine => "node-address",
            Self::PodNetwork => "pod-network",
            Self::Proxy => "service-proxy",
            Self::Dns => "cluster-dns",
            Self::Policy => "network-policy-rules",
            Self::Plugins | Self::Sandboxes => "pod-sandboxes",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Machine => "the agent",
            Self::PodNetwork => "the pod network",
            Self::Proxy => "the service proxy",
            Self::Dns => "cluster DNS",
            Self::Policy => "NetworkPolicy enforcement",
            Self::Plugins | Self::Sandboxes => "the container runtime",
        }
    }
}

impl NetworkHealth {
    /// Keeps the state unknown until `part` reports. A part that never does has failed.
    pub fn require(&self, part: Part) {
        let failure = Failure {
            error: "it is still waiting for data from the API server".into(),
            lasting_at: Instant::now() + START_TIMEOUT,
        };
        self.0
            .send_modify(|checks| drop(checks.insert((part, START), Some(failure))));
    }

    /// Restarts the timeout of the parts that have not reported. They need a master to start.
    pub fn extend_start(&self) {
        self.0.send_modify(|checks| {
            let starting = checks.iter_mut().filter(|(key, _)| key.1 == START);
            for failure in starting.filter_map(|(_, failure)| failure.as_mut()) {
                failure.lasting_at = Instant::now() + START_TIMEOUT;
            }
        });
    }

    /// Records an attempt at `action`, which completes "the service proxy cannot ...". A failure
    /// stands until the same action succeeds, and is lasting at once if it never has.
    pub fn report<T>(&self, part: Part, action: &'static str, result: &Result<T, impl Display>) {
        self.0.send_if_modified(|checks| {
            let failure = result.as_ref().err().map(|error| Failure {
                error: error.to_string().chars().take(MAX_ERROR_CHARS).collect(),
                lasting_at: match checks.get(&(part, action)) {
                    Some(Some(earlier)) => earlier.lasting_at,
                    Some(None) => Instant::now() + TOLERANCE,
                    None => Instant::now(),
                },
            });
            checks.remove(&(part, START));
            checks.insert((part, action), failure.clone()) != Some(failure)
        });
    }

    /// Whether the part with this [code](Part::code) is failing or starting, so that the condition reports it in time.
    pub fn covers(&self, code: &str) -> bool {
        let checks = self.0.borrow();
        (checks.iter()).any(|((part, _), failure)| part.code() == code && failure.is_some())
    }

    /// The state at this moment.
    pub fn state(&self) -> NetworkState {
        state_at(&self.0.borrow(), Instant::now())
    }

    /// Waits until the state differs from `known`.
    pub async fn changed_from(&self, known: &NetworkState) {
        let mut receiver = self.0.subscribe();
        loop {
            let (checks, now) = (receiver.borrow_and_update().clone(), Instant::now());
            if state_at(&checks, now) != *known {
                return;
            }
            // `changed` cannot fail while `self` holds a sender.
            match next_deadline(&checks, now) {
                Some(deadline) => _ = timeout_at(deadline, receiver.changed()).await,
                None => _ = receiver.changed().await,
            }
        }
    }
}

fn next_deadline(checks: &Checks, now: Instant) -> Option<Instant> {
    let deadlines = checks.values().flatten().map(|failure| failure.lasting_at);
    deadlines.filter(|deadline| *deadline > now).min()
}

fn state_at(checks: &Checks, now: Instant) -> NetworkState {
    let lasting = checks.iter().filter_map(|((part, action), failure)| {
        let Failure { error, .. } = failure.as_ref().filter(|it| it.lasting_at <= now)?;
        Some((*part, format!("{} cannot {action}: {error}", part.name())))
    });
    let (parts, messages): (Vec<_>, Vec<_>) = lasting.unzip();
    match parts.first() {
        Some(&part) => NetworkState::Failed {
            part,
            message: messages.join("; "),
        },
        None if checks.keys().any(|(_, action)| *action == START) => NetworkState::Unknown,
        None => NetworkState::Working,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const OK: &Result<(), &str> = &Ok(());
    const BUSY: &Result<(), &str> = &Err("busy");

    fn failed(part: Part, message: &str) -> NetworkState {
        let message = message.into();
        NetworkState::Failed { part, message }
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_uninterrupted_failure_is_lasting() {
        let health = NetworkHealth::default();
        for result in [OK, BUSY, OK, BUSY] {
            health.report(Part::Proxy, "load", result);
            advance(TOLERANCE * 2 / 3).await;
            assert_eq!(health.state(), NetworkState::Working);
        }
        health.report(Part::Proxy, "load", BUSY);
        health.report(Part::Proxy, "check", OK);
        advance(TOLERANCE * 2 / 3).await;
        assert_eq!(
            health.state(),
            failed(Part::Proxy, "the service proxy cannot load: busy")
        );
        health.report(Part::Proxy, "load", OK);
        assert_eq!(health.state(), NetworkState::Working);
    }

    #[tokio::test(start_paused = true)]
    async fn an_action_that_never_worked_fails_at_once() {
        let health = NetworkHealth::default();
        health.report(Part::Dns, "listen", BUSY);
        health.report(Part::PodNetwork, "route", BUSY);
        let message = "the pod network cannot route: busy; cluster DNS cannot listen: busy";
        assert_eq!(health.state(), failed(Part::PodNetwork, message));
        health.report(Part::Dns, "listen", OK);
        assert!(health.covers("pod-network") && !health.covers("cluster-dns"));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_a_master_is_no_failure_and_hides_none() {
        let health = NetworkHealth::default();
        health.require(Part::Proxy);
        health.report(Part::Dns, "listen", BUSY);
        advance(START_TIMEOUT).await;
        health.extend_start();
        let message = "cluster DNS cannot listen: busy";
        assert_eq!(health.state(), failed(Part::Dns, message));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_part_is_unknown_and_then_failed() {
        let health = NetworkHealth::default();
        health.require(Part::Dns);
        health.report(Part::Proxy, "load", OK);
        assert_eq!(health.state(), NetworkState::Unknown);
        health.changed_from(&NetworkState::Unknown).await;
        assert!(matches!(
            health.state(),
            NetworkState::Failed {
                part: Part::Dns,
                ..
            }
        ));
        health.report(Part::Dns, "listen", OK);
        assert_eq!(health.state(), NetworkState::Working);
    }
}
