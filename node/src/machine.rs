//! The facts of the machine, detected once at start: capacity, allocatable resources, identity.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use api::gates;
use api::minor::Minor;
use api::values::quantity::Quantity;
use node_base::config::{Config, RESERVABLE};
use node_base::context::Amounts;
use node_base::files::{at, if_exists};

use crate::resources::amounts::{
    CPU, EPHEMERAL_STORAGE, HUGEPAGES, MEMORY, PODS, amount, amount_of, quantity,
};
use crate::resources::cgroups::Hierarchy;
use crate::resources::cpus::Policy;
use crate::resources::kernel_files::{field, read, read_number, required_field, subdirectories};
use crate::resources::master;
use crate::resources::thresholds::{self, Signal, SoftThresholds, Thresholds};

/// The machine that the agent runs on.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Machine {
    pub(crate) capacity: Amounts,
    /// Capacity less reservations, hard eviction thresholds and huge pages.
    pub(crate) allocatable: Amounts,
    /// The resources reserved for the system.
    pub(crate) reserved: Amounts,
    /// The static CPU policy, if it is selected.
    pub(crate) cpu_policy: Option<Arc<Policy>>,
    pub(crate) ignores_cpu_limits: bool,
    pub(crate) single_process_oom_kill: bool,
    /// Whether a master runs here too.
    pub(crate) has_master: bool,
    pub(crate) thresholds: Thresholds,
    pub(crate) soft_thresholds: SoftThresholds,
    pub(crate) minimum_reclaim: Thresholds,
    pub(crate) swap_bytes: u64,
    pub(crate) max_pids: i64,

    pub(crate) boot_id: String,
    /// Seconds since the epoch.
    pub(crate) boot_time: i64,
    pub(crate) machine_id: String,
    pub(crate) system_uuid: String,
    pub(crate) kernel_version: String,
    pub(crate) os_image: String,

    pub(crate) hierarchy: Hierarchy,
    pub(crate) cgroup_v2: bool,
    pub(crate) has_swap_controller: bool,
    /// The huge page sizes in bytes; none without the hugetlb controller.
    pub(crate) hugetlb_sizes: Vec<i64>,
}

impl Machine {
    /// Reads the machine's facts, and fails on invalid reservations or thresholds. Blocks.
    pub(crate) fn detect(config: &Config) -> io::Result<Self> {
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidInput, message);
        let thresholds = thresholds::parse(&config.eviction_hard).map_err(invalid)?;
        let mut reserved = reservation(&config.system_reserved).map_err(invalid)?;
        let (meminfo, stat) = (read("/proc/meminfo")?, read("/proc/stat")?);
        let is_cpu = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
        let cpus = stat.lines().filter(is_cpu).count() as i64;
        let memory = required_field(&meminfo, "MemTotal:")? * 1024;
        let mut capacity = Amounts::from([
            (CPU.into(), cpus * 1000),
            (MEMORY.into(), signed(memory)),
            (EPHEMERAL_STORAGE.into(), filesystem_size(&config.root_dir)?),
            (PODS.into(), pod_capacity(config, cpus)),
        ]);
        let has_master = config.master_data_dir.is_some();
        if has_master {
            reserved = master::reservation(&capacity)
                .into_iter()
                .chain(reserved)
                .collect();
        }
        let max_pids = signed(max_pids()?);
        if config.pod_max_pids.is_some() {
            // Several pods at their limit would otherwise leave the agent and the runtime no PID.
            let default = master::RESERVED_PIDS.min(max_pids / 8);
            reserved.entry("pid".into()).or_insert(default);
        }
        for (name, more) in reservation(&config.kube_reserved).map_err(invalid)? {
            let total = reserved.entry(name).or_default();
            *total = total.saturating_add(more);
        }
        if !config.reserved_cpus.is_empty() {
            reserved.insert(CPU.into(), config.reserved_cpus.len() as i64 * 1000);
        }
        let hierarchy = Hierarchy::detect()?;
        let mut hugetlb_sizes = Vec::new();
        for (size, pages) in hugepages()? {
            let name = format!("{HUGEPAGES}{}", quantity(MEMORY, size).0);
            capacity.insert(name, size.saturating_mul(pages));
            hugetlb_sizes.extend(hierarchy.has("hugetlb").then_some(size));
        }
        let os_release = first_of(&["/etc/os-release", "/usr/lib/os-release"]);
        Ok(Self {
            allocatable: allocatable(&capacity, &reserved, &thresholds),
            cpu_policy: Policy::detect(config, amount_of(&reserved, CPU))?.map(Arc::new),
            capacity,
            reserved,
            ignores_cpu_limits: !config.cpu_cfs_quota,
            single_process_oom_kill: config.single_process_oom_kill,
            has_master,
            thresholds,
            soft_thresholds: thresholds::parse_soft(
                &config.eviction_soft,
                &config.eviction_soft_grace_periods,
            )
            .map_err(invalid)?,
            minimum_reclaim: thresholds::parse(&config.eviction_minimum_reclaim)
                .map_err(invalid)?,
            swap_bytes: field(&meminfo, "SwapTotal:").unwrap_or(0) * 1024,
            max_pids,
            boot_id: read("/proc/sys/kernel/random/boot_id")?.trim().into(),
            boot_time: signed(required_field(&stat, "btime")?),
            machine_id: first_of(&["/etc/machine-id", "/var/lib/dbus/machine-id"]),
            system_uuid: first_of(&["/sys/class/dmi/id/product_uuid", "/etc/machine-id"]),
            kernel_version: read("/proc/sys/kernel/osrelease")?.trim().into(),
            os_image: pretty_name(&os_release).into(),
            cgroup_v2: hierarchy.is_v2(),
            has_swap_controller: hierarchy.has_swap_controller()?,
            hierarchy,
            hugetlb_sizes,
        })
    }
}

/// Describes the first configured reservation that exceeds this machine's capacity. Blocks.
///
/// # Errors
/// If the machine's facts cannot be read, or with a [`crate::resources::cpus::CpuSettingsError`] inside.
pub fn excess_reservation(config: &Config) -> io::Result<Option<String>> {
    let machine = Machine::detect(config)?;
    let lists = [&config.system_reserved, &config.kube_reserved];
    Ok(RESERVABLE.into_iter().find_map(|name| {
        let texts = Vec::from_iter(lists.iter().filter_map(|list| list.get(name).cloned()));
        let amounts = texts.iter().map(|text| amount(name, text));
        let total = amounts.fold(0, i64::saturating_add);
        let text = texts.join("+");
        let capacity = match name {
            "pid" => machine.max_pids,
            _ => amount_of(&machine.capacity, name),
        };
        let shown = quantity(name, capacity).0;
        (total > capacity)
            .then(|| format!("{name}={text} exceeds this machine's capacity of {shown}"))
    }))
}

/// Converts a measurement to an amount.
pub(crate) fn signed(value: u64) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

/// The number of tasks that the kernel allows.
pub(crate) fn max_pids() -> io::Result<u64> {
    let pids = read_number("/proc/sys/kernel/pid_max")?;
    Ok(pids.min(read_number("/proc/sys/kernel/threads-max")?))
}

/// Half of the machine's PIDs: a fork bomb leaves the other half, and no working pod comes near it.
///
/// # Errors
///
/// If the kernel's limits cannot be read.
pub fn default_pod_max_pids() -> io::Result<i64> {
    Ok(signed(max_pids()? / 2))
}

fn pod_capacity(config: &Config, cpus: i64) -> i64 {
    let most = i64::from(config.max_pods);
    match config.pods_per_core {
        0 => most,
        per_core => most.min(cpus * i64::from(per_core)),
    }
}

fn reservation(quantities: &BTreeMap<String, String>) -> Result<Amounts, String> {
    let parse = |(name, text): (&String, &String)| {
        if !RESERVABLE.contains(&name.as_str()) {
            return Err(format!("cannot reserve {name:?} for the system"));
        }
        match Quantity::parse(text) {
            Ok(parsed) if parsed.signum() >= 0 => Ok((name.clone(), amount(name, text))),
            _ => Err(format!("invalid reservation of {name}: {text:?}")),
        }
    };
    quantities.iter().map(parse).collect()
}

fn allocatable(capacity: &Amounts, reserved: &Amounts, thresholds: &Thresholds) -> Amounts {
    let remainder = |(name, &total): (&String, &i64)| {
        let threshold = |signal| {
            let threshold = thresholds.get(&signal);
            threshold.map_or(0, |one| signed(one.of(total.unsigned_abs())))
        };
        let withheld = match name.as_str() {
            MEMORY => threshold(Signal::Memory).saturating_add(hugepage_bytes(capacity)),
            EPHEMERAL_STORAGE => threshold(Signal::NodeFsBytes),
            _ => 0,
        };
        let withheld = withheld.saturating_add(amount_of(reserved, name));
        (name.clone(), (total - withheld).max(0))
    };
    capacity.iter().map(remainder).collect()
}

/// The size of the file system that holds `path`, or will hold it once it is created.
fn filesystem_size(path: &Path) -> io::Result<i64> {
    let existing = path.ancestors().find(|one| one.exists()).unwrap_or(path);
    let stats = rustix::fs::statvfs(existing).map_err(|error| at(existing)(error.into()))?;
    Ok(signed(stats.f_blocks.saturating_mul(stats.f_frsize)))
}

fn hugepage_bytes(capacity: &Amounts) -> i64 {
    let is_hugepages = |(name, _): &(&String, &i64)| name.starts_with(HUGEPAGES);
    capacity.iter().filter(is_hugepages).map(|one| one.1).sum()
}

/// The bytes from which `memory.available` subtracts the working set, which includes no huge pages.
pub(crate) fn usable_memory(capacity: &Amounts, minor: Minor) -> u64 {
    let installed = amount_of(capacity, MEMORY).unsigned_abs();
    match gates::is_on("HugepageAwareEviction", minor) {
        true => installed.saturating_sub(hugepage_bytes(capacity).unsigned_abs()),
        false => installed,
    }
}

/// The huge page sizes in bytes, each with the number of pages.
fn hugepages() -> io::Result<Vec<(i64, i64)>> {
    let directory = Path::new("/sys/kernel/mm/hugepages");
    let mut sizes = Vec::new();
    for name in subdirectories(directory)? {
        let digits = name.trim_matches(|c: char| !c.is_ascii_digit());
        let pages = if_exists(read_number(directory.join(&name).join("nr_hugepages")))?;
        if let (Ok(kibibytes), Some(pages)) = (digits.parse::<i64>(), pages) {
            sizes.push((kibibytes * 1024, signed(pages)));
        }
    }
    sizes.sort_unstable();
    Ok(sizes)
}

/// The content of the first readable file, for facts that only inform.
fn first_of(paths: &[&str]) -> String {
    let text = paths.iter().find_map(|path| read(path).ok());
    text.unwrap_or_default().trim().into()
}

fn pretty_name(os_release: &str) -> &str {
    let mut lines = os_release.lines();
    let name = lines.find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or("Linux", |name| name.trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_are_not_available_memory_in_1_37() {
        let capacity = [(MEMORY.into(), 100), ("hugepages-2Mi".into(), 30)].into();
        assert_eq!(usable_memory(&capacity, Minor::V1_36), 100);
        assert_eq!(usable_memory(&capacity, Minor::V1_37), 70);
    }

    #[test]
    fn allocatable_excludes_reservations_thresholds_and_huge_pages() {
        let amounts = |cpu, memory: i64, storage| {
            Amounts::from([
                (CPU.into(), cpu),
                (MEMORY.into(), memory << 20),
                (EPHEMERAL_STORAGE.into(), storage),
                ("hugepages-2Mi".into(), 20 << 20),
            ])
        };
        let mut config = Config::new("n");
        config.system_reserved = [(CPU.into(), "3".into()), (MEMORY.into(), "1Mi".into())].into();
        let thresholds = thresholds::parse(&config.eviction_hard).unwrap();
        let reserved = reservation(&config.system_reserved).unwrap();
        let allocatable = allocatable(&amounts(2000, 1000, 500), &reserved, &thresholds);
        assert_eq!(allocatable, amounts(0, 879, 450));
    }

    #[test]
    fn this_machine_is_detected() {
        let machine = Machine::detect(&Config::new("n")).unwrap();
        assert!(machine.capacity[CPU] >= 1000);
        assert!(machine.allocatable[MEMORY] < machine.capacity[MEMORY]);
        assert!(machine.capacity[EPHEMERAL_STORAGE] > 0);
        assert_eq!(machine.boot_id.len(), 36);
    }

    #[test]
    fn an_invalid_reservation_fails_the_start() {
        let mut config = Config::new("n");
        config.system_reserved = [(MEMORY.into(), "lots".into())].into();
        let error = Machine::detect(&config).unwrap_err();
        assert_eq!(error.to_string(), "invalid reservation of memory: \"lots\"");
    }

    #[test]
    fn a_node_that_limits_pids_keeps_some_from_all_pods() {
        let mut config = Config::new("n");
        let reserved =
            |config: &Config| amount_of(&Machine::detect(config).unwrap().reserved, "pid");
        assert_eq!(reserved(&config), 0);
        config.pod_max_pids = Some(default_pod_max_pids().unwrap());
        assert!((1..=master::RESERVED_PIDS).contains(&reserved(&config)));
        config.system_reserved = [("pid".into(), "7".into())].into();
        assert_eq!(reserved(&config), 7);
    }

    #[test]
    fn both_reservations_count() {
        let mut config = Config::new("n");
        config.system_reserved = [(MEMORY.into(), "1Mi".into())].into();
        config.kube_reserved = [(MEMORY.into(), "2Mi".into())].into();
        let machine = Machine::detect(&config).unwrap();
        assert_eq!(machine.reserved[MEMORY], 3 << 20);
        assert_eq!(excess_reservation(&config).unwrap(), None);
        config.kube_reserved = [(MEMORY.into(), machine.capacity[MEMORY].to_string())].into();
        let excess = excess_reservation(&config).unwrap().unwrap();
        assert!(excess.starts_with("memory=1Mi+"), "{excess}");
    }

    #[test]
    fn pods_per_core_only_lowers_the_capacity() {
        let mut config = Config::new("n");
        for (per_core, expected) in [(0, 110), (10, 40), (50, 110)] {
            config.pods_per_core = per_core;
            assert_eq!(pod_capacity(&config, 4), expected);
        }
    }
}
