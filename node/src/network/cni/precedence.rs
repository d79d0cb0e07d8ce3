//! Keeps pods off the machine-local networks that the packages of Podman, CRI-O and containerd configure. Their files
//! sort before the agent's, and are not the agent's to remove, so a link to its own file goes in front.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use serde_json::Value;

use super::{FILE, plugin_names};
use crate::files::if_exists;

const LINK: &str = "00-trireme.conflist";

/// Creates the link if only such files precede the agent's, and otherwise removes it.
pub(super) fn ensure(directory: &Path) -> io::Result<()> {
    let mut earlier = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let extension = path.extension().and_then(|it| it.to_str());
        if matches!(extension, Some("conf" | "conflist" | "json"))
            && path < directory.join(FILE)
            && !path.ends_with(LINK)
            && path.is_file()
        {
            earlier.push(path);
        }
    }
    if earlier.is_empty() || !earlier.iter().all(|path| is_machine_local(path)) {
        return remove(directory);
    }
    let link = directory.join(LINK);
    if !link.is_symlink() {
        // containerd reloads after a rename, but not after a creation.
        let temporary = link.with_extension("new");
        if_exists(fs::remove_file(&temporary))?;
        symlink(FILE, &temporary)?;
        fs::rename(temporary, link)?;
        tracing::info!(
            ?earlier,
            "put the pod network before other CNI configurations"
        );
    }
    Ok(())
}

pub(super) fn remove(directory: &Path) -> io::Result<()> {
    if_exists(fs::remove_file(directory.join(LINK))).map(drop)
}

fn is_machine_local(path: &Path) -> bool {
    let config: Option<Value> = fs::read(path)
        .ok()
        .and_then(|bytes| client::from_slice(&bytes).ok());
    config.is_some_and(|it| {
        matches!(
            plugin_names(&it)[..],
            ["bridge", "host-local", ..] | ["loopback"]
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_network_keeps_its_precedence() {
        let directory = tempfile::tempdir().unwrap();
        let bridge = r#"{"plugins": [{"type": "bridge", "ipam": {"type": "host-local"}}, {"type": "portmap"}]}"#;
        for (name, text, has_link) in [
            (FILE, "{}", false),
            ("nerdctl-bridge.conflist", bridge, false),
            ("87-podman-bridge.conflist", bridge, true),
            ("99-loopback.conf", r#"{"type": "loopback"}"#, true),
            ("10-calico.conflist.bak", "", true),
            (
                "10-calico.conflist",
                r#"{"plugins": [{"type": "calico"}]}"#,
                false,
            ),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
            ensure(directory.path()).unwrap();
            assert_eq!(directory.path().join(LINK).exists(), has_link, "{name}");
        }
    }
}
