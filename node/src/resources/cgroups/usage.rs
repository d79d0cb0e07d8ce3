//! The counters of a cgroup, read from its v1 or v2 files. Every function blocks.

use std::collections::BTreeMap;
use std::io;

use node_base::files::if_exists;
use serde::Serialize;

use super::Hierarchy;
use super::hierarchy::read_limit;
use crate::resources::kernel_files::{field, read, read_number, required_field};

/// Cumulative CPU use; times are in nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Cpu {
    pub(crate) total: u64,
    pub(crate) user: u64,
    pub(crate) system: u64,
    pub(crate) periods: u64,
    pub(crate) throttled_periods: u64,
    pub(crate) throttled: u64,
}

/// Memory use in bytes, and cumulative event counts.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Memory {
    pub(crate) usage: u64,
    /// Usage less inactive file pages.
    pub(crate) working_set: u64,
    pub(crate) rss: u64,
    pub(crate) cache: u64,
    pub(crate) mapped_file: u64,
    pub(crate) swap: u64,
    pub(crate) limit: Option<u64>,
    pub(crate) page_faults: u64,
    pub(crate) major_page_faults: u64,
}

/// Cumulative IO on one block device.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct DeviceIo {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) read_bytes: u64,
    pub(crate) written_bytes: u64,
}

/// Pressure stall information, in the shape of the summary API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Psi {
    pub(crate) some: Stall,
    pub(crate) full: Stall,
}

/// Stalled time in microseconds, and its recent shares in percent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Stall {
    pub(crate) total: u64,
    avg10: f64,
    avg60: f64,
    avg300: f64,
}

fn machine_swap() -> io::Result<u64> {
    let meminfo = read("/proc/meminfo")?;
    let [total, free] = ["SwapTotal:", "SwapFree:"].map(|key| field(&meminfo, key).unwrap_or(0));
    Ok(total.saturating_sub(free) * 1024)
}

impl Hierarchy {
    pub(crate) fn cpu(&self, cgroup: &str) -> io::Result<Cpu> {
        let stat = read(self.directory("cpu", cgroup)?.join("cpu.stat"))?;
        let count = |key| field(&stat, key).unwrap_or(0);
        let mut cpu = Cpu {
            periods: count("nr_periods"),
            throttled_periods: count("nr_throttled"),
            ..Cpu::default()
        };
        if self.is_v2() {
            cpu.total = required_field(&stat, "usage_usec")?.saturating_mul(1000);
            [cpu.user, cpu.system, cpu.throttled] = ["user_usec", "system_usec", "throttled_usec"]
                .map(|key| count(key).saturating_mul(1000));
        } else {
            let directory = self.directory("cpuacct", cgroup)?;
            let ticks = read(directory.join("cpuacct.stat"))?;
            let tick = 1_000_000_000 / rustix::param::clock_ticks_per_second();
            cpu.total = read_number(directory.join("cpuacct.usage"))?;
            [cpu.user, cpu.system] =
                ["user", "system"].map(|key| field(&ticks, key).unwrap_or(0).saturating_mul(tick));
            cpu.throttled = count("throttled_time");
        }
        Ok(cpu)
    }

    pub(crate) fn memory(&self, cgroup: &str) -> io::Result<Memory> {
        let directory = self.directory("memory", cgroup)?;
        let stat = read(directory.join("memory.stat"))?;
        let pick = |v1, v2| if self.is_v2() { v2 } else { v1 };
        let count = |v1, v2| field(&stat, pick(v1, v2)).unwrap_or(0);
        let (rss, cache) = (count("total_rss", "anon"), count("total_cache", "file"));
        let inactive = required_field(&stat, pick("total_inactive_file", "inactive_file"))?;
        // The root of v2 has none of these files.
        let number = |file| if_exists(read_number(directory.join(file)));
        let usage = number(pick("memory.usage_in_bytes", "memory.current"))?;
        let usage = usage.unwrap_or(rss + cache);
        let limit = read_limit(&directory.join(pick("memory.limit_in_bytes", "memory.max")));
        let swap = match self.is_v2() {
            true if cgroup == "/" => Some(machine_swap()?),
            true => number("memory.swap.current")?,
            false => field(&stat, "total_swap"),
        };
        Ok(Memory {
            usage,
            working_set: usage.saturating_sub(inactive),
            rss,
            cache,
            mapped_file: count("total_mapped_file", "file_mapped"),
            swap: swap.unwrap_or(0),
            limit: if_exists(limit)?.flatten().map(i64::unsigned_abs),
            page_faults: count("total_pgfault", "pgfault"),
            major_page_faults: count("total_pgmajfault", "pgmajfault"),
        })
    }

    /// The number of processes that the OOM killer has ended.
    pub(crate) fn oom_kills(&self, cgroup: &str) -> io::Result<u64> {
        let file = match self.is_v2() {
            true => "memory.events",
            false => "memory.oom_control",
        };
        let text = read(self.directory("memory", cgroup)?.join(file))?;
        required_field(&text, "oom_kill")
    }

    /// The number of threads in and below a cgroup.
    pub(crate) fn tasks(&self, cgroup: &str) -> io::Result<u64> {
        read_number(self.directory("pids", cgroup)?.join("pids.current"))
    }

    /// The stalls on `cpu`, `memory` or `io`, which only v2 reports and only if enabled at boot.
    pub(crate) fn psi(&self, cgroup: &str, resource: &str) -> Option<Psi> {
        let directory = self.directory("memory", cgroup).ok();
        let file = directory.filter(|_| self.is_v2())?;
        let text = read(file.join(format!("{resource}.pressure"))).ok()?;
        let stall = |kind| {
            let line = text.lines().find(|line| line.starts_with(kind))?;
            Some(Stall {
                total: assigned(line, "total")?,
                avg10: assigned(line, "avg10")?,
                avg60: assigned(line, "avg60")?,
                avg300: assigned(line, "avg300")?,
            })
        };
        Some(Psi {
            some: stall("some")?,
            full: stall("full").unwrap_or_default(),
        })
    }

    /// IO by device number, `MAJOR:MINOR`.
    pub(crate) fn io(&self, cgroup: &str) -> io::Result<BTreeMap<String, DeviceIo>> {
        if self.is_v2() {
            return Ok(v2_io(&read(self.directory("io", cgroup)?.join("io.stat"))?));
        }
        let directory = self.directory("blkio", cgroup)?;
        let operations = read(directory.join("blkio.throttle.io_serviced_recursive"))?;
        let bytes = read(directory.join("blkio.throttle.io_service_bytes_recursive"))?;
        Ok(v1_io(&operations, &bytes))
    }
}

/// The value of `key=VALUE` in a line.
fn assigned<T: std::str::FromStr>(line: &str, key: &str) -> Option<T> {
    let mut pairs = line.split(' ').filter_map(|word| word.split_once('='));
    pairs.find(|pair| pair.0 == key)?.1.parse().ok()
}

fn v2_io(text: &str) -> BTreeMap<String, DeviceIo> {
    let device = |line: &str| {
        let io = DeviceIo {
            reads: assigned(line, "rios")?,
            writes: assigned(line, "wios")?,
            read_bytes: assigned(line, "rbytes")?,
            written_bytes: assigned(line, "wbytes")?,
        };
        Some((line.split(' ').next()?.into(), io))
    };
    text.lines().filter_map(device).collect()
}

fn v1_io(operations: &str, bytes: &str) -> BTreeMap<String, DeviceIo> {
    let device = |line: &str| {
        let (device, _) = line.split_once(" Read ")?;
        let count = |text: &str, kind: &str| {
            let prefix = format!("{device} {kind} ");
            let number = text.lines().find_map(|line| line.strip_prefix(&prefix));
            number?.parse().ok()
        };
        let io = DeviceIo {
            reads: count(operations, "Read")?,
            writes: count(operations, "Write")?,
            read_bytes: count(bytes, "Read")?,
            written_bytes: count(bytes, "Write")?,
        };
        Some((device.into(), io))
    };
    operations.lines().filter_map(device).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_report_the_same_io() {
        let v1 = v1_io(
            "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n",
            "8:0 Read 10\n8:0 Write 20\n8:0 Total 30\nTotal 30\n",
        );
        assert_eq!(v1["8:0"].written_bytes, 20);
        assert_eq!(v1, v2_io("8:0 rbytes=10 wbytes=20 rios=1 wios=2 dios=0\n"));
    }
}
