//! The supervisor's side of the network: which processes are partitioned, and the routes of each.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use seams::Tasks;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::packet_delay::PacketDelay;
use super::{Impairment, Route, Routes, VARIABLE};
use crate::{Layout, Unit};

/// A process that is starting on a busy machine confirms its routes within this time.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

type Socket = Lines<BufReader<UnixStream>>;

/// The network between the processes of one cluster.
pub(crate) struct Switch {
    layout: Layout,
    packets: Option<PacketDelay>,
    version: u64,
    /// Partitioned processes, each with the version that cut it off. Those with the same one reach each other.
    sides: BTreeMap<Unit, u64>,
    sockets: BTreeMap<Unit, Socket>,
}

impl Switch {
    /// Also returns a warning for the user if packets cannot be delayed.
    pub(crate) fn start(
        layout: &Layout,
        impairment: Impairment,
        tasks: &Tasks,
    ) -> (Self, Option<String>) {
        let packets = layout
            .has_delays()
            .then(|| PacketDelay::start(impairment, tasks));
        let (packets, warning) = match packets.transpose() {
            Ok(None) if impairment != Impairment::default() => {
                let warning = "--jitter and --loss have no effect without --rtt or --wan";
                (None, Some(warning.into()))
            }
            Ok(packets) => (packets, None),
            Err(error) => {
                let warning = format!(
                    "delaying TCP streams, without jitter or loss, since delaying IP packets needs root and /dev/net/tun: {error}"
                );
                (None, Some(warning))
            }
        };
        let switch = Self {
            layout: layout.clone(),
            packets,
            version: 0,
            sides: BTreeMap::new(),
            sockets: BTreeMap::new(),
        };
        (switch, warning)
    }

    /// Connects a process that is about to start.
    pub(crate) fn attach(&mut self, unit: Unit, command: &mut Command) -> io::Result<()> {
        let (mut ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.write_all(&self.line(unit))?;
        ours.set_nonblocking(true)?;
        let socket = BufReader::new(UnixStream::from_std(ours)?).lines();
        self.sockets.insert(unit, socket);
        command.stdin(OwnedFd::from(theirs)).env(VARIABLE, "1");
        Ok(())
    }

    /// Forgets a deleted node, so that the next one in its place is not partitioned.
    pub(crate) fn detach(&mut self, unit: Unit) {
        self.sides.remove(&unit);
        self.sockets.remove(&unit);
    }

    pub(crate) fn is_partitioned(&self, unit: Unit) -> bool {
        self.sides.contains_key(&unit)
    }

    /// Cuts processes off from all others, or reconnects them. Returns the running processes that did not confirm it.
    pub(crate) async fn set(&mut self, units: &[Unit], is_cut: bool) -> Vec<Unit> {
        self.version += 1;
        self.sides.retain(|unit, _| !units.contains(unit));
        if is_cut {
            let version = self.version;
            self.sides.extend(units.iter().map(|unit| (*unit, version)));
        }
        let lines: Vec<_> = self.sockets.keys().map(|unit| self.line(*unit)).collect();
        let version = self.version;
        let updates = self.sockets.iter_mut().zip(lines);
        let updates = updates.map(|((unit, socket), line)| async move {
            // A process whose socket fails has ended, and gets its routes when it starts.
            let sent = timeout(CONFIRM_TIMEOUT, send(socket, &line, version)).await;
            sent.is_err().then_some(*unit)
        });
        join_all(updates).await.into_iter().flatten().collect()
    }

    fn line(&self, unit: Unit) -> Vec<u8> {
        format!("{}\n", serde_json::json!(self.routes(unit))).into_bytes()
    }

    fn routes(&self, from: Unit) -> Routes {
        let layout = &self.layout;
        let masters = layout.masters().flat_map(|number| {
            let master = Unit::Master(number);
            let route = Route {
                round_trip_millis: layout.round_trip_millis(from, master),
                is_cut: self.sides.get(&from) != self.sides.get(&master),
            };
            let urls = layout.master_urls(number);
            urls.map(move |url| (url.authority(), route))
        });
        // Real nodes reach the masters through the balancer alone.
        let balanced = Route {
            round_trip_millis: 0,
            is_cut: self.is_partitioned(from),
        };
        let balancer = layout.balanced().map(|url| (url.authority(), balanced));
        let packets = self.packets.as_ref();
        let packets = packets.filter(|_| layout.real_node(from).is_none());
        Routes {
            version: self.version,
            namespace: packets.map(PacketDelay::namespace),
            to: masters.chain(balancer).collect(),
        }
    }
}

async fn send(socket: &mut Socket, routes: &[u8], version: u64) -> io::Result<()> {
    socket.get_mut().write_all(routes).await?;
    while let Some(line) = socket.next_line().await? {
        if line.parse() == Ok(version) {
            break;
        }
    }
    Ok(())
}
