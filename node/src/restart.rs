//! Whether and when a container restarts, with upstream's reasons and messages.

use std::time::Duration;

use client::View;
use k8s_openapi::api::core::v1::ContainerRestartRule;

/// The back-off of the second restart; the first has none.
pub(crate) const INITIAL_BACKOFF: Duration = Duration::from_secs(10);

pub(crate) const RESTARTING_ALL: &str = "RestartingAllContainers";
pub(crate) const RESTARTING_ALL_MESSAGE: &str =
    "The container is removed because RestartAllContainers in place";

/// The part that a container plays in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Init,
    Sidecar,
    Regular,
    Ephemeral,
}

/// The response to a container's exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnExit {
    Stay,
    Restart,
    RestartAll,
}

/// A container's own policy comes before its pod's.
pub(crate) fn policy<'a>(container: Option<&'a str>, pod: Option<&'a str>) -> &'a str {
    container.or(pod).unwrap_or("Always")
}

/// The first rule that matches the exit code comes before the policy.
pub(crate) fn on_exit(
    role: Role,
    policy: &str,
    rules: &[ContainerRestartRule],
    code: i32,
) -> OnExit {
    let rule = rules.iter().find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let is_listed = codes.values.iter().flatten().any(|one| *one == code);
            is_listed == (codes.operator == "In")
        })
    });
    match (role, rule, policy) {
        (Role::Ephemeral, ..) => OnExit::Stay,
        (_, Some(rule), _) if restarts_all(rule) => OnExit::RestartAll,
        (Role::Init, ..) | (_, None, "OnFailure") if code == 0 => OnExit::Stay,
        (_, None, "Never") => OnExit::Stay,
        _ => OnExit::Restart,
    }
}

pub(crate) fn restarts_all(rule: &ContainerRestartRule) -> bool {
    rule.action == "RestartAllContainers"
}

/// The message of `CrashLoopBackOff`.
pub(crate) fn backoff_message(pod: &impl View, container: &str, backoff: Duration) -> String {
    format!(
        "back-off {} restarting failed container={container} pod={}_{}({})",
        api::values::duration::format(i64::try_from(backoff.as_nanos()).unwrap_or(i64::MAX)),
        pod.name(),
        pod.namespace(),
        pod.uid(),
    )
}
