//! Chooses CPUs that are close to each other, and keeps large free areas intact (best fit).

use node_base::config::CpuSet;

use super::topology::Topology;

/// Picks `count` of the `free` CPUs; `None` if there are fewer.
///
/// At each level of the topology, from the widest, it takes the free groups that it can use
/// entirely, and then confines the search to the fullest group that has room for the remainder.
pub(super) fn pick(
    topology: &Topology,
    free: &CpuSet,
    count: usize,
    align_by_cache: bool,
) -> Option<CpuSet> {
    let numa_nodes = Vec::from_iter(topology.numa_nodes.values().cloned());
    let mut levels = vec![&numa_nodes, &topology.sockets];
    levels.sort_by_key(|groups| groups.len());
    levels.extend(align_by_cache.then_some(&topology.caches));
    levels.push(&topology.cores);

    let threads = topology.threads_per_core();
    let (mut picked, mut candidates) = (Vec::<u16>::new(), free.clone());
    for groups in levels {
        for group in groups {
            if picked.len() + group.len() <= count && group.is_subset(&candidates) {
                picked.extend(group.iter());
                candidates = &candidates - group;
            }
        }
        let missing = count - picked.len();
        let splits_cores =
            |cpus: &CpuSet| topology.full_cores(cpus).len() < missing - missing % threads;
        let rooms = groups.iter().map(|group| group.within(&candidates));
        let best = rooms
            .filter(|room| room.len() >= missing)
            .min_by_key(|room| (splits_cores(room), room.len()));
        candidates = best.unwrap_or(candidates);
    }
    picked.extend(candidates.iter().take(count - picked.len()));
    (picked.len() == count).then(|| picked.into_iter().collect())
}
