//! The free space below which a node on this machine evicts pods.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use api::values::Quantity;
use deploy::config::AgentConfig;

const DEFAULT_NODE_DIR: &str = "/etc/trireme";
const IMAGE_DIR: &str = "/var/lib/containerd";

/// The margin in bytes on the disk of `dir`; 0 if no node uses that disk. It blocks.
pub(super) fn margin(dir: &Path, capacity: u64, master_dir: Option<&Path>) -> u64 {
    let Some(node) = node(master_dir) else {
        return 0;
    };
    let device = |path: &Path| {
        path.ancestors()
            .find_map(|path| Some(path.metadata().ok()?.dev()))
    };
    let signals: &[&str] = match device(dir) {
        own if own == device(&node.root_dir) => &["nodefs.available", "imagefs.available"],
        own if own == device(Path::new(IMAGE_DIR)) => &["imagefs.available"],
        _ => &[],
    };
    let thresholds = node
        .eviction_hard
        .iter()
        .chain(&node.eviction_soft)
        .filter_map(|text| text.split_once('<'));
    let applying = thresholds.filter(|(signal, _)| signals.contains(signal));
    applying
        .filter_map(|(_, amount)| bytes(amount, capacity))
        .max()
        .unwrap_or(0)
}

/// The settings of this machine's node. A stock kubelet, or a node with unreadable settings, has the defaults.
fn node(master_dir: Option<&Path>) -> Option<AgentConfig> {
    let dirs = master_dir.into_iter().chain([Path::new(DEFAULT_NODE_DIR)]);
    let Some(file) = dirs
        .map(|dir| dir.join("node.yaml"))
        .find(|file| file.exists())
    else {
        return Some(AgentConfig::default()).filter(|node| node.root_dir.exists());
    };
    match fs::read(file).map(|text| deploy::yaml::decode::<Option<AgentConfig>>(&text)) {
        Ok(Ok(node)) => {
            Some(node.unwrap_or_default()).filter(|node| node.runtime_socket().is_some())
        }
        _ => Some(AgentConfig::default()),
    }
}

/// `None` for 100 %, which turns a threshold off.
fn bytes(amount: &str, capacity: u64) -> Option<u64> {
    let Some(percent) = amount.strip_suffix('%') else {
        return Quantity::parse(amount).ok()?.units().try_into().ok();
    };
    let percent = percent
        .parse::<f64>()
        .ok()
        .filter(|percent| *percent < 100.0)?;
    Some((capacity as f64 * percent / 100.0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_is_the_largest_disk_threshold_of_a_node_on_the_same_disk() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let margin_with = |target: &Path, setting: &str| {
            let node = format!(
                "container-runtime-endpoint: /a\nroot-dir: {}\n{setting}",
                dir.display()
            );
            fs::write(dir.join("node.yaml"), node).unwrap();
            margin(target, 1000, Some(dir))
        };
        assert_eq!(margin_with(dir, ""), 150);
        assert_eq!(
            margin_with(
                dir,
                "eviction-hard: memory.available<1Gi,nodefs.available<2Mi"
            ),
            2 << 20
        );
        assert_eq!(margin_with(Path::new("/proc"), ""), 0);
    }
}
