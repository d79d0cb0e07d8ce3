//! The containers of a pod by role, and the restart policy of each.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, EphemeralContainer, Pod};
use node_base::spec::{PodExt, is_sidecar};

/// The part that a container plays in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    Sidecar,
    Regular,
    Ephemeral,
}

/// The response to a container's exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnExit {
    Stay,
    Restart,
    RestartAll,
}

/// A container's spec and role.
#[derive(Debug, Clone)]
pub(super) struct Member<'p> {
    pub(super) role: Role,
    pub(super) spec: Cow<'p, Container>,
}

/// All containers: init containers and sidecars in order, then regular ones, then ephemeral ones.
pub(super) fn members(pod: &Pod) -> impl Iterator<Item = Member<'_>> {
    let member = |role, spec| Member { role, spec };
    let init = pod.init_containers().iter().map(move |spec| {
        let role = match is_sidecar(spec) {
            true => Role::Sidecar,
            false => Role::Init,
        };
        member(role, Cow::Borrowed(spec))
    });
    let regular = pod.pod_spec().containers.iter();
    let regular = regular.map(move |spec| member(Role::Regular, Cow::Borrowed(spec)));
    let ephemeral = pod.pod_spec().ephemeral_containers.iter().flatten();
    let ephemeral = ephemeral.map(move |spec| member(Role::Ephemeral, Cow::Owned(common(spec))));
    init.chain(regular).chain(ephemeral)
}

pub(super) fn member<'p>(pod: &'p Pod, name: &str) -> Option<Member<'p>> {
    members(pod).find(|member| member.name() == name)
}

/// The fields that an ephemeral container may set.
fn common(spec: &EphemeralContainer) -> Container {
    let spec = spec.clone();
    Container {
        name: spec.name,
        image: spec.image,
        image_pull_policy: spec.image_pull_policy,
        command: spec.command,
        args: spec.args,
        working_dir: spec.working_dir,
        env: spec.env,
        env_from: spec.env_from,
        volume_mounts: spec.volume_mounts,
        volume_devices: spec.volume_devices,
        security_context: spec.security_context,
        stdin: spec.stdin,
        stdin_once: spec.stdin_once,
        tty: spec.tty,
        termination_message_path: spec.termination_message_path,
        termination_message_policy: spec.termination_message_policy,
        ..Container::default()
    }
}

impl Member<'_> {
    pub(super) fn name(&self) -> &str {
        &self.spec.name
    }

    pub(super) fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// Whether it counts for the pod's readiness.
    pub(super) fn is_long_running(&self) -> bool {
        matches!(self.role, Role::Sidecar | Role::Regular)
    }

    /// The first rule that matches the exit code comes before the policy.
    pub(super) fn on_exit(&self, pod: &Pod, code: i32) -> OnExit {
        let rule = self.rules().iter().find(|rule| {
            rule.exit_codes.as_ref().is_some_and(|codes| {
                let is_listed = codes.values.iter().flatten().any(|one| *one == code);
                is_listed == (codes.operator == "In")
            })
        });
        match (self.role, rule, self.policy(pod)) {
            (Role::Ephemeral, ..) => OnExit::Stay,
            (_, Some(rule), _) if restarts_all(rule) => OnExit::RestartAll,
            (Role::Init, ..) | (_, None, "OnFailure") if code == 0 => OnExit::Stay,
            (_, None, "Never") => OnExit::Stay,
            _ => OnExit::Restart,
        }
    }

    /// A container's own policy comes before its pod's.
    pub(super) fn policy<'a>(&'a self, pod: &'a Pod) -> &'a str {
        let own = self.spec.restart_policy.as_deref();
        own.or(pod.pod_spec().restart_policy.as_deref())
            .unwrap_or("Always")
    }

    pub(super) fn may_restart_all(&self) -> bool {
        self.rules().iter().any(restarts_all)
    }

    fn rules(&self) -> &[ContainerRestartRule] {
        self.spec.restart_policy_rules.as_deref().unwrap_or(&[])
    }
}

fn restarts_all(rule: &ContainerRestartRule) -> bool {
    rule.action == "RestartAllContainers"
}
