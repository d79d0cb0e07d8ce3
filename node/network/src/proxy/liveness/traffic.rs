//! Sets in which the kernel records the endpoints that were just dialed or have just replied.
//! Unlike the conntrack table, they are cheap to read under any load.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use node_base::ports::Protocol;
use tokio::time::Instant;

use super::detector::Traffic;
use crate::network::Family;
use crate::network::netfilter::Netfilter;
use crate::network::nft::Statement::{HasAnyBit, HasNoBit, Is, Remember};
use crate::network::nft::{self, Field, Hook, Object, SetKind, Statement, Table};

pub(in crate::proxy) const TABLE: Table = Table {
    family: None,
    name: "trireme-liveness",
};

/// Twice the interval at which the sets are read.
const LIFETIME_SECONDS: u32 = 1;
/// A full set is a sample of the traffic.
const CAPACITY: u32 = 8192;

fn set_name(traffic: Traffic, family: Family) -> String {
    match traffic {
        Traffic::Dialed => format!("dialed-{family}"),
        Traffic::Replied => format!("replied-{family}"),
    }
}

/// The contents of [`TABLE`]. At both hooks, packets have the endpoint's own address.
pub(super) fn rules() -> Vec<Object> {
    let (mut objects, mut inbound, mut outbound) = (Vec::new(), Vec::new(), Vec::new());
    for family in Family::ALL {
        let mut record = |traffic, field| {
            // For its capacity; `Remember` attaches no counters.
            let kind = SetKind::Counters {
                seconds: LIFETIME_SECONDS,
                capacity: CAPACITY,
            };
            objects.push(Object::set(&set_name(traffic, family), vec![field], kind));
            Remember(field, set_name(traffic, family))
        };
        inbound.push(vec![
            HasAnyBit(Field::ConnectionStatus, Field::DNAT),
            Is(Field::ConnectionDirection, Field::REPLY),
            Statement::family(family),
            record(Traffic::Replied, Field::Source(family)),
        ]);
        outbound.push(vec![
            HasNoBit(Field::ConnectionStatus, Field::SEEN_REPLY),
            HasAnyBit(Field::ConnectionStatus, Field::DNAT),
            // UDP may never get a reply.
            Statement::protocol(Protocol::Tcp),
            Statement::family(family),
            record(Traffic::Dialed, Field::Destination(family)),
        ]);
    }
    objects.push(Hook::Prerouting.filter(0, inbound));
    objects.push(Hook::Postrouting.filter(0, outbound));
    objects
}

/// Visits each recorded endpoint with the time of its last such packet. It blocks.
pub(super) fn read(mut visit: impl FnMut(IpAddr, Traffic, Instant)) -> io::Result<()> {
    let (socket, lifetime) = (
        Netfilter::open()?,
        Duration::from_secs(LIFETIME_SECONDS.into()),
    );
    for family in Family::ALL {
        for traffic in [Traffic::Dialed, Traffic::Replied] {
            let now = Instant::now();
            nft::read::counters(
                &socket,
                TABLE,
                &set_name(traffic, family),
                |key, _, left| {
                    if let Some((endpoint, _)) = family.split_address(key) {
                        visit(endpoint, traffic, now - lifetime.saturating_sub(left));
                    }
                },
            )?;
        }
    }
    Ok(())
}
