//! The agent's release, as build metadata of its Node's `kubeletVersion`: `v1.36.2+trireme-0.2.0.587f50d3b8`.
//!
//! Every agent overwrites that field. An annotation would outlast a rollback to a release that does not know it.

const MARK: &str = "+trireme-";

/// `VERSION.COMMIT` for the release `VERSION (COMMIT DATE)`, in the characters that SemVer allows there.
pub fn tag(release: &str) -> String {
    let words = release.split_whitespace().take(2);
    let parts = words.flat_map(|word| word.split(|c: char| !c.is_ascii_alphanumeric() && c != '-'));
    Vec::from_iter(parts.filter(|part| !part.is_empty())).join(".")
}

/// The `kubeletVersion` of a release.
pub fn kubelet_version(kubernetes: &str, release: &str) -> String {
    format!("{kubernetes}{MARK}{}", tag(release))
}

/// The [`tag`] in a `kubeletVersion`. Kubelets, hollow nodes and earlier releases have none.
pub fn of_kubelet(version: &str) -> Option<&str> {
    Some(version.split_once(MARK)?.1)
}

#[test]
fn a_release_survives_in_the_kubelet_version() {
    let version = kubelet_version("v1.36.2", "0.1.0+2026 (587f-dirty 2027-01-01 02:45:33)");
    assert_eq!(of_kubelet(&version), Some("0.1.0.2026.587f-dirty"));
    assert_eq!(of_kubelet("v1.36.2"), None);
}
