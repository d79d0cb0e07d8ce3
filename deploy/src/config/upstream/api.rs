//! The flags of kube-apiserver that select what the API serves and admits.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use api::minor::Minor;
use api::resources::resources;

use super::gates::{self, PLUGIN_GATES};
use super::runtime::{self, Switch};
use super::values::{EmulatedVersion, GoDuration, PortRange};
use super::{CommonOptions, TokenOptions, plugins, problem};
use crate::config::declare::settings;
use crate::config::values::Url;
use crate::config::{ApiConfig, ControlPlaneConfig, Problem};

/// The scheduler places no pod until it has listed these.
const SCHEDULER_INPUTS: &str = "pods bindings nodes namespaces services replicationcontrollers replicasets \
    statefulsets poddisruptionbudgets persistentvolumeclaims persistentvolumes storageclasses csinodes csidrivers \
    csistoragecapacities volumeattachments resourceclaims resourceslices deviceclasses devicetaintrules";

/// The store's limit for a lease, less the time for which Events share one.
const EVENT_TTL_MAX: Duration = Duration::from_secs(8_999_999_000);

settings! {
    /// Part of [`ApiConfig`].
    pub struct ApiOptions;

    section "API" {
        /// The address to advertise, in place of `advertise-api-urls`.
        advertise_address: Option<IpAddr>, scope: Local;
        /// Whether pods and pod templates may have privileged containers.
        pub allow_privileged: bool = true, scope: SharedWithTrials;
        /// Admission plugins to run in addition to [the defaults](../workloads/admission.md#built-in-plugins).
        pub enable_admission_plugins: Vec<String>, value_name: "PLUGIN,...", scope: SharedWithTrials;
        /// Default admission plugins not to run.
        pub(super) disable_admission_plugins: Vec<String>, value_name: "PLUGIN,...", scope: SharedWithTrials;
        /// `KEY=BOOL,…`: the built-in APIs to serve, by `api/all`, `GROUP/VERSION` or `GROUP/VERSION/RESOURCE`. Alpha
        /// and beta APIs cannot be enabled. Objects of a disabled API stay in the store; disable its `controllers` too.
        /// A master rejects disabling what its scheduler reads.
        runtime_config: Vec<Switch>, scope: SharedWithTrials;
        /// The newest Kubernetes minor to serve: `1.36` or `kube=1.36`. A new cluster starts at it, and it prevents
        /// [finalizing](../operate/upgrading.md#kubernetes-versions) a newer one. The server exits if its cluster
        /// serves a newer one.
        emulated_version: Vec<EmulatedVersion>, value_name: "VERSION";
        /// The ports of NodePort Services: `LOW-HIGH` or `LOW+OFFSET`.
        service_node_port_range: PortRange, scope: SharedWithTrials,
            shown_default: format!("`{}`", PortRange::default());
        /// How long Events are kept; 0 is forever. It needs a unit.
        pub event_ttl: GoDuration = "1h", scope: SharedWithTrials;
        /// The deadline of a request that is no watch or stream. Less than `5s` counts as `5s`.
        pub request_timeout: GoDuration = "1m";
        /// How long new pods stay on a node that is not ready, unless they have such a toleration.
        pub default_not_ready_toleration_seconds: i64 = 300, value_name: "SECONDS";
        /// The same for a node that is unreachable.
        pub default_unreachable_toleration_seconds: i64 = 300, value_name: "SECONDS";
    },
    section "Authentication" {
        /// The key that signs service account tokens, as in kube-apiserver; `service-account-key-file` then holds the
        /// keys that verify.
        pub service_account_signing_key_file: Option<PathBuf>, change: Change::BY_ROTATION;
        /// Whether bootstrap tokens authenticate. `trireme join` needs them.
        pub enable_bootstrap_token_auth: bool = true;
    },
    include {
        /// Service account tokens.
        pub tokens: TokenOptions;
        /// The settings that all components have.
        pub common: CommonOptions;
    },
}

impl ApiOptions {
    /// The names of the admission plugins that are implemented.
    pub fn admission_plugins() -> impl Iterator<Item = &'static str> {
        plugins::IMPLEMENTED.split_whitespace()
    }

    /// The newest minor that the server may serve.
    pub fn newest_minor(&self) -> Minor {
        let given = self.emulated_version.first();
        given.map_or(Minor::NEWEST, |version| version.0)
    }

    /// The ports for NodePort Services.
    pub fn node_ports(&self) -> RangeInclusive<i64> {
        self.service_node_port_range.0.clone()
    }

    /// The admission plugins that are disabled, by name or by their feature gate.
    pub fn disabled_admission_plugins(&self) -> Vec<String> {
        let gated = PLUGIN_GATES
            .iter()
            .filter(|(gate, _)| gates::is_turned_off(&self.common.base.feature_gates, gate));
        let gated = gated.map(|(_, plugin)| plugin.to_string());
        self.disable_admission_plugins
            .iter()
            .cloned()
            .chain(gated)
            .collect()
    }

    /// The built-in resources that are not served, by group, version and name.
    pub fn disabled_resources(&self) -> Vec<[&'static str; 3]> {
        let has_policies =
            !gates::is_turned_off(&self.common.base.feature_gates, "MutatingAdmissionPolicy");
        let disabled = resources().iter().filter(|of| {
            let is_gated = !has_policies && of.kind.starts_with("MutatingAdmissionPolicy");
            is_gated || !runtime::is_served(&self.runtime_config, of)
        });
        disabled.map(|of| [of.group, of.version, of.name]).collect()
    }

    /// Lines to log at start, about values that have no effect.
    pub fn notices(&self) -> Vec<String> {
        let mut notices = self.common.notices();
        notices.extend(plugins::notices(&self.enable_admission_plugins));
        notices.extend(runtime::notices(&self.runtime_config));
        notices
    }

    /// Rejects a `runtime-config` that would stall the master's own controllers or scheduler.
    pub(crate) fn master_problems(&self, control_plane: &ControlPlaneConfig) -> Vec<Problem> {
        let elects = control_plane.enable_controllers || control_plane.enable_scheduler;
        let is_needed = |name: &&str| {
            (elects && *name == "leases")
                || (control_plane.enable_scheduler
                    && SCHEDULER_INPUTS
                        .split_whitespace()
                        .any(|input| input == *name))
        };
        let disabled = self
            .disabled_resources()
            .into_iter()
            .map(|[_, _, name]| name);
        let needed: Vec<&str> = disabled.filter(is_needed).collect();
        let message = format!(
            "the scheduler or the controllers need {}: enable these, or set enable-scheduler and \
             enable-controllers to false",
            needed.join(", ")
        );
        Vec::from_iter((!needed.is_empty()).then(|| problem("runtime-config", message)))
    }
}

impl ApiConfig {
    /// The file with the key that signs service account tokens.
    pub fn signing_key_file(&self) -> Option<&PathBuf> {
        let own = self.options.service_account_signing_key_file.as_ref();
        own.or(self.service_account_key_file.as_ref())
    }

    /// Derives the URLs from `bind-address`, `secure-port` and `advertise-address`, unless they are given.
    pub(crate) fn set_urls(&mut self, is_given: &dyn Fn(&str) -> bool) {
        let (common, listen) = (&self.options.common, &mut self.listen_api_url);
        if !is_given("listen-api-url") {
            *listen = listen.with_port(common.secure_port.unwrap_or(listen.port));
            if let Some(address) = common.bind_address {
                *listen = listen.with_host(address);
            }
        }
        if let Some(address) = self
            .options
            .advertise_address
            .filter(|address| !address.is_unspecified())
            && !is_given("advertise-api-urls")
        {
            self.advertise_api_urls = vec![listen.with_host(address)];
        }
    }

    pub(crate) fn option_problems(&self) -> Vec<Problem> {
        let (options, listen) = (&self.options, &self.listen_api_url);
        let mut problems = options.common.base.problems();
        problems.extend(plugins::problems(
            &options.enable_admission_plugins,
            &options.disable_admission_plugins,
        ));
        problems.extend(options.tokens.problems());
        problems.extend(runtime::problems(&options.runtime_config));
        let mut versions = options.emulated_version.iter();
        if versions.any(|version| version.0 != options.newest_minor()) {
            problems.push(problem("emulated-version", "duplicate version flag"));
        }
        let conflict = format!("conflicts with listen-api-url {listen}: set only one of them");
        match options.common.secure_port {
            Some(0) => problems.push(problem(
                "secure-port",
                "must be between 1 and 65535, inclusive. It cannot be turned off with 0",
            )),
            Some(port) if port != listen.port => problems.push(problem("secure-port", &conflict)),
            _ => {}
        }
        if options
            .common
            .bind_address
            .is_some_and(|address| listen.ip() != Some(address))
        {
            problems.push(problem("bind-address", conflict));
        }
        let advertised = self.advertise_api_urls.first().and_then(Url::ip);
        if options
            .advertise_address
            .is_some_and(|address| !address.is_unspecified() && advertised != Some(address))
        {
            problems.push(problem(
                "advertise-address",
                "conflicts with advertise-api-urls: set only one of them",
            ));
        }
        let ttl = options.event_ttl.0;
        if !ttl.is_zero() && !(Duration::from_secs(1)..=EVENT_TTL_MAX).contains(&ttl) {
            problems.push(problem(
                "event-ttl",
                "use from 1s to 285 years, or 0 to keep Events forever",
            ));
        }
        problems
    }
}
