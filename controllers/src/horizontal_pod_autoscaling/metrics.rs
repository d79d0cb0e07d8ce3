//! Asks the metrics APIs: resource metrics of pods (`metrics.k8s.io`), custom metrics of pods and
//! objects (`custom.metrics.k8s.io`), and metrics of anything outside (`external.metrics.k8s.io`).

use std::collections::BTreeMap;
use std::time::Duration;

use api::resources::split_group_version;
use api::values::duration;
use api::values::quantity::Quantity;
use client::errors;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference, MetricIdentifier, MetricSpec,
};
use kube::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::plan::Measured;
use super::plan::replicas::{PodMetric, PodMetrics};
use crate::scale::discover;
use crate::selector::Selector;

/// The versions of the API of custom metrics, the better one first; adapters may have only one.
const CUSTOM: [&str; 2] = ["v1beta2", "v1beta1"];
/// Over which time a custom metric is, if it does not say.
const WINDOW: Duration = Duration::from_secs(60);

/// Asks in someone's name.
pub struct Metrics {
    client: Client,
}

#[derive(Deserialize)]
struct List<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Deserialize)]
struct PodUsage {
    metadata: Named,
    timestamp: Timestamp,
    #[serde(default)]
    window: String,
    #[serde(default)]
    containers: Vec<ContainerUsage>,
}

#[derive(Deserialize)]
struct Named {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct ContainerUsage {
    name: String,
    #[serde(default)]
    usage: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ObjectValue {
    described_object: Named,
    timestamp: Timestamp,
    window_seconds: Option<u64>,
    value: String,
}

#[derive(Deserialize)]
struct ExternalValue {
    value: String,
}

fn millis(text: &str) -> i64 {
    Quantity::parse(text).map_or(0, |quantity| quantity.millis())
}

fn query(pairs: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let given = pairs.iter().filter(|(_, value)| !value.is_empty());
    given.for_each(|(name, value)| {
        query.append_pair(name, value);
    });
    query.finish()
}

fn segment(name: &str) -> Result<String, String> {
    client::path::segment(name).map_err(|error| errors::message(&error))
}

/// A metric's own selector, as text.
fn selector(metric: &MetricIdentifier) -> String {
    let labels = metric.selector.as_ref();
    labels
        .map(|labels| Selector::new(Some(labels)).to_string())
        .unwrap_or_default()
}

impl Metrics {
    /// Asks in someone's name.
    pub fn new(client: Client) -> Metrics {
        Metrics { client }
    }

    /// Asks for what a metric is about. `pods` selects the pods of the target.
    pub async fn measure(&self, namespace: &str, pods: &str, spec: &MetricSpec) -> Measured {
        let missing = || Err("the metric's source is missing".to_owned());
        let measured = match spec.type_.as_str() {
            "Resource" => match &spec.resource {
                Some(source) => self.resource(namespace, pods, &source.name, None).await,
                None => missing(),
            },
            "ContainerResource" => match &spec.container_resource {
                Some(source) => {
                    let container = Some(source.container.as_str());
                    self.resource(namespace, pods, &source.name, container)
                        .await
                }
                None => missing(),
            },
            "Pods" => match &spec.pods {
                Some(source) => self.pods(namespace, pods, &source.metric).await,
                None => missing(),
            },
            "Object" => match &spec.object {
                Some(source) => {
                    self.object(namespace, &source.described_object, &source.metric)
                        .await
                }
                None => missing(),
            },
            "External" => match &spec.external {
                Some(source) => self.external(namespace, &source.metric).await,
                None => missing(),
            },
            other => Err(format!("unknown metric source type {other:?}")),
        };
        measured.unwrap_or_else(Measured::Failed)
    }

    async fn ask<T: DeserializeOwned>(&self, path: &str) -> Result<List<T>, kube::Error> {
        let request = http::Request::get(path).body(Vec::new());
        let request = request.map_err(kube::Error::HttpError)?;
        self.client.request(request).await
    }

    /// The custom metrics at a path in a namespace.
    async fn custom(&self, namespace: &str, rest: &str) -> Result<Vec<ObjectValue>, String> {
        let path = |version| {
            format!("/apis/custom.metrics.k8s.io/{version}/namespaces/{namespace}/{rest}")
        };
        let [newer, older] = CUSTOM.map(path);
        let mut got = self.ask(&newer).await;
        if got.as_ref().is_err_and(errors::is_no_path) {
            got = self.ask(&older).await;
        }
        listed(got, &older, "custom")
    }

    async fn get<T: DeserializeOwned>(&self, path: &str, which: &str) -> Result<Vec<T>, String> {
        listed(self.ask(path).await, path, which)
    }

    async fn resource(
        &self,
        namespace: &str,
        pods: &str,
        resource: &str,
        container: Option<&str>,
    ) -> Result<Measured, String> {
        let query = query(&[("labelSelector", pods)]);
        let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods?{query}");
        let usages: Vec<PodUsage> = self.get(&path, "resource").await?;
        Ok(Measured::Pods(
            usages
                .iter()
                .filter_map(|usage| pod_metric(usage, resource, container))
                .collect(),
        ))
    }

    async fn pods(
        &self,
        namespace: &str,
        pods: &str,
        metric: &MetricIdentifier,
    ) -> Result<Measured, String> {
        let query = query(&[
            ("labelSelector", pods),
            ("metricLabelSelector", &selector(metric)),
        ]);
        let path = format!("pods/*/{}?{query}", segment(&metric.name)?);
        let values = self.custom(namespace, &path).await?;
        let metrics = values.into_iter().map(|value| {
            let metric = PodMetric {
                at: value.timestamp,
                window: value.window_seconds.map_or(WINDOW, Duration::from_secs),
                value: millis(&value.value),
            };
            (value.described_object.name, metric)
        });
        Ok(Measured::Pods(metrics.collect::<PodMetrics>()))
    }

    async fn object(
        &self,
        namespace: &str,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<Measured, String> {
        let kind = object.kind.as_str();
        let name = segment(&metric.name)?;
        let query = query(&[("metricLabelSelector", &selector(metric))]);
        let api_version = object.api_version.as_deref().unwrap_or("v1");
        let (group, _) = split_group_version(api_version);
        let path = if kind == "Namespace" && group.is_empty() {
            format!("metrics/{name}?{query}")
        } else {
            let found = discover(&self.client, group, kind).await;
            let (resource, _) = found.map_err(|error| {
                let error = errors::message(&error);
                format!(
                    "unable to fetch metrics from custom metrics API: unable to map kind \
                     {kind}.{group} to resource: {error}"
                )
            })?;
            let plural = match group {
                "" => resource.plural,
                group => format!("{}.{group}", resource.plural),
            };
            format!("{plural}/{}/{name}?{query}", segment(&object.name)?)
        };
        let values = self.custom(namespace, &path).await?;
        match values.as_slice() {
            [value] => Ok(Measured::Object(millis(&value.value))),
            values => Err(format!(
                "unable to fetch metrics from custom metrics API: the custom metrics API server \
                 returned {} results when we asked for exactly one",
                values.len()
            )),
        }
    }

    async fn external(
        &self,
        namespace: &str,
        metric: &MetricIdentifier,
    ) -> Result<Measured, String> {
        let query = query(&[("labelSelector", &selector(metric))]);
        let name = segment(&metric.name)?;
        let path =
            format!("/apis/external.metrics.k8s.io/v1beta1/namespaces/{namespace}/{name}?{query}");
        let values: Vec<ExternalValue> = self.get(&path, "external").await?;
        Ok(Measured::External(
            values.iter().map(|value| millis(&value.value)).collect(),
        ))
    }
}

/// What an API has, or why there is nothing.
fn listed<T>(got: kube::Result<List<T>>, path: &str, which: &str) -> Result<Vec<T>, String> {
    let list = got.map_err(|error| {
        let error = complaint(errors::message(&error), path);
        format!("unable to fetch metrics from {which} metrics API: {error}")
    })?;
    match list.items.is_empty() {
        true => Err(format!("no metrics returned from {which} metrics API")),
        false => Ok(list.items),
    }
}

/// An error as users know it from upstream, whose client says more of an API that is not there.
fn complaint(message: String, path: &str) -> String {
    if message != "the server could not find the requested resource" {
        return message;
    }
    let mut parts = path.split(['/', '?']).skip(2);
    let group = parts.next().unwrap_or_default();
    match parts.nth(3).unwrap_or_default() {
        _ if group == "custom.metrics.k8s.io" => {
            format!("no custom metrics API ({group}) registered")
        }
        resource => format!("{message} (get {resource}.{group})"),
    }
}

/// What a pod, or one of its containers, uses; none if a part of that is not known.
fn pod_metric(
    usage: &PodUsage,
    resource: &str,
    container: Option<&str>,
) -> Option<(String, PodMetric)> {
    let used = |one: &ContainerUsage| one.usage.get(resource).map(|used| millis(used));
    let value = match container {
        Some(name) => used(usage.containers.iter().find(|one| one.name == name)?)?,
        None if usage.containers.is_empty() => return None,
        None => usage.containers.iter().map(used).sum::<Option<i64>>()?,
    };
    let nanos = duration::parse(&usage.window).unwrap_or_default();
    let window = Duration::from_nanos(nanos.try_into().unwrap_or_default());
    let metric = PodMetric {
        at: usage.timestamp,
        window,
        value,
    };
    Some((usage.metadata.name.clone(), metric))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;

    #[test]
    fn a_pod_uses_what_its_containers_use() {
        let usage: PodUsage = client::from_value(json!({
            "metadata": {"name": "p"}, "timestamp": "2026-01-01T00:00:00Z", "window": "30s",
            "containers": [{"name": "a", "usage": {"cpu": "100m", "memory": "1Ki"}},
                           {"name": "b", "usage": {"cpu": "0.25"}}]
        }))
        .unwrap();
        let value =
            |resource, container| pod_metric(&usage, resource, container).map(|(_, m)| m.value);
        assert_eq!(value("cpu", None), Some(350));
        assert_eq!(value("cpu", Some("b")), Some(250));
        assert_eq!(value("memory", None), None, "b does not tell");
        assert_eq!(value("memory", Some("a")), Some(1_024_000));
        assert_eq!(value("cpu", Some("c")), None);
        let (_, metric) = pod_metric(&usage, "cpu", None).unwrap();
        assert_eq!(metric.window, Duration::from_secs(30));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn apis_without_metrics_are_named() {
        let cluster = Cluster::start().await;
        let metrics = Metrics::new(cluster.admin.clone());
        let target = json!({"type": "AverageValue", "averageValue": "1"});
        let of = json!({"name": "m"});
        for (spec, why) in [
            (
                json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}),
                "no metrics returned from resource metrics API",
            ),
            (
                json!({"type": "Pods", "pods": {"metric": of, "target": target}}),
                "unable to fetch metrics from custom metrics API: no custom metrics API \
                 (custom.metrics.k8s.io) registered",
            ),
            (
                json!({"type": "External", "external": {"metric": of, "target": target}}),
                "unable to fetch metrics from external metrics API: the server could not find the \
                 requested resource (get m.external.metrics.k8s.io)",
            ),
        ] {
            let spec = client::from_value(spec).unwrap();
            match metrics.measure("default", "a=b", &spec).await {
                Measured::Failed(said) => assert_eq!(said, why),
                _ => panic!("{spec:?} was measured"),
            }
        }
    }

    #[tokio::test]
    async fn adapters_with_the_older_api_are_asked_too() {
        let adapter = tower::service_fn(async |request: http::Request<kube::client::Body>| {
            let item = json!({"describedObject": {"name": "p"}, "metricName": "m",
                "timestamp": "2026-01-01T00:00:00Z", "value": "1500m"});
            let is_older = request.uri().path().contains("/v1beta1/");
            let (status, body) = match is_older {
                true => (200, json!({"items": [item]}).to_string()),
                false => (404, "404 page not found".to_owned()),
            };
            let response = http::Response::builder().status(status);
            response.body(kube::client::Body::from(body.into_bytes()))
        });
        let metrics = Metrics::new(Client::new(adapter, "default"));
        let spec = json!({"type": "Object", "object": {
            "describedObject": {"kind": "Namespace", "name": "n", "apiVersion": "v1"},
            "metric": {"name": "m"}, "target": {"type": "Value", "value": "1"}}});
        let spec = client::from_value(spec).unwrap();
        let measured = metrics.measure("n", "", &spec).await;
        assert!(matches!(measured, Measured::Object(1500)));
    }

    #[test]
    fn queries_are_escaped() {
        assert_eq!(
            query(&[("labelSelector", "a=b,c in (d)"), ("x", "")]),
            "labelSelector=a%3Db%2Cc+in+%28d%29"
        );
    }
}
