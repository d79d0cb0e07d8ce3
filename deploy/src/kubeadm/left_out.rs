//! What a kubeadm cluster has set, besides the flags of its three components, that a master does not take over.

use serde_json::Value;

use super::flags::{Flags, scalar};

/// The beginnings of the flags with which kubeadm connects etcd's members and clients.
const ETCD_WIRING: [&str; 10] = [
    "advertise-",
    "cert-file",
    "client-cert-auth",
    "data-dir",
    "initial-",
    "key-file",
    "listen-client-",
    "listen-peer-",
    "name",
    "trusted-ca-file",
];

/// The other flags that kubeadm gives every etcd.
const ETCD_DEFAULTS: [(&str, &str); 4] = [
    ("feature-gates", "InitialCorruptCheck=true"),
    ("listen-metrics-urls", "http://127.0.0.1:2381"),
    ("snapshot-count", "10000"),
    ("watch-progress-notify-interval", "5s"),
];

/// Fields of a ClusterConfiguration, with kubeadm's defaults and what holds here.
const FIELDS: [(&str, &str, &str); 4] = [
    (
        "networking.dnsDomain",
        "cluster.local",
        "Give it to each of Trireme's nodes as `cluster-domain`.",
    ),
    (
        "certificateValidityPeriod",
        "8760h0m0s",
        "A master's certificates last a year, and it renews them.",
    ),
    (
        "caCertificateValidityPeriod",
        "87600h0m0s",
        "New CAs last ten years.",
    ),
    (
        "encryptionAlgorithm",
        "RSA-2048",
        "New certificates have P-256 keys.",
    ),
];

/// Values that were tuned for etcd rarely suit the store, so none is carried over.
pub(super) fn of_etcd(flags: &Flags) -> Vec<String> {
    let is_custom = |(name, value): &&(String, String)| {
        let name = name
            .trim_start_matches("experimental-")
            .trim_start_matches("peer-");
        !ETCD_WIRING.iter().any(|start| name.starts_with(start))
            && !ETCD_DEFAULTS.contains(&(name, value))
    };
    let custom = flags.given.iter().filter(is_custom);
    custom
        .map(|(name, value)| format!("etcd --{name}={value}"))
        .collect()
}

pub(super) fn of_configuration(configuration: &Value) -> Vec<String> {
    let custom = |(path, default, note): (&str, &str, &str)| {
        let value = scalar(path.split('.').fold(configuration, |it, field| &it[field]));
        (!value.is_empty() && value != default)
            .then(|| format!("{path}={value} of the ClusterConfiguration. {note}"))
    };
    FIELDS.into_iter().filter_map(custom).collect()
}
