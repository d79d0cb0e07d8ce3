//! A bounded queue of finished spans, and the task that sends them in batches. The SDK's batch processor does not report
//! a full queue, and blocks the thread that shuts it down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use go_http::Connection;
use opentelemetry::trace::TracerProvider;
use opentelemetry::{Context, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    Sampler, SdkTracer, SdkTracerProvider, Span, SpanData, SpanProcessor,
};
use prost::Message;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::collector::ExportError;
use super::config::Config;

/// The pause after a failed export.
const BACKOFF: Duration = Duration::from_secs(1);
/// An outage ends after this long without a loss, so a flapping collector is one outage.
pub(super) const RECOVERY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct Signals {
    flush: Notify,
    has_overflowed: AtomicBool,
}

#[derive(Debug)]
struct Queue {
    spans: mpsc::Sender<SpanData>,
    batch_size: usize,
    signals: Arc<Signals>,
}

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if self.spans.try_send(span).is_err() {
            self.signals.has_overflowed.store(true, Ordering::Relaxed);
        } else if self.spans.max_capacity() - self.spans.capacity() >= self.batch_size {
            self.signals.flush.notify_one();
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.signals.flush.notify_one();
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        self.force_flush()
    }
}

pub(super) struct Exporter {
    config: Config,
    resource: ResourceAttributesWithSchema,
    spans: mpsc::Receiver<SpanData>,
    signals: Arc<Signals>,
    connection: Option<Connection>,
    outage: Outage,
}

/// A tracer that records every span, and the exporter of those spans.
pub(super) fn pipeline(
    config: Config,
    resource: BTreeMap<String, String>,
) -> (SdkTracer, Exporter) {
    let (sender, receiver) = mpsc::channel(config.queue_size);
    let signals = Arc::new(Signals::default());
    let queue = Queue {
        spans: sender,
        batch_size: config.batch_size,
        signals: signals.clone(),
    };
    let provider = SdkTracerProvider::builder()
        .with_sampler(Sampler::AlwaysOn)
        .with_span_processor(queue)
        .build();
    let attributes = resource
        .into_iter()
        .map(|(key, value)| KeyValue::new(key, value));
    let resource = Resource::builder_empty()
        .with_attributes(attributes)
        .build();
    let exporter = Exporter {
        config,
        resource: (&resource).into(),
        spans: receiver,
        signals,
        connection: None,
        outage: Outage::default(),
    };
    (provider.tracer("trireme"), exporter)
}

impl Exporter {
    /// Sends spans until `stop`, and then those that are left.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut is_last = false;
        while !is_last {
            let due = timeout(self.config.delay, self.signals.flush.notified());
            is_last = stop.run_until_cancelled(due).await.is_none();
            if self.spans.is_empty() {
                continue;
            }
            let failure = self.flush().await.err();
            let has_failed = failure.is_some();
            self.report(failure);
            if has_failed {
                stop.run_until_cancelled(sleep(BACKOFF)).await;
            }
        }
    }

    /// Sends what is queued now. A batch that fails is dropped.
    async fn flush(&mut self) -> Result<(), ExportError> {
        let batches = self.spans.len().div_ceil(self.config.batch_size);
        for _ in 0..batches {
            let mut batch = Vec::new();
            self.spans
                .recv_many(&mut batch, self.config.batch_size)
                .await;
            let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
            let message = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
            let idle = self.connection.take();
            self.connection = Some(self.config.collector.send(idle, &message).await?);
        }
        Ok(())
    }

    fn report(&mut self, failure: Option<ExportError>) {
        let has_overflowed = self.signals.has_overflowed.swap(false, Ordering::Relaxed);
        let loss = failure.or(has_overflowed.then_some(ExportError::QueueFull));
        if !self.outage.record(loss.is_some(), Instant::now()) {
            return;
        }
        let collector = &self.config.collector.endpoint;
        match loss {
            Some(error) => {
                tracing::warn!(%collector, %error, "cannot export traces; dropping spans")
            }
            None => tracing::info!(%collector, "exporting traces again"),
        }
    }
}

#[derive(Default)]
pub(super) struct Outage {
    last_loss: Option<Instant>,
}

impl Outage {
    /// Records the result of an export, and returns whether it begins or ends an outage.
    pub(super) fn record(&mut self, is_loss: bool, now: Instant) -> bool {
        match is_loss {
            true => self.last_loss.replace(now).is_none(),
            false => self
                .last_loss
                .take_if(|loss| now - *loss >= RECOVERY)
                .is_some(),
        }
    }
}
