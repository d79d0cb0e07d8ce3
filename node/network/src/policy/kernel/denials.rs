//! Recently denied traffic, which the rules count in bounded sets.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use network_policy::Direction;
use node_base::files::if_exists;
use node_base::ports::Protocol;
use seams::Tasks;

use super::layout::{DIRECTIONS, TABLE, direction_name};
use crate::network::Family;
use crate::network::netfilter::Netfilter;
use crate::network::nft::{Field, Object, Rule, SetKind, Statement, read};

/// An entry lasts this long after its last packet.
const RETENTION_SECONDS: u32 = 600;
/// The entries of one set. A port scan must not fill the kernel's memory.
pub(super) const CAPACITY: u32 = 1024;

const PROTOCOLS_WITH_PORTS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// Packets that were dropped, or in audit mode would have been.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) is_egress: bool,
    pub(crate) source: IpAddr,
    pub(crate) destination: IpAddr,
    pub(crate) protocol: u8,
    /// Zero if the protocol has no ports.
    pub(crate) port: u16,
    pub(crate) packets: u64,
    /// The time since the last packet.
    pub(crate) age: Duration,
}

/// The denials since the table was loaded, the most recent first. Without a table there are none.
pub(crate) async fn denials(tasks: &Tasks) -> io::Result<Vec<Denial>> {
    tasks.blocking(read_all).await
}

/// The sets of a direction, and the rules that fill them.
pub(super) fn recorder(direction: Direction) -> (Vec<Object>, Vec<Rule>) {
    let kind = SetKind::Counters {
        seconds: RETENTION_SECONDS,
        capacity: CAPACITY,
    };
    let (mut sets, mut rules) = (Vec::new(), Vec::new());
    for ip in Family::ALL {
        let [plain, with_ports] = set_names(direction, ip);
        let mut key = vec![Field::Source(ip), Field::Destination(ip), Field::Protocol];
        let mut other = vec![Statement::family(ip)];
        other.extend(
            PROTOCOLS_WITH_PORTS.map(|it| Statement::IsNot(Field::Protocol, it.number().into())),
        );
        // Every pod's kernel sends router solicitations and multicast reports.
        other.push(Statement::IsNot(Field::DestinationType, Field::MULTICAST));
        sets.push(Object::set(&plain, key.clone(), kind));
        other.push(Statement::Count(key.clone(), plain));
        rules.push(other);

        key.push(Field::DestinationPort);
        sets.push(Object::set(&with_ports, key.clone(), kind));
        let count = Statement::Count(key, with_ports);
        rules.extend(PROTOCOLS_WITH_PORTS.map(|it| {
            vec![
                Statement::family(ip),
                Statement::protocol(it),
                count.clone(),
            ]
        }));
    }
    (sets, rules)
}

fn set_names(direction: Direction, ip: Family) -> [String; 2] {
    ["other", "ports"].map(|kind| format!("denied-{}-{ip}-{kind}", direction_name(direction)))
}

fn read_all() -> io::Result<Vec<Denial>> {
    let (socket, mut denials) = (Netfilter::open()?, Vec::new());
    for direction in DIRECTIONS {
        for ip in Family::ALL {
            for set in set_names(direction, ip) {
                if_exists(read::counters(
                    &socket,
                    TABLE,
                    &set,
                    |key, packets, left| {
                        denials.extend(decode(direction, ip, key, packets, left));
                    },
                ))?;
            }
        }
    }
    denials.sort_by_key(|denial: &Denial| denial.age);
    Ok(denials)
}

fn decode(
    direction: Direction,
    ip: Family,
    key: &[u8],
    packets: u64,
    left: Duration,
) -> Option<Denial> {
    let (source, rest) = ip.split_address(key)?;
    let (destination, rest) = ip.split_address(rest)?;
    let (protocol, port) = rest.split_first_chunk::<4>()?;
    Some(Denial {
        is_egress: direction == Direction::Egress,
        source,
        destination,
        protocol: protocol[0],
        port: port
            .first_chunk::<2>()
            .copied()
            .map_or(0, u16::from_be_bytes),
        packets,
        age: Duration::from_secs(RETENTION_SECONDS.into()).saturating_sub(left),
    })
}
