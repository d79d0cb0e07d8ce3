//! Calls to a driver's Node service, with a deadline and metrics.

use std::time::Duration;

use node_base::metrics::CSI_OPERATIONS;
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::Channel;

use super::error::StepError;
use super::proto::node_client::NodeClient;
use super::proto::{self, node_rpc};
use crate::grpc::{self, CallError};
use crate::plugins::CsiDrivers;

/// The kubelet's deadline, which drivers are written for.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A registered driver and its capabilities. An update of the driver can change them, so a client
/// serves only one step.
#[derive(Clone)]
pub(super) struct DriverClient {
    name: String,
    pub(super) capabilities: Vec<node_rpc::Type>,
    channel: Channel,
    is_migrated: bool,
}

macro_rules! calls {
    ($($name:ident: $method:ident $label:literal, $request:ident -> $reply:ident;)*) => {$(
        pub(super) async fn $name(&self, request: proto::$request) -> Result<proto::$reply, CallError> {
            let (mut client, started) = (NodeClient::new(self.channel.clone()), Instant::now());
            let result = grpc::call(CALL_TIMEOUT, request, |request| client.$method(request)).await;
            self.observe(concat!("/csi.v1.Node/", $label), started, result.as_ref().err());
            result
        }
    )*};
}

impl DriverClient {
    /// `is_migrated` only labels the metrics.
    pub(super) async fn connect(
        drivers: &CsiDrivers,
        name: &str,
        is_migrated: bool,
    ) -> Result<Self, StepError> {
        let mut client = Self {
            name: name.into(),
            capabilities: Vec::new(),
            channel: drivers.get(name)?,
            is_migrated,
        };
        let listed = client
            .list_capabilities(proto::Empty {})
            .await?
            .capabilities;
        let calls = listed.into_iter().filter_map(|one| one.rpc);
        client.capabilities = calls.map(|call| call.r#type()).collect();
        Ok(client)
    }

    pub(super) fn supports(&self, capability: node_rpc::Type) -> bool {
        self.capabilities.contains(&capability)
    }

    calls! {
        list_capabilities: node_get_capabilities "NodeGetCapabilities", Empty -> NodeGetCapabilitiesResponse;
        stage: node_stage_volume "NodeStageVolume", NodeStageVolumeRequest -> Empty;
        unstage: node_unstage_volume "NodeUnstageVolume", NodeUnstageVolumeRequest -> Empty;
        publish: node_publish_volume "NodePublishVolume", NodePublishVolumeRequest -> Empty;
        unpublish: node_unpublish_volume "NodeUnpublishVolume", NodeUnpublishVolumeRequest -> Empty;
        expand: node_expand_volume "NodeExpandVolume", NodeExpandVolumeRequest -> NodeExpandVolumeResponse;
        stats: node_get_volume_stats "NodeGetVolumeStats", NodeGetVolumeStatsRequest -> NodeGetVolumeStatsResponse;
    }

    fn observe(&self, method: &str, started: Instant, error: Option<&CallError>) {
        let code = match error.map(|error| error.code) {
            None => "OK".into(),
            Some(Code::Cancelled) => "Canceled".into(),
            Some(code) => format!("{code:?}"),
        };
        let migrated = self.is_migrated.to_string();
        let histogram = CSI_OPERATIONS.of(&[&self.name, &code, method, &migrated]);
        histogram.observe(started.elapsed().as_secs_f64());
    }
}

/// Whether the driver has given up on the call. After other errors it may yet succeed.
pub(super) fn is_final(error: &CallError) -> bool {
    !matches!(
        error.code,
        Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Unavailable
            | Code::ResourceExhausted
            | Code::Aborted
    )
}
