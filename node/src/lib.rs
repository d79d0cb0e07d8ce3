//! The node agent: the pods of one machine, from the API server to running containers.
//!
//! - [`hollow`]: nodes without containers, thousands in one process, for trying a control plane and
//!   for tests of scale.
//! - [`announcer`]: load balancers on bare metal: a node answers for their addresses in its networks.
//!
//! It leaves choosing the node to `scheduler`.

pub mod announcer;
pub mod hollow;
