//! What the kernel knows about this process, read from `/proc` when someone scrapes.

use std::io::Cursor;
use std::path::Path;

use procfs_core::process::{LimitValue, Limits, Stat, Status};
use procfs_core::{ExplicitSystemInfo, FromRead, FromReadSI, KernelStats};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use seams::Disk;

/// The kernel counts CPU time in hundredths of a second wherever Linux runs today. The other fields are not used.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    ticks_per_second: 100,
    boot_time_secs: 0,
    page_size: 0,
    is_little_endian: true,
};

/// CPU, memory and files of this process; zero where the kernel does not say.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProcessView {
    /// CPU seconds used, user and system.
    pub cpu_seconds: f64,
    /// Resident memory in bytes.
    pub resident_bytes: i64,
    /// Virtual memory in bytes.
    pub virtual_bytes: i64,
    /// Threads.
    pub threads: i64,
    /// Files open now.
    pub open_files: i64,
    /// Most files that may be open.
    pub max_files: i64,
    /// When the process began, in seconds since 1970.
    pub start_seconds: f64,
}

impl ProcessView {
    /// Reads `/proc`. In a simulation there is none, and everything stays zero.
    pub fn read(disk: &dyn Disk) -> ProcessView {
        let read = |path: &str| Cursor::new(disk.read(Path::new(path)).unwrap_or_default());
        let Ok(stat) = Stat::from_read(read("/proc/self/stat")) else {
            return ProcessView::default();
        };
        let status = Status::from_read(read("/proc/self/status")).ok();
        let limits = Limits::from_read(read("/proc/self/limits"));
        let kernel = KernelStats::from_read(read("/proc/stat"), &SYSTEM);
        let files = disk.read_dir(Path::new("/proc/self/fd"));
        let seconds = |ticks: u64| ticks as f64 / SYSTEM.ticks_per_second as f64;
        ProcessView {
            cpu_seconds: seconds(stat.utime + stat.stime),
            resident_bytes: status.and_then(|status| status.vmrss).unwrap_or(0) as i64 * 1024,
            virtual_bytes: stat.vsize as i64,
            threads: stat.num_threads,
            open_files: files.map_or(0, |files| files.len() as i64),
            max_files: match limits.map(|limits| limits.max_open_files.soft_limit) {
                Ok(LimitValue::Value(count)) => count as i64,
                _ => 0,
            },
            start_seconds: kernel.map_or(0.0, |it| it.btime as f64 + seconds(stat.starttime)),
        }
    }

    pub(super) fn register(&self, r: &mut Registry) {
        r.register(
            "process_cpu_seconds",
            "CPU time used",
            ConstCounter::new(self.cpu_seconds),
        );
        r.register(
            "process_start_time_seconds",
            "When the process began",
            ConstGauge::new(self.start_seconds),
        );
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory",
                self.resident_bytes,
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory",
                self.virtual_bytes,
            ),
            ("process_threads", "Threads", self.threads),
            ("process_open_fds", "Files open", self.open_files),
            (
                "process_max_fds",
                "Most files that may be open",
                self.max_files,
            ),
            ("os_fd_used", "Files open", self.open_files),
            ("os_fd_limit", "Most files that may be open", self.max_files),
        ] {
            r.register(name, help, ConstGauge::new(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_own_files_are_understood() {
        let view = ProcessView::read(&seams::RealDisk);
        assert!(view.resident_bytes > 100_000, "{view:?}");
        assert!(
            view.open_files >= 3 && view.max_files >= view.open_files,
            "{view:?}"
        );
        assert!(view.start_seconds > 1.6e9, "{view:?}");
        assert!(view.threads >= 1, "{view:?}");
    }
}
