//! The health checks: kube-apiserver's names, and the state of this server that each one reports.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_store::member::ClockStatus;
use seams::lock;
use tokio::time::{Instant, timeout};

use crate::instance::Api;

/// How long the store may take to answer.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// Start-up checks do not fail liveness before this, as with upstream's `--livez-grace-period`.
const LIVEZ_GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Missing keys and resources that one line names.
const NAMED_MAX: usize = 5;

/// One of the three endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    Health,
    Liveness,
    Readiness,
}

/// The state that a check reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The server answers requests.
    Serving,
    /// The store has a quorum and the watch cache follows it. For liveness, only that the store responds: a restart
    /// would not bring a quorum back.
    Store,
    /// The watch cache is filled. It stands in for all of upstream's informers.
    CacheFilled,
    /// The objects that every cluster has were created.
    Bootstrapped,
    /// The cache is filled and the task of this name is not in a crash loop.
    Task(&'static str),
    /// The KMS plugins are healthy.
    Plugins,
    /// Every encrypted object could be decrypted.
    Keys,
    /// No task of the process is in a crash loop.
    Tasks,
    /// The machine's wall clock is no outlier among the store's members.
    Clock,
    /// The server is not shutting down.
    Running,
}

const FLOW: State = State::Task("priority-and-fairness");
const LEASE: State = State::Task("apiserver-lease");

/// Checks of all endpoints, in upstream's order.
#[rustfmt::skip]
const COMMON: &[(&str, State)] = &[
    ("ping", State::Serving),
    ("log", State::Serving),
    ("etcd", State::Store),
    ("poststarthook/start-apiserver-admission-initializer", State::CacheFilled),
    ("poststarthook/generic-apiserver-start-informers", State::CacheFilled),
    ("poststarthook/priority-and-fairness-config-consumer", FLOW),
    ("poststarthook/priority-and-fairness-filter", FLOW),
    ("poststarthook/storage-object-count-tracker-hook", State::CacheFilled),
    ("poststarthook/start-apiextensions-informers", State::CacheFilled),
    ("poststarthook/start-apiextensions-controllers", State::Task("definitions")),
    ("poststarthook/crd-informer-synced", State::CacheFilled),
    ("poststarthook/start-system-namespaces-controller", State::Bootstrapped),
    ("poststarthook/start-cluster-authentication-info-controller", State::Bootstrapped),
    ("poststarthook/start-kube-apiserver-identity-lease-controller", LEASE),
    ("poststarthook/start-kube-apiserver-identity-lease-garbage-collector", LEASE),
    ("poststarthook/storage-readiness", State::CacheFilled),
    ("poststarthook/start-legacy-token-tracking-controller", State::Bootstrapped),
    ("poststarthook/start-service-ip-repair-controllers", State::Task("repair-allocations")),
    ("poststarthook/rbac/bootstrap-roles", State::Bootstrapped),
    ("poststarthook/scheduling/bootstrap-system-priority-classes", State::Bootstrapped),
    ("poststarthook/priority-and-fairness-config-producer", State::Bootstrapped),
    ("poststarthook/bootstrap-controller", State::Bootstrapped),
    ("poststarthook/start-kubernetes-service-cidr-controller", State::Bootstrapped),
    ("poststarthook/start-kube-aggregator-informers", State::CacheFilled),
    ("poststarthook/apiservice-status-local-available-controller", State::Bootstrapped),
    ("poststarthook/apiservice-status-remote-available-controller", State::Task("api-services")),
    ("poststarthook/apiservice-registration-controller", State::CacheFilled),
    ("poststarthook/apiservice-discovery-controller", State::Task("api-services")),
    ("poststarthook/kube-apiserver-autoregistration", State::Bootstrapped),
    ("autoregister-completion", State::Bootstrapped),
    ("poststarthook/apiservice-openapi-controller", State::Task("api-services")),
    ("poststarthook/apiservice-openapiv3-controller", State::Task("api-services")),
];

/// Further checks of `/readyz`.
const READINESS: &[(&str, State)] = &[
    ("etcd-readiness", State::Store),
    ("informer-sync", State::CacheFilled),
    ("encryption-keys", State::Keys),
    ("tasks", State::Tasks),
    ("clock", State::Clock),
];

/// Further checks of `/healthz` and `/readyz`.
const SERVING: &[(&str, State)] = &[
    ("kms-providers", State::Plugins),
    ("watch-cache", State::CacheFilled),
    ("shutdown", State::Running),
];

impl Probe {
    pub(super) const ALL: [Self; 3] = [Self::Health, Self::Liveness, Self::Readiness];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Health => "healthz",
            Self::Liveness => "livez",
            Self::Readiness => "readyz",
        }
    }

    pub(super) fn checks(self, api: &Api) -> Vec<(&'static str, State)> {
        let further = match self {
            Self::Health => [&[], SERVING],
            Self::Liveness => [&[][..], &[]],
            Self::Readiness => [READINESS, SERVING],
        };
        let all = COMMON.iter().chain(further.into_iter().flatten()).copied();
        all.filter(|(_, state)| *state != State::Plugins || api.encrypted.is_some())
            .collect()
    }
}

impl State {
    /// Whether anonymous clients may see the reason of a failure: it names keys or tasks, and no objects.
    pub(super) fn has_public_reason(self) -> bool {
        matches!(self, Self::Keys | Self::Tasks | Self::Clock)
    }

    /// # Errors
    ///
    /// The reason why the check fails.
    pub(super) async fn observe(self, api: &Api, probe: Probe) -> Result<(), String> {
        match (self, probe) {
            (Self::Serving, _) => Ok(()),
            (Self::Store, Probe::Liveness) => match api.storage.writer.stored_bytes().await {
                Some(_) => Ok(()),
                None => Err("the store does not answer".to_string()),
            },
            (Self::Store, _) => {
                let outcome = store(api).await;
                lock(&api.peers).record_store_check(outcome.is_err(), Instant::now());
                outcome
            }
            (Self::CacheFilled | Self::Task(_), Probe::Liveness) => {
                unless_waiting(api, cache_filled(api))
            }
            (Self::Bootstrapped, Probe::Liveness) => unless_waiting(api, bootstrapped(api)),
            (Self::CacheFilled, _) => cache_filled(api),
            (Self::Bootstrapped, _) => bootstrapped(api),
            (Self::Task(name), _) => cache_filled(api).and(tasks(api, Some(name))),
            (Self::Plugins, _) => {
                let complaint = api.encrypted.as_ref().and_then(|one| one.complaint());
                complaint.map_or(Ok(()), Err)
            }
            (Self::Clock, _) => clock(api),
            (Self::Keys, _) => keys(api),
            (Self::Tasks, _) => tasks(api, None),
            (Self::Running, _) if api.is_leaving() => Err("process is shutting down".to_string()),
            (Self::Running, _) => Ok(()),
        }
    }
}

/// Faults that fail no check. They would be the same on every server, and one object must not make all unready.
pub(super) fn warnings(api: &Api) -> Vec<String> {
    let mut warnings = Vec::new();
    for resource in api.storage.cache.unreadable() {
        let placeholders = resource
            .objects
            .iter()
            .filter_map(|(_, one)| one.placeholder());
        let count = placeholders
            .filter(|one| one.ciphertext().is_none())
            .count();
        if count > 0 {
            let prefix = resource.prefix();
            warnings.push(format!(
                "objects below {prefix} that cannot be decoded: {count}; the log names them"
            ));
        }
    }
    for task in api.tasks.panics().report() {
        let (name, count, seconds) = (task.task, task.count, task.age.as_secs());
        warnings.push(format!(
            "panics in the task {name}: {count}, the last {seconds} s ago; the log has details"
        ));
    }
    warnings
}

async fn store(api: &Api) -> Result<(), String> {
    let deadline = Instant::now() + STORE_TIMEOUT;
    match timeout(STORE_TIMEOUT, api.storage.cache.catch_up(deadline)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("{error:?}")),
        Err(_) => Err("the store does not answer".to_string()),
    }
}

pub(super) fn clock(api: &Api) -> Result<(), String> {
    match api.clock_status() {
        ClockStatus::Outlier(_) => {
            Err("the clock differs from the other masters'; check time synchronization".to_string())
        }
        ClockStatus::Trusted | ClockStatus::Unverified => Ok(()),
    }
}

fn cache_filled(api: &Api) -> Result<(), String> {
    match api.storage.cache.applied() {
        0 => Err("the watch cache is not filled yet".to_string()),
        _ => Ok(()),
    }
}

fn bootstrapped(api: &Api) -> Result<(), String> {
    match api.is_bootstrapped.load(Ordering::Relaxed) {
        true => Ok(()),
        false => Err("not finished".to_string()),
    }
}

/// Start-up is stuck only if it has not finished within the grace period although the store has a quorum.
fn unless_waiting(api: &Api, step: Result<(), String>) -> Result<(), String> {
    let is_waiting = api.is_bootstrapped.load(Ordering::Relaxed)
        // A restart would interrupt a server that may be in service.
        || api.is_bootstrap_stuck.load(Ordering::Relaxed)
        || api.seams.clock.now() < api.started + LIVEZ_GRACE_PERIOD
        || api.storage.quorum.scope().is_cancelled();
    if is_waiting { Ok(()) } else { step }
}

pub(super) fn crashing_tasks(api: &Api) -> impl Iterator<Item = String> {
    let report = api.tasks.panics().report().into_iter();
    report.filter(|one| one.is_failing).map(|one| one.task)
}

fn tasks(api: &Api, name: Option<&str>) -> Result<(), String> {
    let failing = crashing_tasks(api).filter(|task| name.is_none_or(|name| task == name));
    let failing: Vec<String> = failing.collect();
    match failing.is_empty() {
        true => Ok(()),
        false => Err(format!("tasks in a crash loop: {}", failing.join(", "))),
    }
}

/// The number of objects that cannot be decrypted, by key name and resource prefix.
pub(super) fn undecryptable(api: &Api) -> BTreeMap<(String, String), usize> {
    let mut counts: BTreeMap<(String, String), usize> = BTreeMap::new();
    for resource in api.storage.cache.unreadable() {
        let placeholders = resource
            .objects
            .iter()
            .filter_map(|(_, one)| one.placeholder());
        for value in placeholders.filter_map(|one| one.ciphertext()) {
            let key = apiserver_storage::unreadable::key_name(value);
            *counts
                .entry((key, resource.prefix().to_string()))
                .or_default() += 1;
        }
    }
    counts
}

fn keys(api: &Api) -> Result<(), String> {
    let counts = undecryptable(api);
    if counts.is_empty() {
        return Ok(());
    }
    let named = counts.iter().take(NAMED_MAX).map(|((key, prefix), count)| {
        format!("{key} is missing or cannot decrypt (objects below {prefix}: {count})")
    });
    Err(named.collect::<Vec<_>>().join("; "))
}
