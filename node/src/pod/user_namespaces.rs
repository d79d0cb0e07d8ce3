//! Host ID ranges for pods with `hostUsers: false`. Each pod has 65536 user and group IDs of its
//! own, and keeps them across restarts of the agent until its directory is removed.
//!
//! Ranges come from the entry `kubelet` in `/etc/subuid` if there is one, else from all IDs above
//! the host's first 65536.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::checkpoint::Checkpoint;
use node_base::context::Context;
use node_base::spec::PodExt;
use serde::{Deserialize, Serialize};

use crate::runtime::cri;

const IDS_PER_POD: u32 = 1 << 16;
/// The last block is left out, since it holds the invalid ID -1.
const ALL_BLOCKS: Range<u32> = 1..u32::MAX / IDS_PER_POD;
const SUBORDINATE_IDS: &str = "/etc/subuid";

/// A pod's IDs, given by the host ID to which its ID 0 maps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct IdRange(u32);

impl IdRange {
    pub(crate) fn mappings(self) -> Vec<cri::IdMapping> {
        vec![cri::IdMapping {
            host_id: self.0,
            container_id: 0,
            length: IDS_PER_POD,
        }]
    }
}

/// Ranges by pod UID.
type Allocations = BTreeMap<String, IdRange>;

/// The allocator of ID ranges. Clones share it.
#[derive(Clone)]
pub(crate) struct UserNamespaces {
    ctx: Context,
    allocations: Arc<Checkpoint<Allocations>>,
}

impl UserNamespaces {
    pub(crate) fn new(ctx: &Context) -> Self {
        Self {
            ctx: ctx.clone(),
            allocations: Arc::new(Checkpoint::new(ctx, "user-namespaces")),
        }
    }

    /// The pod's range, allocated on first use; `None` if the pod shares the host's users.
    pub(crate) async fn id_mappings(&self, pod: &Pod) -> io::Result<Option<IdRange>> {
        if pod.pod_spec().host_users != Some(false) {
            return Ok(None);
        }
        let (config, uid) = (self.ctx.config.clone(), pod.uid().to_string());
        let allocated = self.allocations.update(move |allocations| {
            if let Some(range) = allocations.get(&uid) {
                return Ok(Some(*range));
            }
            // The directory marks the range as taken, so no release can be missed.
            std::fs::create_dir_all(config.pod_dir(&uid))?;
            allocations.retain(|uid, _| config.pod_dir(uid).try_exists().unwrap_or(true));
            let range = first_free(allocations, read_blocks()?)?;
            allocations.insert(uid, range);
            Ok(Some(range))
        });
        allocated.await?
    }
}

fn first_free(allocations: &Allocations, blocks: Range<u32>) -> io::Result<IdRange> {
    let taken: BTreeSet<_> = allocations.values().collect();
    let mut ranges = blocks.map(|block| IdRange(block * IDS_PER_POD));
    let free = ranges.find(|range| !taken.contains(range));
    free.ok_or_else(|| io::Error::other("no free ID range is left for a user namespace"))
}

fn read_blocks() -> io::Result<Range<u32>> {
    match std::fs::read_to_string(SUBORDINATE_IDS) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(ALL_BLOCKS),
        text => parse_blocks(&text?).ok_or_else(|| {
            io::Error::other(format!("{SUBORDINATE_IDS}: invalid entry for kubelet"))
        }),
    }
}

/// The whole blocks of IDs within the entry `kubelet:FIRST:COUNT`.
fn parse_blocks(subuid: &str) -> Option<Range<u32>> {
    let Some(entry) = subuid
        .lines()
        .find_map(|line| line.strip_prefix("kubelet:"))
    else {
        return Some(ALL_BLOCKS);
    };
    let (first, count) = entry.trim().split_once(':')?;
    let first: u32 = first.parse().ok()?;
    let end = first.saturating_add(count.parse().ok()?);
    Some(first.div_ceil(IDS_PER_POD).max(ALL_BLOCKS.start)..end / IDS_PER_POD)
}

#[cfg(test)]
mod tests {
    use client::from_value;
    use serde_json::json;

    use super::*;
    use crate::test_node::TestNode;

    #[test]
    fn only_whole_blocks_above_the_hosts_ids_are_used() {
        assert_eq!(parse_blocks("alice:100000:65536\n"), Some(ALL_BLOCKS));
        assert_eq!(parse_blocks("kubelet:131072:196608\n"), Some(2..5));
        assert_eq!(parse_blocks("kubelet:100000:200000"), Some(2..4));
        assert_eq!(parse_blocks("kubelet:0:4294967295"), Some(ALL_BLOCKS));
        assert_eq!(parse_blocks("kubelet:x"), None);
    }

    #[test]
    fn the_lowest_free_range_is_allocated() {
        let taken =
            Allocations::from([("a".into(), IdRange(65536)), ("b".into(), IdRange(196608))]);
        assert_eq!(first_free(&taken, ALL_BLOCKS).unwrap(), IdRange(131072));
        assert!(first_free(&taken, 3..4).is_err());
    }

    #[tokio::test]
    async fn a_range_lasts_as_long_as_the_pod_directory() {
        let node = TestNode::start().await;
        // Each call has a new allocator, as after a restart.
        let range = async |uid: &str, host_users: bool| {
            let spec = json!({ "containers": [], "hostUsers": host_users });
            let pod = from_value(json!({ "metadata": { "uid": uid }, "spec": spec })).unwrap();
            UserNamespaces::new(&node.ctx)
                .id_mappings(&pod)
                .await
                .unwrap()
        };
        assert_eq!(range("host", true).await, None);
        let first = range("a", false).await.unwrap();
        assert_ne!(range("b", false).await.unwrap(), first);
        assert_eq!(range("a", false).await, Some(first));
        std::fs::remove_dir(node.ctx.config.pod_dir("a")).unwrap();
        assert_eq!(range("c", false).await, Some(first));
    }
}
