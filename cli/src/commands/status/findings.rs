//! The one list of findings, from which the verdict, the text, the JSON document and the exit code follow.

use diagnosis::status::{pod_encryption, policies};
use seams::{Finding, Weight};

use super::{Report, backups, certificates, leaders, masters, members, nodes, regions};
use crate::commands::survey::Survey;

/// Collects the findings of one weight.
struct List {
    weight: Weight,
    findings: Vec<Finding>,
}

impl List {
    fn of(weight: Weight) -> Self {
        Self {
            weight,
            findings: Vec::new(),
        }
    }

    fn add(&mut self, code: &str, messages: impl IntoIterator<Item = String>) {
        let finding = |message| Finding::new(code, self.weight, message);
        self.findings.extend(messages.into_iter().map(finding));
    }
}

/// The lines of the findings of one weight.
pub(super) fn lines(findings: &[Finding], weight: Weight) -> Vec<String> {
    let selected = findings.iter().filter(|one| one.weight == weight);
    selected.map(Finding::text).collect()
}

impl Report {
    /// The faults, the warnings and the notes. Within each, causes come before their effects.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let lists = [self.faults(), self.warnings(), self.notes()];
        let mut findings = Vec::from_iter(lists.into_iter().flat_map(|list| list.findings));
        findings.extend_from_slice(&self.duties);
        findings.extend(self.nodes.iter().flat_map(nodes::Report::findings));
        findings.sort_by_key(|one| std::cmp::Reverse(one.weight));
        findings
    }

    fn faults(&self) -> List {
        let mut list = List::of(Weight::Fault);
        // First, since it explains the members that are down.
        list.add("sites", self.sites.trouble.clone());
        for member in &self.members.reports {
            let named = |trouble| format!("{}: {trouble}", member.endpoint);
            list.add(
                "store-member",
                members::troubles(member).into_iter().map(named),
            );
        }
        list.add(
            "witness",
            self.regions.iter().flat_map(regions::Report::troubles),
        );
        list.add("kubeconfig", self.unopened.clone());
        list.add(
            "api-server",
            self.masters.iter().flat_map(masters::troubles),
        );
        list.add("releases", self.upgrade.iter().flat_map(Survey::troubles));
        list.add("unfinished-restore", self.restore.troubles.clone());
        list.add(
            "leader-lease",
            self.leaders.iter().filter_map(leaders::troubles),
        );
        let expiring = |one| certificates::troubles(one, self.now);
        list.add(
            "certificate-expiry",
            self.certificates.iter().filter_map(expiring),
        );
        if let Some((all, up)) = self.published_voters.filter(|(all, up)| up < all) {
            let message = format!(
                "only {up} of {all} voters of the store are up: `trireme status` on a master names the others"
            );
            list.add("voters", [message]);
        }
        list.add("keyring", self.keyring_trouble.clone());
        list
    }

    fn warnings(&self) -> List {
        let mut list = List::of(Weight::Warning);
        list.add("unfinished-restore", self.restore.warnings.clone());
        list.add(
            "api-server",
            self.masters.iter().flat_map(masters::warnings),
        );
        list.add(
            "backup-target",
            self.backups.iter().flat_map(backups::warnings),
        );
        let encryption = self.nodes.iter().filter_map(nodes::Report::pod_encryption);
        list.add(
            "pod-encryption",
            encryption.flat_map(pod_encryption::Report::warnings),
        );
        list.add(
            "pod-ranges",
            self.nodes
                .iter()
                .filter_map(nodes::Report::pod_range_warning),
        );
        let expiring = |one| certificates::authority_warning(one, self.now);
        list.add(
            "authority-expiry",
            self.authorities.iter().filter_map(expiring),
        );
        list.add("spares", self.spares.warnings.clone());
        list.add("webhook", self.webhooks.clone());
        list.add("manifests-dir", self.manifests.clone());
        list.add("shared-settings", self.settings.clone());
        list.add("releases", self.upgrade_warning());
        list.add(
            "layout",
            self.regions.iter().flat_map(regions::Report::warnings),
        );
        list.add(
            "store-link",
            self.regions.iter().flat_map(regions::Report::cut_links),
        );
        list.add("machine-provider", self.machines.clone());
        list.add(
            "policy-enforcement",
            self.policies.iter().flat_map(policies::Report::warnings),
        );
        let voters = self
            .quorum()
            .warning(self.published_voters.map(|(all, _)| all));
        list.add("voters", voters.filter(|_| !self.sites.are_two));
        list.add("sites", self.sites.warning.clone());
        list
    }

    fn notes(&self) -> List {
        let mut list = List::of(Weight::Note);
        list.add(
            "repaired",
            self.members.reports.iter().filter_map(members::repair_note),
        );
        list.add("privileged-namespaces", self.pod_security.clone());
        list
    }
}
