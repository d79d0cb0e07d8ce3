//! The configuration as it is written.

use api::codec::json;
use api::values::duration;
use k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use serde::{Deserialize, Deserializer, de};
use serde_json::Value;

use crate::framework::Plugin;

use super::extenders::WireExtender;
use super::{ConfigError, DEFAULT_SCHEDULER};

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Configuration {
    pub(super) parallelism: Option<i32>,
    pub(super) leader_election: LeaderElection,
    pub(super) percentage_of_nodes_to_score: Option<i32>,
    pub(super) pod_initial_backoff_seconds: Option<i64>,
    pub(super) pod_max_backoff_seconds: Option<i64>,
    pub(super) profiles: Vec<WireProfile>,
    pub(super) extenders: Vec<WireExtender>,
    pub(super) client_connection: ClientConnection,
    delay_cache_until_active: bool,
    enable_contention_profiling: bool,
    enable_profiling: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClientConnection {
    kubeconfig: String,
    accept_content_types: String,
    content_type: String,
    qps: f32,
    pub(super) burst: i32,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct LeaderElection {
    pub(super) leader_elect: Option<bool>,
    /// Nanoseconds, as the two below. All are 0 if none is given: then the process's settings hold.
    #[serde(deserialize_with = "nanos")]
    pub(super) lease_duration: i64,
    #[serde(deserialize_with = "nanos")]
    pub(super) renew_deadline: i64,
    #[serde(deserialize_with = "nanos")]
    pub(super) retry_period: i64,
    pub(super) resource_lock: String,
    pub(super) resource_name: String,
    pub(super) resource_namespace: String,
}

/// A duration in Go's notation; none is none at all.
pub(super) fn nanos<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    some_nanos(from).map(Option::unwrap_or_default)
}

/// A duration in Go's notation, if there is one.
fn some_nanos<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
    let text = Option::<String>::deserialize(from)?;
    let nanos = text.map(|text| duration::parse(&text)).transpose();
    nanos.map_err(de::Error::custom)
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WireProfile {
    pub(super) scheduler_name: Option<String>,
    pub(super) percentage_of_nodes_to_score: Option<i32>,
    pub(super) plugins: WirePlugins,
    pub(super) plugin_config: Vec<PluginConfig>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct WirePlugins {
    pub(super) pre_enqueue: PluginSet,
    pub(super) queue_sort: PluginSet,
    pub(super) pre_filter: PluginSet,
    pub(super) filter: PluginSet,
    pub(super) post_filter: PluginSet,
    pub(super) pre_score: PluginSet,
    pub(super) score: PluginSet,
    pub(super) reserve: PluginSet,
    pub(super) permit: PluginSet,
    pub(super) pre_bind: PluginSet,
    pub(super) bind: PluginSet,
    pub(super) post_bind: PluginSet,
    pub(super) multi_point: PluginSet,
    placement_generate: PluginSet,
    placement_score: PluginSet,
}

impl WirePlugins {
    /// The extension points by name, multiPoint left out.
    pub(super) fn points(&self) -> [(&'static str, &PluginSet); 12] {
        [
            ("preEnqueue", &self.pre_enqueue),
            ("queueSort", &self.queue_sort),
            ("preFilter", &self.pre_filter),
            ("filter", &self.filter),
            ("postFilter", &self.post_filter),
            ("preScore", &self.pre_score),
            ("score", &self.score),
            ("reserve", &self.reserve),
            ("permit", &self.permit),
            ("preBind", &self.pre_bind),
            ("bind", &self.bind),
            ("postBind", &self.post_bind),
        ]
    }
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct PluginSet {
    pub(super) enabled: Vec<Named>,
    pub(super) disabled: Vec<Named>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) weight: Option<i32>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct PluginConfig {
    pub(super) name: String,
    pub(super) args: Value,
}

/// Arguments of the plugins that take some.
#[derive(Debug, Clone)]
pub(super) enum Args {
    None,
    DefaultPreemption(DefaultPreemptionArgs),
    InterPodAffinity(InterPodAffinityArgs),
    NodeAffinity(NodeAffinityArgs),
    BalancedAllocation(BalancedAllocationArgs),
    Fit(FitArgs),
    PodTopologySpread(PodTopologySpreadArgs),
    VolumeBinding(VolumeBindingArgs),
    DynamicResources(DynamicResourcesArgs),
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DefaultPreemptionArgs {
    pub(super) min_candidate_nodes_percentage: Option<i32>,
    pub(super) min_candidate_nodes_absolute: Option<i32>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct InterPodAffinityArgs {
    pub(super) hard_pod_affinity_weight: Option<i32>,
    pub(super) ignore_preferred_terms_of_existing_pods: bool,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct NodeAffinityArgs {
    pub(super) added_affinity: Option<NodeAffinity>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct BalancedAllocationArgs {
    pub(super) resources: Vec<ResourceSpec>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct ResourceSpec {
    pub(super) name: String,
    /// 0 is upstream's way to leave it out.
    pub(super) weight: i64,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct FitArgs {
    pub(super) ignored_resources: Vec<String>,
    pub(super) ignored_resource_groups: Vec<String>,
    pub(super) scoring_strategy: Option<ScoringStrategy>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ScoringStrategy {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) resources: Vec<ResourceSpec>,
    pub(super) requested_to_capacity_ratio: Option<Ratio>,
}

impl Default for ScoringStrategy {
    fn default() -> Self {
        ScoringStrategy {
            kind: "LeastAllocated".to_string(),
            resources: Vec::new(),
            requested_to_capacity_ratio: None,
        }
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Ratio {
    pub(super) shape: Vec<Point>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Point {
    pub(super) utilization: i32,
    pub(super) score: i32,
}

impl Point {
    /// Utilization and score, both from 0 to 100. Scores are configured from 0 to 10.
    pub(super) fn scaled(&self) -> (i64, i64) {
        (i64::from(self.utilization), i64::from(self.score) * 10)
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PodTopologySpreadArgs {
    pub(super) default_constraints: Vec<TopologySpreadConstraint>,
    pub(super) defaulting_type: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct VolumeBindingArgs {
    pub(super) bind_timeout_seconds: Option<i64>,
    pub(super) shape: Vec<Point>,
}

/// Nanoseconds.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DynamicResourcesArgs {
    #[serde(deserialize_with = "some_nanos")]
    pub(super) filter_timeout: Option<i64>,
    #[serde(deserialize_with = "some_nanos")]
    pub(super) binding_timeout: Option<i64>,
}

impl LeaderElection {
    /// Whether any of the durations is given.
    pub(super) fn has_times(&self) -> bool {
        [self.lease_duration, self.renew_deadline, self.retry_period] != [0; 3]
    }
}

impl Configuration {
    /// The fields that are set but have no effect here: connections are made and profiled as the process is told,
    /// and a standby always keeps its caches warm.
    pub(super) fn without_effect(&self) -> Vec<&'static str> {
        let connection = &self.client_connection;
        let fields = [
            (
                "clientConnection.acceptContentTypes",
                !connection.accept_content_types.is_empty(),
            ),
            ("clientConnection.burst", connection.burst != 0),
            (
                "clientConnection.contentType",
                !connection.content_type.is_empty(),
            ),
            (
                "clientConnection.kubeconfig",
                !connection.kubeconfig.is_empty(),
            ),
            ("clientConnection.qps", connection.qps != 0.0),
            ("delayCacheUntilActive", self.delay_cache_until_active),
            (
                "enableContentionProfiling",
                self.enable_contention_profiling,
            ),
            ("enableProfiling", self.enable_profiling),
        ];
        fields
            .into_iter()
            .filter_map(|(name, is_set)| is_set.then_some(name))
            .collect()
    }

    /// With upstream's defaults.
    pub(super) fn defaulted(mut self) -> Self {
        if self.profiles.is_empty() {
            self.profiles.push(WireProfile::default());
        }
        if let [only] = &mut self.profiles[..] {
            only.scheduler_name
                .get_or_insert_with(|| DEFAULT_SCHEDULER.to_string());
        }
        let or = |text: &mut String, default: &str| {
            if text.is_empty() {
                *text = default.to_string();
            }
        };
        let lease = &mut self.leader_election;
        or(&mut lease.resource_lock, "leases");
        or(&mut lease.resource_namespace, "kube-system");
        or(&mut lease.resource_name, "kube-scheduler");
        if lease.has_times() {
            for (nanos, seconds) in [
                (&mut lease.lease_duration, 15),
                (&mut lease.renew_deadline, 10),
                (&mut lease.retry_period, 2),
            ] {
                if *nanos == 0 {
                    *nanos = seconds * 1_000_000_000;
                }
            }
        }
        self.parallelism.get_or_insert(16);
        self.pod_initial_backoff_seconds.get_or_insert(1);
        self.pod_max_backoff_seconds.get_or_insert(10);
        self
    }
}

impl WireProfile {
    /// The arguments of a plugin, defaults if there are none.
    pub(super) fn args(&self, plugin: Plugin) -> Result<Args, ConfigError> {
        let config = self
            .plugin_config
            .iter()
            .find(|one| one.name == plugin.name());
        let value = config.map(|one| one.args.clone()).unwrap_or_default();
        parse_args(plugin, &value, &mut Vec::new())
    }
}

/// Decodes a plugin's arguments, and sets `unknown` to the paths of their unknown fields.
fn parse_args(
    plugin: Plugin,
    value: &Value,
    unknown: &mut Vec<String>,
) -> Result<Args, ConfigError> {
    fn decode<T: de::DeserializeOwned>(
        value: &Value,
        unknown: &mut Vec<String>,
    ) -> Result<T, ConfigError> {
        let doc = json::parse(value.to_string().into_bytes())
            .map_err(|error| ConfigError(error.to_string()))?;
        let decoded = api::config::with_unknown_fields(doc.root());
        let (args, fields) = decoded.map_err(|error| ConfigError(error.to_string()))?;
        *unknown = fields;
        Ok(args)
    }
    Ok(match plugin {
        Plugin::DefaultPreemption => Args::DefaultPreemption(decode(value, unknown)?),
        Plugin::InterPodAffinity => Args::InterPodAffinity(decode(value, unknown)?),
        Plugin::NodeAffinity => Args::NodeAffinity(decode(value, unknown)?),
        Plugin::NodeResourcesBalancedAllocation => {
            let mut args: BalancedAllocationArgs = decode(value, unknown)?;
            for resource in &mut args.resources {
                if resource.weight == 0 {
                    resource.weight = 1;
                }
            }
            Args::BalancedAllocation(args)
        }
        Plugin::NodeResourcesFit => {
            let mut args: FitArgs = decode(value, unknown)?;
            if let Some(strategy) = &mut args.scoring_strategy {
                for resource in strategy.resources.iter_mut().filter(|one| one.weight == 0) {
                    resource.weight = 1;
                }
            }
            Args::Fit(args)
        }
        Plugin::PodTopologySpread => {
            let mut args: PodTopologySpreadArgs = decode(value, unknown)?;
            if args.defaulting_type.is_empty() {
                args.defaulting_type = "System".to_string();
            }
            Args::PodTopologySpread(args)
        }
        Plugin::VolumeBinding => Args::VolumeBinding(decode(value, unknown)?),
        Plugin::DynamicResources => Args::DynamicResources(decode(value, unknown)?),
        _ => Args::None,
    })
}

/// Where arguments are, and the arguments.
pub(super) type Located = (usize, usize, Args);

/// All arguments that are given, with strict complaints about them.
pub(super) fn args(
    configuration: &Configuration,
    strict: &mut Vec<String>,
) -> Result<Vec<Located>, ConfigError> {
    let mut found = Vec::new();
    for (i, profile) in configuration.profiles.iter().enumerate() {
        for (j, config) in profile.plugin_config.iter().enumerate() {
            let Some(plugin) = Plugin::named(&config.name) else {
                continue;
            };
            let place = format!(
                "decoding .profiles[{i}].pluginConfig[{j}]: decoding args for plugin {plugin}: "
            );
            let kind = config.args.get("kind").and_then(Value::as_str);
            let wanted = format!("{plugin}Args");
            if let Some(kind) = kind.filter(|kind| *kind != wanted) {
                let group = "kubescheduler.config.k8s.io";
                return Err(ConfigError(format!(
                    "decoding .profiles[{i}].pluginConfig[{j}]: args for plugin {plugin} were not of type {wanted}.{group}, got {kind}.{group}"
                )));
            }
            let mut unknown = Vec::new();
            let args = parse_args(plugin, &config.args, &mut unknown)
                .map_err(|error| ConfigError(format!("{place}{error}")))?;
            let complaints =
                Vec::from_iter(unknown.iter().map(|path| format!("unknown field {path:?}")));
            if !complaints.is_empty() {
                strict.push(format!(
                    "{place}strict decoding error: {}",
                    complaints.join(", ")
                ));
            }
            found.push((i, j, args));
        }
    }
    Ok(found)
}
