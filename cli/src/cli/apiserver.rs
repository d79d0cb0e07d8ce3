//! The flags of `trireme apiserver` and `trireme server`: one for every setting of the configuration
//! file, named alike.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use super::control_plane::ControlPlaneFlags;
use super::store::{StoreFlags, given};
use super::upstream::ApiOptionFlags;

/// `trireme server`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme server --config /etc/trireme/server.yaml
  trireme server --config /etc/trireme/server.yaml --listen-api-url https://10.0.0.1:6443")]
pub(crate) struct ServerArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    certificates: super::backup::CertificateFlags,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    api: ApiFlags,
    #[command(flatten)]
    control_plane: ControlPlaneFlags,
    #[command(flatten)]
    backup: super::archive::BackupFlags,
    #[command(flatten)]
    vip: VipFlags,
    #[command(flatten)]
    spares: SparesFlags,
    #[command(flatten)]
    trial: super::backup::TrialFlags,
}

#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct VipFlags {
    /// An unused IP address in the masters' subnet, which one ready master holds for the API
    #[arg(long, value_name = "ADDRESS", help_heading = "Virtual IP")]
    vip: Option<String>,
    /// The interface for it [default: the one whose subnet contains it]
    #[arg(long, value_name = "NAME", help_heading = "Virtual IP")]
    vip_interface: Option<String>,
}

#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct SparesFlags {
    /// With --join: join without a vote, and be promoted when a voter is dead
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Spare masters")]
    spare: Option<String>,
    /// How long a voter is silent before a spare replaces it; 0s for never [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = "Spare masters")]
    dead_voter_timeout: Option<String>,
}

impl ServerArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        let serving = [
            given(&self.store),
            given(&self.api),
            given(&self.certificates),
        ]
        .concat();
        [
            serving,
            given(&self.vip),
            given(&self.spares),
            given(&self.trial),
            given(&self.control_plane),
            given(&self.backup),
        ]
        .concat()
    }
}

/// `trireme apiserver`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trireme apiserver --config /etc/trireme/apiserver.yaml
  trireme apiserver --config /etc/trireme/apiserver.yaml --etcd-servers https://10.0.0.1:2379,https://10.0.0.2:2379")]
pub(crate) struct ApiServerArguments {
    /// YAML configuration file
    #[arg(long, value_name = "FILE", env = "TRIREME_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    own: ApiServerFlags,
    #[command(flatten)]
    api: ApiFlags,
}

impl ApiServerArguments {
    /// The flags that were given, by key.
    pub(crate) fn flags(&self) -> Vec<(String, Vec<String>)> {
        [given(&self.own), given(&self.api)].concat()
    }
}

#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ApiServerFlags {
    /// The server's name; unique in the cluster [default: default]
    #[arg(long, value_name = "NAME", help_heading = "Server")]
    name: Option<String>,
    /// The same as --api-client-ca-file
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "api_client_ca_file",
        help_heading = "API"
    )]
    client_ca_file: Option<String>,
    /// Client URLs of the store, or of etcd [default: https://127.0.0.1:2379]
    #[arg(long, value_name = "URL,...", help_heading = "Store")]
    etcd_servers: Vec<String>,
    /// CA bundle that verifies the store
    #[arg(long, value_name = "FILE", help_heading = "Store")]
    etcd_cafile: Option<String>,
    /// Client certificate for the store
    #[arg(long, value_name = "FILE", help_heading = "Store")]
    etcd_certfile: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "Store")]
    etcd_keyfile: Option<String>,
    /// Prefix of all keys; only /registry is supported
    #[arg(long, value_name = "PREFIX", help_heading = "Store")]
    etcd_prefix: Option<String>,
    /// Directory of apiserver.crt and apiserver.key, unless --tls-cert-file is set; a self-signed pair is
    /// created if both are missing
    #[arg(long, value_name = "DIR", help_heading = "API")]
    cert_dir: Option<String>,
    /// The only admission plugins to run, in place of the defaults
    #[arg(long, value_name = "PLUGIN,...", help_heading = "Features")]
    admission_control: Option<String>,
    /// With false, an in-flight limit of 0 means no limit [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "Features")]
    enable_priority_and_fairness: Option<String>,
    /// Has no effect: the type is always lease
    #[arg(long, value_name = "TYPE", help_heading = "Features")]
    endpoint_reconciler_type: Option<String>,
    /// Log level or filter [default: info]
    #[arg(long, value_name = "LEVEL", help_heading = "Observation")]
    log_level: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT", help_heading = "Observation")]
    log_format: Option<String>,
    /// OTLP/gRPC endpoint for traces [default: none]
    #[arg(long, value_name = "URL", help_heading = "Observation")]
    otlp_endpoint: Option<String>,
    /// Worker threads of each async runtime; 0 follows the number of cores [default: 0]
    #[arg(long, value_name = "COUNT", help_heading = "Tuning")]
    worker_threads: Option<String>,
}

/// All values are texts here: the configuration reads and checks them, whatever their source.
#[derive(Debug, Args, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ApiFlags {
    /// URL to listen on for the API [default: https://0.0.0.0:6443]
    #[arg(long, value_name = "URL", help_heading = "API")]
    listen_api_url: Option<String>,
    /// URLs to advertise to other machines [default: the listen URL]
    #[arg(long, value_name = "URL,...", help_heading = "API")]
    advertise_api_urls: Vec<String>,
    /// Serving certificate
    #[arg(long, value_name = "FILE", help_heading = "API")]
    tls_cert_file: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "API")]
    tls_private_key_file: Option<String>,
    /// CA bundle that verifies client certificates
    #[arg(long, value_name = "FILE", help_heading = "API")]
    api_client_ca_file: Option<String>,
    /// Private key that signs service account tokens
    #[arg(long, value_name = "FILE", help_heading = "API")]
    service_account_key_file: Option<String>,
    /// Issuer of service account tokens [default: https://kubernetes.default.svc.cluster.local]
    #[arg(long, value_name = "URL", help_heading = "API")]
    service_account_issuer: Option<String>,
    /// Static token file, in kube-apiserver's format
    #[arg(long, value_name = "FILE", help_heading = "API")]
    token_auth_file: Option<String>,
    /// Allow anonymous requests, subject to authorization [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", require_equals = true, help_heading = "API")]
    anonymous_auth: Option<String>,
    /// AuthenticationConfiguration file with JWT authenticators [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    authentication_config: Option<String>,
    /// Kubeconfig of a token authentication webhook [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    authentication_token_webhook_config_file: Option<String>,
    /// Version of the TokenReviews that it is sent: v1 or v1beta1 [default: v1]
    #[arg(long, value_name = "VERSION", help_heading = "Access")]
    authentication_token_webhook_version: Option<String>,
    /// How long the token webhook's responses are cached [default: 2m]
    #[arg(long, value_name = "TIME", help_heading = "Access")]
    authentication_token_webhook_cache_ttl: Option<String>,
    /// OIDC issuer URL [default: none]
    #[arg(long, value_name = "URL", help_heading = "Access")]
    oidc_issuer_url: Option<String>,
    /// OIDC client ID: the audience that tokens must have
    #[arg(long, value_name = "ID", help_heading = "Access")]
    oidc_client_id: Option<String>,
    /// CA bundle that verifies the OIDC issuer [default: the system's]
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    oidc_ca_file: Option<String>,
    /// OIDC claim to use as the user name [default: sub]
    #[arg(long, value_name = "CLAIM", help_heading = "Access")]
    oidc_username_claim: Option<String>,
    /// Prefix of OIDC user names; - for none [default: the issuer and #]
    #[arg(long, value_name = "TEXT", help_heading = "Access")]
    oidc_username_prefix: Option<String>,
    /// OIDC claim to use as the groups [default: none]
    #[arg(long, value_name = "CLAIM", help_heading = "Access")]
    oidc_groups_claim: Option<String>,
    /// Prefix of OIDC group names [default: none]
    #[arg(long, value_name = "TEXT", help_heading = "Access")]
    oidc_groups_prefix: Option<String>,
    /// Accepted OIDC signing algorithms [default: RS256]
    #[arg(long, value_name = "ALGORITHM,...", help_heading = "Access")]
    oidc_signing_algs: Vec<String>,
    /// Claims that tokens must have [default: none]
    #[arg(long, value_name = "KEY=VALUE,...", help_heading = "Access")]
    oidc_required_claim: Vec<String>,
    /// CA bundle that verifies authenticating front proxies [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    requestheader_client_ca_file: Option<String>,
    /// Allowed common names of front proxies [default: any]
    #[arg(long, value_name = "NAME,...", help_heading = "Access")]
    requestheader_allowed_names: Vec<String>,
    /// Headers with the user's name [default: X-Remote-User]
    #[arg(long, value_name = "HEADER,...", help_heading = "Access")]
    requestheader_username_headers: Vec<String>,
    /// Headers with the user's UID [default: X-Remote-Uid]
    #[arg(long, value_name = "HEADER,...", help_heading = "Access")]
    requestheader_uid_headers: Vec<String>,
    /// Headers with groups [default: X-Remote-Group]
    #[arg(long, value_name = "HEADER,...", help_heading = "Access")]
    requestheader_group_headers: Vec<String>,
    /// Prefixes of headers with extra user attributes [default: X-Remote-Extra-]
    #[arg(long, value_name = "PREFIX,...", help_heading = "Access")]
    requestheader_extra_headers_prefix: Vec<String>,
    /// Authorizers, in order: AlwaysAllow, AlwaysDeny, Node, RBAC, Webhook [default: Node,RBAC]
    #[arg(long, value_name = "MODE,...", help_heading = "Access")]
    authorization_mode: Vec<String>,
    /// AuthorizationConfiguration, in place of the modes and the webhook's settings
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    authorization_config: Option<String>,
    /// Kubeconfig of the authorization webhook
    #[arg(long, value_name = "FILE", help_heading = "Access")]
    authorization_webhook_config_file: Option<String>,
    /// Version of the SubjectAccessReviews that it is sent: v1 or v1beta1 [default: v1]
    #[arg(long, value_name = "VERSION", help_heading = "Access")]
    authorization_webhook_version: Option<String>,
    /// How long the webhook's allow decisions are cached [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = "Access")]
    authorization_webhook_cache_authorized_ttl: Option<String>,
    /// How long the webhook's other decisions are cached [default: 30s]
    #[arg(long, value_name = "TIME", help_heading = "Access")]
    authorization_webhook_cache_unauthorized_ttl: Option<String>,
    /// CIDR of Service cluster IPs [default: 10.96.0.0/12]
    #[arg(long, value_name = "CIDR", help_heading = "API")]
    service_cluster_ip_range: Option<String>,
    /// Fraction of HTTP/2 requests that get a GOAWAY, so that clients rebalance [default: 0]
    #[arg(long, value_name = "SHARE", help_heading = "API")]
    goaway_chance: Option<String>,
    /// Interval between compactions of the store; 0 disables them [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = "API")]
    etcd_compaction_interval: Option<String>,
    /// Greatest age of the data for reads with resourceVersion=0; older data gets 503 [default: none]
    #[arg(long, value_name = "TIME", help_heading = "API")]
    max_staleness: Option<String>,
    /// How nodes treat NetworkPolicies: enforce, audit or off [default: audit]
    #[arg(long, value_name = "MODE", help_heading = "API")]
    network_policy: Option<String>,
    /// How long to keep serving, with /readyz failing, after SIGTERM [default: 0]
    #[arg(long, value_name = "TIME", help_heading = "API")]
    shutdown_delay_duration: Option<String>,
    /// Added to --max-mutating-requests-inflight, the concurrency limit of Priority and Fairness
    /// [default: 400]
    #[arg(long, value_name = "NUMBER", help_heading = "API")]
    max_requests_inflight: Option<String>,
    /// Added to --max-requests-inflight to give that concurrency limit [default: 200]
    #[arg(long, value_name = "NUMBER", help_heading = "API")]
    max_mutating_requests_inflight: Option<String>,
    /// Resident memory above which creates, large lists and new watches are rejected; 0 is no limit
    /// [default: auto, 80% of the memory of the cgroup or machine]
    #[arg(long, value_name = "SIZE", help_heading = "API")]
    memory_limit: Option<String>,
    /// EncryptionConfiguration file for encryption at rest [default: none]
    #[arg(long, value_name = "FILE", help_heading = "API")]
    encryption_provider_config: Option<String>,
    /// AdmissionConfiguration file for PodSecurity and the credentials of webhooks [default: none]
    #[arg(long, value_name = "FILE", help_heading = "API")]
    admission_control_config_file: Option<String>,
    /// Audit policy file [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Audit")]
    audit_policy_file: Option<String>,
    /// Audit log file; - is standard output [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Audit")]
    audit_log_path: Option<String>,
    /// Size in megabytes at which the audit log is rotated [default: 100]
    #[arg(long, value_name = "NUMBER", help_heading = "Audit")]
    audit_log_maxsize: Option<String>,
    /// Number of rotated audit logs to keep [default: all]
    #[arg(long, value_name = "NUMBER", help_heading = "Audit")]
    audit_log_maxbackup: Option<String>,
    /// Days to keep rotated audit logs [default: forever]
    #[arg(long, value_name = "NUMBER", help_heading = "Audit")]
    audit_log_maxage: Option<String>,
    /// Kubeconfig of the audit webhook [default: none]
    #[arg(long, value_name = "FILE", help_heading = "Audit")]
    audit_webhook_config_file: Option<String>,
    /// Client certificate for aggregated API servers [default: one that the master creates]
    #[arg(long, value_name = "FILE", help_heading = "API")]
    proxy_client_cert_file: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "API")]
    proxy_client_key_file: Option<String>,
    /// Client certificate for kubelets
    #[arg(long, value_name = "FILE", help_heading = "API")]
    kubelet_client_certificate: Option<String>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", help_heading = "API")]
    kubelet_client_key: Option<String>,
    /// The authorities of kubelets' certificates [default: all certificates will do]
    #[arg(long, value_name = "FILE", help_heading = "API")]
    kubelet_certificate_authority: Option<String>,
    /// Node address types to reach kubelets by, in order of preference [default:
    /// Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP; InternalIP first in a master]
    #[arg(long, value_name = "TYPE,...", help_heading = "API")]
    kubelet_preferred_address_types: Vec<String>,
    #[command(flatten)]
    #[serde(flatten)]
    options: ApiOptionFlags,
}
