//! The queries of `deploy/monitoring`, compared with the metrics that masters serve to the identity of `rbac.yaml`.

use std::collections::BTreeMap;

use regex::Regex;
use seams::wait::blocking::within;

use crate::support::monitoring::{Query, queries};
use crate::support::sandbox::system;
use crate::support::{BOUND, Etcdctl, Kubectl, Members, eventually, port_base, text, until};

/// The labels that Prometheus adds.
const TARGET_LABELS: [&str; 2] = ["job", "instance"];

/// The label sets of each metric. A metric that is declared, but has no sample yet, has none.
type Served = BTreeMap<String, Vec<BTreeMap<String, String>>>;

/// A webhook that cannot be called, for the ConfigMaps with one label.
const WEBHOOK: &str = "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingWebhookConfiguration
metadata: {name: down}\nwebhooks:\n- name: down.example.com\n  admissionReviewVersions: [v1]\n  sideEffects: None
  clientConfig: {service: {namespace: default, name: down}}\n  objectSelector: {matchLabels: {webhook: down}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]";

pub(super) fn every_metric_and_label_is_served(kubectl: &Kubectl) {
    kubectl.apply(include_str!("../../../../deploy/monitoring/rbac.yaml"));
    kubectl.apply(WEBHOOK);
    kubectl.feed_refused(
        &["create", "-f", "-"],
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c, labels: {webhook: down}}",
    );
    let template = "--template={{.data.token | base64decode}}";
    let token = eventually("the token is issued", || {
        let output = kubectl
            .command(&[
                "get",
                "secret/trireme-metrics",
                "--namespace=kube-system",
                template,
            ])
            .output()
            .unwrap();
        output.status.success().then(|| text(&output.stdout))
    });
    let scrapers = ["master-1", "master-2", "master-3"].map(|name| {
        let server = kubectl.must(&[
            "config",
            "view",
            &format!("-ojsonpath={{.clusters[?(@.name==\"{name}\")].cluster.server}}"),
        ]);
        kubectl.stranger(&["--token", &token, "--server", &server])
    });
    assert!(scrapers[0].refused(&["get", "pods"]).contains("Forbidden"));

    let alarms = alarms_of_a_full_store();
    let queries = queries();
    let syntax = Syntax::new();
    within(BOUND, || {
        let mut served = Served::from([("up".to_string(), Vec::new())]);
        syntax.add_page(&mut served, &alarms);
        for scraper in &scrapers {
            syntax.add_page(&mut served, &scraper.must(&["get", "--raw=/metrics"]));
        }
        let missing: Vec<String> = queries
            .iter()
            .flat_map(|query| syntax.missing(query, &served))
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!("these are served: {missing:#?}"))
    });
}

/// The metric of alarms exists only while one is raised.
fn alarms_of_a_full_store() -> String {
    let (dir, port, mut members) = (
        tempfile::tempdir().unwrap(),
        port_base(),
        Members::default(),
    );
    members.run_plain(
        "full",
        &dir.path().join("full"),
        port,
        &["--quota-backend-bytes=1MiB"],
    );
    let (etcdctl, value) = (
        Etcdctl::plain(&format!("127.0.0.1:{port}")),
        "x".repeat(120_000),
    );
    until("the store serves", || {
        etcdctl.succeeds(&["endpoint", "health"])
    });
    let url = format!("http://127.0.0.1:{port}/metrics");
    eventually("the store raises an alarm", || {
        etcdctl.run(&["put", "key", &value]);
        let page = system("curl", &["--silent", "--noproxy", "*", &url]);
        page.lines()
            .find(|line| line.contains("alarm_type="))
            .map(str::to_string)
    })
}

struct Syntax {
    /// `metric{matchers}`. Every selector has matchers, since it selects the job.
    selector: Regex,
    matcher: Regex,
    /// Labels in `by (…)`, `on (…)`, legends and annotations.
    label_use: Regex,
    metric_name: Regex,
}

impl Syntax {
    fn new() -> Syntax {
        Syntax {
            selector: Regex::new(r"(\w+)\{([^}]*)\}").unwrap(),
            matcher: Regex::new(r#"(\w+)(=~|!~|!=|=)"([^"]*)""#).unwrap(),
            label_use: Regex::new(r"\b(?:by|on) \(([^)]*)\)|\{\{(\w+)\}\}|\$labels\.(\w+)")
                .unwrap(),
            metric_name: Regex::new(
                r"\b(?:apiserver|etcd|leader|process|scheduler|trireme|workqueue)_\w+\{?",
            )
            .unwrap(),
        }
    }

    fn add_page(&self, served: &mut Served, page: &str) {
        let mut declared = Vec::new();
        for line in page.lines() {
            if let Some((name, _)) = line
                .strip_prefix("# TYPE ")
                .and_then(|rest| rest.split_once(' '))
            {
                assert!(!declared.contains(&name), "{name} is declared twice");
                declared.push(name);
                served.entry(name.to_string()).or_default();
            } else if !line.starts_with('#') {
                let (name, labels) = line.split_once(['{', ' ']).unwrap();
                let labels = labels
                    .split("\",")
                    .filter_map(|pair| pair.split_once("=\""));
                let labels = labels.map(|(label, value)| {
                    (
                        label.to_string(),
                        value.split('"').next().unwrap().to_string(),
                    )
                });
                served
                    .entry(name.to_string())
                    .or_default()
                    .push(labels.collect());
            }
        }
    }

    /// The metrics, labels and label values of a query that are not served.
    fn missing(&self, query: &Query, served: &Served) -> Vec<String> {
        let Query { expression, text } = query;
        assert!(
            self.metric_name
                .find_iter(expression)
                .all(|name| name.as_str().ends_with('{')),
            "{expression} selects no job"
        );
        let (mut missing, mut known) = (Vec::new(), TARGET_LABELS.to_vec());
        for selector in self.selector.captures_iter(expression) {
            let Some(samples) = served.get(&selector[1]) else {
                missing.push(format!("metric {}", &selector[1]));
                continue;
            };
            known.extend(
                samples
                    .iter()
                    .flat_map(|labels| labels.keys().map(String::as_str)),
            );
            for matcher in self
                .matcher
                .captures_iter(&selector[2])
                .filter(|matcher| !TARGET_LABELS.contains(&&matcher[1]))
            {
                // Status codes depend on the faults that have occurred.
                let is_any = matcher[2].starts_with('!') || &matcher[1] == "code";
                let pattern = Regex::new(&format!("^(?:{})$", &matcher[3])).unwrap();
                if !samples
                    .iter()
                    .filter_map(|labels| labels.get(&matcher[1]))
                    .any(|value| is_any || pattern.is_match(value))
                {
                    missing.push(format!("{} of {}", &matcher[0], &selector[1]));
                }
            }
        }
        for found in [expression, text]
            .into_iter()
            .flat_map(|part| self.label_use.captures_iter(part))
        {
            let labels = found
                .iter()
                .skip(1)
                .flatten()
                .flat_map(|list| list.as_str().split(", "));
            missing.extend(
                labels
                    .filter(|label| !known.contains(label))
                    .map(|label| format!("label {label} in {expression}")),
            );
        }
        missing
    }
}
