//! Log filters and lines, the resolution of tracing settings, and exports to a collector on loopback.

use std::convert::Infallible;
use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry::trace::Tracer;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use tokio::sync::mpsc;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::{TlsAcceptor, rustls};
use tokio_util::sync::CancellationToken;

use super::*;

#[test]
fn filters_are_checked() {
    assert!(
        filter("info")
            .unwrap()
            .to_string()
            .contains("openraft=error")
    );
    let all = filter("debug").unwrap().to_string();
    assert!(!all.contains("openraft"), "{all}");
    let some = filter("info,raft_store=debug").unwrap().to_string();
    assert!(some.contains("openraft=error"), "{some}");
    let named = filter("info,openraft=debug").unwrap().to_string();
    assert!(
        named.contains("openraft=debug") && !named.contains("openraft=error"),
        "{named}"
    );
    assert!(filter("info,raft_store::wal=debug").is_ok());
    let error = filter("loud=very=much").unwrap_err().to_string();
    assert!(
        error.contains("log-level") && error.contains("loud"),
        "{error}"
    );
}

/// `NAME=VALUE` between spaces, without the prefix `OTEL_`.
fn environment(text: &str) -> Variables {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    Variables::new(pairs.map(|(name, value)| (format!("OTEL_{name}"), value.to_string())))
}

fn sending_to(endpoint: &str) -> TraceSettings {
    TraceSettings {
        otlp_endpoint: Some(endpoint.into()),
        ..TraceSettings::default()
    }
}

fn file(fields: &str) -> Result<TracingConfiguration, api::config::ConfigError> {
    let text =
        format!("apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration\n{fields}");
    TracingConfiguration::decode(text.as_bytes())?.validated()
}

fn summary(settings: &TraceSettings, fields: Option<&str>, variables: &str) -> String {
    let upstream = fields.map(|fields| file(fields).unwrap());
    match settings
        .resolve(upstream.as_ref(), &mut environment(variables))
        .unwrap()
    {
        Some(config) => format!("{} {}", config.collector.endpoint, config.ratio),
        None => "off".into(),
    }
}

#[test]
fn variables_complete_the_setting() {
    for (endpoint, variables, expected) in [
        ("http://me:pw@a:1", "", "http://a:1 1"),
        ("unix:///s", "EXPORTER_OTLP_ENDPOINT=b:2", "unix:/s 1"),
        (
            "https://a",
            "EXPORTER_OTLP_INSECURE=true",
            "https://a:443 1",
        ),
        ("a:1", "EXPORTER_OTLP_INSECURE=TRUE", "http://a:1 1"),
        ("a:1", "EXPORTER_OTLP_INSECURE=1", "https://a:1 1"),
        ("a:1", "SDK_DISABLED=true", "off"),
        ("a:1", "TRACES_EXPORTER=none", "off"),
        ("a:1", "TRACES_SAMPLER=always_off", "off"),
        (
            "a:1",
            "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=0.5",
            "https://a:1 0.5",
        ),
    ] {
        assert_eq!(summary(&sending_to(endpoint), None, variables), expected);
    }
}

#[test]
fn settings_win_over_the_file_and_the_file_over_variables() {
    let unset = TraceSettings::default();
    let variables = "EXPORTER_OTLP_ENDPOINT=http://c:3 TRACES_SAMPLER=always_on";
    let fields = Some("endpoint: dns:///b:2\nsamplingRatePerMillion: 10000");
    assert_eq!(summary(&unset, None, ""), "off");
    assert_eq!(summary(&unset, Some(""), ""), "http://localhost:4317 0");
    assert_eq!(summary(&unset, None, variables), "http://c:3 1");
    assert_eq!(summary(&unset, fields, variables), "http://b:2 0.01");
    let set = TraceSettings {
        rate_per_million: Some(500_000),
        ..sending_to("http://a:1")
    };
    assert_eq!(summary(&set, fields, variables), "http://a:1 0.5");
    let invalid = format!("{variables} EXPORTER_OTLP_TRACES_ENDPOINT=https://d:x");
    assert_eq!(summary(&unset, None, &invalid), "off");
}

#[test]
fn an_invalid_variable_is_one_warning_without_its_value() {
    for name in [
        "EXPORTER_OTLP_ENDPOINT",
        "EXPORTER_OTLP_HEADERS",
        "EXPORTER_OTLP_PROTOCOL",
        "BSP_MAX_QUEUE_SIZE",
        "TRACES_SAMPLER",
    ] {
        let mut variables = environment(&format!("{name}=me:hunter2"));
        assert!(sending_to("").resolve(None, &mut variables).is_ok());
        let [warning] = <[String; 1]>::try_from(variables.warnings).unwrap();
        assert!(warning.contains(name) && !warning.contains("hunter2"));
    }
}

#[test]
fn an_invalid_file_is_an_error() {
    for (fields, expected) in [
        ("samplingRatePerMillion: -1", "must be positive"),
        ("samplingRatePerMillion: 1000001", "one million"),
        (
            "endpoint: https://me:hunter2@a",
            "unsupported scheme: https",
        ),
        ("rate: 1", "unknown field"),
    ] {
        let error = file(fields).map(drop).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn the_resource_has_settings_variables_and_defaults() {
    let settings = TraceSettings {
        region: "east".into(),
        ..TraceSettings::default()
    };
    let variables = "SERVICE_NAME=s RESOURCE_ATTRIBUTES=service.name=x,cloud.region=x,team=a%2Cb";
    let resource = settings.resource("host", &mut environment(variables));
    let keys = [
        "service.name",
        "service.instance.id",
        "cloud.region",
        "team",
    ];
    assert_eq!(
        keys.map(|key| resource[key].as_str()),
        ["s", "host", "east", "a,b"]
    );
    assert!(!resource.contains_key("k8s.node.name"));
}

#[test]
fn a_flapping_collector_is_one_outage() {
    let mut outage = export::Outage::default();
    let now = tokio::time::Instant::now();
    let logged = [false, true, false, true].map(|is_loss| outage.record(is_loss, now));
    assert_eq!(logged, [false, true, false, false]);
    let logged = [false, false, true].map(|is_loss| outage.record(is_loss, now + export::RECOVERY));
    assert_eq!(logged, [true, false, true]);
}

#[test]
fn log_lines_name_the_current_span() {
    let trace = "a".repeat(32);
    let span = "b".repeat(16);
    let context = spans::Context::parse(format!("00-{trace}-{span}-01").as_bytes());
    let line = |format| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::registry().with(logs(format, file.reopen().unwrap()));
        let _default = tracing::subscriber::set_default(subscriber);
        spans::within(context, || tracing::info!("hello"));
        std::fs::read_to_string(file.path()).unwrap()
    };
    assert!(line(LogFormat::Text).ends_with(&format!(" trace_id={trace} span_id={span}\n")));
    let json: serde_json::Value = serde_json::from_str(&line(LogFormat::Json)).unwrap();
    assert_eq!(json["trace_id"], trace);
    assert_eq!(json["span_id"], span);
}

/// Serves one TLS connection, and writes its certificate to `ca`. Returns its URL and its requests.
async fn tls_collector(ca: &Path) -> (String, mpsc::Receiver<(http::request::Parts, Bytes)>) {
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_string()]).unwrap();
    std::fs::write(ca, pair.cert.pem()).unwrap();
    let key = PrivateKeyDer::Pkcs8(pair.signing_key.serialize_der().into());
    let tls = rustls::ServerConfig::builder_with_provider(x509::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![pair.cert.der().clone()], key);
    let tls = TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel(8);
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let sender = sender.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            sender.try_send((head, body)).unwrap();
            let response = http::Response::builder().header("grpc-status", "0");
            Ok::<_, Infallible>(response.body(String::new()).unwrap())
        }
    });
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let stream = TokioIo::new(tls.accept(stream).await.unwrap());
        let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
        _ = server.serve_connection(stream, service).await;
    });
    (url, requests)
}

#[tokio::test]
async fn a_bounded_queue_is_flushed_over_one_tls_connection_at_shutdown() {
    for (protocol, path, prefix) in [("grpc", "/Export", 5), ("http/protobuf", "/v1/traces", 0)] {
        let ca = tempfile::NamedTempFile::new().unwrap();
        let (url, mut requests) = tls_collector(ca.path()).await;
        let mut variables = environment(&format!(
            "EXPORTER_OTLP_PROTOCOL={protocol} EXPORTER_OTLP_CERTIFICATE={} EXPORTER_OTLP_HEADERS=key=a%20b \
             BSP_MAX_QUEUE_SIZE=2 BSP_MAX_EXPORT_BATCH_SIZE=1",
            ca.path().display()
        ));
        let config = sending_to(&url).resolve(None, &mut variables).unwrap();
        let (tracer, exporter) = export::pipeline(config.unwrap(), Default::default());
        for name in ["first", "second", "dropped"] {
            drop(tracer.start(name));
        }
        let stop = CancellationToken::new();
        stop.cancel();
        exporter.run(stop).await;
        for name in ["first", "second"] {
            let (head, body) = requests.try_recv().unwrap();
            assert!(head.uri.path().ends_with(path));
            assert_eq!(head.headers["key"], "a b");
            let sent = ExportTraceServiceRequest::decode(&body[prefix..]).unwrap();
            assert_eq!(sent.resource_spans[0].scope_spans[0].spans[0].name, name);
        }
        assert!(requests.try_recv().is_err());
    }
}
