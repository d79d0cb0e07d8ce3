//! The cgroups that the agent owns: `kubepods`, one per QoS class, and one per pod. The runtime
//! owns those of containers, below their pod's.

mod hierarchy;
mod names;
pub(crate) mod systemd;
#[cfg(test)]
mod tests;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::Pod;
use node_base::context::Context;
use node_base::files::if_exists;
use node_base::metrics::{CGROUP_OPERATIONS, Timer};
use node_base::spec::is_resizing;
use seams::Backoff;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::amounts::{MEMORY, Qos, all_containers, qos_class};
use super::values::{Limits, MIN_SHARES, container_limits};
use crate::machine::Machine;
use crate::runtime::CgroupDriver;
pub(crate) use hierarchy::Hierarchy;
use names::Name;

/// How long killed processes may take to leave a cgroup.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
const REMOVAL_RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));

/// A failed cgroup operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CgroupError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot manage {slice} through systemd on the system bus: {error}")]
    Systemd {
        slice: String,
        error: Box<zbus::Error>,
    },
    #[error("cannot decrease memory limits: {0}")]
    BelowUsage(String),
}

type Result<T> = std::result::Result<T, CgroupError>;

/// Manages the cgroups of pods. Calls for one pod must not overlap. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Cgroups {
    ctx: Context,
    machine: Arc<Machine>,
    driver: CgroupDriver,
    kubepods: Name,
    /// The CPU shares of Burstable pods by UID; their class gets the sum.
    burstable_shares: Arc<Mutex<BTreeMap<String, i64>>>,
}

impl Cgroups {
    /// Creates the root, `kubepods` and the QoS classes, and adopts the pods that they hold.
    pub(crate) async fn new(
        ctx: &Context,
        machine: &Machine,
        driver: CgroupDriver,
    ) -> Result<Self> {
        if ctx.config.pod_max_pids.is_some() {
            // Without the controller the limit would be ignored silently.
            machine.hierarchy.directory("pids", "/")?;
        }
        let mut cgroups = Self {
            ctx: ctx.clone(),
            machine: Arc::new(machine.clone()),
            driver,
            kubepods: Name::kubepods(&ctx.config.cgroup_root, driver),
            burstable_shares: Arc::default(),
        };
        let burstable = cgroups.kubepods.class(Qos::Burstable);
        let shares = cgroups.files(move |files| pod_shares(files, &burstable));
        let shares = shares.await?;
        cgroups.apply_all_pods().await?;
        let best_effort = cgroups.kubepods.class(Qos::BestEffort);
        let minimum = Limits::unlimited(MIN_SHARES);
        cgroups.apply(&best_effort, minimum).await?;
        cgroups.apply_burstable(&shares).await?;
        cgroups.burstable_shares = Arc::new(Mutex::new(shares));
        Ok(cgroups)
    }

    /// The path of the `kubepods` cgroup.
    pub(crate) fn all_pods(&self) -> String {
        self.kubepods.path()
    }

    /// The path of a pod's cgroup, which is the `cgroup_parent` of its sandbox.
    pub(crate) fn parent(&self, pod: &Pod) -> String {
        self.name(pod).path()
    }

    /// Creates a pod's cgroup, or sets it to the pod's values.
    pub(crate) async fn ensure(&self, pod: &Pod) -> Result<()> {
        self.apply_pod(pod, Limits::of_pod(pod, &self.machine))
            .await
    }

    /// [`Self::ensure`] for a pod that may be running. During a resize `pod` has the old resources
    /// while some containers have the new ones, so nothing is lowered.
    pub(crate) async fn prepare(&self, pod: &Pod) -> Result<()> {
        match is_resizing(pod) {
            true => self.grow(pod).await,
            false => self.ensure(pod).await,
        }
    }

    /// The first step of a resize: raises the pod's cgroup to the new values and lowers nothing.
    pub(crate) async fn grow(&self, pod: &Pod) -> Result<()> {
        let path = self.parent(pod);
        let current = self.files(move |files| if_exists(files.limits(&path)));
        let wanted = Limits::of_pod(pod, &self.machine);
        match current.await? {
            Some(current) => self.apply_pod(pod, wanted.at_least(&current)).await,
            None => self.apply_pod(pod, wanted).await,
        }
    }

    /// The last step of a resize. cgroup v1 rejects a CPU quota below that of a child, and counts
    /// a removed child until the kernel has freed it.
    pub(crate) async fn shrink(&self, pod: &Pod) -> Result<()> {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        let mut backoff = REMOVAL_RETRY;
        loop {
            match self.ensure(pod).await {
                Err(CgroupError::Io(error))
                    if error.kind() == io::ErrorKind::InvalidInput && Instant::now() < deadline =>
                {
                    sleep(backoff.next(&*self.ctx.seams.rng)).await;
                }
                result => return result,
            }
        }
    }

    /// Fails if a resize would lower a memory limit to the current usage or below. `running` holds
    /// the name and ID of each running container.
    pub(crate) async fn check_shrink(&self, pod: &Pod, running: &[(String, String)]) -> Result<()> {
        let pod_limit = Limits::of_pod(pod, &self.machine).memory;
        let limited = running.iter().filter_map(|(name, id)| {
            let container = all_containers(pod).find(|one| one.name == *name)?;
            let limit = *container_limits(pod, container).get(MEMORY)?;
            (limit > 0).then(|| (format!("container {name:?}"), id.clone(), limit))
        });
        let (path, limited): (_, Vec<_>) = (self.parent(pod), limited.collect());
        let errors = self.files(move |files| {
            let mut errors = Vec::new();
            if let Some(limit) = pod_limit {
                errors.extend(shrink_error(files, &path, "pod", limit)?);
            }
            for (subject, id, limit) in limited {
                if let Some(path) = files.container(&path, &id)? {
                    errors.extend(shrink_error(files, &path, &subject, limit)?);
                }
            }
            Ok(errors)
        });
        match &errors.await?[..] {
            [] => Ok(()),
            [one] => Err(CgroupError::BelowUsage(one.clone())),
            many => Err(CgroupError::BelowUsage(format!("[{}]", many.join(", ")))),
        }
    }

    /// Removes a pod's cgroup, if there is one, and kills what still runs in it.
    pub(crate) async fn remove(&self, uid: &str) -> Result<()> {
        let mut names = Vec::from(Qos::ALL.map(|qos| self.kubepods.class(qos).pod(uid)));
        let existing = self.files(move |files| {
            names.retain(|name| files.exists(&name.path()));
            Ok(names)
        });
        for name in existing.await? {
            let _timer = Timer::start(&CGROUP_OPERATIONS, &["destroy"]);
            if self.driver == CgroupDriver::Systemd {
                let stopped = systemd::stop(&name.slice()).await;
                stopped.map_err(systemd_error(&name))?;
            }
            self.remove_directories(&name).await?;
        }
        self.set_burstable_shares(uid, None).await
    }

    /// The pods that have a cgroup. A class that cannot be read is logged and left out.
    pub(crate) async fn pod_uids(&self) -> Vec<String> {
        let mut uids = Vec::new();
        for qos in Qos::ALL {
            let class = self.kubepods.class(qos);
            match self.files(move |files| pod_uids(files, &class)).await {
                Ok(found) => uids.extend(found),
                Err(error) => tracing::warn!(%error, "cannot list pod cgroups"),
            }
        }
        uids
    }

    fn name(&self, pod: &Pod) -> Name {
        self.kubepods.class(qos_class(pod)).pod(pod.uid())
    }

    fn files<T, F>(&self, work: F) -> impl Future<Output = io::Result<T>> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce(&Hierarchy) -> io::Result<T> + Send + 'static,
    {
        let machine = self.machine.clone();
        self.ctx.tasks.blocking(move || work(&machine.hierarchy))
    }

    async fn apply(&self, name: &Name, mut limits: Limits) -> Result<()> {
        let path = name.path();
        let exists = self.files(move |files| Ok(files.exists(&path))).await?;
        let operation = if exists { "update" } else { "create" };
        let _timer = Timer::start(&CGROUP_OPERATIONS, &[operation]);
        if self.driver == CgroupDriver::Systemd {
            limits = systemd::rounded(limits);
            let applied = systemd::apply(&name.slice(), &limits, self.machine.cgroup_v2).await;
            applied.map_err(systemd_error(name))?;
        }
        // Also with systemd, which ignores some controllers and hides the kernel's errors.
        let path = name.path();
        let written = self.files(move |files| {
            files.create(&path)?;
            files.set_limits(&path, &limits)
        });
        Ok(written.await?)
    }

    /// cgroup v1 rejects a memory limit below the usage. After a reservation was raised, the agent
    /// must start nevertheless, so that it can evict.
    async fn apply_all_pods(&self) -> Result<()> {
        let limits = Limits::of_all_pods(&self.machine);
        match self.apply(&self.kubepods, limits).await {
            Err(CgroupError::Io(error)) if error.kind() == io::ErrorKind::ResourceBusy => {
                tracing::warn!(%error, "cannot limit pods to the allocatable memory");
                Ok(())
            }
            other => other,
        }
    }

    async fn apply_pod(&self, pod: &Pod, mut limits: Limits) -> Result<()> {
        limits.pids = self.ctx.config.pod_max_pids;
        let shares = (qos_class(pod) == Qos::Burstable).then_some(limits.cpu_shares);
        self.apply(&self.name(pod), limits).await?;
        self.set_burstable_shares(pod.uid(), shares).await
    }

    async fn set_burstable_shares(&self, uid: &str, shares: Option<i64>) -> Result<()> {
        let mut all = self.burstable_shares.lock().await;
        if all.get(uid).copied() == shares {
            return Ok(());
        }
        // Stored only after the write, so that a retry writes again.
        let mut changed = all.clone();
        changed.remove(uid);
        changed.extend(shares.map(|shares| (uid.into(), shares)));
        self.apply_burstable(&changed).await?;
        *all = changed;
        Ok(())
    }

    async fn apply_burstable(&self, shares: &BTreeMap<String, i64>) -> Result<()> {
        let limits = Limits::unlimited(shares.values().sum());
        self.apply(&self.kubepods.class(Qos::Burstable), limits)
            .await
    }

    async fn remove_directories(&self, name: &Name) -> io::Result<()> {
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        let mut backoff = REMOVAL_RETRY;
        loop {
            let path = name.path();
            let removed = self.files(move |files| files.remove(&path)).await;
            let is_busy = |error: &io::Error| error.kind() == io::ErrorKind::ResourceBusy;
            if !removed.as_ref().is_err_and(is_busy) || Instant::now() >= deadline {
                return removed;
            }
            sleep(backoff.next(&*self.ctx.seams.rng)).await;
        }
    }
}

fn systemd_error(name: &Name) -> impl Fn(zbus::Error) -> CgroupError {
    |error| CgroupError::Systemd {
        slice: name.slice(),
        error: Box::new(error),
    }
}

fn pod_uids(files: &Hierarchy, class: &Name) -> io::Result<Vec<String>> {
    let children = files.children(&class.path())?;
    let uids = children.iter().filter_map(|child| class.pod_uid(child));
    Ok(uids.collect())
}

fn pod_shares(files: &Hierarchy, class: &Name) -> io::Result<BTreeMap<String, i64>> {
    let mut shares = BTreeMap::new();
    for uid in pod_uids(files, class)? {
        let limits = if_exists(files.limits(&class.pod(&uid).path()))?;
        shares.extend(limits.map(|limits| (uid, limits.cpu_shares)));
    }
    Ok(shares)
}

/// Why a cgroup's memory limit cannot be lowered to `limit`, if it would be lowered and cannot.
fn shrink_error(
    files: &Hierarchy,
    cgroup: &str,
    subject: &str,
    limit: i64,
) -> io::Result<Option<String>> {
    let Some(memory) = if_exists(files.memory(cgroup))? else {
        return Ok(None);
    };
    let (limit, usage) = (limit.unsigned_abs(), memory.usage);
    let is_lowered = memory.limit.is_none_or(|current| limit < current);
    Ok((is_lowered && usage >= limit).then(|| {
        format!("attempting to set {subject} memory limit ({limit}) below current usage ({usage})")
    }))
}
