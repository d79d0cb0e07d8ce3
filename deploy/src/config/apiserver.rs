//! The settings of an API server (`trireme apiserver`, and `trireme server` with a member of the
//! store), named as kube-apiserver's flags where those fit.

use std::num::NonZeroU16;
use std::path::PathBuf;

use super::declare::settings;
use super::max_staleness::MaxStaleness;
use super::values::{
    AuditFormat, AuditMode, Days, LogFormat, Mebibytes, PodSecurity, Span, Threads, Url,
};
use super::{
    ApiOptions, ControlPlaneConfig, GoDuration, MemoryLimit, Problem, Settings, StoreConfig,
};

/// A master's default `cluster-cidr`, by family. Each has room for 256 nodes.
const CLUSTER_CIDR_V4: &str = "10.244.0.0/16";
const CLUSTER_CIDR_V6: &str = "fd00:10:244::/56";

/// Who may be asked what users may do.
const MODES: [&str; 5] = ["AlwaysAllow", "AlwaysDeny", "Node", "RBAC", "Webhook"];

settings! {
    /// What an API server needs besides its store.
    pub struct ApiConfig;

    section "API" {
        /// The URL to listen on for the API.
        pub listen_api_url: Url = "https://0.0.0.0:6443", scope: Local;
        /// URLs to advertise to other machines.
        pub advertise_api_urls: Vec<Url>, scope: Local, shown_default: "the listen URL";
        /// The serving certificate. Reloaded when it changes.
        pub tls_cert_file: Option<PathBuf>, scope: Local;
        /// The private key of `tls-cert-file`. Reloaded when it changes.
        pub tls_private_key_file: Option<PathBuf>, scope: Local;
    },
    section "Authentication" {
        /// The CA bundle that verifies client certificates (in `trireme apiserver` also `client-ca-file`; in
        /// `trireme server` that flag is the store's). Reloaded when it changes. Do not use the store's CA, or API
        /// users can access the store directly.
        pub api_client_ca_file: Option<PathBuf>, is_reloaded: true, change: Change::BY_ROTATION;
        /// The key that signs service account tokens (ECDSA or RSA, PEM), the same on all masters. Public keys in the
        /// file also verify tokens.
        pub service_account_key_file: Option<PathBuf>, change: Change::BY_ROTATION;
        /// Static tokens and their users, in kube-apiserver's format.
        pub token_auth_file: Option<PathBuf>;
        /// Whether requests without credentials proceed to authorization, as `system:anonymous`. `AlwaysAllow`
        /// [turns it off](#settings-that-depend-on-each-other).
        pub anonymous_auth: bool = true, scope: SharedWithTrials;
        /// An AuthenticationConfiguration: JWT authenticators, with claims or CEL expressions in their mappings and
        /// rules, and the paths that allow anonymous requests. Excludes the `oidc-*` settings. Read at start.
        pub authentication_config: Option<PathBuf>;
        /// The kubeconfig of a token authentication webhook.
        pub authentication_token_webhook_config_file: Option<PathBuf>;
        /// The version of the TokenReviews that it is sent: `v1` or `v1beta1` (upstream's default).
        pub authentication_token_webhook_version: String = "v1", value_name: "VERSION";
        /// How long the token webhook's responses are cached.
        pub authentication_token_webhook_cache_ttl: Span = "2m", unit: Millis(1_000, "1m");
        /// The OIDC issuer, an HTTPS URL other than `service-account-issuer`.
        pub oidc_issuer_url: Option<String>, value_name: "URL";
        /// The audience that OIDC tokens must have.
        pub oidc_client_id: Option<String>, value_name: "ID";
        /// The CA bundle that verifies the issuer.
        pub oidc_ca_file: Option<PathBuf>, shown_default: "the system's";
        /// The claim to use as the user name.
        pub oidc_username_claim: String = "sub", value_name: "CLAIM";
        /// The prefix of OIDC user names; `-` for none, and empty for the default.
        pub oidc_username_prefix: Option<String>, value_name: "TEXT",
            shown_default: "the issuer and `#`; none for the claim `email`";
        /// The claim to use as the groups.
        pub oidc_groups_claim: Option<String>, value_name: "CLAIM";
        /// The prefix of OIDC group names.
        pub oidc_groups_prefix: Option<String>, value_name: "TEXT";
        /// The accepted signing algorithms: `RS`, `PS` or `ES` with 256, 384 or 512. `authentication-config` accepts
        /// all.
        pub oidc_signing_algs: Vec<String> = "RS256", value_name: "ALGORITHM,...";
        /// Claims that tokens must have, as `KEY=VALUE`.
        pub oidc_required_claim: Vec<String>, value_name: "KEY=VALUE,...";
        /// The CA bundle that verifies authenticating front proxies. Reloaded when it changes.
        pub requestheader_client_ca_file: Option<PathBuf>, is_reloaded: true;
        /// The allowed common names of front proxies.
        pub requestheader_allowed_names: Vec<String>, shown_default: "all";
        /// The headers in which front proxies pass the user's name.
        pub requestheader_username_headers: Vec<String> = "X-Remote-User", value_name: "HEADER,...";
        /// The headers with the user's UID.
        pub requestheader_uid_headers: Vec<String> = "X-Remote-Uid", value_name: "HEADER,...";
        /// The headers with the user's groups.
        pub requestheader_group_headers: Vec<String> = "X-Remote-Group", value_name: "HEADER,...";
        /// The prefixes of headers with extra user attributes.
        pub requestheader_extra_headers_prefix: Vec<String> = "X-Remote-Extra-", value_name: "PREFIX,...";
        /// The client certificate for
        /// [aggregated API servers](../workloads/aggregation.md#the-front-proxys-certificate).
        pub proxy_client_cert_file: Option<PathBuf>, is_reloaded: true, shown_default: "created by the master";
        /// The private key of `proxy-client-cert-file`.
        pub proxy_client_key_file: Option<PathBuf>, is_reloaded: true, shown_default: "created by the master";
    },
    section "Authorization" {
        /// The authorizers, in order: `AlwaysAllow`, `AlwaysDeny`, `Node`, `RBAC`, `Webhook`.
        pub authorization_mode: Vec<String> = "Node,RBAC", value_name: "MODE,...";
        /// An AuthorizationConfiguration: the authorizers in order, with any number of webhooks, each with its timeout,
        /// failure policy and CEL match conditions. Replaces the other `authorization-*` settings. Read at start;
        /// `InClusterConfig` and `ABAC` are not supported.
        pub authorization_config: Option<PathBuf>;
        /// The kubeconfig of the authorization webhook.
        pub authorization_webhook_config_file: Option<PathBuf>;
        /// The version of the SubjectAccessReviews that it is sent: `v1` or `v1beta1` (upstream's default).
        pub authorization_webhook_version: String = "v1", value_name: "VERSION";
        /// How long the webhook's allow decisions are cached.
        pub authorization_webhook_cache_authorized_ttl: Span = "5m", unit: Millis(1_000, "1m");
        /// How long its other decisions are cached.
        pub authorization_webhook_cache_unauthorized_ttl: Span = "30s", unit: Millis(1_000, "1m");
    },
    section "API" {
        /// The CIDR of Service cluster IPs.
        pub service_cluster_ip_range: String = "10.96.0.0/12", value_name: "CIDR", scope: SharedWithTrials,
            change: Hazardous("existing Services keep their addresses");
        /// The fraction of HTTP/2 requests that get a GOAWAY, so that clients rebalance across servers; at most 0.02.
        /// Above 0, the clients of a load balancer also reconnect once after a server joins or restarts.
        pub goaway_chance: f64 = 0, value_name: "SHARE",
            shown_default: "`0`; `0.001` in what `trireme init` and `trireme join` write";
        /// The interval between compactions of the store, and so the lifetime of continue tokens. 0 disables them.
        pub etcd_compaction_interval: Span = "5m", unit: Millis(5_000, "5m");
        /// The greatest age of the data for reads with `resourceVersion=0`, such as `30s`; a server that cannot catch
        /// up answers 503. See [bounded staleness](../setup/multi-region.md#reads-of-bounded-staleness).
        pub max_staleness: MaxStaleness = "none", unit: Millis(500, "10s");
        /// How nodes treat [NetworkPolicies](../workloads/network-policy.md): `enforce`, `audit` or `off`. `init`,
        /// `config unset` and new `dev` clusters set `enforce`.
        pub network_policy: network_policy::Mode = "audit", scope: SharedWithTrials;
        /// What becomes of pods outside `kube-system` that violate [Pod Security](../operate/security.md#pod-security)
        /// `baseline`: `enforce`, `warn` or `off`. `migrate` sets `warn`.
        pub pod_security: Option<PodSecurity>, scope: SharedWithTrials,
            shown_default: "on masters from `init` and `join`, `enforce`, or `warn` until `upgrade finalize`; elsewhere `off`";
        /// How long the server keeps serving, with `/readyz` failing, after SIGTERM.
        pub shutdown_delay_duration: Span = 0, unit: Millis(500, "10s");
        /// Its sum with `max-mutating-requests-inflight` is the concurrency limit that API Priority and Fairness
        /// divides among the priority levels.
        pub max_requests_inflight: u32 = 400;
        /// Added to `max-requests-inflight`.
        pub max_mutating_requests_inflight: u32 = 200;
        /// Above this resident memory, creates, large lists and new watches get 429; see
        /// [operations](../operate/operations.md#memory). `auto` is 80 % of the cgroup's limit or the machine's memory;
        /// 0 is no limit.
        pub memory_limit: MemoryLimit = "auto", scope: Local, unit: Bytes(32 << 20, "4GiB");
        /// An EncryptionConfiguration for [encryption at rest](../operate/operations.md#encryption-at-rest); `init` and
        /// `secrets enable` set it. Reloaded when it changes.
        pub encryption_provider_config: Option<PathBuf>,
            change: Refused("a rollback could lose the key of stored Secrets: \
                use `trireme secrets`, or edit the file on each master");
        /// An AdmissionConfiguration with [another default Pod Security level](../operate/security.md#pod-security) and
        /// [the credentials for admission webhooks](../workloads/admission.md#credentials).
        pub admission_control_config_file: Option<PathBuf>;
    },
    section "Tracing" {
        /// A [TracingConfiguration](../operate/tracing.md#sending-traces) with the collector and the sampling rate.
        pub tracing_config_file: Option<PathBuf>;
    },
    section "Audit" {
        /// An audit Policy (`audit.k8s.io/v1`).
        pub audit_policy_file: Option<PathBuf>;
        /// The audit log, one event per line; `-` is standard output.
        pub audit_log_path: Option<PathBuf>;
        /// `blocking`: while the log is 4 MiB behind, audited requests wait, and fail with 503 after 30 s. `batch`
        /// drops their events instead. With `blocking-strict`, a request also fails with 500 unless its
        /// `RequestReceived` event, if the policy has one, was written.
        pub audit_log_mode: AuditMode = "blocking";
        /// `json`, or `legacy` for a line of text with a few fields.
        pub audit_log_format: AuditFormat = "json";
        /// The size in megabytes at which the log is rotated; `1GiB` works too. 0 means 100.
        pub audit_log_maxsize: Mebibytes = 0, unit: AtMost(1_000_000, "megabytes", "100"), shown_default: "`100`";
        /// The number of rotated logs to keep; 0 keeps all.
        pub audit_log_maxbackup: usize = 0;
        /// The maximum age of rotated logs in days; `30d` works too. 0 is forever.
        pub audit_log_maxage: Days = 0, unit: AtMost(36_500, "days", "30");
        /// The kubeconfig of the audit webhook.
        pub audit_webhook_config_file: Option<PathBuf>;
        /// The most events in one request to it.
        pub audit_webhook_batch_max_size: NonZeroU16 = 400;
        /// How long an event waits for its batch to fill. It needs a unit.
        pub audit_webhook_batch_max_wait: GoDuration = "30s";
    },
    section "Connections to kubelets" {
        /// The client certificate for kubelets. Reloaded when it changes.
        pub kubelet_client_certificate: Option<PathBuf>, scope: Local;
        /// The private key of `kubelet-client-certificate`. Reloaded when it changes.
        pub kubelet_client_key: Option<PathBuf>, scope: Local;
        /// The CA bundle that verifies kubelets. Without it, any certificate is accepted. Trireme's node agents are
        /// verified by the [node serving authority](#connections-to-kubelets).
        pub kubelet_certificate_authority: Option<PathBuf>;
        /// The node address types to reach kubelets by, in order of preference. In `trireme server` the default has
        /// `InternalIP` first, unless `kubelet-certificate-authority` is set.
        pub kubelet_preferred_address_types: Vec<String> = "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP",
            value_name: "TYPE,...";
    },
    include {
        /// Further flags of kube-apiserver.
        pub options: ApiOptions;
    },
    derived {
        /// Not a setting: a master's `allocate-node-cidrs`, which admission needs.
        pub allocates_pod_ranges: bool;
        /// Not a setting: whether `init` or `join` set the master up, so that it confines tenants by default.
        pub confines_tenants: bool;
    },
}

impl ApiConfig {
    fn problems(&self) -> Vec<Problem> {
        let needed = [
            (
                "tls-cert-file",
                &self.tls_cert_file,
                "the serving certificate",
            ),
            (
                "tls-private-key-file",
                &self.tls_private_key_file,
                "the key of tls-cert-file",
            ),
        ];
        let missing = needed.into_iter().filter(|(_, file, _)| file.is_none());
        let mut problems: Vec<Problem> = missing
            .map(|(key, _, what)| Problem {
                key,
                message: format!("set it to {what}: the API is served over TLS only"),
            })
            .collect();
        if !(0.0..=0.02).contains(&self.goaway_chance) {
            problems.push(Problem {
                key: "goaway-chance",
                message: "use a fraction from 0 to 0.02".into(),
            });
        }
        if self.proxy_client_cert_file.is_some() != self.proxy_client_key_file.is_some() {
            problems.push(Problem {
                key: "proxy-client-cert-file",
                message: "set both this and proxy-client-key-file, or neither".into(),
            });
        }
        if self.kubelet_client_certificate.is_some() != self.kubelet_client_key.is_some() {
            problems.push(Problem {
                key: "kubelet-client-certificate",
                message: "set both this and kubelet-client-key, or neither".into(),
            });
        }
        problems.extend(self.access_problems());
        problems.extend(self.oidc_conflict());
        problems.extend(self.option_problems());
        if !self.listen_api_url.secure {
            problems.push(Problem {
                key: "listen-api-url",
                message: "use https: the API is served over TLS only".into(),
            });
        }
        problems
    }
}

impl ApiConfig {
    /// What is wrong with who may ask and who says what they may do.
    fn access_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut wrong = |key, message: String| problems.push(Problem { key, message });
        if self.oidc_issuer_url.is_some() != self.oidc_client_id.is_some() {
            let message = "set both this and oidc-client-id, or neither".into();
            wrong("oidc-issuer-url", message);
        }
        let unknown = |mode: &&String| !MODES.contains(&mode.as_str());
        if let Some(mode) = self.authorization_mode.iter().find(unknown) {
            let message = format!("{mode:?} is not known; use any of {}", MODES.join(", "));
            wrong("authorization-mode", message);
        }
        if self.authorization_config.is_some()
            && self.authorization_mode != Self::default().authorization_mode
        {
            let message = "set this or authorization-mode, not both".into();
            wrong("authorization-config", message);
        }
        let asks = self.authorization_mode.iter().any(|mode| mode == "Webhook");
        if asks != self.authorization_webhook_config_file.is_some() {
            let message = "set both this and Webhook in authorization-mode, or neither".into();
            wrong("authorization-webhook-config-file", message);
        }
        problems
    }
}

settings! {
    /// The settings of a master: a member of the store with an API server, controllers and scheduler.
    pub struct ServerConfig;

    include {
        /// The member of the store.
        pub store: StoreConfig;
        /// The API server.
        pub api: ApiConfig;
        /// The controllers and the scheduler.
        pub control_plane: ControlPlaneConfig;
        /// The machine provider, and what uses it.
        pub machines: super::MachinesConfig;
        /// Spare masters.
        pub spares: super::SparesConfig;
        /// The virtual IP address of the API.
        pub vip: super::VipConfig;
        /// Scheduled backups and the continuous archive.
        pub backup: super::BackupConfig;
    },
    section "API" {
        /// Masters only: additional names and addresses in the serving certificate from `init` or `join`.
        pub tls_san: Vec<String>;
    },
    section "Backups" {
        /// Written by [`backup restore --trial`](../operate/backups.md#a-trial-restore): the master opens no
        /// connections, and rejects `vip`, a `backup-target` and bootstrap tokens.
        pub trial: bool = false, change: Change::FIXED;
    },
}

impl Settings for ServerConfig {
    const PROGRAMS: &'static [&'static str] = &[
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ];

    /// Settings for real nodes. They are defaults, not lines that `init` writes, so that existing
    /// masters get them with an upgrade.
    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        let (api, controllers) = (&mut self.api, &mut self.control_plane.controllers);
        api.set_urls(is_given);
        api.options
            .common
            .base
            .set_log_level(&mut self.store.log_level, is_given);
        // Certificates that are verified against the dialed address may name the hostname only.
        if !is_given("kubelet-preferred-address-types")
            && api.kubelet_certificate_authority.is_none()
        {
            let types = &mut api.kubelet_preferred_address_types;
            types.sort_by_key(|kind| kind != "InternalIP");
        }
        if !is_given("allocate-node-cidrs") {
            controllers.allocate_node_cidrs = true;
        }
        api.allocates_pod_ranges = controllers.allocate_node_cidrs;
        if !is_given("cluster-cidr") {
            let families = api.service_cluster_ip_range.split(',');
            let of_family = |range: &str| match range.contains(':') {
                true => CLUSTER_CIDR_V6.to_string(),
                false => CLUSTER_CIDR_V4.to_string(),
            };
            controllers.cluster_cidr = families.map(of_family).collect();
        }
    }

    fn resolve(&mut self) {
        self.store.resolve();
        self.control_plane.controllers.resolve();
    }

    fn problems(&self) -> Vec<Problem> {
        let mut control_plane = self.control_plane.problems();
        control_plane.extend(self.store.witness.then(|| Problem {
            key: "witness",
            message: "a witness has no API server: run it with `trireme store`".into(),
        }));
        control_plane.extend(super::ingress::problems(self));
        control_plane.extend(super::machines::problems(self));
        control_plane.extend(super::trial::problems(self));
        control_plane.extend(self.spares.problems(&self.store));
        control_plane.extend(self.vip.problems(&self.api));
        control_plane.extend(self.api.options.master_problems(&self.control_plane));
        control_plane.extend(self.backup.problems(&self.store.data_dir));
        [self.store.problems(), self.api.problems(), control_plane].concat()
    }
}

settings! {
    /// The settings of an API server whose store is elsewhere.
    pub struct ApiServerConfig;

    section "Standalone API server" {
        /// The server's name; unique in the cluster.
        pub name: String = "default";
        /// The client URLs of the store, or of etcd.
        pub etcd_servers: Vec<Url> = "https://127.0.0.1:2379";
        /// The CA bundle that verifies the store.
        pub etcd_cafile: Option<PathBuf>;
        /// The client certificate for the store.
        pub etcd_certfile: Option<PathBuf>;
        /// The private key of `etcd-certfile`.
        pub etcd_keyfile: Option<PathBuf>;
        /// The log level or filter.
        pub log_level: String = "info", value_name: "LEVEL";
        /// `text` or `json`; to stderr.
        pub log_format: LogFormat = "text";
        /// The OTLP endpoint for [traces](../operate/tracing.md).
        pub otlp_endpoint: Option<String>, value_name: "URL";
        /// The requests in a million that [start a trace](../operate/tracing.md#sampling).
        pub tracing_sampling_rate_per_million: Option<u32>,
            shown_default: "that of `tracing-config-file` or `OTEL_TRACES_SAMPLER`, or else all";
        /// The worker threads of each async runtime; 0 follows the number of cores.
        pub worker_threads: Threads = 0;
    },
    include {
        /// The API server.
        pub api: ApiConfig;
        /// The flags that test frameworks pass.
        pub standalone: super::StandaloneApiOptions;
    },
}

impl Settings for ApiServerConfig {
    const PROGRAMS: &'static [&'static str] = &["kube-apiserver"];

    const ALIASES: &'static [(&'static str, &'static str)] =
        &[("client-ca-file", "api-client-ca-file")];

    fn set_defaults(&mut self, is_given: &dyn Fn(&str) -> bool) {
        self.standalone.apply(&mut self.api);
        self.api.set_urls(is_given);
        self.api
            .options
            .common
            .base
            .set_log_level(&mut self.log_level, is_given);
    }

    fn problems(&self) -> Vec<Problem> {
        let mut problems = self.api.problems();
        problems.extend(self.standalone.problems());
        let rate = self.tracing_sampling_rate_per_million;
        problems.extend(super::store::sampling_problem(rate));
        if self.etcd_servers.is_empty() {
            problems.push(Problem {
                key: "etcd-servers",
                message: "list the client URL of at least one store member".into(),
            });
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ControllerManagerConfig, Sources, load};
    use super::*;

    #[test]
    fn a_master_has_the_settings_of_both() {
        let config: ServerConfig = load(&Sources::of_flags(&[
            ("name", "a"),
            ("insecure", "true"),
            ("listen-client-urls", "http://127.0.0.1:1"),
            ("listen-peer-urls", "http://127.0.0.1:2"),
            ("tls-cert-file", "c"),
            ("tls-private-key-file", "k"),
            ("listen-api-url", "https://127.0.0.1:3"),
        ]))
        .unwrap();
        assert_eq!(config.store.name, "a");
        assert_eq!(config.api.listen_api_url.port, 3);
        let unknown = load::<ServerConfig>(&Sources::of_flags(&[("listen-api-urls", "x")]));
        let error = unknown.unwrap_err().to_string();
        assert!(error.contains("did you mean `listen-api-url`"), "{error}");
    }

    /// The file that `trireme init` wrote at commit 56325f7.
    const OLD_MASTER: &str = "\
name: a
data-dir: /var/lib/trireme
listen-client-urls: [https://0.0.0.0:2379]
advertise-client-urls: [https://10.0.0.1:2379]
listen-peer-urls: [https://0.0.0.0:2380]
initial-advertise-peer-urls: [https://10.0.0.1:2380]
initial-cluster: [a=https://10.0.0.1:2380]
cert-file: /etc/trireme/pki/store.crt
key-file: /etc/trireme/pki/store.key
trusted-ca-file: /etc/trireme/pki/ca.crt
peer-cert-file: /etc/trireme/pki/peer.crt
peer-key-file: /etc/trireme/pki/peer.key
peer-trusted-ca-file: /etc/trireme/pki/peer-ca.crt
advertise-api-urls: [https://10.0.0.1:6443]
tls-cert-file: /etc/trireme/pki/api.crt
tls-private-key-file: /etc/trireme/pki/api.key
api-client-ca-file: /etc/trireme/pki/api-ca.crt
service-account-key-file: /etc/trireme/pki/service-accounts.key
goaway-chance: '0.001'
kubelet-client-certificate: /etc/trireme/pki/kubelet-client.crt
kubelet-client-key: /etc/trireme/pki/kubelet-client.key
root-ca-file: /etc/trireme/pki/api-ca.crt
cluster-signing-cert-file: /etc/trireme/pki/api-ca.crt
cluster-signing-key-file: /etc/trireme/pki/api-ca.key
";

    /// The preferred address type, whether node CIDRs are allocated, and the cluster CIDR.
    fn node_settings(added: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("server.yaml");
        let text = OLD_MASTER.replace("/etc/trireme/pki", dir.path().to_str().unwrap());
        std::fs::write(&path, text + added).unwrap();
        for name in "ca.crt store.crt store.key peer-ca.crt peer.crt peer.key".split(' ') {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let sources = Sources {
            file: Some(path),
            ..Sources::default()
        };
        let config: ServerConfig = load(&sources).unwrap();
        let controllers = config.control_plane.controllers;
        format!(
            "{} {} {}",
            config.api.kubelet_preferred_address_types[0],
            controllers.allocate_node_cidrs,
            controllers.cluster_cidr.join(",")
        )
    }

    #[test]
    fn an_old_master_gets_the_defaults_for_real_nodes_and_keeps_explicit_settings() {
        for (added, expected) in [
            ("", "InternalIP true 10.244.0.0/16"),
            (
                "allocate-node-cidrs: false",
                "InternalIP false 10.244.0.0/16",
            ),
            ("cluster-cidr: 10.0.0.0/12", "InternalIP true 10.0.0.0/12"),
            (
                "kubelet-preferred-address-types: Hostname,InternalIP",
                "Hostname true 10.244.0.0/16",
            ),
            (
                "kubelet-certificate-authority: ca.crt",
                "Hostname true 10.244.0.0/16",
            ),
            (
                "service-cluster-ip-range: fd00:96::/112,10.96.0.0/12",
                "InternalIP true fd00:10:244::/56,10.244.0.0/16",
            ),
        ] {
            assert_eq!(node_settings(added), expected, "{added}");
        }
    }

    #[test]
    fn standalone_components_keep_upstream_s_defaults() {
        let tls = [("tls-cert-file", "c"), ("tls-private-key-file", "k")];
        let server: ApiServerConfig = load(&Sources::of_flags(&tls)).unwrap();
        assert_eq!(
            server.api.kubelet_preferred_address_types.join(","),
            "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP"
        );
        let manager: ControllerManagerConfig =
            load(&Sources::of_flags(&[("kubeconfig", "k")])).unwrap();
        assert!(!manager.controllers.allocate_node_cidrs);
    }

    #[test]
    fn who_may_ask_is_said_completely() {
        let wrong = |flags: &[(&str, &str)]| {
            let tls = [("tls-cert-file", "c"), ("tls-private-key-file", "k")];
            let all = [&tls, flags].concat();
            load::<ApiServerConfig>(&Sources::of_flags(&all)).map_err(|error| error.to_string())
        };
        let config = wrong(&[("authorization-mode", "Node,RBAC")]).unwrap();
        assert_eq!(config.api.authorization_mode, ["Node", "RBAC"]);
        let both = wrong(&[
            ("authorization-config", "a"),
            ("authorization-mode", "RBAC"),
        ]);
        assert!(both.unwrap_err().contains("not both"));
        for (flags, key) in [
            (
                &[("authorization-mode", "Webhook")],
                "authorization-webhook-config-file",
            ),
            (&[("authorization-mode", "ABAC")], "\"ABAC\" is not known"),
            (&[("oidc-issuer-url", "https://a")], "oidc-client-id"),
        ] {
            let error = wrong(flags).unwrap_err();
            assert!(error.contains(key), "{error}");
        }
    }

    #[test]
    fn a_server_without_a_certificate_is_refused() {
        let error = load::<ApiServerConfig>(&Sources::of_flags(&[]))
            .unwrap_err()
            .to_string();
        assert!(error.contains("tls-cert-file"), "{error}");
    }
}
