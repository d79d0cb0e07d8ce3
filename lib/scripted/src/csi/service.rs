//! The Node service of CSI.

use std::io;

use tonic::{Request, Response, Status};

use super::script::Script;
use super::{Call, Event, Storage, mounts};
use crate::proto::csi::v1::node_rpc::Type;
use crate::proto::csi::v1::volume_usage::Unit;
use crate::proto::csi::v1::{self as csi, Empty};

const CAPABILITIES: [Type; 3] = [
    Type::StageUnstageVolume,
    Type::GetVolumeStats,
    Type::ExpandVolume,
];

type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub(super) struct Service {
    pub(super) node: String,
    pub(super) storage: Storage,
    pub(super) script: Script,
}

/// Records the end of a call, also of one that is cancelled.
struct InFlight<'a> {
    service: &'a Service,
    volume: &'a str,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.service.record(self.volume, Event::Ended);
    }
}

impl Service {
    fn record(&self, volume: &str, event: Event) {
        self.storage.record(volume, &self.node, event);
    }

    /// Runs and records a call that changes a volume.
    async fn change<T: Default>(
        &self,
        call: Call,
        volume: &str,
        path: &str,
        effect: impl FnOnce() -> io::Result<T>,
    ) -> Reply<T> {
        self.record(volume, Event::Began(call, path.into()));
        let _in_flight = InFlight {
            service: self,
            volume,
        };
        let recorded = || {
            let response =
                effect().map_err(|error| Status::internal(format!("{path}: {error}")))?;
            self.record(volume, Event::Applied(call, path.into()));
            Ok(response)
        };
        let response = self.script.run(call, volume, T::default(), recorded).await;
        response.map(Response::new)
    }

    async fn query<T>(&self, call: Call, volume: &str, truth: T, nonsense: T) -> Reply<T> {
        let response = self.script.run(call, volume, nonsense, || Ok(truth)).await;
        response.map(Response::new)
    }
}

#[tonic::async_trait]
impl csi::node_server::Node for Service {
    async fn node_get_info(&self, _: Request<Empty>) -> Reply<csi::NodeGetInfoResponse> {
        let info = |id: &str, max_volumes_per_node| csi::NodeGetInfoResponse {
            node_id: id.into(),
            max_volumes_per_node,
            accessible_topology: None,
        };
        self.query(Call::Info, "", info(&self.node, 0), info("", -1))
            .await
    }

    async fn node_get_capabilities(
        &self,
        _: Request<Empty>,
    ) -> Reply<csi::NodeGetCapabilitiesResponse> {
        let capability = |r#type: i32| csi::NodeServiceCapability {
            rpc: Some(csi::NodeRpc { r#type }),
        };
        let truth = csi::NodeGetCapabilitiesResponse {
            capabilities: CAPABILITIES.map(i32::from).map(capability).into(),
        };
        let mut nonsense = truth.clone();
        nonsense
            .capabilities
            .extend([capability(-1), csi::NodeServiceCapability::default()]);
        self.query(Call::Capabilities, "", truth, nonsense).await
    }

    async fn node_stage_volume(
        &self,
        request: Request<csi::NodeStageVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let (volume, path) = (&request.volume_id, &request.staging_target_path);
        self.storage
            .verify_context(volume, &self.node, &request.publish_context);
        let stage = || mounts::bind(&self.storage.path(volume), path).map(|()| Empty {});
        self.change(Call::Stage, volume, path, stage).await
    }

    async fn node_publish_volume(
        &self,
        request: Request<csi::NodePublishVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let (volume, path) = (&request.volume_id, &request.target_path);
        self.storage
            .verify_context(volume, &self.node, &request.publish_context);
        let staging = &request.staging_target_path;
        let publish = || mounts::publish(staging, path, request.readonly).map(|()| Empty {});
        self.change(Call::Publish, volume, path, publish).await
    }

    async fn node_unpublish_volume(
        &self,
        request: Request<csi::NodeUnpublishVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let (volume, path) = (&request.volume_id, &request.target_path);
        let unpublish = || mounts::unpublish(path).map(|()| Empty {});
        self.change(Call::Unpublish, volume, path, unpublish).await
    }

    async fn node_unstage_volume(
        &self,
        request: Request<csi::NodeUnstageVolumeRequest>,
    ) -> Reply<Empty> {
        let request = request.into_inner();
        let (volume, path) = (&request.volume_id, &request.staging_target_path);
        let unstage = || {
            mounts::unbind(path)?;
            for left in mounts::mount_points(&self.storage.path(volume))? {
                self.record(volume, Event::MountLeft(left));
            }
            Ok(Empty {})
        };
        self.change(Call::Unstage, volume, path, unstage).await
    }

    /// A directory has no size of its own, so every size is granted.
    async fn node_expand_volume(
        &self,
        request: Request<csi::NodeExpandVolumeRequest>,
    ) -> Reply<csi::NodeExpandVolumeResponse> {
        let request = request.into_inner();
        let capacity_bytes = request.capacity_range.unwrap_or_default().required_bytes;
        let (volume, path) = (&request.volume_id, &request.volume_path);
        let expand = || {
            (self.storage.expand)(path, capacity_bytes)?;
            Ok(csi::NodeExpandVolumeResponse { capacity_bytes })
        };
        self.change(Call::Expand, volume, path, expand).await
    }

    /// The usage of the file system that holds all volumes.
    async fn node_get_volume_stats(
        &self,
        request: Request<csi::NodeGetVolumeStatsRequest>,
    ) -> Reply<csi::NodeGetVolumeStatsResponse> {
        let request = request.into_inner();
        let fs = rustix::fs::statvfs(request.volume_path.as_str()).map_err(io::Error::from)?;
        let usage = |unit: Unit, total: u64, free: u64| csi::VolumeUsage {
            available: free.cast_signed(),
            total: total.cast_signed(),
            used: total.saturating_sub(free).cast_signed(),
            unit: unit.into(),
        };
        let response = |usage| csi::NodeGetVolumeStatsResponse {
            usage,
            volume_condition: None,
        };
        let truth = response(vec![
            usage(
                Unit::Bytes,
                fs.f_blocks * fs.f_frsize,
                fs.f_bfree * fs.f_frsize,
            ),
            usage(Unit::Inodes, fs.f_files, fs.f_ffree),
        ]);
        let negative = response(vec![usage(Unit::Bytes, u64::MAX, 1)]);
        self.query(Call::Stats, &request.volume_id, truth, negative)
            .await
    }
}
