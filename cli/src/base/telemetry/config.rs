//! Resolves settings, a TracingConfiguration and `OTEL_*` variables, in this order of precedence. No IO.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use go_http::UrlError;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::collector::{Collector, Protocol};
use super::endpoint::Endpoint;
use super::upstream::TracingConfiguration;
use super::variables::Variables;

/// OpenTelemetry's default is 5 s, but a killed master loses its unsent spans.
const DELAY_MILLIS: u32 = 1000;
const HTTP_PATH: &str = "/v1/traces";
const PROTOCOLS: [(&str, Protocol); 2] =
    [("grpc", Protocol::Grpc), ("http/protobuf", Protocol::Http)];
const SAMPLERS: [(&str, Sampler); 6] = [
    ("always_off", Sampler::Off),
    ("always_on", Sampler::Fixed(1.0)),
    ("traceidratio", Sampler::Ratio),
    ("parentbased_always_off", Sampler::Fixed(0.0)),
    ("parentbased_always_on", Sampler::Fixed(1.0)),
    ("parentbased_traceidratio", Sampler::Ratio),
];

#[derive(Clone, Copy)]
enum Sampler {
    Off,
    Fixed(f64),
    Ratio,
}

/// What a role's settings say about traces.
#[derive(Default)]
pub(super) struct TraceSettings {
    pub(super) otlp_endpoint: Option<String>,
    pub(super) rate_per_million: Option<u32>,
    pub(super) config_file: Option<PathBuf>,
    pub(super) kubelet_endpoint: Option<String>,
    pub(super) service: &'static str,
    pub(super) instance: String,
    pub(super) node: String,
    pub(super) region: String,
    pub(super) zone: String,
}

/// How spans are sampled and sent.
pub(super) struct Config {
    pub(super) collector: Collector,
    pub(super) ratio: f64,
    pub(super) queue_size: usize,
    pub(super) batch_size: usize,
    pub(super) delay: Duration,
}

impl TraceSettings {
    /// `None` if tracing is off. Only a setting causes an error.
    pub(super) fn resolve(
        &self,
        upstream: Option<&TracingConfiguration>,
        variables: &mut Variables,
    ) -> Result<Option<Config>, UrlError> {
        let Some((endpoint, protocol)) = self.destination(upstream, variables)? else {
            return Ok(None);
        };
        if is_disabled(variables) {
            return Ok(None);
        }
        let upstream_rate = upstream.map(|it| f64::from(it.sampling_rate_per_million));
        let rate = self.rate_per_million.map(f64::from).or(upstream_rate);
        let ratio = rate
            .map(|rate| rate / 1e6)
            .or_else(|| sampler_ratio(variables));
        let queue_size = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", 2048) as usize;
        let batch_size = variables.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512) as usize;
        Ok(ratio.map(|ratio| Config {
            collector: collector(endpoint, protocol, variables),
            ratio,
            queue_size,
            batch_size: batch_size.min(queue_size),
            delay: variables.millis("OTEL_BSP_SCHEDULE_DELAY", DELAY_MILLIS),
        }))
    }

    fn destination(
        &self,
        upstream: Option<&TracingConfiguration>,
        variables: &mut Variables,
    ) -> Result<Option<(Endpoint, Protocol)>, UrlError> {
        let name = variables.otlp("ENDPOINT");
        if self.otlp_endpoint.is_none() && upstream.is_none() && variables.text(&name).is_none() {
            return Ok(None);
        }
        let protocol = variables
            .one_of(&variables.otlp("PROTOCOL"), &PROTOCOLS)
            .unwrap_or(Protocol::Grpc);
        let is_tls = variables.flag(&variables.otlp("INSECURE")) != Some(true);
        if let Some(text) = self
            .otlp_endpoint
            .as_deref()
            .filter(|text| !text.is_empty())
        {
            return Ok(Some((with_path(Endpoint::parse(text, is_tls)?), protocol)));
        }
        // Upstream's targets are plain text, unless a variable asks for TLS.
        let is_set = |option: &str| variables.text(&variables.otlp(option)).is_some();
        let wants_tls =
            is_set("CERTIFICATE") || is_set("CLIENT_CERTIFICATE") || (is_tls && is_set("INSECURE"));
        if let Some(upstream) = upstream.filter(|it| !it.endpoint.is_empty()) {
            return Ok(Some((
                Endpoint::parse(&upstream.endpoint, wants_tls)?,
                Protocol::Grpc,
            )));
        }
        Ok(
            match variables
                .text(&name)
                .map(|text| Endpoint::parse(text, is_tls))
            {
                None => Some((Endpoint::localhost(4317, wants_tls), Protocol::Grpc)),
                Some(Ok(endpoint)) if name.contains("_TRACES_") => Some((endpoint, protocol)),
                Some(Ok(endpoint)) => Some((with_path(endpoint), protocol)),
                Some(Err(_)) => {
                    variables.warnings.push(format!(
                        "tracing is off: {name} is not a URL such as http://127.0.0.1:4317"
                    ));
                    None
                }
            },
        )
    }

    /// The attributes that describe this process.
    pub(super) fn resource(
        &self,
        host: &str,
        variables: &mut Variables,
    ) -> BTreeMap<String, String> {
        let given = variables.pairs("OTEL_RESOURCE_ATTRIBUTES", |key, value| {
            Some((key.to_string(), value.to_string()))
        });
        let defaults = [
            ("service.name", self.service),
            ("service.version", crate::embedded::version()),
            (
                "service.instance.id",
                if host.is_empty() { self.service } else { host },
            ),
            ("host.name", host),
        ];
        let overrides = [
            (
                "service.name",
                variables.text("OTEL_SERVICE_NAME").unwrap_or_default(),
            ),
            ("service.instance.id", self.instance.as_str()),
            ("k8s.node.name", self.node.as_str()),
            ("cloud.region", self.region.as_str()),
            ("cloud.availability_zone", self.zone.as_str()),
        ];
        let owned = |(key, value): (&str, &str)| (key.to_string(), value.to_string());
        let all = defaults
            .map(owned)
            .into_iter()
            .chain(given)
            .chain(overrides.map(owned));
        let mut resource = BTreeMap::new();
        resource.extend(all.filter(|(_, value)| !value.is_empty()));
        resource
    }
}

fn is_disabled(variables: &mut Variables) -> bool {
    variables.flag("OTEL_SDK_DISABLED") == Some(true)
        || variables.one_of("OTEL_TRACES_EXPORTER", &[("otlp", false), ("none", true)])
            == Some(true)
}

/// `None` if the sampler turns tracing off.
fn sampler_ratio(variables: &mut Variables) -> Option<f64> {
    let ratio = |text: &str| {
        text.parse::<f64>()
            .ok()
            .filter(|it| (0.0..=1.0).contains(it))
    };
    match variables.one_of("OTEL_TRACES_SAMPLER", &SAMPLERS) {
        None => Some(1.0),
        Some(Sampler::Off) => None,
        Some(Sampler::Fixed(fixed)) => Some(fixed),
        Some(Sampler::Ratio) => variables
            .parse("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", ratio)
            .or(Some(1.0)),
    }
}

/// Completes a base URL for OTLP/HTTP. gRPC ignores the path.
fn with_path(mut endpoint: Endpoint) -> Endpoint {
    let path = &endpoint.url.path;
    let (base, query) = path.split_at(path.find('?').unwrap_or(path.len()));
    let base = base.trim_end_matches('/').trim_end_matches(HTTP_PATH);
    endpoint.url.path = format!("{base}{HTTP_PATH}{query}");
    endpoint
}

fn collector(endpoint: Endpoint, protocol: Protocol, variables: &mut Variables) -> Collector {
    let headers = variables.pairs(&variables.otlp("HEADERS"), |name, value| {
        let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    });
    let timeout = variables.millis(&variables.otlp("TIMEOUT"), 10_000);
    let timeout = timeout.min(variables.millis("OTEL_BSP_EXPORT_TIMEOUT", 30_000));
    let file = |option: &str| variables.text(&variables.otlp(option)).map(PathBuf::from);
    Collector {
        endpoint,
        protocol,
        headers: HeaderMap::from_iter(headers),
        timeout,
        ca: file("CERTIFICATE"),
        certificate: file("CLIENT_CERTIFICATE"),
        key: file("CLIENT_KEY"),
    }
}
