//! The flags of etcd that `trireme store` takes in addition to the settings of a member.

use std::str::FromStr;
use std::{fmt, fs, io};

use raft_store::member::disk::space::RESERVE_FILE;
use raft_store::member::membership::identity::{IDENTITY_FILE, Identity};

use super::gates::Gate;
use super::{problem, set_log_level};
use crate::config::declare::settings;
use crate::config::kind::kinds;
use crate::config::values::ByteSize;
use crate::config::{Problem, Settings, StoreConfig};

/// The gates of etcd 3.7. None restricts access.
const GATES: [&str; 11] = [
    "AllAlpha",
    "AllBeta",
    "CompactHashCheck",
    "FastLeaseKeepAlive",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "PriorityRequest",
    "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

settings! {
    /// The settings of `trireme store`.
    pub struct StandaloneStoreConfig;

    include {
        /// The member.
        pub store: StoreConfig;
    },
    section "Flags of etcd" {
        /// `existing` joins the other members of `initial-cluster`, as `join` does.
        initial_cluster_state: Option<ClusterState>, shown_default: "`new`";
        /// Client certificates are required unless [authentication](../operate/store-users.md) is on, and with `true`
        /// even then. `false` is logged. `true` is rejected with `insecure`.
        client_cert_auth: Option<bool>;
        /// Peers always need a certificate; `false` is logged. `true` is rejected with `insecure`.
        peer_client_cert_auth: Option<bool>, shown_default: "`true`";
        /// Logged; it has no effect.
        snapshot_count: Option<u64>;
        /// etcd's gates. Logged; they have no effect.
        feature_gates: Vec<Gate>;
        /// klog's verbosity, unless `log-level` is set: 4 is `debug`, and 6 is `trace`.
        v: Option<u32>, shown_default: "`0`";
        /// Logged; every write is synced.
        unsafe_no_fsync: Option<bool>;
    },
    derived {
        is_for_tests: bool;
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClusterState {
    New,
    Existing,
}

kinds!(text, Single: ClusterState = "STATE");

impl FromStr for ClusterState {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "new" => Ok(Self::New),
            "existing" => Ok(Self::Existing),
            _ => Err(format!("invalid value {text:?}: use new or existing")),
        }
    }
}

impl fmt::Display for ClusterState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if *self == Self::New {
            "new"
        } else {
            "existing"
        })
    }
}

impl StandaloneStoreConfig {
    /// Whether plain text follows from the URLs alone, which is how test frameworks start etcd. Such a store
    /// preallocates little disk.
    pub fn is_for_tests(&self) -> bool {
        self.is_for_tests
    }

    /// Whether the client URLs are `http://` on loopback, and no setting asks for TLS.
    fn implies_plain_text(&self) -> bool {
        let store = &self.store;
        let mut urls = store
            .listen_client_urls
            .iter()
            .chain(&store.listen_peer_urls);
        let files = [
            &store.cert_file,
            &store.key_file,
            &store.trusted_ca_file,
            &store.peer_cert_file,
            &store.peer_key_file,
            &store.peer_trusted_ca_file,
        ];
        !store.listen_client_urls.is_empty()
            && urls.all(|url| !url.secure && url.is_loopback())
            && files.iter().all(|file| file.is_none())
            && self
                .certificate_switches()
                .iter()
                .all(|(_, on)| *on != Some(true))
    }

    /// Whether the data directory is new, or is known to belong to a cluster without TLS.
    fn data_allows_plain_text(&self) -> bool {
        let bytes = match fs::read(self.store.data_dir.join(IDENTITY_FILE)) {
            Ok(bytes) => bytes,
            Err(error) => return error.kind() == io::ErrorKind::NotFound,
        };
        let Ok(Identity { founders, .. }) = serde_json::from_slice::<Identity>(&bytes) else {
            return false;
        };
        if founders.is_empty() {
            // A member that joined records no URLs, so its settings must still name the cluster.
            return self.store.join.iter().any(|url| !url.secure)
                || self.initial_cluster_state == Some(ClusterState::Existing);
        }
        let mut urls = founders.iter().flat_map(|founder| &founder.peer_urls);
        urls.all(|url| url.starts_with("http://"))
    }

    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        let gates = self.feature_gates.iter();
        let mut notices = Vec::from_iter(
            gates.map(|gate| format!("feature-gates: {gate} has no effect: it is a gate of etcd")),
        );
        if self.is_for_tests {
            notices.push(
                "the URLs begin with http://: serving plain text to every user of this machine"
                    .into(),
            );
        }
        if self.unsafe_no_fsync == Some(true) {
            notices.push("unsafe-no-fsync has no effect: every write is synced".into());
        }
        if self.snapshot_count.is_some() {
            notices.push(
                "snapshot-count has no effect: the log is purged as the database is flushed".into(),
            );
        }
        for (key, value) in self.certificate_switches() {
            if value == Some(false) && !self.store.insecure {
                notices.push(format!(
                    "{key}=false has no effect: client certificates are always required, except on the client port after `auth enable`"
                ));
            }
        }
        notices
    }

    /// Whether clients with a password need a certificate too.
    pub fn always_requires_client_certificate(&self) -> bool {
        self.client_cert_auth == Some(true)
    }

    fn certificate_switches(&self) -> [(&'static str, Option<bool>); 2] {
        [
            ("client-cert-auth", self.client_cert_auth),
            ("peer-client-cert-auth", self.peer_client_cert_auth),
        ]
    }
}

impl Settings for StandaloneStoreConfig {
    const ALIASES: &'static [(&'static str, &'static str)] = StoreConfig::ALIASES;

    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.store.set_defaults(is_given);
        self.is_for_tests =
            !is_given("insecure") && self.implies_plain_text() && self.data_allows_plain_text();
        self.store.insecure |= self.is_for_tests;
        let has_reserve = self.store.data_dir.join(RESERVE_FILE).exists();
        if self.is_for_tests && !is_given("reserve-bytes") && !has_reserve {
            self.store.reserve_bytes = ByteSize(0);
        }
        set_log_level(self.v, &mut self.store.log_level, is_given);
    }

    fn resolve(&mut self) {
        let store = &mut self.store;
        if self.initial_cluster_state == Some(ClusterState::Existing) && store.join.is_empty() {
            let others = std::mem::take(&mut store.initial_cluster).into_iter();
            store.join = others
                .filter(|member| member.name != store.name)
                .map(|member| member.url)
                .collect();
        }
        store.resolve();
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = self.store.problems();
        if self.initial_cluster_state == Some(ClusterState::Existing) && self.store.join.is_empty()
        {
            let message = "existing needs another member in initial-cluster, or join";
            problems.push(problem("initial-cluster-state", message));
        }
        for (key, value) in self.certificate_switches() {
            if value == Some(true) && self.store.insecure {
                problems.push(problem(key, "needs TLS: remove insecure"));
            }
        }
        // Starting there would found an empty cluster beside the data.
        let dir = &self.store.data_dir;
        if dir.join("member/snap/db").exists() && !dir.join(IDENTITY_FILE).exists() {
            let message = "holds the data of etcd: convert it into a new directory with `trireme backup import`";
            problems.push(problem("data-dir", format!("{} {message}", dir.display())));
        }
        let unknown = self
            .feature_gates
            .iter()
            .filter(|gate| !GATES.contains(&gate.name.as_str()));
        problems.extend(unknown.map(|gate| {
            problem(
                "feature-gates",
                format!("unrecognized feature gate: {}", gate.name),
            )
        }));
        problems
    }
}
