//! Real nodes with containerd. Each test runs its cluster in network, mount and PID namespaces of its
//! own, with no route to the outside.

mod clean_up;
mod cluster;
mod csi;
mod cut_streams;
mod devices;
mod dra;
mod duties;
mod failures;
mod joining;
mod load_image;
mod masters;
mod monitoring;
mod needs_qemu;
mod outside;
mod pod_certificates;
mod policies;
mod restoring;
mod rotation;
mod stories;
mod traces;
