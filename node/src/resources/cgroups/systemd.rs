//! Transient slices, managed through systemd on the system bus.
//!
//! systemd must know a slice's limits, because a reload resets the cgroup files to them. Each
//! operation opens its own connection, so a restart of the bus needs no handling.

use std::time::Duration;

use seams::Backoff;
use tokio::time::{sleep, timeout};
use zbus::wire::{OwnedObjectPath, Variant};
use zbus::{Connection, Error, Result, fdo};

use super::hierarchy::cpu_weight;
use crate::resources::values::{CPU_PERIOD, Limits};

const SERVICE: Option<&str> = Some("org.freedesktop.systemd1");
const MANAGER_PATH: &str = "/org/freedesktop/systemd1";
const MANAGER: Option<&str> = Some("org.freedesktop.systemd1.Manager");

const OPERATION_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_JOB_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// systemd stores a quota in whole percent, which is this many microseconds per period.
const QUOTA_STEP: u64 = 1000;

type Properties = Vec<(&'static str, Variant<'static>)>;

/// Rounds the quota up as runc does for containers, whose quota must not exceed the pod's.
pub(super) fn rounded(limits: Limits) -> Limits {
    let round = |quota: i64| quota.unsigned_abs().next_multiple_of(QUOTA_STEP) as i64;
    Limits {
        cpu_quota: limits.cpu_quota.map(round),
        ..limits
    }
}

fn properties(limits: &Limits, is_v2: bool) -> Properties {
    let number = |value: Option<i64>| Variant::from(value.map_or(u64::MAX, i64::unsigned_abs));
    let (cpu, weight, memory) = match is_v2 {
        true => ("CPUWeight", cpu_weight(limits.cpu_shares), "MemoryMax"),
        false => ("CPUShares", limits.cpu_shares, "MemoryLimit"),
    };
    let per_second = |quota| quota * (1_000_000 / CPU_PERIOD);
    vec![
        (cpu, number(Some(weight))),
        (
            "CPUQuotaPerSecUSec",
            number(limits.cpu_quota.map(per_second)),
        ),
        (memory, number(limits.memory)),
        ("TasksMax", number(limits.pids)),
    ]
}

/// Starts a slice with these limits, or changes the limits of the slice that exists.
pub(super) async fn apply(slice: &str, limits: &Limits, is_v2: bool) -> Result<()> {
    with_deadline(async {
        let bus = &Connection::system().await?;
        let mut initial = properties(limits, is_v2);
        let io = match is_v2 {
            true => "IOAccounting",
            false => "BlockIOAccounting",
        };
        let accounting = ["CPUAccounting", "MemoryAccounting", "TasksAccounting", io];
        initial.extend(accounting.map(|name| (name, true.into())));
        // Without default dependencies a shutdown does not stop the slice ahead of its containers.
        initial.push(("DefaultDependencies", false.into()));
        let auxiliary: Vec<(&str, Properties)> = Vec::new();
        let body = (slice, "replace", initial, auxiliary);
        let start = bus.call_method(SERVICE, MANAGER_PATH, MANAGER, "StartTransientUnit", &body);
        match start.await {
            Ok(reply) => wait_for_job(bus, reply.body().deserialize()?).await,
            Err(error) if is_named(&error, "UnitExists") => {
                let body = (slice, true, properties(limits, is_v2));
                let method = "SetUnitProperties";
                let set = bus.call_method(SERVICE, MANAGER_PATH, MANAGER, method, &body);
                set.await.map(drop)
            }
            Err(error) => Err(error),
        }
    })
    .await
}

/// Stops a slice, if it exists.
pub(super) async fn stop(slice: &str) -> Result<()> {
    with_deadline(async {
        let bus = &Connection::system().await?;
        let body = (slice, "replace");
        let stop = bus.call_method(SERVICE, MANAGER_PATH, MANAGER, "StopUnit", &body);
        match stop.await {
            Ok(reply) => wait_for_job(bus, reply.body().deserialize()?).await,
            Err(error) if is_named(&error, "NoSuchUnit") => Ok(()),
            Err(error) => Err(error),
        }
    })
    .await
}

/// Sends SIGHUP to the main process of a unit.
pub(crate) async fn hang_up(bus: &Connection, unit: &str) -> Result<()> {
    let body = (unit, "main", rustix::process::Signal::HUP.as_raw());
    let kill = bus.call_method(SERVICE, MANAGER_PATH, MANAGER, "KillUnit", &body);
    with_deadline(kill).await.map(drop)
}

pub(crate) async fn with_deadline<T>(operation: impl Future<Output = Result<T>>) -> Result<T> {
    let result = timeout(OPERATION_TIMEOUT, operation).await;
    result.unwrap_or_else(|_| Err(Error::Failure("timed out".into())))
}

/// A job's object disappears when the job ends, which for a slice is almost at once.
async fn wait_for_job(bus: &Connection, job: OwnedObjectPath) -> Result<()> {
    let interface = Some("org.freedesktop.DBus.Properties");
    let body = ("org.freedesktop.systemd1.Job", "State");
    let mut backoff = Backoff::new(Duration::from_millis(1), MAX_JOB_POLL_INTERVAL);
    loop {
        let state = bus.call_method(SERVICE, job.as_str(), interface, "Get", &body);
        match state.await {
            Ok(_) => sleep(backoff.next_exact()).await,
            Err(Error::FDO(error)) if matches!(*error, fdo::Error::UnknownObject(_)) => {
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    }
}

/// Whether systemd answered with one of its own errors.
fn is_named(error: &Error, name: &str) -> bool {
    matches!(error, Error::MethodError(full, ..) if full.as_str().ends_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_become_the_properties_of_the_cgroup_version() {
        let limits = rounded(Limits {
            cpu_quota: Some(2500),
            ..Limits::unlimited(1024)
        });
        let expected = |cpu, weight: u64, memory| -> Properties {
            vec![
                (cpu, weight.into()),
                ("CPUQuotaPerSecUSec", 30_000_u64.into()),
                (memory, u64::MAX.into()),
                ("TasksMax", u64::MAX.into()),
            ]
        };
        let (v1, v2) = (properties(&limits, false), properties(&limits, true));
        assert_eq!(v1, expected("CPUShares", 1024, "MemoryLimit"));
        assert_eq!(v2, expected("CPUWeight", 39, "MemoryMax"));
    }
}
