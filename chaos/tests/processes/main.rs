//! Clusters of real processes that are hurt while clients work, as `trireme-chaos run` does it: every run
//! is judged by all checkers. The long ones are for `make soak`.
//!
//! - [`harness`]: how a run is made from here, and the binary it is made with.
//! - [`crashes`], [`churn`], [`needs_netns`]: what happens to the members.
//! - [`planted`], [`planted_api`], [`planted_controllers`]: every checker finds a fault that was planted into such a run.
//! - [`nemesis`]: each fault for whole masters has its effect and is healed.
//! - [`liveness`]: a healthy majority serves while faults stay on.
//! - [`status`]: `trireme status` notices such faults, and each duty that fails.
//! - [`control`]: the harness finds etcd valid.
//! - [`damage`]: a member repairs its damaged files.
//! - [`catching_up`]: a new member gets a large database.
//! - [`kubernetes`]: whole clusters; [`kubernetes_external`]: existing ones; [`kubernetes_operator`]: the user's workload.
//! - [`perturb`]: the planted bugs of an operator are found.
//! - [`bed`]: installed machines are lost, added and upgraded.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests fail by panicking, and these run real processes in real time"
)]

mod bed;
mod catching_up;
mod churn;
mod control;
mod crashes;
mod damage;
mod harness;
mod kubernetes;
mod kubernetes_external;
mod kubernetes_operator;
mod liveness;
mod needs_netns;
mod nemesis;
mod perturb;
mod planted;
mod planted_api;
mod planted_controllers;
mod status;
