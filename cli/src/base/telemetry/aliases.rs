//! Former module paths in `log-level` filters. A log target is a module path, and settings outlive a module's move.

/// The former and the current path of each module that logs.
const MOVED: &[(&str, &str)] = &[
    ("deploy::archive", "backups::archive"),
    ("services::archive", "backups::archive"),
    ("trireme::address", "services::certificates"),
    ("trireme::apiserver", "trireme::roles::apiserver"),
    ("trireme::certs", "services::certificates"),
    ("trireme::control_plane", "trireme::roles::control_plane"),
    ("trireme::keys", "services::keys"),
    ("trireme::manifests", "controllers::manifests"),
    ("trireme::node", "trireme::roles::node"),
    ("trireme::process", "trireme::roles::process"),
    ("trireme::run", "trireme::base::run"),
    ("trireme::server", "trireme::roles::server"),
    ("trireme::store", "trireme::roles::store"),
    ("trireme::telemetry", "trireme::base::telemetry"),
    ("trireme::upgrade::follow", "trireme::roles::format_level"),
    ("trireme::vip", "services::vip"),
];

/// Extends a filter to the current paths of the former ones that it names.
pub(super) fn expand(filter: &str) -> String {
    let mut directives = Vec::from_iter(
        filter
            .split(',')
            .map(|directive| directive.split_once('=').unwrap_or((directive, "trace"))),
    );
    // Of two directives for one target the last counts, so the more specific one goes last.
    directives.sort_by_key(|(target, _)| target.len());
    let mut expanded = String::new();
    for (target, level) in directives.iter().filter(|(target, _)| !target.is_empty()) {
        for (former, current) in MOVED {
            // The directive applies as it is. An alias would override more specific ones.
            if current.starts_with(target) {
                continue;
            }
            let child = target.strip_prefix(former);
            // A parent of the former path yields to a parent of the current one, unless it is the deeper of the two.
            let overrides = |(other, _): &(&str, &str)| {
                !other.is_empty()
                    && current.starts_with(other)
                    && other.split("::").count() >= target.split("::").count()
            };
            if child.is_none() && directives.iter().any(overrides) {
                continue;
            }
            if let Some(child) = child.or(former.starts_with(target).then_some("")) {
                expanded += &format!("{current}{child}={level},");
            }
        }
    }
    expanded + filter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_paths_select_the_moved_modules() {
        for (filter, added) in [
            ("info,raft_store=debug,", ""),
            ("services::archive=debug", "backups::archive=debug,"),
            (
                "info,trireme::vip::keeper=debug",
                "services::vip::keeper=debug,",
            ),
            (
                "deploy::archive=off,deploy",
                "backups::archive=trace,backups::archive=off,",
            ),
        ] {
            assert_eq!(expand(filter), format!("{added}{filter}"));
        }
    }

    #[test]
    fn a_former_parent_does_not_override_the_current_one() {
        for (filter, added) in [
            (
                "trireme=warn,services=debug",
                "controllers::manifests=warn,backups::archive=debug,",
            ),
            (
                "services=debug,trireme=warn",
                "controllers::manifests=warn,backups::archive=debug,",
            ),
            (
                "services=warn,trireme::vip=debug",
                "backups::archive=warn,services::vip=debug,",
            ),
        ] {
            assert_eq!(expand(filter), format!("{added}{filter}"));
        }
    }

    #[test]
    fn a_common_parent_does_not_override_a_current_path() {
        let expanded = expand("trireme=warn,trireme::roles=debug");
        assert!(expanded.contains("services::keys=warn,"), "{expanded}");
        assert!(!expanded.contains("trireme::roles::"), "{expanded}");
    }
}
