//! The phases in which a denied connection ends. The denial may be a passing state, as between two objects of one
//! `kubectl apply`, so the connection is only paused at first, and goes on if it is allowed again.
//!
//! The rules have a table of their own, which exists only while there are such connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use node_base::ports::Protocol;
use tokio::time::Instant;

use super::layout::EGRESS_PRIORITY;
use crate::network::Family;
use crate::network::conntrack::Flow;
use crate::network::netlink::LOOPBACK;
use crate::network::nft::Statement::{HasAnyBit, Is, VerdictByMap};
use crate::network::nft::{Field, Hook, Object, SetKind, Statement, Table, Tuple, Value, Verdict};

pub(super) const TABLE: Table = Table {
    family: None,
    name: "trireme-revoked",
};

/// Enough for a set of manifests, and well within TCP's retransmissions.
const PAUSE: Duration = Duration::from_secs(10);
/// The time for both ends to answer their keep-alive probes.
const RESET_TIME: Duration = Duration::from_secs(1);
/// Further connections are deleted at once, and reset at their next packet.
const CAPACITY: usize = 32_768;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Phase {
    /// Its packets are dropped, except resets.
    Paused,
    /// Its packets are answered with resets.
    Resetting,
}

/// The client and the server, as the filter hooks see them.
type Key = (Protocol, SocketAddr, SocketAddr);

/// The denied connections, each with its phase and that phase's end.
#[derive(Debug, Clone, Default)]
pub(super) struct Revoked(BTreeMap<Key, (Phase, Instant)>);

impl Revoked {
    /// Adds a denied flow in the phase that follows from the `previous` check. `None` if it is to be deleted.
    pub(super) fn advance(&mut self, flow: &Flow, previous: &Self, now: Instant) -> Option<Phase> {
        let protocol = Protocol::of_number(flow.protocol)?;
        let key = (protocol, flow.source, flow.endpoint);
        let next = match previous.0.get(&key).copied() {
            _ if self.0.len() >= CAPACITY => return None,
            None if flow.is_closed || !flow.has_reply => return None,
            None => (Phase::Paused, now + PAUSE),
            Some((phase, end)) if now < end => (phase, end),
            Some((Phase::Paused, _)) if protocol == Protocol::Tcp => {
                (Phase::Resetting, now + RESET_TIME)
            }
            Some(_) => return None,
        };
        self.0.insert(key, next);
        Some(next.0)
    }

    /// Starts all pauses anew.
    pub(super) fn postpone(&mut self, now: Instant) {
        for (_, end) in self.0.values_mut().filter(|it| it.0 == Phase::Paused) {
            *end = now + PAUSE;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.0.values().map(|it| it.1).min()
    }

    /// The contents of [`TABLE`].
    pub(super) fn objects(&self) -> Vec<Object> {
        let tcp = Statement::protocol(Protocol::Tcp);
        // A reset is never retransmitted, so its receiver would wait for good.
        let pass_resets = vec![
            tcp.clone(),
            HasAnyBit(Field::TcpFlags, Field::RST),
            Statement::ACCEPT,
        ];
        let pause = vec![pass_resets.clone(), vec![Statement::DROP]];
        let reset = vec![
            // The probe of a server on the node.
            vec![Is(Field::InputLink, LOOPBACK), Statement::ACCEPT],
            pass_resets,
            vec![tcp, Statement::RejectWithReset],
        ];
        let mut objects = vec![
            Object::chain(0, "paused", pause),
            Object::chain(0, "send-reset", reset),
        ];
        let mut rules = Vec::new();
        for ip in Family::ALL {
            let key = vec![
                Field::Source(ip),
                Field::Destination(ip),
                Field::Protocol,
                Field::SourcePort,
                Field::DestinationPort,
            ];
            objects.push(Object::set(&map_name(ip), key.clone(), SetKind::Verdicts));
            rules.push(vec![Statement::family(ip), VerdictByMap(key, map_name(ip))]);
        }
        objects.extend(
            [Hook::Input, Hook::Forward]
                .map(|hook| hook.filter(EGRESS_PRIORITY - 1, rules.clone())),
        );
        // With NAT, one flow's direction can equal another's reverse.
        let directions = BTreeMap::from_iter(self.0.iter().flat_map(
            |(&(protocol, client, server), (phase, _))| {
                [
                    ((protocol, client, server), *phase),
                    ((protocol, server, client), *phase),
                ]
            },
        ));
        objects.extend(
            directions
                .into_iter()
                .map(|(key, phase)| element(key, phase)),
        );
        objects
    }
}

fn map_name(ip: Family) -> String {
    format!("flows-{ip}")
}

fn element((protocol, from, to): Key, phase: Phase) -> Object {
    let key = Tuple::from(from.ip())
        .address(to.ip())
        .protocol(protocol)
        .port(from.port())
        .port(to.port());
    let verdict = match phase {
        Phase::Paused => Verdict::Goto("paused".into()),
        Phase::Resetting => Verdict::Goto("send-reset".into()),
    };
    Object::element(
        &map_name(Family::of(from.ip())),
        key,
        Some(Value::Verdict(verdict)),
    )
}
