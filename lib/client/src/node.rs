//! Well-known names on Nodes that several components read.

/// The label of a master's Node, as kubeadm sets it.
pub const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// The taint of a Node that the cloud controller has not initialized yet.
pub const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// The taint of a Node whose machine is known to be off, so that its pods and volumes may move.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// Its value if `trireme region fence` has set it.
pub const REGION_FENCE: &str = "region-fence";
/// The condition of a Node whose agent fails a duty.
pub const AGENT_DEGRADED: &str = "AgentDegraded";
