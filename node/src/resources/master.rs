//! The resources that a node withholds from pods for a master on the same machine.

use node_base::context::Amounts;

use super::amounts::{CPU, MEMORY, amount_of};

/// The most CPU shares of all pods together: those of `system.slice` on cgroup v1, and fewer on v2. By default pods get
/// 1024 per CPU, which would leave a master on a large machine about one CPU whatever is reserved. Unlike a quota,
/// shares leave no CPU idle.
pub(super) const MAX_POD_SHARES: i64 = 1024;

const GIB: i64 = 1 << 30;
/// Above the largest thread pools of a master, the agent and the runtime.
pub(crate) const RESERVED_PIDS: i64 = 4096;

/// The defaults of `system-reserved`. They also cover the agent, the runtime and the operating system.
pub(crate) fn reservation(capacity: &Amounts) -> Amounts {
    let (cpu, memory) = (amount_of(capacity, CPU), amount_of(capacity, MEMORY));
    let memory = (memory / 4).clamp(GIB, 8 * GIB).min(memory / 2);
    Amounts::from([
        (CPU.into(), (cpu / 10).clamp(250, 2000)),
        // Whole MiB, so that the allocatable memory is printed with a unit.
        (MEMORY.into(), (memory >> 20) << 20),
        ("pid".into(), RESERVED_PIDS),
    ])
}

#[cfg(test)]
mod tests {
    use node_base::config::Config;

    use super::*;
    use crate::machine::Machine;
    use crate::resources::values::Limits;

    #[test]
    fn the_reservation_follows_the_machines_size() {
        let reserved = |cpus: i64, memory| {
            let all = reservation(&[(CPU.into(), cpus * 1000), (MEMORY.into(), memory)].into());
            (all[CPU], all[MEMORY])
        };
        assert_eq!(reserved(1, GIB), (250, GIB / 2));
        assert_eq!(reserved(8, 16 * GIB), (800, 4 * GIB));
        assert_eq!(reserved(64, 256 * GIB), (2000, 8 * GIB));
    }

    #[test]
    fn pods_are_limited_and_the_operators_reservation_wins() {
        let mut machine = Machine::detect(&Config {
            master_data_dir: Some("/data".into()),
            system_reserved: [(CPU.into(), "1m".into())].into(),
            ..Config::new("n")
        })
        .unwrap();
        assert_eq!(machine.reserved[CPU], 1);
        machine.allocatable.insert(CPU.into(), 64_000);
        let limits = Limits::of_all_pods(&machine);
        assert_eq!(limits.cpu_shares, MAX_POD_SHARES);
        assert!(limits.memory.unwrap() <= machine.capacity[MEMORY] - GIB / 2);
        assert_eq!(limits.pids, Some(machine.max_pids - RESERVED_PIDS));
    }
}
