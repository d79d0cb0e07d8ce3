//! Planted bugs of a whole process, which the checkers of `chaos/` or the drills must detect.
//!
//! They exist only with the feature `mutants`, which only tests enable. The variable `TRIREME_MUTANT` then selects one
//! for the whole process. Without the feature, [`Mutant::is_planted`] is constant and the compiler removes the bugs.

/// The environment variable that names a file with codes of duties. Those duties fail until their codes are removed.
pub const FAILING_DUTIES: &str = "TRIREME_FAILING_DUTIES";
/// The error of such a duty.
pub const PLANTED_FAILURE: &str = "a planted failure";

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// The watch cache serves consistent reads before it has caught up with the store.
    CacheReadyBeforeSync,
    /// A bookmark names a revision whose events the watcher has not received yet.
    BookmarkAhead,
    /// A restore does not raise the revision.
    RestoreWithoutBump,
    /// The API server ignores the fence of a leader's write.
    FenceOff,
    /// The ReplicaSet controller creates pods without waiting to observe its earlier creates.
    CreateWithoutExpectation,
    /// A binding replaces the node of a pod that has one.
    NoBindPrecondition,
    /// Quota is checked and charged in separate steps.
    QuotaInTwoSteps,
    /// The garbage collector takes an owner that its cache lacks for deleted.
    CollectorTrustsCache,
    /// The watch cache answers 404 for an unreadable owner, which the garbage collector takes for deleted.
    CollectorTrustsNotFound,
    /// The API server admits requests before it has loaded the admission policies.
    AdmissionBeforePolicies,
    /// The node agent starts the pods of a list that may be stale.
    AgentStartsFromStaleList,
    /// A master whose disk was wiped founds an empty cluster.
    WipedMasterServesEmpty,
    /// A restarted node agent forgets the CSI volumes that it has staged.
    AgentForgetsVolumes,
    /// The node agent empties a mount before it detaches it.
    CleanupEntersMounts,
    /// The API server serves its newest Kubernetes minor before the upgrade is finalized.
    ServesNewMinorEarly,
    /// The store panics when it applies a put of a key that ends in `poison`.
    ApplyPanics,
    /// The finding of the duty `disk-space` is not reported.
    DutyUnreported,
}

impl Mutant {
    /// The environment variable that selects a bug by its name.
    pub const VARIABLE: &str = "TRIREME_MUTANT";

    /// Every bug with its name.
    pub const ALL: &[(Mutant, &str)] = &[
        (Self::CacheReadyBeforeSync, "cache-ready-before-sync"),
        (Self::BookmarkAhead, "bookmark-ahead"),
        (Self::RestoreWithoutBump, "restore-without-bump"),
        (Self::FenceOff, "fence-off"),
        (Self::CreateWithoutExpectation, "create-without-expectation"),
        (Self::NoBindPrecondition, "no-bind-precondition"),
        (Self::QuotaInTwoSteps, "quota-in-two-steps"),
        (Self::CollectorTrustsCache, "collector-trusts-cache"),
        (Self::CollectorTrustsNotFound, "collector-trusts-not-found"),
        (Self::AdmissionBeforePolicies, "admission-before-policies"),
        (
            Self::AgentStartsFromStaleList,
            "agent-starts-from-stale-list",
        ),
        (Self::WipedMasterServesEmpty, "wiped-master-serves-empty"),
        (Self::AgentForgetsVolumes, "agent-forgets-volumes"),
        (Self::CleanupEntersMounts, "cleanup-enters-mounts"),
        (Self::ServesNewMinorEarly, "serves-new-minor-early"),
        (Self::ApplyPanics, "apply-panics"),
        (Self::DutyUnreported, "duty-unreported"),
    ];

    /// The bug with this name.
    pub fn named(name: &str) -> Option<Mutant> {
        let found = Self::ALL.iter().find(|(_, known)| *known == name);
        found.map(|(mutant, _)| *mutant)
    }

    /// Whether this process runs with this bug.
    #[inline]
    pub fn is_planted(self) -> bool {
        selected() == Some(self)
    }
}

#[cfg(feature = "mutants")]
fn selected() -> Option<Mutant> {
    static SELECTED: std::sync::LazyLock<Option<Mutant>> = std::sync::LazyLock::new(|| {
        let mutant = Mutant::named(&std::env::var(Mutant::VARIABLE).ok()?)?;
        tracing::warn!(?mutant, "running with a planted bug");
        Some(mutant)
    });
    *SELECTED
}

#[cfg(not(feature = "mutants"))]
#[inline]
const fn selected() -> Option<Mutant> {
    None
}
