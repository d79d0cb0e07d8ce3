//! Describes a plan.

use std::collections::BTreeMap;

use terminal::printable;

use super::Present;

/// The names that are shown for one finding.
const NAMES_MAX: usize = 50;

/// In the order of the text: first the differences, then what waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    DepartedNode,
    ReplacedNode,
    NewNode,
    OtherRelease,
    KeptTaints,
    KeptTrust,
    EvictingNode,
    LostVolume,
    KeptVolume,
    MaybeKeptVolume,
    TakenVolume,
    RetainedVolume,
    NewVolume,
    NewLocalVolume,
    FinishedJob,
    AdvancedJob,
    NewJobPod,
    ChangedJobPod,
    DeletedJob,
    NewJob,
    ReplacedPod,
    MovedPod,
    StoppingPod,
    HeldJob,
    HeldPod,
    HeldWriter,
    HeldClaim,
    HeldNamesake,
    HeldStatefulSet,
    HeldCronJob,
    HeldVolume,
    Unreadable,
}

impl Finding {
    fn text(self) -> &'static str {
        match self {
            Self::DepartedNode => "Nodes that have left the cluster return as NotReady",
            Self::ReplacedNode => "Nodes that have joined again may have lost their local volumes",
            Self::NewNode => {
                "Nodes that have joined register again, without the labels and taints that you set"
            }
            Self::OtherRelease => "Nodes that run another release keep it",
            Self::KeptTaints => "Nodes whose cordon or taints have changed keep the present ones",
            Self::KeptTrust => {
                "Nodes whose node-restriction or control-plane labels have changed do not get the earlier ones back"
            }
            Self::EvictingNode => "Nodes that had a NoExecute taint return with it, and evict pods",
            Self::LostVolume => {
                "Volumes that were deleted return WITHOUT THEIR DATA, and their pods cannot start"
            }
            Self::KeptVolume => {
                "Volumes that were deleted return with the data that their nodes keep"
            }
            Self::MaybeKeptVolume => {
                "Volumes that were deleted return, but their nodes do not report their data; without it, their pods cannot start"
            }
            Self::TakenVolume => {
                "Volumes that another claim has used, or that a restore has created again, hold their later data, and get the policy Retain"
            }
            Self::RetainedVolume => "Volumes whose policy became Retain keep it",
            Self::NewVolume => {
                "Newer volumes lose their objects, and their data stays on the disks"
            }
            Self::NewLocalVolume => {
                "Newer local-path volumes stay with their data, and get the policy Retain"
            }
            Self::FinishedJob => "Jobs that have completed or failed stay finished",
            Self::AdvancedJob => "Jobs that have made progress keep it",
            Self::NewJobPod => {
                "Newer pods of unfinished Jobs stay, up to their restored parallelism"
            }
            Self::StoppingPod => {
                "Newer pods of StatefulSets, and those with ReadWriteOncePod claims, get up to five minutes to stop"
            }
            Self::ChangedJobPod => {
                "Newer pods that differ from their Job's template do not stay, and their work is repeated"
            }
            Self::DeletedJob => "Jobs that were deleted may have finished first",
            Self::NewJob => {
                "Newer Jobs are forgotten, and run again if something creates them again"
            }
            Self::ReplacedPod => "Pods that were replaced return, and their successors are killed",
            Self::MovedPod => {
                "Pods that have moved to another node stop there, and are then created again"
            }
            Self::HeldJob => "Unfinished Jobs create no pods",
            Self::HeldPod => "Pods that run to completion do not start, unless they still run",
            Self::HeldWriter => {
                "Pods whose volume may be in use on another node do not start, unless they still run"
            }
            Self::HeldNamesake => {
                "Pods of StatefulSets that may have moved keep running, or start once all nodes have reported"
            }
            Self::HeldClaim => {
                "ReadWriteOncePod claims get no new pod, unless their volumes are local; they also wait for all nodes"
            }
            Self::HeldStatefulSet => {
                "StatefulSets create and delete pods only once all nodes have reported, whether or not you confirm"
            }
            Self::HeldCronJob => "CronJobs do not make up for a missed run",
            Self::HeldVolume => {
                "Volumes whose claims were deleted, or may be with their owners, are not erased"
            }
            Self::Unreadable => "But unreadable objects are restored as they are, and do NOT wait",
        }
    }
}

/// The names of the objects, by finding.
#[derive(Clone, Default)]
pub(super) struct Report(BTreeMap<Finding, Vec<String>>);

impl Report {
    pub(super) fn add(&mut self, finding: Finding, name: &str) {
        self.0.entry(finding).or_default().push(name.into());
    }

    pub(super) fn text(&self, present: Option<&Present>) -> String {
        let differences: String = self.0.range(..Finding::HeldJob).map(section).collect();
        let waiting: String = self.0.range(Finding::HeldJob..).map(section).collect();
        let head = match (present, differences.is_empty()) {
            (None, _) => {
                "What has happened since this state is unknown: machines may have left, volumes may be erased, Jobs may have finished, and access may have been revoked."
            }
            (Some(present), _) if present.has_diverged => {
                "Because of an earlier restore, it is unknown what was deleted since the backup."
            }
            (_, true) => "No node, volume or Job has come or gone since the backup.",
            (_, false) => "Since the backup:",
        };
        format!(
            "{head}{differences}\nUntil you run `trireme backup confirm`:\n  No node is powered off before it has reported, and pools remove no earlier machine{waiting}"
        )
    }
}

fn section((finding, names): (&Finding, &Vec<String>)) -> String {
    let mut lines = vec![format!("\n  {}:", finding.text())];
    lines.extend(names.iter().take(NAMES_MAX).map(|name| printable(name)));
    if names.len() > NAMES_MAX {
        lines.push(format!("and {} more", names.len() - NAMES_MAX));
    }
    lines.join("\n    ")
}
