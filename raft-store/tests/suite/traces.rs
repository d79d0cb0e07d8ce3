//! Traces of the store, as a collector gets them.
#![allow(clippy::unwrap_used, reason = "a test")]

use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
use raft_store::pb::etcdserverpb::PutRequest;
use raft_store::pb::etcdserverpb::kv_client::KvClient;
use tonic::Request;
use tonic::transport::Endpoint;

use crate::support::Cluster;

#[tokio::test]
async fn a_call_is_part_of_its_clients_trace() {
    let kept = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(kept.clone());
    spans::install(provider.build().tracer("test"), 1.0);
    let cluster = Cluster::start(1).await;
    let url = format!("http://{}", cluster.member(0).client_addresses()[0]);
    let channel = Endpoint::from_shared(url).unwrap().connect().await.unwrap();

    let trace = "0af7651916cd43dd8448eb211c80319c";
    let mut put = Request::new(PutRequest {
        key: "a".into(),
        ..Default::default()
    });
    let parent = format!("00-{trace}-b7ad6b7169203331-01").parse().unwrap();
    put.metadata_mut().insert("traceparent", parent);
    KvClient::new(channel).put(put).await.unwrap();
    let spans = kept.get_finished_spans().unwrap();
    let mut puts = spans
        .iter()
        .filter(|span| span.name == "etcdserverpb.KV/Put");
    assert!(puts.any(|put| put.span_context.trace_id().to_string() == trace));
}
