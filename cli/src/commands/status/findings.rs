//! The one list of findings, from which the verdict, the text, the JSON document and the exit code follow.
//!
//! The masters [report](super::reported) most. This module adds what only shows from outside: who does not respond.

use std::cmp::Reverse;
use std::collections::HashSet;

use diagnosis::status::{nodes, policies};
use seams::{Finding, Weight};

use super::{Report, certificates, leaders, masters, members};
use crate::base::authorities;
use crate::commands::survey::Survey;
use crate::topology;

/// The first of equal findings, in their order.
pub(super) fn distinct(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut seen = HashSet::new();
    Vec::from_iter(findings.into_iter().filter(|one| seen.insert(one.clone())))
}

impl Report {
    /// The faults, the warnings and the notes. Within each, causes come before their effects.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut reported = self.reported.findings();
        // The list of the nodes is fresher, and the views of all members show more than each master's own.
        reported.retain(|one| match &*one.code {
            nodes::READINESS => matches!(self.nodes, Some(nodes::Report::Unreadable { .. })),
            topology::LAYOUT => self.regions.is_none(),
            _ => true,
        });
        let parts = [self.faults(), self.unreported(), reported, self.others()];
        let mut findings = distinct(parts.into_iter().flatten());
        // Other findings may advise a restart.
        findings.sort_by_key(|one| (Reverse(one.weight), one.code != "next-start"));
        findings
    }

    fn faults(&self) -> Vec<Finding> {
        let fault = |code, messages: Vec<String>| Finding::each(code, Weight::Fault, messages);
        let of_members = self.members.reports.iter().flat_map(|member| {
            let troubles = members::troubles(member).into_iter();
            troubles.map(|trouble| format!("{}: {trouble}", member.endpoint))
        });
        let witnesses = self.regions.iter().flat_map(topology::Report::troubles);
        let expiring = self.certificates.iter();
        let expiring = expiring.filter_map(|one| certificates::troubles(one, self.now));
        let voters = self.published_voters.filter(|(all, up)| up < all).map(|(all, up)| {
            format!("the masters that respond reach only {up} of {all} voters of the store: `trireme status` on a master says whether the others are down or cut off")
        });
        [
            // First, since it explains the members that are down.
            fault("sites", Vec::from_iter(self.sites.trouble.clone())),
            fault("store-member", of_members.collect()),
            fault("witness", witnesses.collect()),
            fault("kubeconfig", Vec::from_iter(self.unopened.clone())),
            fault(
                "api-server",
                self.masters.iter().flat_map(masters::troubles).collect(),
            ),
            fault(
                "releases",
                self.upgrade.iter().flat_map(Survey::troubles).collect(),
            ),
            self.leaders.iter().filter_map(leaders::finding).collect(),
            fault("certificate-expiry", expiring.collect()),
            fault("voters", Vec::from_iter(voters)),
        ]
        .concat()
    }

    /// Stands in for masters that report nothing: they are down or of the previous release, or the user lacks the right.
    fn unreported(&self) -> Vec<Finding> {
        let mut findings = self.records.clone();
        for report in self.backups.iter().map(|one| &one.backups) {
            if !self.reported.has(|page| page.server == report.master) {
                findings.extend(report.clone().findings());
            }
        }
        if let Some(nodes::Report::Listed(nodes)) = &self.nodes
            && !self.reported.has(|page| page.covers_objects)
        {
            findings.extend_from_slice(&nodes.findings);
        }
        findings
    }

    fn others(&self) -> Vec<Finding> {
        let warning = |code, messages: Vec<String>| Finding::each(code, Weight::Warning, messages);
        let voters = self.published_voters.map(|(all, _)| all);
        let voters = self
            .quorum()
            .warning(voters)
            .filter(|_| !self.sites.are_two);
        let cut_links = self.regions.iter().flat_map(topology::Report::cut_links);
        let policies = self.policies.iter().flat_map(policies::Report::warnings);
        let repaired = self.members.reports.iter().filter_map(members::repair_note);
        [
            warning(
                "api-server",
                self.masters.iter().flat_map(masters::warnings).collect(),
            ),
            authorities::findings(&self.authorities, self.now),
            self.spares.overview.findings.clone(),
            self.regions
                .iter()
                .flat_map(topology::Report::findings)
                .collect(),
            warning("store-link", cut_links.collect()),
            warning("policy-enforcement", policies.collect()),
            warning("voters", Vec::from_iter(voters)),
            self.nodes
                .iter()
                .filter_map(nodes::Report::readiness)
                .collect(),
            Finding::each("repaired", Weight::Note, repaired),
        ]
        .concat()
    }
}
