//! Logs to stderr, traces by OTLP where an endpoint is set, panics into the log.
//!
//! - `rate_limit`, `trace_ids`: log filters and lines
//! - `config`: resolves the settings of traces, with `variables`, `upstream` and `endpoint`
//! - `export`: queues spans; `collector` sends them

mod collector;
mod config;
mod endpoint;
mod export;
mod rate_limit;
#[cfg(test)]
mod tests;
mod trace_ids;
mod upstream;
mod variables;

use std::backtrace::Backtrace;
use std::panic;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use deploy::config::values::LogFormat;
use deploy::config::{ApiServerConfig, NodeConfig, ProcessConfig, ServerConfig, StoreConfig};
use seams::{Tasks, Threads};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

use self::config::{Config, TraceSettings};
use self::rate_limit::RateLimit;
use self::trace_ids::WithTraceIds;
use self::upstream::TracingConfiguration;
use self::variables::Variables;

/// Libraries that tell more at `info` than an operator wants to read. openraft warns of every
/// heartbeat and vote that a dead peer does not answer: the store says so once.
const QUIET: [(&str, &str); 6] = [
    ("h2", "warn"),
    ("hyper", "warn"),
    ("hyper_util", "warn"),
    ("openraft", "error"),
    ("rustls", "warn"),
    ("tonic", "warn"),
];

/// How long the last spans may delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// What is logged and traced, and where to.
pub(crate) struct Settings {
    /// A level, or a filter such as `info,raft_store::wal=debug`.
    level: String,
    format: LogFormat,
    /// `None` never traces, whatever the environment says.
    traces: Option<TraceSettings>,
}

impl Settings {
    /// Warnings only, for people.
    pub(crate) fn for_commands() -> Settings {
        Settings {
            level: "warn".into(),
            format: LogFormat::Text,
            traces: None,
        }
    }

    fn for_role(
        level: &str,
        format: LogFormat,
        traces: impl Into<Option<TraceSettings>>,
    ) -> Settings {
        Settings {
            level: level.into(),
            format,
            traces: traces.into(),
        }
    }

    /// As a member is configured.
    pub(crate) fn for_store(config: &StoreConfig) -> Settings {
        Self::for_role(&config.log_level, config.log_format, store_traces(config))
    }

    /// As a master is configured.
    pub(crate) fn for_master(config: &ServerConfig) -> Settings {
        let traces = TraceSettings {
            service: "trireme-master",
            config_file: config.api.tracing_config_file.clone(),
            ..store_traces(&config.store)
        };
        // A trial connects to no other server.
        let traces = (!config.trial).then_some(traces);
        Self::for_role(&config.store.log_level, config.store.log_format, traces)
    }

    /// As an API server is configured.
    pub(crate) fn for_api_server(config: &ApiServerConfig) -> Settings {
        let traces = TraceSettings {
            otlp_endpoint: config.otlp_endpoint.clone(),
            rate_per_million: config.tracing_sampling_rate_per_million,
            config_file: config.api.tracing_config_file.clone(),
            service: "trireme-apiserver",
            instance: config.name.clone(),
            ..TraceSettings::default()
        };
        Self::for_role(&config.log_level, config.log_format, traces)
    }

    /// As a process beside masters is configured.
    pub(crate) fn for_process(config: &ProcessConfig, service: &'static str) -> Settings {
        let traces = TraceSettings {
            otlp_endpoint: config.otlp_endpoint.clone(),
            service,
            instance: config.name.clone().unwrap_or_default(),
            ..TraceSettings::default()
        };
        Self::for_role(&config.log_level, config.log_format, traces)
    }

    /// As a node is configured.
    pub(crate) fn for_node(config: &NodeConfig) -> Settings {
        let process = &config.process;
        let node = config.hostname_override.as_ref();
        let traces = TraceSettings {
            otlp_endpoint: process.otlp_endpoint.clone(),
            kubelet_endpoint: config.tracing_endpoint.clone(),
            service: "trireme-node",
            instance: node.or(process.name.as_ref()).cloned().unwrap_or_default(),
            node: node.cloned().unwrap_or_default(),
            region: config.region.clone(),
            zone: config.zone.clone(),
            ..TraceSettings::default()
        };
        Self::for_role(&process.log_level, process.log_format, traces)
    }

    /// Fails if [`Telemetry::init`] would.
    pub(crate) fn validate(&self) -> Result<()> {
        filter(&self.level)?;
        if let Some(traces) = &self.traces {
            load(traces, &mut Variables::default())?;
        }
        Ok(())
    }
}

/// What tracing takes from the surroundings of the process.
#[derive(Default)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) environment: Vec<(String, String)>,
}

fn store_traces(config: &StoreConfig) -> TraceSettings {
    TraceSettings {
        otlp_endpoint: config.otlp_endpoint.clone(),
        rate_per_million: config.tracing_sampling_rate_per_million,
        service: "trireme-store",
        instance: config.name.clone(),
        region: config.region.clone(),
        zone: config.zone.clone(),
        ..TraceSettings::default()
    }
}

/// What must be ended for nothing to be lost.
pub(crate) struct Telemetry {
    rate_limit: RateLimit,
    tasks: Tasks,
}

impl Telemetry {
    /// Sets the process up. To be called once, inside the runtime.
    pub(crate) fn init(settings: &Settings, host: Host) -> Result<Telemetry> {
        let rate_limit = RateLimit::default();
        // The filter comes last, which is first: what it switches off is not asked about again.
        tracing_subscriber::registry()
            .with(logs(settings.format, std::io::stderr))
            .with(rate_limit.clone())
            .with(filter(&settings.level)?)
            .try_init()
            .context("logging is set up already")?;
        log_panics();
        let tasks = Tasks::new(Threads::Real);
        if let Some(traces) = &settings.traces {
            start_tracing(traces, host, &tasks)?;
        }
        let windows = rate_limit.clone().run();
        tasks.spawn(
            "log rate limit",
            tasks.token().run_until_cancelled_owned(windows),
        );
        Ok(Telemetry { rate_limit, tasks })
    }

    /// Logs how many lines were suppressed so far.
    pub(crate) fn report_repeats(&self) {
        self.rate_limit.end_window();
    }

    /// Sends what is left.
    pub(crate) async fn shutdown(self) {
        let flushed = tokio::time::timeout(FLUSH_TIMEOUT, self.tasks.shutdown()).await;
        if flushed.is_err() {
            tracing::debug!("cannot flush the remaining traces in time");
        }
        self.rate_limit.end_window();
    }
}

/// Logs the settings that are accepted without effect.
pub(crate) fn notices(notices: Vec<String>) {
    for notice in notices {
        tracing::warn!("{notice}");
    }
}

/// A level alone is meant for everything; a filter that names some modules leaves the libraries
/// quiet, unless it names them too.
fn filter(level: &str) -> Result<EnvFilter> {
    let bare = level.parse::<tracing::Level>().is_ok();
    let text = if bare && level != "info" {
        level.to_string()
    } else {
        let quiet = QUIET.map(|(library, most)| format!("{library}={most},"));
        quiet.concat() + level
    };
    EnvFilter::try_new(text).with_context(|| format!("log-level: `{level}` is not a filter"))
}

fn is_terminal() -> bool {
    std::io::IsTerminal::is_terminal(&std::io::stderr())
}

fn logs<W>(format: LogFormat, writer: W) -> Box<dyn Layer<Registry> + Send + Sync>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let base = fmt::layer::<Registry>().with_writer(writer);
    match format {
        LogFormat::Text => base
            .with_ansi(is_terminal())
            .map_event_format(|inner| WithTraceIds(inner.with_ansi(is_terminal()), format))
            .boxed(),
        LogFormat::Json => base
            .json()
            .flatten_event(true)
            .map_event_format(|inner| WithTraceIds(inner, format))
            .boxed(),
    }
}

fn start_tracing(settings: &TraceSettings, host: Host, tasks: &Tasks) -> Result<()> {
    let mut variables = Variables::new(host.environment);
    if let Some(config) = load(settings, &mut variables)? {
        let ratio = config.ratio;
        let resource = settings.resource(&host.name, &mut variables);
        let (tracer, exporter) = export::pipeline(config, resource);
        tasks.spawn("trace export", exporter.run(tasks.token()));
        spans::install(tracer, ratio);
    }
    notices(variables.warnings);
    Ok(())
}

fn load(settings: &TraceSettings, variables: &mut Variables) -> Result<Option<Config>> {
    let upstream = match (&settings.config_file, settings.kubelet_endpoint.clone()) {
        (Some(path), _) if !path.as_os_str().is_empty() => {
            Some(read_config_file(path).context("tracing-config-file")?)
        }
        (_, Some(endpoint)) => {
            let kubelet = TracingConfiguration {
                endpoint,
                sampling_rate_per_million: 0,
            };
            // Earlier releases ignored this section, so it must not stop a node.
            let warn = |error| {
                variables
                    .warnings
                    .push(format!("tracing-endpoint is ignored: {error}"))
            };
            kubelet.validated().map_err(warn).ok()
        }
        _ => None,
    };
    let config = settings.resolve(upstream.as_ref(), variables);
    config.context("otlp-endpoint: it is not a URL such as http://127.0.0.1:4317")
}

fn read_config_file(path: &Path) -> Result<TracingConfiguration> {
    let file = std::fs::read(path)
        .with_context(|| format!("unable to read tracing configuration from {path:?}"))?;
    TracingConfiguration::decode(&file)
        .context("unable to decode tracing configuration data")?
        .validated()
        .context("failed to validate tracing configuration")
}

/// A panic becomes an error in the log, with its place and a backtrace where one is wanted.
fn log_panics() {
    panic::set_hook(Box::new(|panic| {
        let place = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let thread = std::thread::current()
            .name()
            .unwrap_or_default()
            .to_string();
        let message = panic.payload_as_str().unwrap_or("no message");
        let backtrace = Backtrace::capture();
        tracing::error!(place, thread, %backtrace, "panic: {message}");
    }));
}
