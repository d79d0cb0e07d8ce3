//! The flags of `trireme store`: one for every setting of the configuration file, named alike.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use serde_json::Value;

use super::upstream::EtcdFlags;

/// `trireme store`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme store --config /etc/trireme/store.yaml
  trireme store --insecure --data-dir /tmp/a
  trireme store --config /etc/trireme/store.yaml --join https://10.0.0.1:2380")]
pub(crate) struct StoreArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    settings: StoreFlags,
    #[command(flatten)]
    etcd: EtcdFlags,
}

impl StoreArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        [given(&self.settings), given(&self.etcd)].concat()
    }
}

/// The flags that were given, by key.
pub(super) fn given(settings: &impl Serialize) -> Vec<(String, Vec<String>)> {
    let Ok(Value::Object(flags)) = serde_json::to_value(settings) else {
        return Vec::new();
    };
    let text = |value: Value| value.as_str().map(str::to_string);
    let given = flags.into_iter().map(|(key, value)| match value {
        Value::Array(values) => (key, values.into_iter().filter_map(text).collect()),
        one => (key, text(one).into_iter().collect::<Vec<_>>()),
    });
    given.filter(|(_, values)| !values.is_empty()).collect()
}

/// All values are texts here: the configuration reads and checks them, whatever their source.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct StoreFlags {
    /// The member's name; unique in the cluster [default: default]
    #[arg(long, value_name = "NAME", help_heading = "Member")]
    name: Option<String>,
    /// Data directory [default: /var/lib/trireme/store]
    #[arg(long, value_name = "DIR", help_heading = "Member")]
    data_dir: Option<String>,
    /// File outside the data directory that records that this member has had data [default: NAME.member beside the
    /// configuration file, or else DATA-DIR.member]
    #[arg(long, value_name = "FILE", help_heading = "Member")]
    member_file: Option<String>,
    /// URLs to listen on for clients [default: https://127.0.0.1:2379, or http:// if insecure]
    #[arg(long, value_name = "URL,...", help_heading = "Member")]
    listen_client_urls: Vec<String>,
    /// Client URLs to advertise [default: the listen URLs]
    #[arg(long, value_name = "URL,...", help_heading = "Member")]
    advertise_client_urls: Vec<String>,
    /// URLs to listen on for peers [default: https://127.0.0.1:2380, or http:// if insecure]
    #[arg(long, value_name = "URL,...", help_heading = "Member")]
    listen_peer_urls: Vec<String>,
    /// URLs for health and metrics over plain HTTP, loopback only [default: none]
    #[arg(long, value_name = "URL,...", help_heading = "Member")]
    listen_metrics_urls: Vec<String>,

    /// Peer URLs to advertise [default: the listen URLs]
    #[arg(long, value_name = "URL,...", help_heading = "Cluster")]
    initial_advertise_peer_urls: Vec<String>,
    /// Initial members of a new cluster [default: only this one]
    #[arg(long, value_name = "NAME=URL,...", help_heading = "Cluster")]
    initial_cluster: Vec<String>,
    /// Distinguishes clusters with the same member URLs [default: trireme]
    #[arg(long, value_name = "TOKEN", help_heading = "Cluster")]
    initial_cluster_token: Option<String>,
    /// Peer URLs of a running cluster to join, as a learner that is promoted once it has caught up
    #[arg(long, value_name = "URL,...", help_heading = "Cluster")]
    join: Vec<String>,
    /// With --join: stay a learner
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Cluster")]
    learner: Option<String>,
    /// The member's region; `trireme status` shows which losses the cluster survives [default: none]
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    region: Option<String>,
    /// The member's zone [default: none]
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    zone: Option<String>,
    /// Regions in which the leader should be, the best first; the same on all members [default: the voter nearest
    /// to a majority leads]
    #[arg(long, value_name = "NAME,...", help_heading = "Cluster")]
    leader_regions: Vec<String>,
    /// For `trireme store`: vote and keep the data, but avoid leading and serve no clients
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Cluster")]
    witness: Option<String>,
    /// Minisign public keys, of which one must have signed a package of `trireme upgrade apply` [default: none]
    #[arg(long, value_name = "KEY,...", help_heading = "Cluster")]
    upgrade_public_keys: Vec<String>,

    /// Serving certificate for clients
    #[arg(long, value_name = "FILE", help_heading = "Certificates")]
    cert_file: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "Certificates")]
    key_file: Option<String>,
    /// CA bundle that verifies client certificates
    #[arg(
        long,
        value_name = "FILE",
        alias = "client-ca-file",
        help_heading = "Certificates"
    )]
    trusted_ca_file: Option<String>,
    /// Peer certificate, used as server and as client
    #[arg(long, value_name = "FILE", help_heading = "Certificates")]
    peer_cert_file: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "Certificates")]
    peer_key_file: Option<String>,
    /// CA bundle that verifies peer certificates
    #[arg(
        long,
        value_name = "FILE",
        alias = "peer-client-ca-file",
        help_heading = "Certificates"
    )]
    peer_trusted_ca_file: Option<String>,
    /// Serve plain text instead of TLS, on loopback only; for testing
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Certificates")]
    insecure: Option<String>,

    /// Interval between Raft heartbeats [default: 150ms]
    #[arg(long, value_name = "TIME", help_heading = "Tuning")]
    heartbeat_interval: Option<String>,
    /// Time without a heartbeat before an election starts, or `auto`: five round trips to the farthest voter, at least 450ms [default: auto]
    #[arg(long, value_name = "TIME", help_heading = "Tuning")]
    election_timeout: Option<String>,
    /// Storage quota in live bytes; above it writes are rejected [default: 16GiB]
    #[arg(long, value_name = "SIZE", help_heading = "Tuning")]
    quota_backend_bytes: Option<String>,
    /// Size of the reserve file that is released when the disk fills up [default: 256MiB]
    #[arg(long, value_name = "SIZE", help_heading = "Tuning")]
    reserve_bytes: Option<String>,
    /// Bytes per second at which snapshots are sent to peers [default: 64MiB]
    #[arg(long, value_name = "SIZE", help_heading = "Tuning")]
    snapshot_rate_limit: Option<String>,
    /// Auto-compaction mode: periodic or revision [default: periodic]
    #[arg(long, value_name = "MODE", help_heading = "Tuning")]
    auto_compaction_mode: Option<String>,
    /// History to keep: a time (a bare number is hours) or a number of revisions; 0 leaves
    /// compaction to clients [default: 0]
    #[arg(long, value_name = "TIME|N", help_heading = "Tuning")]
    auto_compaction_retention: Option<String>,
    /// Total memory budget of the caches [default: 56MiB]
    #[arg(long, value_name = "SIZE", help_heading = "Tuning")]
    memory_budget: Option<String>,
    /// Maximum request size [default: 1536KiB]
    #[arg(long, value_name = "SIZE", help_heading = "Tuning")]
    max_request_bytes: Option<String>,
    /// Maximum number of operations in a transaction [default: 128]
    #[arg(long, value_name = "COUNT", help_heading = "Tuning")]
    max_txn_ops: Option<String>,
    /// Interval between progress notifications on idle watches that request them [default: 5s]
    #[arg(long, value_name = "TIME", help_heading = "Tuning")]
    watch_progress_notify_interval: Option<String>,
    /// Interval between corruption checks, which compare the members' hashes [default: 1m]
    #[arg(long, value_name = "TIME", help_heading = "Tuning")]
    corrupt_check_time: Option<String>,
    /// Timeout of a graceful shutdown [default: 10s]
    #[arg(long, value_name = "TIME", help_heading = "Tuning")]
    shutdown_timeout: Option<String>,

    /// A level (error, warn, info, debug, trace) or a filter such as info,raft_store::wal=debug
    /// [default: info]
    #[arg(long, value_name = "FILTER", help_heading = "Telemetry")]
    log_level: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT", help_heading = "Telemetry")]
    log_format: Option<String>,
    /// OTLP/gRPC endpoint for traces, such as http://127.0.0.1:4317 [default: none]
    #[arg(long, value_name = "URL", help_heading = "Telemetry")]
    otlp_endpoint: Option<String>,
    /// Worker threads of each async runtime; 0 follows the number of cores [default: 0]
    #[arg(long, value_name = "COUNT", help_heading = "Tuning")]
    worker_threads: Option<String>,
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;
    use clap::{CommandFactory, Parser};
    use deploy::config::{self, StandaloneStoreConfig};

    use super::*;

    fn arguments(line: &str) -> StoreArguments {
        let words = ["trireme", "store"]
            .into_iter()
            .chain(line.split_whitespace());
        match Cli::try_parse_from(words).unwrap().command {
            crate::cli::Command::Store(arguments) => *arguments,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn every_setting_has_a_flag_and_every_flag_a_setting() {
        let command = Cli::command();
        let store = command.find_subcommand("store").unwrap();
        let flags = store
            .get_arguments()
            .filter_map(|argument| argument.get_long());
        let mut flags: Vec<String> = flags.map(str::to_string).collect();
        flags.retain(|flag| !["config", "help", "version"].contains(&flag.as_str()));
        let mut keys = config::keys::<StandaloneStoreConfig>();
        flags.sort();
        keys.sort();
        assert_eq!(flags, keys);
    }

    #[test]
    fn every_setting_is_documented() {
        let documented = include_str!("../../../docs/settings.md");
        for key in config::keys::<StandaloneStoreConfig>() {
            assert!(
                documented.contains(&format!("| `{key}` |")),
                "docs/settings.md lacks {key}"
            );
        }
    }

    #[test]
    fn only_what_was_given_overrides() {
        let flags = arguments("--name a --listen-peer-urls http://a:1 --listen-peer-urls http://b:2 --client-ca-file x --insecure").flags();
        let flag = |key: &str| {
            flags
                .iter()
                .find(|(k, _)| k == key)
                .map(|(_, values)| values.join(" "))
        };
        assert_eq!(flags.len(), 4, "{flags:?}");
        assert_eq!(flag("listen-peer-urls").unwrap(), "http://a:1 http://b:2");
        assert_eq!(flag("trusted-ca-file").unwrap(), "x");
        assert_eq!(flag("insecure").unwrap(), "true");
        assert_eq!(arguments("--insecure=false").flags()[0].1, ["false"]);
        assert!(arguments("").flags().is_empty());
    }
}
