//! The flags of etcd that `trireme store` takes in addition to the settings of a member.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::gates::Gate;
use super::values::optional;
use super::{problem, set_log_level};
use crate::config::values::texts;
use crate::config::{Problem, Settings, StoreConfig};

/// The gates of etcd 3.6. None restricts access.
const GATES: [&str; 9] = [
    "AllAlpha",
    "AllBeta",
    "CompactHashCheck",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "SetMemberLocalAddr",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

/// The settings of `trireme store`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct StandaloneStoreConfig {
    /// The member.
    #[serde(flatten)]
    pub store: StoreConfig,
    #[serde(with = "optional")]
    initial_cluster_state: Option<ClusterState>,
    #[serde(with = "optional")]
    client_cert_auth: Option<bool>,
    #[serde(with = "optional")]
    peer_client_cert_auth: Option<bool>,
    #[serde(with = "optional")]
    snapshot_count: Option<u64>,
    #[serde(with = "texts")]
    feature_gates: Vec<Gate>,
    #[serde(with = "optional")]
    v: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClusterState {
    New,
    Existing,
}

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
    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        let gates = self.feature_gates.iter();
        let mut notices = Vec::from_iter(
            gates.map(|gate| format!("feature-gates: {gate} has no effect: it is a gate of etcd")),
        );
        if self.snapshot_count.is_some() {
            notices.push(
                "snapshot-count has no effect: the log is purged as the database is flushed".into(),
            );
        }
        for (key, value) in self.certificate_switches() {
            if value == Some(false) && !self.store.insecure {
                notices.push(format!(
                    "{key}=false has no effect: client certificates are always required"
                ));
            }
        }
        notices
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
        if dir.join("member/snap/db").exists() && !dir.join("identity.json").exists() {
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
