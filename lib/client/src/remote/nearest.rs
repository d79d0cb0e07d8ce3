//! Keeps a long-running client at the nearest API server that is ready.
//!
//! Servers are ordered by measured round-trip time, and equals by rendezvous hashing, so a failover goes to the next
//! nearest and clients spread evenly. The client returns to a preferred server once that has been ready for a random
//! time, and its watches resume there. A client at its first choice sends no further probes, if that is near.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::Request;
use http::uri::Authority;
use kube::client::Body;
use seams::{Duty, Rng, Tasks};
use tokio::time::{Instant, sleep, timeout};

use super::link::Link;
use super::{Inner, Remote, Ring};

/// Servers whose round-trip times differ by no more than this are equals, and share the load.
const EQUAL: Duration = Duration::from_millis(5);
/// Between two rounds.
const INTERVAL: Duration = Duration::from_secs(8);
/// A probe costs its server a TLS handshake, so the interval grows by this multiple of the slack.
const SLACK_FACTOR: u32 = 10;
/// A preferred server must be ready for a time in this range, so that clients neither flap nor return all at once.
const HOLD_SECONDS: (u64, u64) = (30, 90);
/// Distances are measured anew after this: routes change.
const DISTANCE_LIFETIME: Duration = Duration::from_secs(3600);
/// The fastest of so many requests counts, which excludes queueing.
const PINGS: usize = 4;
/// A shorter round trip needs no further requests.
const NEGLIGIBLE: Duration = Duration::from_millis(2);
/// Everybody may read it. A denial would be confirmed with the store's leader, which makes followers seem far.
const PING_PATH: &str = "/version";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// One client's random order of all possible servers. A server that joins or returns is the first choice of an equal
/// share of the clients, and no other client moves.
#[derive(Clone, Copy, Default)]
pub(super) struct Ranking(u64);

impl Ranking {
    pub(super) fn new(rng: &dyn Rng) -> Self {
        Self(rng.next_u64())
    }

    /// Lower is preferred.
    pub(super) fn of(self, server: &Authority) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.0, server).hash(&mut hasher);
        hasher.finish()
    }
}

/// Moves the transports between their servers until the tasks end. They have the same servers and ranking.
pub(super) fn follow(transports: [Remote; 2], tasks: &Tasks) {
    let duty = Duty::new("nearest-master", "choose the nearest API server").optional();
    tasks.keep(duty, move |_, evidence| {
        evidence.each_poll(select(transports.clone()))
    });
}

async fn select(transports: [Remote; 2]) {
    let inner = &*transports[0].inner;
    let mut survey = Survey::new(inner.ranking);
    loop {
        let servers = inner.ring().authorities();
        if servers.len() > 1 {
            let [own, other] = transports
                .each_ref()
                .map(|one| one.inner.ring().authority());
            let worse = std::cmp::max_by_key(&own, &other, |server| survey.preference(server));
            let targets = survey.targets(servers, worse);
            let probes = targets.into_iter().map(|server| async move {
                let probe = probe(inner, &server).await?;
                Some((server, probe))
            });
            let probes = join_all(probes).await.into_iter().flatten().collect();
            survey.record(probes, Instant::now(), &*inner.seams.rng);
            let moved = transports
                .each_ref()
                .map(|one| one.inner.ring().prefer_nearest(&survey));
            if moved.iter().any(Option::is_some) {
                // Should the server fail again, the client waits again.
                survey.eligible_at.clear();
            }
            if let Some(server) = &moved[0] {
                let round_trip = survey.distance(server);
                if is_nearer(round_trip, survey.distance(&own)) {
                    tracing::info!(%server, ?round_trip, "moved to a nearer API server");
                } else {
                    tracing::info!(%server, "moved to another API server to spread the load");
                }
            }
        }
        let interval = INTERVAL + inner.slack.get() * SLACK_FACTOR;
        let (interval, current) = (inner.seams.rng.jitter(interval), inner.ring().authority());
        sleep(survey.pause(interval, &current, Instant::now())).await;
    }
}

/// The result of probing a server that responds.
struct Probe {
    round_trip: Duration,
    is_ready: bool,
}

/// Uses a connection of its own, which closes afterwards.
async fn probe(inner: &Inner, server: &Authority) -> Option<Probe> {
    let link = inner.link(server.clone());
    let readiness = get(inner, &link, "/readyz").await;
    // By the kernel's measurement, an overloaded server does not seem far.
    let mut round_trip = link.round_trip();
    for _ in 0..PINGS {
        let sent = Instant::now();
        if readiness.is_none()
            || round_trip.is_some_and(|time| time < NEGLIGIBLE)
            || get(inner, &link, PING_PATH).await.is_none()
        {
            break;
        }
        round_trip = round_trip.into_iter().chain([sent.elapsed()]).min();
    }
    Some(Probe {
        round_trip: round_trip?,
        is_ready: readiness == Some(true),
    })
}

/// Whether the response is a success; `None` without one.
async fn get(inner: &Inner, link: &Link, path: &str) -> Option<bool> {
    let request = Request::get(format!("https://{}{path}", link.authority()));
    let request = request.version(http::Version::HTTP_2);
    let mut request = request.body(Body::empty()).ok()?;
    let exchange = async {
        inner.authenticate(request.headers_mut()).await.ok()?;
        link.place().await.ok()?.send(request).await.ok()
    };
    let response = timeout(REQUEST_TIMEOUT, exchange).await.ok()??;
    Some(response.status().is_success())
}

/// The measurements so far.
#[derive(Default)]
struct Survey {
    ranking: Ranking,
    rounds: u32,
    /// When the distances were last measured anew; `None` if that is due.
    measured: Option<Instant>,
    /// The shortest round trip seen.
    distances: HashMap<Authority, Duration>,
    /// For servers that were ready at every probe since some round: when the client may move there.
    eligible_at: HashMap<Authority, Instant>,
}

impl Survey {
    fn new(ranking: Ranking) -> Self {
        Self {
            ranking,
            ..Self::default()
        }
    }

    /// Unknown counts as farthest.
    fn distance(&self, server: &Authority) -> Duration {
        self.distances.get(server).copied().unwrap_or(Duration::MAX)
    }

    /// The server's tier of distance and its rank. Lower is preferred.
    fn preference(&self, server: &Authority) -> (usize, u64) {
        let mut tiers: Vec<Duration> = self.distances.values().copied().collect();
        tiers.sort_unstable();
        tiers.dedup_by(|next, first| !is_nearer(*first, *next));
        let tier = match self.distances.get(server) {
            Some(distance) => tiers.partition_point(|first| first <= distance),
            None => usize::MAX,
        };
        (tier, self.ranking.of(server))
    }

    /// The servers to probe, for a client of the server `current`.
    fn targets(&self, mut servers: Vec<Authority>, current: &Authority) -> Vec<Authority> {
        let is_far = self.distance(current) > EQUAL;
        // A busy machine inflates measurements, so a client that seems far repeats them, with backoff.
        let probes_all = self.is_due() || is_far && self.rounds.is_power_of_two();
        // So does one whose first choice by rank seems farther: that server may only have been busy.
        let is_doubtful = |server: &Authority| {
            self.rounds > 1
                && self.rounds.is_power_of_two()
                && self.ranking.of(server) < self.ranking.of(current)
        };
        servers.retain(|server| match self.distances.get(server) {
            Some(_) => {
                probes_all
                    || is_doubtful(server)
                    || self.preference(server) < self.preference(current)
            }
            None => probes_all || is_far || self.ranking.of(server) < self.ranking.of(current),
        });
        servers
    }

    fn is_due(&self) -> bool {
        self.measured.is_none()
    }

    /// A long interval ends early when the client may move.
    fn pause(&self, interval: Duration, current: &Authority, now: Instant) -> Duration {
        let better = self
            .eligible_at
            .iter()
            .filter(|(server, _)| self.preference(server) < self.preference(current));
        better
            .map(|(_, at)| (*at - now).max(INTERVAL * 2))
            .fold(interval, Duration::min)
    }

    fn record(&mut self, probes: Vec<(Authority, Probe)>, now: Instant, rng: &dyn Rng) {
        if self.is_due() {
            self.distances.clear();
        }
        self.measured = self
            .measured
            .or(Some(now))
            .filter(|at| now - *at < DISTANCE_LIFETIME);
        let (least, most) = HOLD_SECONDS;
        // The first choice was random, so the first move does not wait.
        let hold = match self.rounds {
            0 => Duration::ZERO,
            _ => Duration::from_secs(least + rng.below(most - least)),
        };
        let before = std::mem::take(&mut self.eligible_at);
        for (server, probe) in probes {
            let distance = self.distance(&server).min(probe.round_trip);
            self.distances.insert(server.clone(), distance);
            if probe.is_ready {
                let at = before.get(&server).copied().unwrap_or(now + hold);
                self.eligible_at.insert(server, at);
            }
        }
        self.rounds = self.rounds.wrapping_add(1);
    }

    /// Sorts the servers by preference, and returns the index of the one to use.
    fn choose<T>(
        &self,
        servers: &mut [T],
        current: usize,
        now: Instant,
        authority: impl Fn(&T) -> &Authority,
    ) -> usize {
        let own = authority(&servers[current]).clone();
        servers.sort_by_cached_key(|server| self.preference(authority(server)));
        let chosen = servers.iter().map(authority).position(|server| {
            *server == own || self.eligible_at.get(server).is_some_and(|at| *at <= now)
        });
        chosen.unwrap_or_default()
    }
}

fn is_nearer(distance: Duration, than: Duration) -> bool {
    distance.saturating_add(EQUAL) < than
}

impl Ring {
    fn authority(&self) -> Authority {
        self.servers[self.current].authority().clone()
    }

    fn authorities(&self) -> Vec<Authority> {
        let authorities = self.servers.iter().map(|link| link.authority().clone());
        authorities.collect()
    }

    /// Returns the server that requests go to from now on, if that changed.
    fn prefer_nearest(&mut self, survey: &Survey) -> Option<Authority> {
        let before = self.servers[self.current].clone();
        let now = Instant::now();
        self.current = survey.choose(&mut self.servers, self.current, now, |link| {
            link.authority()
        });
        let chosen = &self.servers[self.current];
        let distance = survey.distance(chosen.authority());
        let has_moved = !Arc::ptr_eq(chosen, &before);
        for link in self
            .servers
            .iter()
            .filter(|link| !Arc::ptr_eq(link, chosen))
        {
            if has_moved || is_nearer(distance, survey.distance(link.authority())) {
                link.release();
            } else {
                link.close_idle();
            }
        }
        if !has_moved {
            return None;
        }
        self.move_to(self.current);
        Some(self.authority())
    }
}

#[cfg(test)]
mod tests {
    use seams::SeededRng;

    use super::*;

    /// A client of servers that are named after their distance in milliseconds.
    struct Client {
        survey: Survey,
        servers: Vec<Authority>,
        current: usize,
        now: Instant,
    }

    impl Client {
        fn new(servers: &[&str]) -> Self {
            Self {
                survey: Survey::default(),
                servers: servers.iter().map(|name| name.parse().unwrap()).collect(),
                current: 0,
                now: Instant::now(),
            }
        }

        fn at(&self) -> &str {
            self.servers[self.current].as_str()
        }

        /// Runs a round, and returns the number of probes.
        fn round(&mut self, unready: &[&str]) -> usize {
            let current = &self.servers[self.current];
            let targets = self.survey.targets(self.servers.clone(), current);
            let probes = targets.iter().map(|server| {
                let probe = Probe {
                    round_trip: Duration::from_millis(server.as_str().parse().unwrap()),
                    is_ready: !unready.contains(&server.as_str()),
                };
                (server.clone(), probe)
            });
            let (survey, servers) = (&mut self.survey, &mut self.servers);
            survey.record(probes.collect(), self.now, &SeededRng::new(1));
            self.current = survey.choose(servers, self.current, self.now, |server| server);
            self.now += INTERVAL;
            targets.len()
        }
    }

    #[test]
    fn the_nearest_server_comes_first_and_the_next_nearest_second() {
        let mut client = Client::new(&["100", "30", "9", "1"]);
        assert_eq!(client.round(&[]), 4);
        assert_eq!(client.at(), "1");
        assert_eq!(client.servers, ["1", "9", "30", "100"]);
        assert_eq!(client.round(&[]), 0);
    }

    #[test]
    fn an_equal_that_returns_or_joins_gets_its_share_and_no_other_client_moves() {
        let (mut returned, mut joined) = (0, 0);
        for seed in 0..600 {
            let mut client = Client::new(&["1", "2", "3"]);
            client.survey = Survey::new(Ranking(seed));
            client.round(&[]);
            let first = client.at().to_owned();
            let settle = |client: &mut Client| assert!((0..20).any(|_| client.round(&[]) == 0));
            settle(&mut client);
            if first == "3" {
                client.current += 1;
                client.round(&["3"]);
                client.round(&[]);
                assert_ne!(client.at(), "3", "it waits before it returns");
                returned += 1;
            }
            settle(&mut client);
            assert_eq!(client.at(), first);

            client.servers.push("4".parse().unwrap());
            settle(&mut client);
            assert!([&*first, "4"].contains(&client.at()));
            joined += usize::from(client.at() == "4");
        }
        assert!((150..250).contains(&returned), "{returned}");
        assert!((100..200).contains(&joined), "{joined}");
    }

    #[test]
    fn a_server_that_was_busy_once_gets_its_client_back() {
        let mut client = Client::new(&["1", "2"]);
        client.round(&[]);
        let first = client.servers[0].clone();
        client
            .survey
            .distances
            .insert(first.clone(), Duration::from_secs(1));
        client.current = 1;
        client.round(&[]);
        assert_ne!(client.at(), first);
        client.round(&[]);
        let pause = client.survey.pause(
            DISTANCE_LIFETIME,
            &client.servers[client.current],
            client.now,
        );
        assert!(pause.as_secs() <= HOLD_SECONDS.1);
        client.now += pause;
        client.round(&[]);
        assert_eq!(client.at(), first);
    }

    #[test]
    fn a_client_returns_only_after_uninterrupted_readiness() {
        let mut client = Client::new(&["1", "30"]);
        client.round(&["1"]);
        client.current = 1;
        for round in 0..30 {
            client.round(if round % 3 == 2 { &["1"] } else { &[] });
            assert_eq!(client.at(), "30");
        }
        let ready = client.now;
        while client.at() != "1" {
            assert!((client.now - ready).as_secs() <= 90 + INTERVAL.as_secs());
            client.round(&[]);
        }
        assert!((client.now - ready).as_secs() >= 30);
    }

    #[tokio::test]
    async fn a_server_that_is_too_busy_to_respond_has_a_distance() {
        let seams = seams::Seams::real();
        let listener = seams.net.listen("127.0.0.1:0").await.unwrap();
        let config = super::super::Config {
            servers: vec![format!("https://{}", listener.local_addr().unwrap())],
            is_insecure: true,
            ..Default::default()
        };
        let inner = Remote::new(&config, &seams, &seams.tasks()).unwrap().inner;
        let server = inner.ring().authority();
        let probe = probe(&inner, &server).await.unwrap();
        assert!(!probe.is_ready && probe.round_trip < config.timings.connect);
    }
}
