//! The detector on a simulated network and clock.

use std::net::Ipv4Addr;

use seams::{Rng, SeededRng};

use super::*;

/// A peer's responses, and whether clients dial it.
#[derive(Clone, Copy)]
struct Link {
    echo: bool,
    tcp: bool,
    serves: bool,
    is_dialed: bool,
}

const IDLE: Link = Link {
    echo: true,
    tcp: true,
    serves: false,
    is_dialed: false,
};
const BUSY: Link = Link {
    serves: true,
    is_dialed: true,
    ..IDLE
};
const SILENT: Link = Link {
    echo: false,
    tcp: false,
    ..IDLE
};
const FAILING: Link = Link {
    is_dialed: true,
    ..SILENT
};
/// Only clients get replies.
const ISOLATED: Link = Link {
    serves: true,
    ..FAILING
};

struct Network {
    detector: Detector,
    now: Instant,
    links: BTreeMap<IpAddr, Link>,
    loss_percent: u64,
    /// Delays each round.
    stall: Duration,
    rng: SeededRng,
    /// Of the last run.
    largest_round: usize,
}

impl Network {
    fn new(peers: u32, link: Link) -> Self {
        let links = BTreeMap::from_iter((0..peers).map(|n| (IpAddr::V4(Ipv4Addr::from(n)), link)));
        let now = Instant::now();
        let mut detector = Detector::new(now);
        detector.set_peers(links.keys().copied(), peers < 100);
        Self {
            detector,
            now,
            links,
            loss_percent: 0,
            stall: Duration::ZERO,
            rng: SeededRng::new(1),
            largest_round: 0,
        }
    }

    /// Changes the last `count` peers.
    fn set(&mut self, count: usize, link: Link) -> &mut Self {
        self.links
            .values_mut()
            .rev()
            .take(count)
            .for_each(|it| *it = link);
        self
    }

    fn run(&mut self, seconds: f64) -> Vec<Change> {
        let (end, mut changes) = (self.now + Duration::from_secs_f64(seconds), Vec::new());
        self.largest_round = 0;
        loop {
            let next = self.detector.next_round() + self.stall;
            self.now = next.min(end);
            let is_read = self.detector.needs_traffic(next);
            for (address, link) in self.links.iter().filter(|_| is_read) {
                if link.is_dialed {
                    self.detector
                        .on_traffic(*address, Traffic::Dialed, self.now);
                }
                if link.serves {
                    self.detector
                        .on_traffic(*address, Traffic::Replied, self.now);
                }
            }
            if next > end {
                return changes;
            }
            let round = self.detector.round(next);
            self.largest_round = self.largest_round.max(round.echo.len());
            changes.extend(round.changes.iter().map(|(_, change)| *change));
            for address in round.echo {
                if self.links[&address].echo && self.rng.below(100) >= self.loss_percent {
                    self.detector.on_echo_reply(address);
                }
            }
            for address in round.tcp.into_iter().filter(|it| self.links[it].tcp) {
                self.detector.on_tcp_reply(address, next);
            }
        }
    }
}

#[test]
fn a_dead_peer_is_lost_in_time_and_returns_after_steady_answers() {
    for (before, after) in [(IDLE, SILENT), (BUSY, FAILING)] {
        for phase in [1.0, 1.2, 1.49] {
            let mut network = Network::new(3, before);
            network.run(phase);
            assert_eq!(network.set(1, after).run(1.8), []);
            assert_eq!(network.run(0.7), [Change::Lost]);
            for _ in 0..10 {
                assert_eq!(network.set(1, IDLE).run(3.0), []);
                assert_eq!(network.set(1, SILENT).run(3.0), []);
            }
            assert_eq!(network.set(1, IDLE).run(6.0), [Change::Recovered]);
        }
    }
}

#[test]
fn filtered_probes_remove_nothing() {
    for filtered in [
        Link {
            echo: false,
            ..IDLE
        },
        ISOLATED,
    ] {
        let mut network = Network::new(1, IDLE);
        network.run(1.0);
        assert_eq!(network.set(1, filtered).run(10.0), [Change::Filtered]);
        assert_eq!(network.set(1, SILENT).run(10.0), []);
        network.set(1, IDLE).run(6.0);
        assert_eq!(network.set(1, SILENT).run(3.0), [Change::Lost]);
    }
    let mut network = Network::new(1, SILENT);
    assert_eq!(network.run(60.0), []);
    assert_eq!(network.set(1, ISOLATED).run(60.0), [Change::Filtered]);
}

#[test]
fn a_peer_that_returns_behind_a_firewall_recovers() {
    let mut network = Network::new(1, FAILING);
    assert_eq!(network.run(3.0), [Change::Lost]);
    let changes = network
        .set(
            1,
            Link {
                echo: false,
                ..IDLE
            },
        )
        .run(10.0);
    assert_eq!(changes, [Change::Recovered, Change::Filtered]);
}

#[test]
fn replies_to_clients_prevent_and_end_a_removal() {
    use Change::{Filtered, Lost, Recovered};
    for (silence, expected) in [(1.7, &[Filtered][..]), (3.0, &[Lost, Recovered, Filtered])] {
        let mut network = Network::new(1, FAILING);
        let mut changes = network.run(silence);
        changes.extend(network.set(1, ISOLATED).run(10.0));
        assert_eq!(changes, expected);
    }
}

#[test]
fn a_rate_limit_for_probes_is_reported_once() {
    let mut network = Network::new(1, IDLE);
    network.loss_percent = 90;
    assert_eq!(network.run(600.0), [Change::Filtered]);
    assert_eq!(network.set(1, Link { tcp: false, ..IDLE }).run(600.0), []);
}

#[test]
fn only_failing_connections_renew_a_removal() {
    let mut network = Network::new(1, IDLE);
    network.run(1.0);
    assert_eq!(
        network.set(1, SILENT).run(1000.0),
        [Change::Lost, Change::Expired]
    );
    assert_eq!(network.set(1, FAILING).run(2.5), [Change::Lost]);
}

#[test]
fn packet_loss_and_stalls_remove_nothing() {
    for stall in [0, 10] {
        let mut network = Network::new(10, Link { tcp: false, ..IDLE });
        (network.loss_percent, network.stall) = (30, Duration::from_secs(stall));
        assert_eq!(network.run(3600.0), []);
    }
}

#[test]
fn probes_that_cannot_be_sent_remove_nothing() {
    let mut network = Network::new(1, IDLE);
    network.run(1.0);
    let mut detector = network.detector;
    for _ in 0..100 {
        let round = detector.round(detector.next_round());
        assert_eq!(round.changes, []);
        detector.on_send_error(round.echo[0]);
    }
}

#[test]
fn five_thousand_peers_stay_within_the_budget_and_a_region_is_lost_in_time() {
    // The second pair is a stream of datagrams, whose replies just end.
    for (before, after) in [
        (BUSY, FAILING),
        (
            Link {
                serves: true,
                ..IDLE
            },
            SILENT,
        ),
    ] {
        let mut network = Network::new(5000, IDLE);
        network.run(2.0);
        assert_eq!(network.largest_round, 0);
        network.set(5000, before).run(2.0);
        network.run(2.3);
        assert_eq!(network.largest_round, ROUTINE_BUDGET);
        assert_eq!(network.set(1, after).run(2.7), [Change::Lost]);
        assert_eq!(network.set(1701, after).run(2.7), [Change::Lost; 1700]);
        assert_eq!(network.set(5000, after).run(5.0), [Change::Lost; 3299]);
        assert!(network.largest_round <= URGENT_BUDGET + ROUTINE_BUDGET + RECOVERY_BUDGET);
        network.run(2.0);
        assert_eq!(network.largest_round, RECOVERY_BUDGET);
        assert_eq!(network.set(5000, IDLE).run(90.0), [Change::Recovered; 5000]);
    }
}
