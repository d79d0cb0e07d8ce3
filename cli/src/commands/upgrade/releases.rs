//! The release that each machine says it runs. A rollout's record outlasts a replaced machine, and a restore erases it.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use api::minor::{Minor, major_and_minor};
use client::release::tag;
use diagnosis::status::nodes::Nodes;
use upgrader::{Description, Machine};

use crate::commands::survey::Survey;

pub(super) struct Releases {
    /// `None` for a machine that reports no release.
    machines: BTreeMap<Machine, Option<String>>,
    has_nodes: bool,
}

impl Releases {
    pub(super) fn new(survey: Option<&Survey>, nodes: Option<&Nodes>) -> Self {
        let members = survey
            .into_iter()
            .flat_map(|survey| &survey.members)
            .map(|member| {
                let version = member
                    .release
                    .as_ref()
                    .and_then(|release| release.version.as_deref());
                (Machine::Member(member.name.clone()), version.map(tag))
            });
        let agents = nodes.into_iter().flat_map(|nodes| nodes.releases.clone());
        let agents = agents.map(|(name, release)| (Machine::Node(name), release));
        Self {
            machines: members.chain(agents).collect(),
            has_nodes: nodes.is_some(),
        }
    }

    /// Why a machine that once installed `release` is not known to run it now.
    pub(super) fn doubt(&self, machine: &Machine, release: &str) -> Option<String> {
        match self.machines.get(machine) {
            Some(Some(running)) if *running == tag(release) => None,
            Some(Some(running)) => Some(format!("runs {running}")),
            Some(None) => Some("reports no release".into()),
            None if machine.is_node() && !self.has_nodes => {
                Some("unknown: the Nodes were not listed".into())
            }
            None => Some("has left the cluster".into()),
        }
    }
}

/// Rejects a package that cannot run a cluster with this format level.
pub(super) fn check_level(package: &Description, level: u32) -> Result<()> {
    let newest = package.format_level;
    ensure!(
        level <= newest,
        "the cluster has format level {level}, and the package reads only up to {newest}: after \
         `trireme upgrade finalize`, only a restore of an earlier backup returns to that release"
    );
    if let Some(oldest) = &package.oldest_kubernetes {
        let served = Minor::of_level(level);
        ensure!(
            major_and_minor(oldest).is_some_and(|oldest| oldest <= (1, served.number().into())),
            "the cluster serves Kubernetes {served}, and the package only {oldest} or newer: upgrade by one minor \
             at a time, and run `trireme upgrade finalize` after each"
        );
    }
    Ok(())
}

/// Whether `release` precedes `other`, by its version and then by the date of its commit. Both are `VERSION (COMMIT DATE)`.
pub(super) fn is_older(release: &str, other: &str) -> bool {
    let order = |release: &str| {
        let mut words = release.splitn(3, ' ');
        let numbers = words
            .next()
            .unwrap_or_default()
            .split(['.', '+', '-'])
            .take(3);
        let numbers = Vec::from_iter(numbers.map(|number| number.parse::<u64>().ok()));
        (numbers, words.nth(1).map(String::from))
    };
    order(release) < order(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_ordered_by_version_and_then_date() {
        let ascending = [
            "0.2.0 (ff 2027-01-01 09:00:00)",
            "0.2.0 (aa 2027-01-02 08:00:00)",
            "0.10.0 (bb 2026-12-01 00:00:00)",
        ];
        for pair in ascending.windows(2) {
            assert!(
                is_older(pair[0], pair[1]) && !is_older(pair[1], pair[0]),
                "{pair:?}"
            );
        }
    }

    #[test]
    fn a_package_must_serve_the_clusters_minor() {
        let accepted_levels = |format_level, oldest: Option<&str>| {
            let package = Description {
                release: String::new(),
                format_level,
                oldest_kubernetes: oldest.map(String::from),
                rollout_formats: Vec::new(),
            };
            Vec::from_iter((1..=4).filter(|level| check_level(&package, *level).is_ok()))
        };
        assert_eq!(accepted_levels(3, None), [1, 2, 3]);
        assert_eq!(accepted_levels(4, Some("1.36")), [1, 2, 3, 4]);
        assert_eq!(accepted_levels(5, Some("1.37")), [4]);
        assert!(accepted_levels(6, Some("1.38")).is_empty());
    }

    #[test]
    fn a_replaced_node_is_not_upgraded() {
        let mut nodes = Nodes::default();
        for (name, release) in [
            ("new", Some("0.3.0.b")),
            ("old", Some("0.2.0.a")),
            ("kubelet", None),
        ] {
            nodes
                .releases
                .insert(name.into(), release.map(String::from));
        }
        let releases = Releases::new(None, Some(&nodes));
        let doubt =
            |name: &str| releases.doubt(&Machine::Node(name.into()), "0.3.0 (b 2027-01-01)");
        assert_eq!(doubt("new"), None);
        assert_eq!(doubt("old").unwrap(), "runs 0.2.0.a");
        assert_eq!(doubt("kubelet").unwrap(), "reports no release");
    }
}
