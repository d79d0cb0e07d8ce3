//! The metrics that every Kubernetes component serves about its own process.

use apiserver_protocol::discovery::Build;
use raft_store::metrics::ProcessView;
use seams::Disk;
use seams::metrics::{write_value, write_values};

/// Appends the resource usage and the version of this process.
pub fn write_process_metrics(out: &mut String, disk: &dyn Disk, build: &Build) {
    let view = ProcessView::read(disk);
    let name = "process_cpu_seconds_total";
    write_value(out, name, "CPU time used.", view.cpu_seconds);
    let gauges = [
        ("process_resident_memory_bytes", view.resident_bytes as f64),
        ("process_virtual_memory_bytes", view.virtual_bytes as f64),
        ("process_open_fds", view.open_files as f64),
        ("process_max_fds", view.max_files as f64),
        ("process_start_time_seconds", view.start_seconds),
        ("process_threads", view.threads as f64),
    ];
    for (name, value) in gauges {
        write_value(out, name, "As the kernel says.", value);
    }
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        let tasks = runtime.metrics().num_alive_tasks() as f64;
        write_value(out, "go_goroutines", "Asynchronous tasks.", tasks);
    }
    let build = [(build.labels().into(), 1.0)];
    write_values(out, "kubernetes_build_info", "The version.", build);
}
