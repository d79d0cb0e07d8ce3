//! Random changes of policies and pods: every packet must fare as the evaluator says.
//!
//! Raw sockets send first packets of all protocols, so the kernel needs no SCTP sockets. Each
//! packet either arrives or is counted as denied, so no result rests on a timeout.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, UdpSocket};

use network_policy::{Direction, Flow, NamedPort, Pods, Protocol, allows};
use seams::wait::until;
use seams::{Rng, SeededRng};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

use super::Bed;
use crate::policy::kernel::flows::Checker;
use crate::policy::kernel::rules::wire_protocol;
use crate::policy::kernel::testing::{NAMESPACES, World, app, ip, namespace_labels};

const APPS: [&str; 2] = ["a", "b"];
/// Around a byte boundary, where a wrong byte order shows.
const PORTS: [u16; 3] = [255, 256, 257];
const PORT_NAMES: [&str; 2] = ["web", "db"];
const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

struct Generator(SeededRng);

/// A raw socket for each address and protocol; `None` is ICMP.
struct Prober {
    sockets: BTreeMap<(IpAddr, Option<Protocol>), UdpSocket>,
    flows: Vec<Flow>,
    /// The source port, so that each round's flows are new.
    round: u16,
}

#[tokio::test]
async fn packets_agree_with_the_evaluator() {
    run(0..3).await;
}

#[tokio::test]
#[ignore = "soak: many seeds"]
async fn soak_packets_agree_with_the_evaluator() {
    for first in (3..100).step_by(20) {
        run(first..first + 20).await;
    }
}

async fn run(seeds: std::ops::Range<u64>) {
    let mut bed = Bed::start().await;
    let (mut prober, initial) = (Prober::new(&bed).await, bed.world.clone());
    let (mut sent, mut denied) = (0, 0);
    for seed in seeds {
        let generator = Generator(SeededRng::new(seed));
        bed.world = initial.clone();
        for step in 0..20 {
            generator.change(&mut bed.world);
            bed.apply().await;
            // A reload after a faulty update would reset the counters.
            assert_eq!(
                bed.denied_packets().await,
                denied,
                "seed {seed}, step {step}"
            );
            let arrived = prober.probe(&bed, denied).await;
            let kernel = bed.enforcer.kernel.lock().await;
            let checker = Checker::new(&kernel.ruleset, BTreeSet::new());
            for (index, flow) in (0..).zip(&prober.flows) {
                let is_allowed = evaluate(&bed.world, flow);
                let found = [arrived.contains(&index), checker.allows(flow)];
                assert_eq!(
                    found, [is_allowed; 2],
                    "seed {seed}, step {step}: {flow:?} {:?}",
                    bed.world.policies
                );
                (sent, denied) = (sent + 1, denied + u64::from(!is_allowed));
            }
        }
        super::table::assert_restorable(&bed.n1.host).await;
        // It causes a comparison with the kernel's table, which must find no difference.
        let edit = "nft 'add chain inet trireme-policy x; delete chain inet trireme-policy x'";
        bed.n1.host.sh(edit).await;
    }
    println!("{denied} of {sent} packets were denied");
    assert!((sent / 10..sent * 9 / 10).contains(&denied));
}

/// By labels, without the address sets.
fn evaluate(world: &World, flow: &Flow) -> bool {
    let (pods, namespaces) = (world.pods(), namespace_labels());
    let peers = Pods {
        pods: &pods,
        namespaces: &namespaces,
    };
    let passes = |direction, address: IpAddr| {
        let local = world
            .local
            .iter()
            .find(|it| it.pod.addresses.contains(&address));
        local.is_none_or(|it| allows(world.policies.values(), direction, &it.pod, flow, &peers))
    };
    passes(Direction::Egress, flow.source) && passes(Direction::Ingress, flow.destination)
}

impl Generator {
    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.0.below(choices.len() as u64) as usize].clone()
    }

    fn some<T>(&self, item: impl Fn() -> T) -> Vec<T> {
        (0..self.0.below(4)).map(|_| item()).collect()
    }

    fn change(&self, world: &mut World) {
        let name = self.pick(&["p", "q", "r", "s"]);
        match self.0.below(5) {
            0 => _ = world.policies.remove(name),
            1 => {}
            _ => world.set(self.pick(&NAMESPACES), name, self.policy()),
        }
        let local = world.local.iter_mut().map(|it| &mut it.pod);
        if let Some(pod) = local.chain(&mut world.remote).nth(self.0.below(5) as usize) {
            pod.namespace = self.pick(&NAMESPACES).into();
            pod.labels.insert("app".into(), self.pick(&APPS).into());
            let named = |protocol| {
                (
                    NamedPort {
                        protocol,
                        name: self.pick(&PORT_NAMES).into(),
                    },
                    self.pick(&PORTS),
                )
            };
            pod.ports = PROTOCOLS.map(named).into();
        }
    }

    fn pods(&self) -> Value {
        self.pick(&[app(self.pick(&APPS)), json!({ "podSelector": {} })])
    }

    fn policy(&self) -> Value {
        let mut spec = self.pods();
        spec["policyTypes"] = self.pick(&[
            json!(["Ingress"]),
            json!(["Egress"]),
            json!(["Ingress", "Egress"]),
        ]);
        for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
            let rule =
                || json!({ peers: self.some(|| self.peer()), "ports": self.some(|| self.port()) });
            spec[direction] = self.some(rule).into();
        }
        spec
    }

    fn peer(&self) -> Value {
        let mut peer = self.pods();
        match self.0.below(5) {
            0 => {}
            1 => peer["namespaceSelector"] = json!({}),
            2 => {
                peer["namespaceSelector"] =
                    json!({ "matchLabels": { "name": self.pick(&NAMESPACES) } })
            }
            _ => peer = json!({ "ipBlock": self.block() }),
        }
        peer
    }

    fn block(&self) -> Value {
        let (wide, narrow, unused) = self.pick(&[
            (
                ["0.0.0.0/0", "10.244.0.0/22"],
                ["10.244.1.2/32", "10.244.1.2/31", "10.244.2.0/24"],
                "10.244.3.N/32",
            ),
            (
                ["::/0", "fd44::/30"],
                ["fd44:1::2/128", "fd44:1::2/127", "fd44:2::/64"],
                "fd44:3::N/128",
            ),
        ]);
        if self.pick(&[true, false]) {
            return json!({ "cidr": self.pick(&narrow) });
        }
        let mut except = self.some(|| self.pick(&narrow).to_owned());
        except
            .extend((0..self.pick(&[0_u8, 10])).map(|n| unused.replace('N', &(2 * n).to_string())));
        json!({ "cidr": self.pick(&wide), "except": except })
    }

    fn port(&self) -> Value {
        let number = self.pick(&PORTS);
        let mut port = self.pick(&[
            json!({}),
            json!({ "port": number }),
            json!({ "port": number, "endPort": number + 1 }),
            json!({ "port": self.pick(&PORT_NAMES) }),
        ]);
        port["protocol"] = json!(self.pick(&PROTOCOLS));
        port
    }
}

impl Prober {
    async fn new(bed: &Bed) -> Self {
        // The packets have no valid checksums, so their receivers do not answer either.
        bed.n1
            .host
            .sh("echo 0 >/proc/sys/net/netfilter/nf_conntrack_checksum")
            .await;
        let mut sockets = BTreeMap::new();
        for pod in [&bed.a, &bed.b, &bed.c] {
            for address in [ip(&pod.v4), ip(&pod.v6)] {
                for protocol in PROTOCOLS.map(Some).into_iter().chain([None]) {
                    let socket = pod
                        .host
                        .run(async move { raw_socket(address, protocol) })
                        .await;
                    sockets.insert((address, protocol), socket);
                }
            }
        }
        let mut flows = Vec::new();
        for &(source, protocol) in sockets.keys() {
            for &(destination, _) in sockets.keys().filter(|it| it.1 == protocol) {
                if source != destination && source.is_ipv4() == destination.is_ipv4() {
                    flows.extend(PORTS.map(|port| Flow {
                        source,
                        destination,
                        protocol,
                        port,
                    }));
                }
            }
        }
        Self {
            sockets,
            flows,
            round: 20_000,
        }
    }

    /// The indexes of the flows whose packets arrive.
    async fn probe(&mut self, bed: &Bed, denied_before: u64) -> BTreeSet<u16> {
        self.round += 1;
        for (index, flow) in (0..).zip(&self.flows) {
            let socket = &self.sockets[&(flow.source, flow.protocol)];
            socket
                .send_to(&packet(flow, self.round, index), (flow.destination, 0))
                .unwrap();
        }
        let arrived = RefCell::new(BTreeSet::new());
        until("each packet has arrived or was denied", || async {
            let denied = bed.denied_packets().await - denied_before;
            arrived.borrow_mut().extend(self.receive());
            arrived.borrow().len() + denied as usize >= self.flows.len()
        })
        .await;
        arrived.into_inner()
    }

    fn receive(&self) -> Vec<u16> {
        let (mut buffer, mut indexes) = ([0; 256], Vec::new());
        for socket in self.sockets.values() {
            while let Ok(length) = socket.recv(&mut buffer) {
                if let [.., 0xab, 0xcd, a, b, c, d] = buffer[..length]
                    && [a, b] == self.round.to_be_bytes()
                {
                    indexes.push(u16::from_be_bytes([c, d]));
                }
            }
        }
        indexes
    }
}

fn raw_socket(address: IpAddr, protocol: Option<Protocol>) -> UdpSocket {
    let icmp = if address.is_ipv4() { 1 } else { 58 };
    let number = i32::from(protocol.map_or(icmp, |it| wire_protocol(it).number()));
    let domain = Domain::for_address(SocketAddr::new(address, 0));
    let socket = Socket::new(domain, Type::RAW, Some(number.into())).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket.into()
}

/// A SYN, a datagram, an INIT chunk or an echo request, which ends in `round` and `index`.
fn packet(flow: &Flow, round: u16, index: u16) -> Vec<u8> {
    let mut words = match flow.protocol {
        Some(Protocol::Tcp) => vec![round, flow.port, 0, 1, 0, 0, 0x5002, 1024, 1, 0],
        Some(Protocol::Udp) => vec![round, flow.port, 14, 1],
        Some(Protocol::Sctp) => vec![round, flow.port, 0, 0, 0, 0, 0x0100, 20, 0, 1, 1, 0, 1],
        None if flow.source.is_ipv4() => vec![8 << 8, 1, round, index],
        None => vec![128 << 8, 1, round, index],
    };
    words.extend([0xabcd, round, index]);
    words.into_iter().flat_map(u16::to_be_bytes).collect()
}
