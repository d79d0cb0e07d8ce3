//! The settings of a store member (`trireme store`), named as etcd's where etcd has them.

use std::path::PathBuf;
use std::time::Duration;

use super::declare::settings;
use super::values::{
    ByteSize, CompactionMode, ElectionTimeout, InitialMember, LogFormat, Span, Threads, Url,
};
use super::{Problem, PublicKeys, Settings, placement};

settings! {
    /// The settings of a store member.
    #[derive(Eq)]
    #[serde(deny_unknown_fields)]
    pub struct StoreConfig;

    section "Member" {
        /// The member's name; unique in the cluster.
        pub name: String = "default", scope: Local;
        /// The data directory.
        pub data_dir: PathBuf = "/var/lib/trireme/store", value_name: "DIR", scope: Local;
        /// The [member record](../operate/operations.md#a-lost-data-directory), which keeps a member that lost its data
        /// from founding an empty cluster. Put it on another disk than the data.
        pub member_file: Option<PathBuf>, scope: Local,
            shown_default: "`NAME.member` beside the configuration file; \
                `DATA-DIR.member` if that is read-only or there is none";
        /// URLs to listen on for clients.
        pub listen_client_urls: Vec<Url>, is_for_clients: true, scope: Local,
            shown_default: "`https://127.0.0.1:2379`; `http://` if `insecure`";
        /// Client URLs to advertise.
        pub advertise_client_urls: Vec<Url>, is_for_clients: true, scope: Local, shown_default: "the listen URLs";
        /// URLs to listen on for peers.
        pub listen_peer_urls: Vec<Url>, scope: Local,
            shown_default: "`https://127.0.0.1:2380`; `http://` if `insecure`";
        /// URLs that serve `/health` and `/metrics` over plain HTTP, for probes without a certificate; on loopback
        /// only.
        pub listen_metrics_urls: Vec<Url>, scope: Local;
    },
    section "Cluster" {
        /// Peer URLs to advertise; applied at every start.
        pub initial_advertise_peer_urls: Vec<Url>, scope: Local, shown_default: "the listen URLs";
        /// The initial members of a new cluster, `NAME=PEER-URL,…`. Ignored once the data directory is initialized.
        pub initial_cluster: Vec<InitialMember>, scope: Local, shown_default: "only this member";
        /// Distinguishes clusters with the same member URLs.
        pub initial_cluster_token: String = "trireme", value_name: "TOKEN", scope: Local;
        /// Peer URLs of a running cluster to join, as a learner that is promoted once it has caught up. Overrides
        /// `initial-cluster`; ignored once the data directory is initialized.
        pub join: Vec<Url>, scope: Local;
        /// With `join`: stay a learner instead of being promoted after catching up.
        pub learner: bool = false, scope: Local;
        /// The member's [region](../setup/multi-region.md), as a label value. `trireme status` shows which losses the
        /// cluster survives.
        pub region: String, scope: Local;
        /// The member's zone.
        pub zone: String, scope: Local;
        /// The regions in which the [leader should be](../setup/multi-region.md#where-the-leaders-are), the best first;
        /// the same on all members. Without it, the voter nearest to a majority is preferred.
        pub leader_regions: Vec<String>;
        /// For `trireme store`: a [witness](../setup/multi-region.md#two-masters-and-a-witness), which votes and keeps
        /// the data, but avoids leading. It listens for no clients unless `listen-client-urls` is set.
        pub witness: bool = false, scope: Local;
        /// Minisign public keys, bare or as the contents of their files. `trireme upgrade apply` then accepts only
        /// packages that one of them has [signed](../operate/upgrading.md#require-signed-packages).
        pub upgrade_public_keys: PublicKeys;
    },
    section "Certificates" {
        /// The serving certificate for clients.
        pub cert_file: Option<PathBuf>, is_for_clients: true, scope: Local;
        /// The private key of `cert-file`.
        pub key_file: Option<PathBuf>, is_for_clients: true, scope: Local;
        /// The CA bundle that verifies client certificates (also `client-ca-file`).
        pub trusted_ca_file: Option<PathBuf>, is_for_clients: true, is_reloaded: true, change: Change::BY_ROTATION;
        /// The peer certificate, used as server and as client.
        pub peer_cert_file: Option<PathBuf>, scope: Local;
        /// The private key of `peer-cert-file`.
        pub peer_key_file: Option<PathBuf>, scope: Local;
        /// The CA bundle that verifies peer certificates (also `peer-client-ca-file`).
        pub peer_trusted_ca_file: Option<PathBuf>, is_reloaded: true, change: Change::BY_ROTATION;
        /// Serve plain text instead of TLS, on loopback only; for testing. For `trireme store`, `http://` listen URLs
        /// on loopback imply it if no certificate is set and the data was not created with TLS. `reserve-bytes` then
        /// defaults to 0 unless a reserve file exists, and the log grows in steps of 4 MiB.
        pub insecure: bool = false, change: Change::FIXED;
    },
    section "Tuning" {
        /// The interval between Raft heartbeats.
        pub heartbeat_interval: Span = "150ms", unit: Millis(10, "150ms");
        /// The time without a heartbeat before an election starts: at least three heartbeats, or `auto` for five round
        /// trips to the farthest voter.
        pub election_timeout: ElectionTimeout = "auto", unit: Millis(50, "1s");
        /// The storage quota in live bytes. Above it writes are rejected; deletes and compactions are always accepted.
        pub quota_backend_bytes: ByteSize = "16GiB", scope: SharedWithTrials, unit: Bytes(1 << 20, "16GiB");
        /// The size of a file that is released when the disk fills up, so that deletes and compactions still work. At
        /// most 1/16 of the free space; 0 for none.
        pub reserve_bytes: ByteSize = "256MiB", scope: Local, unit: Bytes(1 << 20, "256MiB");
        /// The bytes per second at which a member sends snapshots to peers that have fallen behind or join, all
        /// transfers together. At least `1MiB`.
        pub snapshot_rate_limit: ByteSize = "64MiB", unit: Bytes(1 << 20, "256MiB");
        /// The unit of the retention: `periodic` (time) or `revision`.
        pub auto_compaction_mode: CompactionMode = "periodic";
        /// History to keep: `5m`, `1h`, a bare number of hours, or a number of revisions. 0 leaves compaction to
        /// clients, as Kubernetes expects.
        pub auto_compaction_retention: String = 0, value_name: "TIME|N", unit: AtMost(90 * 24, "hours", "1h or 7d");
        /// Memory for all caches: 4/7 block cache and write buffers, 2/7 recent events for watches, 1/7 recent log
        /// entries.
        pub memory_budget: ByteSize = "56MiB", scope: Local, unit: Bytes(1 << 20, "256MiB");
        /// The maximum request size.
        pub max_request_bytes: ByteSize = "1536KiB", scope: SharedWithTrials, unit: Bytes(64 << 10, "1536KiB");
        /// The maximum number of operations in a transaction.
        pub max_txn_ops: usize = 128, scope: SharedWithTrials;
        /// The interval between progress notifications on idle watches that request them.
        pub watch_progress_notify_interval: Span = "5s", unit: Millis(1_000, "5s");
        /// The interval between corruption checks, which compare the members' hashes, and the least pause between scrubs.
        pub corrupt_check_time: Span = "1m", unit: Millis(5_000, "5m");
        /// The timeout of a graceful shutdown.
        pub shutdown_timeout: Span = "10s", unit: Millis(500, "10s");
        /// The worker threads of each async runtime, up to 255, in any role. A master has three runtimes, and does not
        /// pass the setting on to those that join. 0 means `TOKIO_WORKER_THREADS`, or else one per core, and one fewer
        /// for the store.
        pub worker_threads: Threads = 0, scope: Local;
    },
    section "Telemetry" {
        /// `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,raft_store::wal=debug`.
        pub log_level: String = "info", value_name: "FILTER", scope: Local;
        /// `text` or `json`; to stderr.
        pub log_format: LogFormat = "text";
        /// The OTLP endpoint for [traces](../operate/tracing.md), such as `http://127.0.0.1:4317`.
        pub otlp_endpoint: Option<String>, value_name: "URL";
        /// The requests in a million that [start a trace](../operate/tracing.md#sampling).
        pub tracing_sampling_rate_per_million: Option<u32>,
            shown_default: "that of `tracing-config-file` or `OTEL_TRACES_SAMPLER`, or else all";
    },
}

/// History that a member compacts by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps what is younger.
    Periodic(Duration),
    /// Keeps so many revisions.
    Revision(i64),
}

/// How the memory budget is divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryShares {
    /// The engine's block cache and write buffers, in bytes.
    pub engine: u64,
    /// Events kept for watchers, in bytes.
    pub events: u64,
    /// Log entries kept for followers, in bytes.
    pub log: u64,
}

/// Where clients connect unless somebody says otherwise, as to etcd.
const CLIENT_PORT: u16 = 2379;
/// Where peers do.
const PEER_PORT: u16 = 2380;

/// Below 50 ms the scheduler of a busy machine alone costs elections; beyond 50 s a cluster without
/// a leader looks dead.
const ELECTION_TIMEOUT: (Span, Span) = (Span::from_millis(50), Span::from_millis(50_000));
/// The election timeout of `auto` on one LAN.
const AUTO_TIMEOUT_MIN: Span = Span::from_millis(450);

impl StoreConfig {
    /// The compaction that the member runs by itself; `None` leaves it to clients.
    ///
    /// # Errors
    /// Text saying what a right retention looks like.
    pub fn auto_compaction(&self) -> Result<Option<AutoCompaction>, String> {
        let retention = self.auto_compaction_retention.trim();
        match self.auto_compaction_mode {
            CompactionMode::Revision => {
                let count: i64 = retention.parse().map_err(|_| {
                    format!("`{retention}` is not a number of revisions such as 10000")
                })?;
                let negative = || format!("{count} is negative: use 0 to switch compaction off");
                if count < 0 {
                    return Err(negative());
                }
                Ok((count > 0).then_some(AutoCompaction::Revision(count)))
            }
            CompactionMode::Periodic => {
                let span = match retention.parse::<u64>() {
                    Ok(hours) => Span::from_millis(hours.saturating_mul(3_600_000)),
                    Err(_) => retention.parse()?,
                };
                Ok((span.0 > Duration::ZERO).then_some(AutoCompaction::Periodic(span.0)))
            }
        }
    }

    /// The caches' parts of the memory budget: 4, 2 and 1 of 7 (by default 32, 16 and 8 MiB).
    pub fn memory_shares(&self) -> MemoryShares {
        let part = self.memory_budget.0 / 7;
        MemoryShares {
            engine: part * 4,
            events: part * 2,
            log: part,
        }
    }

    /// The explicit election timeout, or the least that `auto` uses.
    pub fn least_election_timeout(&self) -> Span {
        match self.election_timeout {
            ElectionTimeout::Fixed(span) => span,
            ElectionTimeout::Auto => AUTO_TIMEOUT_MIN.max(Span(self.heartbeat_interval.0 * 3)),
        }
    }

    /// The deadline of a vote, which must exceed a round trip and an fsync, and the shortest wait before another
    /// election; see `election_timeout` for the longest.
    pub fn election_timeout_min(&self) -> Duration {
        self.least_election_timeout().0 * 3 / 4
    }

    /// The default name of a member's record beside its configuration file.
    pub fn member_file_name(name: &str) -> String {
        format!("{}.member", name.replace('/', "_"))
    }

    fn check_addresses(&self, found: &mut Found) {
        found.urls(
            "listen-client-urls",
            &self.listen_client_urls,
            self.insecure,
        );
        found.urls("listen-peer-urls", &self.listen_peer_urls, self.insecure);
        for url in &self.listen_metrics_urls {
            if url.secure || !url.is_loopback() {
                found.add(
                    "listen-metrics-urls",
                    format!("{url} is not an http:// URL with a loopback address: use one such as http://127.0.0.1:2381"),
                );
            }
        }
        for (key, urls, listen) in [
            (
                "advertise-client-urls",
                &self.advertise_client_urls,
                "listen-client-urls",
            ),
            (
                "initial-advertise-peer-urls",
                &self.initial_advertise_peer_urls,
                "listen-peer-urls",
            ),
        ] {
            if let Some(url) = urls.iter().find(|url| url.is_wildcard()) {
                found.add(
                    key,
                    format!(
                        "{url} is not an address to connect to: set {key} to an address of this machine \
                         (by default it is {listen})"
                    ),
                );
            }
            if let Some(url) = urls.iter().find(|url| url.secure == self.insecure) {
                let wanted = if self.insecure { "http" } else { "https" };
                found.add(
                    key,
                    format!("{url} does not begin with {wanted}://, which is served"),
                );
            }
        }
    }

    fn check_cluster(&self, found: &mut Found) {
        if self.name.is_empty() || self.name.contains([',', '=', ' ']) {
            found.add(
                "name",
                format!(
                    "`{}` is empty or has a comma, `=` or space in it",
                    self.name
                ),
            );
        }
        let record = self.member_file.as_ref();
        if record.is_some_and(|file| file.starts_with(&self.data_dir)) {
            found.add(
                "member-file",
                "is inside data-dir, and would be lost with it: put it on another disk",
            );
        }
        if self.witness && self.learner {
            found.add("witness", "a witness is a voter: remove this or learner");
        }
        if !self.join.is_empty() {
            // Joining wins: it is what an operator asks for on top of the file that founded the
            // cluster, and a founder whose disk was lost must not found anything.
            return;
        }
        if self.learner {
            found.add(
                "learner",
                "an initial member is always a voter: use this only with join",
            );
        }
        let mine: Vec<&Url> = self
            .initial_cluster
            .iter()
            .filter(|m| m.name == self.name)
            .map(|m| &m.url)
            .collect();
        if mine.is_empty() {
            found.add(
                "initial-cluster",
                format!(
                    "no entry is named `{}`: list this member too, under its name",
                    self.name
                ),
            );
        } else if !mine
            .iter()
            .all(|url| self.initial_advertise_peer_urls.contains(url))
        {
            found.add(
                "initial-cluster",
                format!(
                    "the URL of `{}` is not among initial-advertise-peer-urls: make them equal",
                    self.name
                ),
            );
        }
        let mut urls: Vec<&Url> = self.initial_cluster.iter().map(|m| &m.url).collect();
        urls.sort_by_key(|&url| (url.secure, &url.host, url.port));
        if let Some(twice) = urls.windows(2).find(|pair| pair[0] == pair[1]) {
            found.add("initial-cluster", format!("{} is listed twice", twice[0]));
        }
    }

    fn check_certificates(&self, found: &mut Found) {
        let files = [
            ("cert-file", &self.cert_file),
            ("key-file", &self.key_file),
            ("trusted-ca-file", &self.trusted_ca_file),
            ("peer-cert-file", &self.peer_cert_file),
            ("peer-key-file", &self.peer_key_file),
            ("peer-trusted-ca-file", &self.peer_trusted_ca_file),
        ];
        if self.insecure {
            return;
        }
        let serves_clients = !(self.witness && self.listen_client_urls.is_empty());
        let needed = |(key, _): &(&str, _)| serves_clients || key.starts_with("peer-");
        for (key, file) in files.into_iter().filter(needed) {
            match file {
                None => found.add(
                    key,
                    "is missing: certificates are required, or insecure with http:// loopback URLs \
                     for a trial",
                ),
                Some(path) if !path.is_file() => match path.try_exists() {
                    Ok(_) => found.add(key, format!("{} is not a file", path.display())),
                    Err(error) => found.add(key, format!("{}: {error}", path.display())),
                },
                Some(_) => {}
            }
        }
    }

    fn check_timing(&self, found: &mut Found) {
        let (heartbeat, election) = (self.heartbeat_interval, self.least_election_timeout());
        if heartbeat.0 < Duration::from_millis(10) {
            found.add(
                "heartbeat-interval",
                format!("{heartbeat} is too short: use 10ms or more"),
            );
        }
        let (min, max) = ELECTION_TIMEOUT;
        if self.election_timeout == ElectionTimeout::Auto && election > max {
            found.add(
                "heartbeat-interval",
                format!("{heartbeat} is more than a third of the longest election timeout, {max}"),
            );
        } else if election < min || election > max {
            found.add(
                "election-timeout",
                format!("{election} is not between {min} and {max}"),
            );
        }
        if election.0 < heartbeat.0 * 3 {
            let enough = Span(heartbeat.0 * 3);
            found.add(
                "election-timeout",
                format!(
                    "{election} is less than three times heartbeat-interval ({heartbeat}), so \
                     that a few late heartbeats could cost an election: use {enough} or more"
                ),
            );
        }
    }

    fn check_resources(&self, found: &mut Found) {
        if self.quota_backend_bytes < ByteSize::mib(1) {
            let quota = self.quota_backend_bytes;
            found.add(
                "quota-backend-bytes",
                format!("{quota} is too small: use 1MiB or more"),
            );
        }
        if self.snapshot_rate_limit < ByteSize::mib(1) {
            let rate = self.snapshot_rate_limit;
            found.add(
                "snapshot-rate-limit",
                format!("{rate} per second is too slow: use 1MiB or more"),
            );
        }
        if self.memory_budget < ByteSize::mib(28) {
            let budget = self.memory_budget;
            found.add(
                "memory-budget",
                format!("{budget} is too small: use 28MiB or more"),
            );
        }
        let request = self.max_request_bytes;
        if request < ByteSize(64 << 10) || request > ByteSize::mib(32) {
            found.add(
                "max-request-bytes",
                format!("{request} is not between 64KiB and 32MiB"),
            );
        }
        if self.max_txn_ops == 0 {
            found.add("max-txn-ops", "0 is too few: use 1 or more");
        }
        for (key, span) in [
            (
                "watch-progress-notify-interval",
                self.watch_progress_notify_interval,
            ),
            ("corrupt-check-time", self.corrupt_check_time),
        ] {
            if span < Span::from_millis(100) {
                found.add(key, format!("{span} is too short: use 100ms or more"));
            }
        }
        if let Err(message) = self.auto_compaction() {
            found.add("auto-compaction-retention", message);
        }
        let is_url = |text: &str| text.starts_with("http://") || text.starts_with("https://");
        if !self.otlp_endpoint.as_deref().is_none_or(is_url) {
            found.add(
                "otlp-endpoint",
                "it is not a URL such as http://127.0.0.1:4317",
            );
        }
        if let Some(problem) = sampling_problem(self.tracing_sampling_rate_per_million) {
            found.add(problem.key, problem.message);
        }
    }
}

pub(super) fn sampling_problem(rate_per_million: Option<u32>) -> Option<Problem> {
    (rate_per_million? > 1_000_000).then(|| Problem {
        key: "tracing-sampling-rate-per-million",
        message: "use a number from 0 to 1000000".into(),
    })
}

impl Settings for StoreConfig {
    const ALIASES: &'static [(&'static str, &'static str)] = &[
        ("client-ca-file", "trusted-ca-file"),
        ("peer-client-ca-file", "peer-trusted-ca-file"),
    ];

    fn resolve(&mut self) {
        for (urls, port) in [
            (&mut self.listen_client_urls, CLIENT_PORT),
            (&mut self.listen_peer_urls, PEER_PORT),
        ] {
            if urls.is_empty() && !(self.witness && port == CLIENT_PORT) {
                urls.push(Url::loopback(!self.insecure, port));
            }
        }
        if self.advertise_client_urls.is_empty() {
            self.advertise_client_urls
                .clone_from(&self.listen_client_urls);
        }
        if self.initial_advertise_peer_urls.is_empty() {
            self.initial_advertise_peer_urls
                .clone_from(&self.listen_peer_urls);
        }
        if self.initial_cluster.is_empty() && self.join.is_empty() {
            let member = |url: &Url| InitialMember {
                name: self.name.clone(),
                url: url.clone(),
            };
            self.initial_cluster = self
                .initial_advertise_peer_urls
                .iter()
                .map(member)
                .collect();
        }
    }

    fn problems(&self) -> Vec<Problem> {
        let mut found = Found::default();
        self.check_cluster(&mut found);
        self.check_addresses(&mut found);
        self.check_certificates(&mut found);
        self.check_timing(&mut found);
        self.check_resources(&mut found);
        found
            .problems
            .extend(placement::problems(&self.region, &self.zone));
        found
            .problems
            .extend(placement::leader_problems(&self.leader_regions));
        found.problems
    }
}

#[derive(Default)]
struct Found {
    problems: Vec<Problem>,
}

impl Found {
    fn add(&mut self, key: &'static str, message: impl Into<String>) {
        self.problems.push(Problem {
            key,
            message: message.into(),
        });
    }

    /// Listening URLs: TLS everywhere, or plain text on loopback with the flag.
    fn urls(&mut self, key: &'static str, urls: &[Url], insecure: bool) {
        for url in urls {
            if url.secure && insecure {
                self.add(
                    key,
                    format!("{url} is TLS: with insecure, use http:// on loopback"),
                );
            } else if !url.secure && !insecure {
                self.add(
                    key,
                    format!(
                        "{url} is plain text: use https:// (or insecure with a loopback address, \
                         for a trial)"
                    ),
                );
            } else if !url.secure && !url.is_loopback() {
                self.add(
                    key,
                    format!("{url} is not a loopback address: insecure serves no others"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
