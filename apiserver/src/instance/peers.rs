//! The API servers of the cluster, as their identity Leases show them: which are alive, and which faults they report.
//!
//! A Lease is dated when a new revision of it is first seen, not by its holder's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::doc::Doc;
use api::metadata;
use api::minor::major_and_minor;
use api::values::time::{self, Precision};
use apiserver_storage::Objects;
use tokio::time::Instant;

/// The API group of the Leases.
pub const GROUP: &str = "coordination.k8s.io";
/// The namespace of the Leases.
pub const NAMESPACE: &str = "kube-system";
/// The prefix of the Leases' names; the server's name follows.
pub const PREFIX: &str = "apiserver-";
/// The annotation with a server's faults, as a JSON list. Read replicas do not set it.
pub(crate) const FAULTS: &str = "trireme.io/faults";
/// The annotation with a server's advertised `HOST:PORT`. Every release sets it, and kube-apiserver does not.
pub const ADDRESS: &str = "trireme.io/address";
/// The annotation with the newest minor that a server can serve, a blank, and the Lease's `renewTime`.
pub(crate) const NEWEST_MINOR: &str = "trireme.io/newest-minor";
/// Likewise with the newest format level that it reads.
pub(crate) const NEWEST_LEVEL: &str = "trireme.io/newest-level";
/// The fault of a server whose last renewal was slow.
pub(crate) const SLOW_STORE: &str = "slow store";
/// The fault of a server that clients probably cannot reach.
pub(crate) const BLOCKED_PORT: &str = "blocked API port";
/// How long a server counts as alive without a renewal.
pub(crate) const LIFETIME: Duration = Duration::from_secs(10);
/// How long a store that has become slow may take to publish that: the renewal that measures it, and the next one.
const PUBLISH_TIMEOUT: Duration = LIFETIME.saturating_mul(2);

/// Names of faults. The same cause has the same name on every server.
pub(crate) type Faults = BTreeSet<String>;

/// The identity Leases, with their revisions.
pub(crate) fn leases(objects: &dyn Objects) -> Vec<(u64, Doc)> {
    let all = objects.list(GROUP, "leases", NAMESPACE);
    let docs = all.iter().map(|object| (object.revision, object.doc()));
    docs.filter(|(_, doc)| metadata::text(doc, "name").starts_with(PREFIX))
        .collect()
}

/// The faults in an identity Lease; `None` if its server reports none.
pub(crate) fn published_faults(lease: &Doc) -> Option<Faults> {
    serde_json::from_str(lease.root().text(&["metadata", "annotations", FAULTS])).ok()
}

/// Whether the holder of an identity Lease has lost it since its start, and still renews it only slowly.
pub fn is_faltering(lease: &Doc) -> bool {
    let seconds = |path: [&str; 2], precision| {
        let parsed = time::parse(lease.root().text(&path), precision);
        parsed.map_or(0, |moment| moment.seconds)
    };
    let created = seconds(["metadata", "creationTimestamp"], Precision::Seconds);
    let started = seconds(["spec", "acquireTime"], Precision::Micros);
    created - started > LIFETIME.as_secs().cast_signed()
        && published_faults(lease).is_some_and(|faults| faults.contains(SLOW_STORE))
}

/// The number of the newest minor that the holder of an identity Lease can serve; `None` for older releases.
pub fn announced_minor(lease: &Doc) -> Option<u32> {
    let (_, minor) = major_and_minor(announced(lease, NEWEST_MINOR)?)?;
    Some(minor)
}

/// The newest format level that the holder of an identity Lease reads; `None` for older releases.
pub fn announced_level(lease: &Doc) -> Option<u32> {
    announced(lease, NEWEST_LEVEL)?.parse().ok()
}

/// After a rollback the older release keeps the annotation, so it counts only with the time of the last renewal.
fn announced<'d>(lease: &'d Doc, annotation: &str) -> Option<&'d str> {
    let text = lease.root().text(&["metadata", "annotations", annotation]);
    let (value, time) = text.split_once(' ')?;
    (time == lease.root().text(&["spec", "renewTime"])).then_some(value)
}

#[derive(Default)]
pub(crate) struct Peers {
    /// All servers, this one included, by the names of their Leases.
    servers: BTreeMap<String, Peer>,
    /// When a server last joined or restarted.
    pub(crate) last_arrival: Option<Instant>,
    /// Since when this server's check of the store has failed.
    store_failing_since: Option<Instant>,
}

struct Peer {
    revision: u64,
    since: Instant,
    /// Changes when the server restarts. Older releases leave it empty.
    acquire_time: String,
    faults: Option<Faults>,
}

impl Peers {
    pub(crate) fn observe(&mut self, leases: &[(u64, Doc)], now: Instant) {
        let mut before = std::mem::take(&mut self.servers);
        let knows_others = !before.is_empty() && leases.len() > 1;
        for (revision, lease) in leases {
            let name = metadata::text(lease, "name");
            let acquire_time = lease.root().text(&["spec", "acquireTime"]);
            let is_new = before
                .get(name)
                .is_none_or(|peer| peer.acquire_time != acquire_time);
            if knows_others && is_new {
                self.last_arrival = Some(now);
            }
            let known = before
                .remove(name)
                .filter(|peer| peer.revision >= *revision);
            let peer = known.unwrap_or_else(|| Peer {
                revision: *revision,
                since: now,
                acquire_time: acquire_time.into(),
                faults: published_faults(lease),
            });
            self.servers.insert(name.to_string(), peer);
        }
    }

    pub(crate) fn has_expired(&self, lease: &str, now: Instant) -> bool {
        self.servers
            .get(lease)
            .is_some_and(|peer| now - peer.since >= LIFETIME)
    }

    pub(crate) fn record_store_check(&mut self, has_failed: bool, now: Instant) {
        self.store_failing_since = has_failed.then(|| self.store_failing_since.unwrap_or(now));
    }

    /// Whether a store that fails its check is slow, rather than unreachable. A recent write proves that. Until one can
    /// have finished, a healthy member in the same process is enough.
    pub(crate) fn is_store_slow(
        &self,
        server: &str,
        is_member_healthy: bool,
        now: Instant,
    ) -> bool {
        let published = self.faults(&format!("{PREFIX}{server}"), now);
        let is_new = now - self.store_failing_since.unwrap_or(now) < PUBLISH_TIMEOUT;
        published.is_some_and(|own| own.contains(SLOW_STORE)) || is_member_healthy && is_new
    }

    /// Whether a server should stay in service with the faults that it has now. It leaves only for a live server that
    /// lacks one of them and has no others.
    ///
    /// Its own faults count once they are published, too. All servers thus compare the same sets, of which one is
    /// always minimal, even while a new fault reaches all of them.
    pub(crate) fn should_serve(&self, server: &str, current: &Faults, now: Instant) -> bool {
        let published = self.faults(&format!("{PREFIX}{server}"), now);
        let own = published.unwrap_or(current);
        let mut live = self
            .servers
            .keys()
            .filter_map(|lease| self.faults(lease, now));
        !live.any(|other| {
            other.is_subset(own) && own.difference(other).any(|fault| current.contains(fault))
        })
    }

    fn faults(&self, lease: &str, now: Instant) -> Option<&Faults> {
        let faults = self.servers.get(lease)?.faults.as_ref();
        faults.filter(|_| !self.has_expired(lease, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the first server stays in service. Faults are separated by commas; `?` is a Lease that reports none.
    fn serves(current: &str, published: [&str; 2], age: Duration) -> bool {
        let faults =
            |text: &str| -> Faults { text.split_terminator(',').map(String::from).collect() };
        let leases = [0, 1].map(|at| {
            let mut lease = Doc::new();
            lease.set_path(&["metadata", "name"], &format!("{PREFIX}{at}"));
            if published[at] != "?" {
                let list = serde_json::to_string(&faults(published[at])).unwrap();
                lease.set_path(&["metadata", "annotations", FAULTS], &list);
            }
            (1, lease)
        });
        let (mut peers, now) = (Peers::default(), Instant::now());
        peers.observe(&leases, now);
        peers.observe(&leases, now + age);
        (current != SLOW_STORE || peers.is_store_slow("0", false, now + age))
            && peers.should_serve("0", &faults(current), now + age)
    }

    #[test]
    fn only_a_slow_server_that_has_lost_its_lease_falters() {
        for (created, faults, expected) in [
            ("01:00", r#"["slow store"]"#, true),
            ("01:00", "[]", false),
            ("00:02", r#"["slow store"]"#, false),
        ] {
            let mut lease = Doc::new();
            let created = format!("2027-01-01T00:{created}Z");
            lease.set_path(&["metadata", "creationTimestamp"], &created);
            lease.set_path(&["metadata", "annotations", FAULTS], faults);
            lease.set_path(&["spec", "acquireTime"], "2027-01-01T00:00:00.000000Z");
            assert_eq!(is_faltering(&lease), expected, "{created} {faults}");
        }
    }

    #[test]
    fn a_new_or_restarted_server_is_an_arrival_and_a_renewal_is_not() {
        let (mut peers, now) = (Peers::default(), Instant::now());
        let steps = [
            ("aa", false),
            ("aa", false),
            ("ab", true),
            ("a", false),
            ("ab", true),
        ];
        for (revision, (starts, has_arrived)) in (1..).zip(steps) {
            let leases = starts.char_indices().map(|(at, start)| {
                let mut lease = Doc::new();
                lease.set_path(&["metadata", "name"], &format!("{PREFIX}{at}"));
                lease.set_path(&["spec", "acquireTime"], &start.to_string());
                (revision, lease)
            });
            peers.observe(&Vec::from_iter(leases), now);
            assert_eq!(
                peers.last_arrival.take().is_some(),
                has_arrived,
                "{revision}"
            );
        }
    }

    #[test]
    fn a_server_leaves_service_only_for_a_healthier_one() {
        for (current, published, want) in [
            ("a", ["a", ""], false),
            ("a", ["?", ""], false),
            ("a,b", ["a,b", "a"], false),
            ("a", ["a", "a"], true),
            ("a", ["a", "b"], true),
            ("a", ["a", "?"], true),
            ("a", ["", ""], true),
            ("a", ["a,b", "a"], true),
        ] {
            assert_eq!(
                serves(current, published, Duration::ZERO),
                want,
                "{current} {published:?}"
            );
        }
        assert!(serves("a", ["a", ""], LIFETIME), "the other server is dead");
    }

    #[test]
    fn a_healthy_member_excuses_the_store_only_until_the_fault_should_be_published() {
        let (mut peers, start) = (Peers::default(), Instant::now());
        for (seconds, has_failed, is_slow) in [
            (0, true, true),
            (20, true, false),
            (21, false, true),
            (50, true, true),
        ] {
            let now = start + Duration::from_secs(seconds);
            peers.record_store_check(has_failed, now);
            assert_eq!(peers.is_store_slow("0", true, now), is_slow, "{seconds}");
        }
    }

    #[test]
    fn a_slow_store_is_tolerated_only_while_it_commits_and_is_slow_for_all() {
        assert!(serves(SLOW_STORE, [SLOW_STORE; 2], Duration::ZERO));
        assert!(!serves(SLOW_STORE, [SLOW_STORE; 2], LIFETIME));
        assert!(!serves(SLOW_STORE, [SLOW_STORE, ""], Duration::ZERO));
        assert!(!serves(SLOW_STORE, ["", SLOW_STORE], Duration::ZERO));
    }
}
