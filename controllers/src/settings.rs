//! How controllers are set up; the defaults are upstream's.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::values::ip::Cidr;

/// Settings of all controllers.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    /// Which controllers run: names, `-name` for not, `*` for all that are on by default.
    pub controllers: Vec<String>,
    /// The name of the cluster.
    pub cluster_name: String,
    /// The certificates, in PEM, by which pods know API servers; empty: pods are told none.
    pub root_ca: String,
    /// The file that `root_ca` was read from. Its changes are published too.
    pub root_ca_file: Option<PathBuf>,
    /// So many pods that have ended are kept; 0 keeps all.
    pub terminated_pod_threshold: usize,
    /// Signs the tokens of service accounts that are kept in secrets; none: nobody here does.
    pub token_signer: Option<TokenSigner>,
    /// So long a token in a secret may go unused before it is marked, and then before it goes.
    pub legacy_token_period: Duration,
    /// The interval at which every object is synced although nothing woke it.
    pub resync_period: Duration,
    /// A node that sends no heartbeat for this long is marked unreachable.
    pub node_monitor_grace_period: Duration,
    /// How fast failed nodes are tainted for eviction.
    pub eviction_rates: crate::node_lifecycle::plan::zones::Rates,
    /// The numbers of workers that replace the controllers' own, by controller.
    pub workers: BTreeMap<&'static str, usize>,
    /// The limit on each controller's requests.
    pub request_rate: Option<client::throttle::Rate>,
    /// Whether an unready node keeps its mounted volumes until it is tainted `out-of-service`.
    pub disable_force_detach_on_timeout: bool,
    /// Whether masters power off silent nodes. No timeout then detaches a volume, even from a deleted Node.
    pub has_fencing: bool,
    /// How long nodes keep the directory of a deleted local-path volume.
    pub deleted_volume_retention: Duration,
    /// From which blocks nodes get their pods' addresses.
    pub node_ipam: crate::node_ipam::Settings,
    /// The pod traffic that nodes encrypt; `None` keeps the cluster's mode.
    pub pod_encryption: Option<client::pod_encryption::Mode>,
    /// The networks of pods, to whose parts a cloud keeps routes.
    pub pod_networks: Vec<Cidr>,
    /// Which place the cluster runs in.
    pub cloud: crate::cloud::Config,
    /// Times and tolerance of autoscalers.
    pub autoscaling: crate::horizontal_pod_autoscaling::plan::Settings,
    /// Who signs certificates that are asked for; without, nobody does.
    pub signer: Option<Signer>,
    /// The settings of controllers in another crate.
    pub extension: Extension,
}

/// At most one value, of a type that this crate does not know.
#[derive(Debug, Clone, Default)]
pub struct Extension(Option<Arc<dyn Any + Send + Sync>>);

impl Extension {
    /// Replaces the value.
    pub fn set(&mut self, value: impl Any + Send + Sync) {
        self.0 = Some(Arc::new(value));
    }

    /// The value, if it has this type.
    pub fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.0.clone()?.downcast().ok()
    }
}

impl PartialEq for Extension {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            (own, other) => own.is_none() && other.is_none(),
        }
    }
}

/// Signs tokens.
#[derive(Clone)]
pub struct TokenSigner(Arc<Sign>);

type Sign = dyn Fn(&str) -> Result<String, String> + Send + Sync;

impl TokenSigner {
    /// A signer that makes a token of claims, in JSON, or says why it cannot.
    pub fn new(sign: impl Fn(&str) -> Result<String, String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(sign))
    }

    pub(crate) fn sign(&self, claims: &str) -> Result<String, String> {
        (self.0)(claims)
    }
}

impl fmt::Debug for TokenSigner {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("TokenSigner")
    }
}

/// Two are the same if they are one.
impl PartialEq for TokenSigner {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The authority that signs certificates which are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signer {
    /// The file with its certificate.
    pub certificate: PathBuf,
    /// The file with its key.
    pub key: PathBuf,
    /// The longest that its certificates live.
    pub life: Duration,
}

impl Signer {
    /// An authority whose certificates live a year, as upstream's do.
    pub fn new(certificate: PathBuf, key: PathBuf) -> Self {
        const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
        Self {
            certificate,
            key,
            life: YEAR,
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            controllers: vec!["*".to_string()],
            cluster_name: "kubernetes".to_string(),
            root_ca: String::new(),
            root_ca_file: None,
            terminated_pod_threshold: 12_500,
            token_signer: None,
            legacy_token_period: Duration::from_secs(365 * 24 * 60 * 60),
            resync_period: Duration::from_secs(10 * 60),
            node_monitor_grace_period: Duration::from_secs(50),
            eviction_rates: Default::default(),
            workers: BTreeMap::new(),
            request_rate: None,
            disable_force_detach_on_timeout: false,
            has_fencing: false,
            deleted_volume_retention: Duration::from_secs(24 * 60 * 60),
            node_ipam: crate::node_ipam::Settings::default(),
            pod_encryption: None,
            pod_networks: Vec::new(),
            cloud: crate::cloud::Config::None,
            autoscaling: crate::horizontal_pod_autoscaling::plan::Settings::default(),
            signer: None,
            extension: Extension::default(),
        }
    }
}
