//! Configurations and what becomes of them.

use super::*;

fn parse(body: &str) -> Result<Config, String> {
    let text = format!("apiVersion: {API_VERSION}\nkind: {KIND}\n{body}");
    Config::parse(&text).map_err(|error| error.0)
}

#[test]
fn nothing_said_is_upstreams_default() {
    let config = parse("").unwrap();
    assert_eq!(config.backoff_initial, Duration::from_secs(1));
    assert_eq!(config.backoff_max, Duration::from_secs(10));
    assert_eq!(
        config.lease,
        ("kube-system".to_string(), "kube-scheduler".to_string())
    );
    let [profile] = &config.profiles[..] else {
        panic!("one profile")
    };
    assert_eq!(profile.name, "default-scheduler");
    let scores: Vec<_> = profile
        .scores
        .iter()
        .map(|(plugin, weight)| (plugin.name(), *weight))
        .collect();
    assert_eq!(
        scores,
        [
            ("TaintToleration", 3),
            ("NodeAffinity", 2),
            ("NodeResourcesFit", 1),
            ("VolumeBinding", 1),
            ("PodTopologySpread", 2),
            ("InterPodAffinity", 2),
            ("DynamicResources", 2),
            ("NodeResourcesBalancedAllocation", 1),
            ("ImageLocality", 1),
        ]
    );
    assert!(profile.has_gates && profile.filters.len() == 14);
}

#[test]
fn plugins_are_enabled_disabled_and_weighed() {
    let config = parse(
        "profiles:
- schedulerName: one
  plugins:
    score:
      disabled: [{name: ImageLocality}]
      enabled: [{name: NodeResourcesFit, weight: 5}]
    multiPoint:
      disabled: [{name: NodePorts}]
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy: {type: MostAllocated, resources: [{name: cpu, weight: 3}]}
- schedulerName: two
  plugins: {postFilter: {disabled: [{name: '*'}]}}
",
    )
    .unwrap();
    let one = config.profile("one").unwrap();
    assert_eq!(one.scores[0], (Plugin::NodeResourcesFit, 5));
    assert!(
        !one.scores
            .iter()
            .any(|(plugin, _)| *plugin == Plugin::ImageLocality)
    );
    assert!(!one.filters.contains(&Plugin::NodePorts));
    assert_eq!(one.fit.strategy, Strategy::MostAllocated);
    assert_eq!(one.fit.resources, [("cpu".to_string(), 3)]);
    assert!(config.profile("two").unwrap().post_filters.is_empty());
}

#[test]
fn devices_are_looked_and_waited_for_as_long_as_is_said() {
    let times = |args: &str| {
        let config = format!("[{{name: DynamicResources, args: {args}}}]");
        let config = parse(&format!("profiles: [{{pluginConfig: {config}}}]")).unwrap();
        let [profile] = &config.profiles[..] else {
            panic!("one profile")
        };
        (profile.device_steps, profile.device_timeout.as_secs())
    };
    assert_eq!(times("{}"), (1_000_000, 600));
    let given = "{filterTimeout: 1s, bindingTimeout: 2m}";
    assert_eq!(times(given), (100_000, 120));
    assert_eq!(times("{filterTimeout: 0s}"), (u64::MAX, 600));
}

#[test]
fn what_is_wrong_is_said_in_upstreams_words() {
    for (body, want) in [
        (
            "profiles: [{pluginConfig: [{name: DynamicResources, args: {filterTimeout: -1s, bindingTimeout: 500ms}}]}]",
            "[profiles[0].pluginConfig[0].args.filterTimeout: Invalid value: \"-1s\": must be zero or positive, profiles[0].pluginConfig[0].args.bindingTimeout: Invalid value: \"500ms\": must be at least 1 second]",
        ),
        (
            "percentageOfNodesToScore: 101",
            "percentageOfNodesToScore: Invalid value: 101: not in valid range [0-100]",
        ),
        (
            "parallelism: 0",
            "parallelism: Invalid value: 0: should be an integer value greater than zero",
        ),
        (
            "podMaxBackoffSeconds: 0",
            "podMaxBackoffSeconds: Invalid value: 0: must be greater than or equal to PodInitialBackoffSeconds",
        ),
        (
            "profiles: [{}, {}]",
            "[profiles[0].schedulerName: Required value, profiles[1].schedulerName: Required value, profiles[1].schedulerName: Duplicate value: \"profiles[0].schedulerName\"]",
        ),
        (
            "profilez: []",
            "strict decoding error: unknown field \"profilez\"",
        ),
        (
            "profiles: [{plugins: {filter: {enable: []}}}]",
            "strict decoding error: unknown field \"profiles[0].plugins.filter.enable\"",
        ),
        (
            "profiles: [{pluginConfig: [{name: InterPodAffinity, args: {hardPodAffinityWeight: 101}}]}]",
            "profiles[0].pluginConfig[0].args.hardPodAffinityWeight: Invalid value: 101: not in valid range [0, 100]",
        ),
        (
            "profiles: [{pluginConfig: [{name: DefaultPreemption, args: {foo: bar}}]}]",
            "strict decoding error: decoding .profiles[0].pluginConfig[0]: decoding args for plugin DefaultPreemption: strict decoding error: unknown field \"foo\"",
        ),
        (
            "profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: Best}}}]}]",
            "profiles[0].pluginConfig[0].args.scoringStrategy.type: Unsupported value: \"Best\": supported values: \"LeastAllocated\", \"MostAllocated\", \"RequestedToCapacityRatio\"",
        ),
        (
            "profiles: [{pluginConfig: [{name: PodTopologySpread, args: {defaultConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway}]}}]}]",
            "profiles[0].pluginConfig[0].args.defaultingType: Invalid value: \"System\": when .defaultConstraints are not empty",
        ),
        (
            "profiles: [{schedulerName: a}, {schedulerName: b, plugins: {queueSort: {enabled: [{name: PrioritySort}]}}}]",
            "profiles[1].plugins.queueSort: Invalid value: \"PrioritySort\": must be the same for all profiles",
        ),
    ] {
        assert_eq!(parse(body).unwrap_err(), want, "{body}");
    }
    for (plugins, want) in [
        (
            "score: {enabled: [{name: Nix}]}",
            "ScorePlugin \"Nix\" does not exist",
        ),
        (
            "score: {enabled: [{name: NodePorts}]}",
            "plugin \"NodePorts\" does not extend ScorePlugin plugin",
        ),
        (
            "postFilter: {enabled: [{name: DefaultPreemption}, {name: DefaultPreemption}]}",
            "plugin \"DefaultPreemption\" already registered as \"PostFilterPlugin\"",
        ),
        (
            "queueSort: {disabled: [{name: '*'}]}",
            "only one queue sort plugin required for profile with scheduler name \"a\", but got 0",
        ),
        (
            "bind: {disabled: [{name: DefaultBinder}]}",
            "at least one bind plugin is needed for profile with scheduler name \"a\"",
        ),
    ] {
        let said = parse(&format!(
            "profiles: [{{schedulerName: a, plugins: {{{plugins}}}}}]"
        ));
        let want = format!("initializing profiles: creating profile for scheduler name a: {want}");
        assert_eq!(said.unwrap_err(), want);
    }
    let other = Config::parse("apiVersion: v1\nkind: Pod").unwrap_err().0;
    assert_eq!(
        other,
        "no kind \"Pod\" is registered for version \"v1\": expected kind KubeSchedulerConfiguration of kubescheduler.config.k8s.io/v1"
    );
}

#[test]
fn mistakes_in_any_field_are_rejected() {
    let args = |name: &str, args: &str| {
        format!("profiles: [{{pluginConfig: [{{name: {name}, args: {args}}}]}}]")
    };
    let term = |term: &str| {
        let required = format!(
            "requiredDuringSchedulingIgnoredDuringExecution: {{nodeSelectorTerms: [{term}]}}"
        );
        args(
            "NodeAffinity",
            &format!("{{addedAffinity: {{{required}}}}}"),
        )
    };
    for (text, want) in [
        (
            term("{matchExpression: []}"),
            "nodeSelectorTerms[0].matchExpression\"",
        ),
        (
            term("{matchExpressions: [{key: a, operator: in}]}"),
            "operator: Unsupported value",
        ),
        (
            term("{matchExpressions: [{key: a, operator: In}]}"),
            "matchExpressions[0]: Invalid value",
        ),
        (
            term("{matchFields: [{key: a, operator: In}]}"),
            "must have one element",
        ),
        (
            args("PodTopologySpread", "{defaultConstraints: [{maxskew: 1}]}"),
            "defaultConstraints[0].maxskew",
        ),
        (args("NodeResourcesFit", "[]"), "expected an object"),
        (
            "enableProfiling: maybe".into(),
            "enableProfiling: expected a boolean",
        ),
        (
            "clientConnection: {burst: -1}".into(),
            "must be non-negative",
        ),
        (
            "parallelism: 1\n---\nparallelism: 2".into(),
            "more than one document",
        ),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(want), "{want}: {error}");
    }
    assert!(parse("profiles:\nleaderElection:\nextenders:\n---").is_ok());
}

#[test]
fn fields_without_effect_are_named_if_they_are_set() {
    let text = "{clientConnection: {qps: 50, contentType: ''}, enableProfiling: false, delayCacheUntilActive: true}";
    let (doc, _) = api::codec::yaml::parse(text.as_bytes()).unwrap();
    let configuration: super::Configuration = api::config::from_node(doc.root()).unwrap();
    assert_eq!(
        configuration.without_effect(),
        ["clientConnection.qps", "delayCacheUntilActive"]
    );
}

#[test]
fn the_shape_of_volume_binding_is_validated_and_scaled() {
    let with = |shape: &str| {
        parse(&format!(
            "profiles: [{{pluginConfig: [{{name: VolumeBinding, args: {{shape: {shape}}}}}]}}]"
        ))
    };
    assert_eq!(
        with("[{utilization: 50, score: 3}]").unwrap().profiles[0].storage_shape,
        [(50, 30)]
    );
    assert_eq!(
        with("null").unwrap().profiles[0].storage_shape,
        [(0, 100), (100, 0)]
    );
    assert!(
        with("[{score: 11}]")
            .unwrap_err()
            .contains("shape[0].score")
    );
}
