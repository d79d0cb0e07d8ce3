//! Distance between regions. Hosts route to each other through a tun device of the sandbox, which delays, reorders
//! and drops their packets. Clients keep their direct route.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use harness::cluster::{BRIDGE, GATEWAY};
use hosts::Relay;
use seams::Wan;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Injection, blocking};
use crate::dice::Dice;
use crate::kubernetes::cluster::Host;
use crate::sandbox::system;

const DEVICE: &str = "wan0";
const TABLE: &str = "77";
/// The addresses of all hosts, without the gateway's.
const HOSTS: &str = "10.77.0.0/25";

/// The links between the regions.
struct Distances {
    round_trips_millis: [u16; 3],
    loss_percent: usize,
    regions: HashMap<Ipv4Addr, &'static str>,
    dice: Dice,
}

impl Distances {
    /// The delay of an IPv4 packet, with up to 10 % of jitter; `None` if it is dropped.
    fn delay(&mut self, packet: &[u8]) -> Option<Duration> {
        let region = |at: usize| {
            let address: [u8; 4] = packet.get(at..at + 4)?.try_into().ok()?;
            self.regions.get(&address.into()).copied()
        };
        let (from, to) = (region(12)?, region(16)?);
        let pair = match (from.min(to), from.max(to)) {
            ("a", "b") => 0,
            ("a", "c") => 1,
            ("b", "c") => 2,
            _ => return Some(Duration::ZERO),
        };
        let one_way = Duration::from_millis(self.round_trips_millis[pair].into()) / 2;
        let jitter = one_way.mul_f64(self.dice.below(100) as f64 / 1000.0);
        (!self.dice.chance(self.loss_percent)).then_some(one_way + jitter)
    }
}

pub(super) async fn delay(mut injection: Injection<'_>) -> Result<Value> {
    // Outside the sandbox, the routes would be this machine's.
    injection.cluster.site().network.host(0)?;
    let hosts = injection.cluster.hosts();
    let profile = Wan::ALL[injection.dice.below(Wan::ALL.len())];
    let loss_percent = injection.dice.below(2);
    let mut regions = HashMap::new();
    for host in &hosts {
        regions.insert(host.address.parse()?, host.region());
    }
    let mut distances = Distances {
        round_trips_millis: profile.round_trips_millis(),
        loss_percent,
        regions,
        dice: injection.dice.fork(1),
    };
    let device = blocking(create_device).await?;
    let stop = CancellationToken::new();
    let stopper = stop.clone().drop_guard();
    let reroute = async {
        route(&hosts, "add").await?;
        injection.hold().await;
        route(&hosts, "delete").await?;
        drop(stopper);
        Ok(())
    };
    let relay = blocking(move || {
        let relayed = device.run(|packet| distances.delay(packet), &stop);
        relayed.context("read the tun device")
    });
    tokio::try_join!(relay, reroute)?;
    blocking(|| system("ip", &["rule", "delete", "iif", BRIDGE, "table", TABLE])).await?;
    Ok(json!({"profile": profile.name(), "loss_percent": loss_percent}))
}

async fn route(hosts: &[&Host], action: &str) -> Result<()> {
    let words = ["route", action, HOSTS, "via", GATEWAY];
    try_join_all(hosts.iter().map(|host| host.run("ip", &words)))
        .await
        .map(drop)
}

/// Creates the device, and routes all that the hosts send to the gateway for forwarding through it.
fn create_device() -> Result<Relay> {
    let device = Relay::create(DEVICE, None).context("create a tun device")?;
    let write = |name: &str, value| std::fs::write(format!("/proc/sys/net/ipv4/{name}"), value);
    write("ip_forward", "1")?;
    for interface in ["all", BRIDGE, DEVICE] {
        write(&format!("conf/{interface}/rp_filter"), "0")?;
    }
    system(
        "ip",
        &["route", "add", HOSTS, "dev", DEVICE, "table", TABLE],
    )?;
    system("ip", &["rule", "add", "iif", BRIDGE, "table", TABLE])?;
    Ok(device)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_takes_half_the_round_trip_of_its_regions() {
        let regions = [(1, "a"), (2, "b"), (3, "c"), (4, "a")];
        let mut distances = Distances {
            round_trips_millis: [200, 400, 800],
            loss_percent: 0,
            regions: regions
                .map(|(n, name)| ([10, 77, 0, n].into(), name))
                .into(),
            dice: Dice::new(1),
        };
        let packet = |from, to| [&[0x45; 12][..], &[10, 77, 0, from, 10, 77, 0, to]].concat();
        for (from, to, millis) in [(1, 4, 0), (2, 1, 100), (4, 3, 200), (3, 2, 400)] {
            let delay = distances.delay(&packet(from, to)).unwrap().as_millis();
            assert!((millis..=millis * 11 / 10).contains(&delay), "{delay}");
        }
        assert_eq!(distances.delay(&packet(1, 9)), None);
        assert_eq!(distances.delay(&packet(1, 2)[..19]), None);
        distances.loss_percent = 100;
        assert_eq!(distances.delay(&packet(1, 2)), None);
        assert_eq!(distances.delay(&packet(1, 4)), Some(Duration::ZERO));
    }
}
