//! Instantiates serde for the k8s-openapi types that the components read whole, so that their crates
//! and test builds link to one copy. A type that is missing here is compiled where it is used.

use k8s_openapi::api::{
    admissionregistration, authentication, authorization, autoscaling, certificates, coordination,
    core, discovery, networking, node, policy, rbac, resource, storage,
};
use serde::Serialize;
use serde_json::{Result, Value};

use crate::json::to_value;
use crate::key::View;
use crate::object::{Decode, decode};

type Encode<V, T> = fn(&V) -> Result<T>;

/// The functions whose callees a kind shares with other crates.
type Instances<V> = (Decode, Encode<V, Vec<u8>>);

const fn instances<V: View + Serialize>() -> Instances<V> {
    (decode::<V>, serde_json::to_vec)
}

#[expect(dead_code, reason = "rustc compiles all that a static refers to")]
static INSTANCES: &[&dyn Sync] = &[
    &instances::<admissionregistration::v1::ValidatingAdmissionPolicy>(),
    &instances::<authentication::v1::TokenReview>(),
    &instances::<authorization::v1::SubjectAccessReview>(),
    &instances::<autoscaling::v2::HorizontalPodAutoscaler>(),
    &instances::<certificates::v1::CertificateSigningRequest>(),
    &instances::<certificates::v1::ClusterTrustBundle>(),
    &instances::<certificates::v1::PodCertificateRequest>(),
    &instances::<coordination::v1::Lease>(),
    &instances::<core::v1::ConfigMap>(),
    &instances::<core::v1::Endpoints>(),
    &instances::<core::v1::Namespace>(),
    &instances::<core::v1::Node>(),
    &instances::<core::v1::PersistentVolume>(),
    &instances::<core::v1::PersistentVolumeClaim>(),
    &instances::<core::v1::Pod>(),
    &instances::<core::v1::ResourceQuota>(),
    &instances::<core::v1::Secret>(),
    &instances::<core::v1::Service>(),
    &instances::<core::v1::ServiceAccount>(),
    &instances::<discovery::v1::EndpointSlice>(),
    &instances::<networking::v1::ServiceCIDR>(),
    &instances::<node::v1::RuntimeClass>(),
    &instances::<policy::v1::PodDisruptionBudget>(),
    &instances::<rbac::v1::ClusterRole>(),
    &instances::<resource::v1::DeviceClass>(),
    &instances::<resource::v1::DeviceTaintRule>(),
    &instances::<resource::v1::DeviceTaintRule>(),
    &instances::<resource::v1::ResourceClaim>(),
    &instances::<resource::v1::ResourceSlice>(),
    &instances::<storage::v1::CSIDriver>(),
    &instances::<storage::v1::StorageClass>(),
    &instances::<storage::v1::VolumeAttachment>(),
    &(to_value as Encode<core::v1::Node, Value>),
    &(to_value as Encode<core::v1::Pod, Value>),
];
