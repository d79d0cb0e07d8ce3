//! The flags for the settings of `deploy::config::upstream`, which make the roles take kubeadm's command lines.

use clap::Args;
use serde::Serialize;

/// Of every Kubernetes component.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct CommonFlags {
    /// Address to serve HTTPS on [default: 0.0.0.0]
    #[arg(long, value_name = "IP", help_heading = "HTTPS")]
    bind_address: Option<String>,
    /// Port to serve HTTPS on [default: 6443; with --bind-address, 10257 for controllers and 10259 for a scheduler]
    #[arg(long, value_name = "PORT", help_heading = "HTTPS")]
    secure_port: Option<String>,
    /// Oldest accepted TLS version: VersionTLS12 or VersionTLS13 [default: VersionTLS12]
    #[arg(long, value_name = "VERSION", help_heading = "HTTPS")]
    tls_min_version: Option<String>,
    /// Accepted cipher suites of TLS 1.2 [default: all with ECDHE and AEAD]
    #[arg(long, value_name = "SUITE,...", help_heading = "HTTPS")]
    tls_cipher_suites: Vec<String>,
    /// Feature gates; most are locked to their defaults
    #[arg(long, value_name = "NAME=BOOL,...", help_heading = "Features")]
    feature_gates: Vec<String>,
    /// Has no effect: /debug/pprof is not served
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Observation")]
    profiling: Option<String>,
    /// Verbosity, unless --log-level is set: 4 is debug, 6 is trace [default: 0]
    #[arg(short, long, value_name = "NUMBER", help_heading = "Observation")]
    v: Option<String>,
}

/// Of an API server, standalone or in a master.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ApiOptionFlags {
    /// Address to advertise to other machines, in place of --advertise-api-urls
    #[arg(long, value_name = "IP", help_heading = "API")]
    advertise_address: Option<String>,
    /// Ports for NodePort Services [default: 30000-32767]
    #[arg(long, value_name = "LOW-HIGH", help_heading = "API")]
    service_node_port_range: Option<String>,
    /// How long Events are kept; 0 is forever [default: 1h]
    #[arg(long, value_name = "TIME", help_heading = "API")]
    event_ttl: Option<String>,
    /// Private key that signs service account tokens; --service-account-key-file then has the public keys
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    service_account_signing_key_file: Option<String>,
    /// Audiences that the API accepts in tokens [default: the service account issuer]
    #[arg(long, value_name = "AUDIENCE,...", help_heading = "Access")]
    api_audiences: Vec<String>,
    /// Accept bootstrap tokens, which `trireme join` needs [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Access")]
    enable_bootstrap_token_auth: Option<String>,
    /// Allow privileged containers [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Features")]
    allow_privileged: Option<String>,
    /// Admission plugins to run in addition to the defaults
    #[arg(long, value_name = "PLUGIN,...", help_heading = "Features")]
    enable_admission_plugins: Vec<String>,
    /// Default admission plugins not to run
    #[arg(long, value_name = "PLUGIN,...", help_heading = "Features")]
    disable_admission_plugins: Vec<String>,
    /// Built-in APIs to serve or not: api/all, GROUP/VERSION or GROUP/VERSION/RESOURCE
    #[arg(long, value_name = "KEY=BOOL,...", help_heading = "Features")]
    runtime_config: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    common: CommonFlags,
}

/// Of a standalone controller manager or scheduler.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ComponentFlags {
    /// Serving certificate for health and metrics [default: self-signed]
    #[arg(long, value_name = "FILE", help_heading = "HTTPS")]
    tls_cert_file: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "HTTPS")]
    tls_private_key_file: Option<String>,
    /// CA bundle that verifies the client certificates of scrapers
    #[arg(long, value_name = "FILE", help_heading = "HTTPS")]
    client_ca_file: Option<String>,
    /// Has no effect: identity headers are never trusted
    #[arg(long, value_name = "FILE", help_heading = "HTTPS")]
    requestheader_client_ca_file: Option<String>,
    /// Kubeconfig for reviewing the tokens of scrapers
    #[arg(long, value_name = "FILE", help_heading = "HTTPS")]
    authentication_kubeconfig: Option<String>,
    /// Kubeconfig for reviewing their access to /metrics
    #[arg(long, value_name = "FILE", help_heading = "HTTPS")]
    authorization_kubeconfig: Option<String>,
    #[command(flatten)]
    #[serde(flatten)]
    common: CommonFlags,
}

/// Of a standalone controller manager.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ControllerManagerFlags {
    /// The Service network, which no node's podCIDR may overlap
    #[arg(long, value_name = "CIDR,...", help_heading = "Controllers")]
    service_cluster_ip_range: Vec<String>,
    /// Always true: each controller has its own service account
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Controllers")]
    use_service_account_credentials: Option<String>,
}

/// Of a standalone store member.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct EtcdFlags {
    /// new, or existing to join the other members of --initial-cluster [default: new]
    #[arg(long, value_name = "STATE", help_heading = "Flags of etcd")]
    initial_cluster_state: Option<String>,
    /// Require a client certificate also from users with a password
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Flags of etcd")]
    client_cert_auth: Option<String>,
    /// Always true, unless --insecure
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Flags of etcd")]
    peer_client_cert_auth: Option<String>,
    /// Has no effect
    #[arg(long, value_name = "COUNT", help_heading = "Flags of etcd")]
    snapshot_count: Option<String>,
    /// Has no effect: every write is synced
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Flags of etcd")]
    unsafe_no_fsync: Option<String>,
    /// Feature gates of etcd; they have no effect
    #[arg(long, value_name = "NAME=BOOL,...", help_heading = "Flags of etcd")]
    feature_gates: Vec<String>,
    /// Verbosity, unless --log-level is set: 4 is debug, 6 is trace [default: 0]
    #[arg(short, long, value_name = "NUMBER", help_heading = "Telemetry")]
    v: Option<String>,
}
