//! Keeps pods off the machine-local networks that the packages of Podman, CRI-O and containerd configure. Their files
//! sort before the agent's, and are not the agent's to remove, so a link to its own file goes in front.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use cni_files::{ForeignFile, OWN_FILE, OWN_LINK};
use ipnet::IpNet;
use node_base::files::if_exists;

/// Creates the link if the runtime would otherwise use such a file, and else removes it.
pub(super) fn ensure(directory: &Path, pod_cidrs: &[IpNet]) -> io::Result<()> {
    let Some(other) = ForeignFile::first(directory)?.filter(|it| it.precedes(OWN_FILE)) else {
        return remove(directory);
    };
    let link = directory.join(OWN_LINK);
    // A damaged file may have been of either kind, so nothing changes.
    if other.plugins.is_empty() {
        return match link.is_symlink() && !other.precedes(OWN_LINK) {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "{} is not a valid CNI configuration; repair or remove it",
                other.path.display()
            ))),
        };
    }
    // Some cluster networks are made of the same plugins.
    let has_pod_range = pod_cidrs
        .iter()
        .any(|cidr| other.text.contains(&format!("\"{cidr}\"")));
    if !other.yields() || has_pod_range {
        return remove(directory);
    }
    if !link.is_symlink() {
        // containerd reloads after a rename, but not after a creation.
        let temporary = link.with_extension("new");
        if_exists(fs::remove_file(&temporary))?;
        symlink(OWN_FILE, &temporary)?;
        fs::rename(temporary, link)?;
        tracing::info!(
            other = %other.path.display(),
            "put the pod network before another CNI configuration"
        );
    }
    Ok(())
}

pub(super) fn remove(directory: &Path) -> io::Result<()> {
    if_exists(fs::remove_file(directory.join(OWN_LINK))).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_network_keeps_its_precedence() {
        let directory = tempfile::tempdir().unwrap();
        let bridge = r#"{"plugins": [{"type": "bridge", "ipam": {"type": "host-local"}}, {"type": "portmap"}]}"#;
        let ptp = |subnet| {
            format!(r#"{{"type": "ptp", "ipam": {{"type": "host-local", "subnet": "{subnet}"}}}}"#)
        };
        for (name, text, has_link) in [
            (OWN_FILE, "{}", false),
            ("nerdctl-bridge.conflist", bridge, false),
            ("87-podman-bridge.conflist", bridge, true),
            ("99-loopback.conf", r#"{"type": "loopback"}"#, true),
            ("90-lan.conf", r#"{"type": "macvlan"}"#, true),
            ("30-kindnet.conf", &ptp("10.244.1.0/24"), false),
            ("20-ptp.conf", &ptp("10.88.0.0/16"), true),
            ("20-ptp.conf", "{", true),
            ("10-calico.conflist.bak", "", true),
            (
                "10-calico.conflist",
                r#"{"plugins": [{"type": "calico"}]}"#,
                false,
            ),
        ] {
            fs::write(directory.path().join(name), text).unwrap();
            ensure(directory.path(), &["10.244.1.0/24".parse().unwrap()]).unwrap();
            assert_eq!(directory.path().join(OWN_LINK).exists(), has_link, "{name}");
        }
        fs::write(directory.path().join("10-calico.conflist"), "{").unwrap();
        let error = ensure(directory.path(), &[]).unwrap_err().to_string();
        assert!(
            error.contains("10-calico.conflist is not a valid"),
            "{error}"
        );
        assert!(!directory.path().join(OWN_LINK).exists());
    }
}
